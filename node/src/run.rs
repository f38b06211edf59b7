//! The agent's main loop. It routes events between the object source, the IP assignment authority, the proxy and the speaker, and decides
//! nothing.

mod dispatch;
mod listeners;
mod proxy_feed;
mod status;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::wait::or_pending;
use ferrolb_host::route::default_sources;
use ferrolb_source::Source;
use ferrolb_speaker::run::Stop;
use ferrolb_speaker::snapshot::{Reserved, Snapshot as SpeakerSnapshot, Status};
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use self::dispatch::Dispatcher;
use self::listeners::Listeners;
use self::proxy_feed::ProxyFeed;
use self::status::StatusCollector;
use crate::agents::{self, Agents};
use crate::agreement::machine::View;
use crate::authority::{Authority, Effects};
use crate::coexist::launch::Launch;
use crate::config::AgentConfig;
use crate::error::Error;
use crate::health::HealthServer;
use crate::identity::Identity;
use crate::metrics::Exporter;
use crate::parts::{Parts, nodes};
use crate::proxy_choice::ProxyChoice;
use crate::publish::ToApi;
use crate::responder::StatusResponder;
use crate::signals::Signals;
use crate::socket::StatusRequest;
use crate::tasks::Tasks;

/// The main loop's tick interval while a status report or a reply from another member is pending.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// The main loop's tick interval while idle. Matches the shortest idle timer, the standalone Paxos status interval.
const IDLE_TICK_INTERVAL: Duration = Duration::from_millis(500);

/// How long shutdown waits for the agent's components, so that a hung kernel call or disk cannot block it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The running components that startup hands to the main loop.
pub(crate) struct Started<A> {
    /// Batches of object changes from the API server or the manifests; see [`feed`].
    pub(crate) source: mpsc::Receiver<Batch>,
    pub(crate) authority: A,
    pub(crate) identity: Identity,
    pub(crate) proxy: ProxyChoice,
    pub(crate) parts: Parts,
    pub(crate) tasks: Tasks,
    pub(crate) requests: mpsc::Receiver<StatusRequest>,
    pub(crate) health_server: HealthServer,
    pub(crate) exporter: Option<Exporter>,
    /// The API writers. `None` in standalone mode.
    pub(crate) to_api: Option<ToApi>,
    pub(crate) launch: Launch,
}

/// The state of the agent's main loop.
struct Node<A> {
    source: mpsc::Receiver<Batch>,
    authority: A,
    identity: Identity,
    parts: Parts,
    tasks: Tasks,
    requests: mpsc::Receiver<StatusRequest>,
    responder: StatusResponder,
    dispatcher: Dispatcher,
    proxy_feed: ProxyFeed,
    listeners: Listeners,
    status: StatusCollector,
    /// Stores the list of nodes with an agent in the state directory.
    agents: watch::Sender<Agents>,
    /// The speaker's view of the members and the LAN, as last passed to the IP assignment authority.
    seen: Option<(View, Arc<Reserved>)>,
}

/// Runs a source on a task of its own, at most one batch ahead: reading a directory or comparing a list must not delay the main loop.
pub(crate) fn feed(mut source: impl Source + 'static) -> mpsc::Receiver<Batch> {
    let (tell, batches) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Ok(room) = tell.reserve().await
            && let Some(batch) = source.next().await
        {
            room.send(batch);
        }
    });
    batches
}

