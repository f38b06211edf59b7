//! Aggregates many Service events with the same cause into one event on this Node.

use ferrolb_api::ObjectKey;
use ferrolb_api::reason::Reason;

use super::event::Event;

/// The reason of events about announcements, as in MetalLB.
pub(super) const NODE_ASSIGNED_REASON: &str = "nodeAssigned";
/// The maximum number of Services named in an aggregated event.
const MAX_NAMED_SERVICES: usize = 3;

/// An aggregate of Service events with the same cause.
#[derive(Debug, Default)]
pub(super) struct Merged {
    count: usize,
    /// The first few Services in the aggregated event, each with its message.
    first: Vec<(ObjectKey, String)>,
}

impl Merged {
    pub(super) fn add(&mut self, service: &ObjectKey, note: &str) {
        self.count += 1;
        if self.first.len() < MAX_NAMED_SERVICES {
            self.first.push((service.clone(), note.to_owned()));
        }
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// The summary event for Services that fail with the same `reason`.
    pub(super) fn faults(&self, reason: Reason) -> Event {
        let note = self.first.first().map_or("", |(_, note)| note);
        event(
            true,
            reason.to_string(),
            format!(
                "{} more Services have this problem, {}. The first one: {note}",
                self.count,
                self.named()
            ),
        )
    }

    /// The summary log line for Services that have the same problem.
    pub(super) fn line(&self) -> String {
        let (service, note) = match self.first.first() {
            Some((service, note)) => (service.to_string(), note.as_str()),
            None => return String::new(),
        };
        match self.count {
            1 => format!("Service {service}: {note}"),
            n => format!(
                "{n} Services have the same problem, {}. The first one: {note}",
                self.named()
            ),
        }
    }

    /// The summary event for Services that have recovered.
    pub(super) fn ends(&self) -> Event {
        let note = format!(
            "{} more Services are served again, {}",
            self.count,
            self.named()
        );
        event(false, Reason::Programmed.to_string(), note)
    }

    /// The summary event for VIPs that this node has started to announce.
    pub(super) fn announcements(&self, me: &str) -> Event {
        let note = format!(
            "announcing {} more VIPs from node \"{me}\" with protocol \"layer2\", {}. `kubectl get servicel2statuses -A` lists all",
            self.count,
            self.named()
        );
        event(false, NODE_ASSIGNED_REASON.to_owned(), note)
    }

    fn named(&self) -> String {
        let names: Vec<String> = self.first.iter().map(|(key, _)| key.to_string()).collect();
        format!("among them {}", names.join(", "))
    }
}

fn event(warning: bool, reason: String, note: String) -> Event {
    Event {
        service: None,
        warning,
        reason,
        note,
    }
}
