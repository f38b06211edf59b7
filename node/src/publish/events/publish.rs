//! Writes events to the API server in order, in the background. Events are informational, so one that cannot be written is dropped.

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_controller::cluster::api::events::{Events, Reporting, insist};
use kube::Client;
use tokio::sync::mpsc;
use tracing::{debug, warn};

use super::event::Event;

/// The `reportingComponent` of the agents' Kubernetes events.
const REPORTING_COMPONENT: &str = "ferrolb-node";
/// The capacity of the event queue. Further events are dropped.
const MAX_QUEUED_EVENTS: usize = 256;

/// An event with its object and that object's uid, by which `kubectl describe` finds it.
#[derive(Debug)]
struct QueuedEvent {
    of: Kind,
    object: ObjectKey,
    uid: String,
    event: Event,
}

/// A handle that queues events for the background writer.
#[derive(Debug, Clone)]
pub(crate) struct Publisher {
    events: mpsc::Sender<QueuedEvent>,
    node: String,
}

impl Publisher {
    /// Starts the background task that writes this node's events.
    pub(crate) fn start(client: Client, node: &str) -> Self {
        let (events, queue) = mpsc::channel(MAX_QUEUED_EVENTS);
        tokio::spawn(publish(
            Events::new(client, REPORTING_COMPONENT, node),
            queue,
        ));
        let node = node.to_owned();
        Self { events, node }
    }

    /// Publishes as many events as fit into the queue.
    pub(in crate::publish) fn send(&self, events: Vec<Event>, uid: impl Fn(&ObjectKey) -> String) {
        for event in events {
            let addressed = match &event.service {
                Some(service) => QueuedEvent {
                    of: Kind::Service,
                    object: service.clone(),
                    uid: uid(service),
                    event,
                },
                None => QueuedEvent {
                    of: Kind::Node,
                    object: ObjectKey::new("", &self.node),
                    // Node events use the node name as the UID, as the kubelet's do.
                    uid: self.node.clone(),
                    event,
                },
            };
            if self.events.try_send(addressed).is_err() {
                debug!("an event was dropped: the API server is slow");
            }
        }
    }
}

async fn publish(events: Events, mut queue: mpsc::Receiver<QueuedEvent>) {
    let mut refused = false;
    while let Some(addressed) = queue.recv().await {
        let reporting = reporting(&addressed);
        match insist(|| events.publish(&reporting)).await {
            Ok(()) => refused = false,
            Err(error) if refused => debug!(%error, "an event was not written"),
            Err(error) => {
                refused = true;
                warn!("events about Services cannot be written: {error}");
            }
        }
    }
}

fn reporting(addressed: &QueuedEvent) -> Reporting<'_> {
    let event = &addressed.event;
    Reporting {
        of: addressed.of,
        object: &addressed.object,
        uid: &addressed.uid,
        warning: event.warning,
        reason: &event.reason,
        action: "Announce",
        note: &event.note,
    }
}