/// Runs the main loop until a signal arrives or a component fails. The speaker then notifies the other members, and the datapath stays
/// programmed.
pub(crate) async fn run<A: Authority>(
    args: &AgentConfig,
    started: Started<A>,
    first: Batch,
    mut signals: Signals,
) -> Result<(), Error> {
    let mut node = Node::new(args, started);
    let mut tick = std::pin::pin!(tokio::time::sleep(TICK_INTERVAL));

    node.apply_first(first);
    let why = loop {
        let latest = tokio::time::Instant::now() + node.tick_interval();
        if tick.deadline() > latest {
            tick.as_mut().reset(latest);
        }
        let (speaker, proxy) = (&mut node.parts.speaker, node.parts.proxy.as_mut());
        let (services, to_proxy) = proxy.map(|p| (&p.services, &mut p.changes)).unzip();
        tokio::select! {
            (signal, why) = signals.stop() => {
                info!(signal, "stopping; programmed rules stay in place");
                break why;
            }
            Some(ended) = node.tasks.join_next() => {
                ended.map_err(Error::failed)??;
                break Stop::Restart;
            }
            Some(request) = node.requests.recv() => node.responder.enqueue(request),
            () = node.responder.response_sent() => {}
            batch = node.source.recv() => match batch {
                Some(batch) => node.apply(batch),
                None => break Stop::Restart,
            },
            Ok(()) = node.parts.interfaces.changed() => node.refresh_node_ips(),
            Ok(()) = speaker.snapshot.changed() => node.update_view(),
            () = speaker.addresses.changed() => node.update_vips(),
            () = node.parts.bgp.routes.changed() => node.status.mark_dirty().routes(node.parts.bgp.routes.take()),
            Ok(()) = node.parts.bgp.snapshot.changed() => {
                node.status.mark_dirty();
                let aggregates = node.parts.bgp.snapshot.borrow_and_update().aggregates.clone();
                node.proxy_feed.set(|nodes| &mut nodes.aggregates, &aggregates);
            }
            () = or_pending(services.map(|services| services.changed())) => {
                let changes = services.map(|services| services.take()).unwrap_or_default();
                node.listeners.update_services(&changes);
                node.status.mark_dirty().proxied(changes);
            }
            Some((from, bytes)) = speaker.from_members.recv() => {
                node.step(|authority, now| authority.received(from.as_str().into(), bytes, now));
            }
            () = speaker.changes.deliver() => {}
            () = or_pending(to_proxy.map(|outbox| outbox.deliver())) => {}
            end = node.authority.disk() => node.step(|authority, now| authority.wrote(end, now)),
            () = &mut tick => {
                node.tick(Instant::now());
                // Schedule the next tick from now, so that a slow tick is not followed by another one immediately.
                tick.as_mut().reset(tokio::time::Instant::now() + node.tick_interval());
            }
        }
        if node.responder.is_due() {
            let status = node
                .status
                .collect(&node.parts, &node.listeners, &mut node.authority);
            node.responder.respond(status);
        }
    };
    node.stop(why).await
}

impl<A: Authority> Node<A> {
    fn new(args: &AgentConfig, started: Started<A>) -> Self {
        let (me, mut launch) = (started.identity.me(), started.launch);
        Self {
            dispatcher: Dispatcher::new(launch.inheritance.take()),
            proxy_feed: ProxyFeed::new(started.parts.proxy.as_ref()),
            listeners: Listeners::new(started.health_server, started.exporter, &launch),
            status: StatusCollector::new(args, me, started.proxy, launch, started.to_api),
            source: started.source,
            authority: started.authority,
            identity: started.identity,
            parts: started.parts,
            tasks: started.tasks,
            requests: started.requests,
            responder: StatusResponder::default(),
            agents: crate::remembered::keep(args.state.join(agents::FILE), Default::default()),
            seen: None,
        }
    }

    /// Passes an input to the IP assignment authority, and delivers the resulting changes and messages.
    fn step(&mut self, input: impl FnOnce(&mut A, Instant) -> Effects) {
        let effects = input(&mut self.authority, Instant::now());
        let pools = self.authority.pool_kind();
        self.dispatcher.send(effects, pools, &mut self.parts);
    }

    /// Applies the initial list of objects, from which this node's name and IPs were determined.
    fn apply_first(&mut self, batch: Batch) {
        let members = self.identity.membership().members();
        self.authority.members(&members);
        self.listeners.apply(&batch, self.identity.me());
        self.update_members(&[]);
        // Update the status cache last, from a copy of the initial objects, so that the proxy can start programming Services sooner.
        let (changes, problems) = (batch.changes.clone(), batch.problems.clone());
        self.step(|authority, now| authority.source(batch, now));
        self.status.apply(&changes, problems.as_deref());
    }

    fn apply(&mut self, batch: Batch) {
        self.listeners.apply(&batch, self.identity.me());
        self.update_members(&batch.changes);
        self.status.apply(&batch.changes, batch.problems.as_deref());
        self.step(|authority, now| authority.source(batch, now));
    }

    fn tick_interval(&self) -> Duration {
        if self.status.is_dirty() || self.authority.is_waiting() {
            TICK_INTERVAL
        } else {
            IDLE_TICK_INTERVAL
        }
    }

    fn tick(&mut self, now: Instant) {
        self.listeners.tick(&mut self.parts, now);
        if self.status.tick(&self.parts, now) {
            let speaker = self.parts.speaker.snapshot.borrow().clone();
            let has_started = *self.parts.speaker.has_started.borrow();
            // Refresh the VIP statuses, so that they are no older than the speaker snapshot. Otherwise the snapshot could show startup as
            // complete while the VIP list is still empty, and this node would publish that it announces nothing.
            self.update_vips();
            self.status
                .publish(&speaker, has_started, &self.parts, &mut self.authority, now);
        }
        self.status
            .update_lease(&self.parts, &self.listeners, &self.authority, now);
        if self.identity.retire(now) {
            self.update_members(&[]);
        }
        if self.has_moved() {
            self.refresh_node_ips();
        }
        self.proxy_feed.tick(now);
        self.step(A::tick);
    }

    /// Passes the speaker's view of the members and the LAN to the proxy and the IP assignment authority.
    fn update_view(&mut self) {
        self.status.mark_dirty();
        // Clone the snapshot, because the speaker blocks while it is borrowed.
        let snapshot = self.parts.speaker.snapshot.borrow_and_update().clone();
        self.proxy_feed.set(|nodes| &mut nodes.lans, &snapshot.lans);
        let seen = (view(&snapshot), snapshot.reserved);
        // Most speaker snapshots differ only in their counters.
        if self.seen.as_ref() != Some(&seen) {
            let (view, reserved) = self.seen.insert(seen).clone();
            self.proxy_feed.set_view(&view, self.identity.me());
            self.step(|authority, now| authority.reserved(&reserved, now));
            self.step(|authority, now| authority.view(view, now));
        }
    }

    /// Passes the speaker's VIP status changes to the proxy, the IP assignment authority and the status cache.
    fn update_vips(&mut self) {
        let changes = self.parts.speaker.addresses.take();
        self.proxy_feed.update_vips(&changes, Instant::now());
        self.step(|authority, now| authority.addresses(&changes, now));
        self.status.mark_dirty().addresses(changes);
    }

    /// Applies changes to the member list, and distributes the list if it differs.
    fn update_members(&mut self, changes: &[Change]) {
        let mut moved = false;
        for change in changes {
            moved |= self.identity.follow(change);
        }
        let agents = self.identity.membership().agents();
        if let Some(agents) = agents.filter(|agents| **agents != *self.agents.borrow()) {
            self.agents.send_replace(agents.clone());
        }
        let members = self.identity.membership().members();
        if members != *self.parts.speaker.members.borrow() {
            moved = true;
            self.authority.members(&members);
            let names: Vec<&str> = members.keys().map(String::as_str).collect();
            info!(members = names.join(" "), "the list of members changed");
            self.parts.speaker.members.send_replace(members);
        }
        if moved {
            self.refresh_node_ips()
        } else {
            self.listeners.bind(&self.parts, &self.identity)
        }
    }

    /// Finds this node's IPs again, for the proxy and the health checks.
    fn refresh_node_ips(&mut self) {
        if self.parts.proxy.is_some() {
            let local = self.parts.interfaces.borrow_and_update().addresses.clone();
            self.identity.refresh_node_ips(&local, &default_sources());
            self.proxy_feed.set_node_ips(nodes(&self.identity));
        }
        self.listeners.bind(&self.parts, &self.identity);
    }

    /// Whether one of this node's IPs is gone from all interfaces, and a default route has another source IP. Must be polled: the route may
    /// appear long after the interface change, and no event reports it.
    fn has_moved(&self) -> bool {
        let local = &self.parts.interfaces.borrow().addresses;
        let lost = self
            .identity
            .addresses()
            .iter()
            .filter(|own| !local.contains(own));
        let mut lost = lost.map(|own| Family::of(*own));
        let is_offered = |ip: &IpAddr, family| Family::of(*ip) == family && local.contains(ip);
        self.parts.proxy.is_some()
            && lost.any(|family| default_sources().iter().any(|ip| is_offered(ip, family)))
    }

    /// Stops the speaker, BGP and the proxy, and waits for them. The remaining tasks end with the runtime.
    async fn stop(mut self, why: Stop) -> Result<(), Error> {
        self.parts.speaker.stop.send_replace(Some(why));
        let parts = 2 + self.parts.proxy.iter().len();
        if let Some(proxy) = self.parts.proxy.take() {
            let _ = proxy.stop.send(());
        }
        let ended = async {
            for _ in 0..parts {
                match self.tasks.join_next().await {
                    Some(ended) => ended.map_err(Error::failed)??,
                    None => break,
                }
            }
            Ok(())
        };
        tokio::time::timeout(SHUTDOWN_TIMEOUT, ended).await.unwrap_or_else(|_| {
            warn!("the agent's components have not stopped within {SHUTDOWN_TIMEOUT:?}; exiting anyway, and programmed rules stay in place");
            Ok(())
        })
    }
}

/// Converts the speaker's snapshot to the membership view of the IP assignment agreement.
fn view(snapshot: &SpeakerSnapshot) -> View {
    let live = snapshot
        .members
        .iter()
        .filter(|m| matches!(m.status, Status::Alive | Status::Held));
    View {
        placer: snapshot
            .placer
            .as_deref()
            .filter(|_| snapshot.settled)
            .map(Into::into),
        known: snapshot.members.len(),
        live: live.map(|m| m.name.as_str().into()).collect(),
    }
}

#[cfg(test)]
mod tests;
