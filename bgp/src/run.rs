//! The main BGP loop: passes routes from the route table to each peer's task, configures the BFD sessions, and publishes the status.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::bgp::{Input, InputKey, router_bit};
use ferrolb_api::delta;
use ferrolb_api::internal::send_if_changed;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::wait::until;
use ferrolb_host::{Addresses, Gateways};
use ipnet::IpNet;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::message::{Attributes, Notification};
use crate::neighbour::{self, Interfaces};
use crate::peer::{self, Orders};
use crate::status::{HoldTimes, PeerStatus, RouteStatus, SessionState, SessionStatus, Snapshot};
use crate::table::{Peer, PeerId, Table};
use crate::{bfd, session};

/// The problem kind for a BGP session that is not established.
pub const SESSION_DOWN: &str = kinds::BGP_SESSION_DOWN;
/// The default graceful restart time in seconds; see [`Config::restart_time`].
pub const DEFAULT_RESTART_TIME: u16 = 15;

/// Node-wide settings of the BGP speaker.
#[derive(Debug, Clone)]
pub struct Config {
    /// This node's name.
    pub node: Arc<str>,
    /// How long a draining node announces its routes with GRACEFUL_SHUTDOWN before it withdraws them.
    pub drain_time: Duration,
    /// For how many seconds a router keeps the routes of an agent that restarts: at most 4095.
    pub restart_time: u16,
}

/// Channels for exchanging which routers each node has an established BGP session with.
#[derive(Debug)]
pub struct Sessions {
    /// The routers with which this node has a BGP session.
    pub own: watch::Sender<BTreeSet<IpAddr>>,
    /// This node's established BGP sessions as a mask of [`router_bit`]s, which older ferrolb versions read.
    pub own_bits: watch::Sender<u64>,
    /// The routers with which each other node has a BGP session, by node name.
    pub others: watch::Receiver<BTreeMap<String, BTreeSet<IpAddr>>>,
}

/// The channels between the BGP speaker and the rest of the agent.
#[derive(Debug)]
pub struct Wiring {
    /// The BGP configuration and the candidate VIPs. Marked complete once the datapath has programmed every VIP that it can.
    pub inputs: delta::Receiver<InputKey, Input>,
    /// The route status of each VIP that an advertisement selects. Sent before the matching snapshot.
    pub routes: delta::Sender<IpAddr, Arc<RouteStatus>>,
    /// Publishes the BGP peers' status, the BGP problems and the announced aggregate prefixes.
    pub snapshot: watch::Sender<Snapshot>,
    /// The routers with which this node and the other nodes have a BGP session.
    pub routers: Sessions,
    /// The longer BGP hold time for each router that rejected the default. Persists across agent restarts, because another rejection would
    /// make the router drop the routes that it kept for a graceful restart.
    pub hold_times: watch::Sender<HoldTimes>,
    /// The routers that BFD should watch. When this sender is dropped, BFD signals AdminDown.
    pub watched: watch::Sender<bfd::Peers>,
    /// The status of the BFD sessions.
    pub bfd: watch::Receiver<bfd::Report>,
}

/// The channels to a BGP peer's task, and the session's last status.
struct Handle {
    orders: watch::Sender<Orders>,
    routes: delta::Sender<IpNet, Arc<Attributes>>,
    status: SessionStatus,
}

struct Speaker {
    config: Config,
    wiring: Wiring,
    table: Table,
    /// Whether all routes are known. No peer is dialled earlier, because an early End-of-RIB would make the peer drop the missing routes.
    is_started: bool,
    interfaces: watch::Receiver<Interfaces>,
    handles: BTreeMap<PeerId, Handle>,
    tasks: JoinSet<()>,
    status: Arc<delta::Sender<PeerId, SessionStatus>>,
}

/// Runs BGP until `stop` completes. The output of `stop` is whether the agent is restarting, so that routers should keep the routes.
pub async fn run(
    config: Config,
    wiring: Wiring,
    stop: impl Future<Output = bool>,
) -> io::Result<()> {
    let (status, statuses) = delta::channel();
    let mut speaker = Speaker {
        table: Table::new(config.drain_time),
        config,
        wiring,
        is_started: false,
        interfaces: ferrolb_host::watch(
            Addresses::OF_NODE,
            Gateways::Ignored,
            neighbour::interfaces,
        )
        .await?,
        handles: BTreeMap::new(),
        tasks: JoinSet::new(),
        status: Arc::new(status),
    };
    let mut stop = std::pin::pin!(stop);
    let is_restart = loop {
        speaker.step(statuses.take());
        tokio::select! {
            is_restart = &mut stop => break is_restart,
            () = speaker.wiring.inputs.changed() => {}
            () = statuses.changed() => {}
            Ok(()) = speaker.wiring.routers.others.changed() => {
                let routers = speaker.wiring.routers.others.borrow_and_update().clone();
                speaker.table.set_routers(routers);
            }
            Ok(()) = speaker.wiring.bfd.changed() => {}
            Ok(()) = speaker.interfaces.changed() => {}
            Some(ended) = speaker.tasks.join_next() => ended.map_err(io::Error::other)?,
            () = until(speaker.table.deadline()) => {}
        }
    };
    let end = Some((
        Notification::SHUTDOWN,
        is_restart && !speaker.table.is_leaving(),
    ));
    for handle in speaker.handles.values() {
        handle
            .orders
            .send_modify(|orders| orders.end.clone_from(&end));
    }
    // BFD stops only after the peer tasks. A router that saw BFD go down before the TCP connection closed would drop the routes.
    speaker.tasks.join_all().await;
    Ok(())
}

impl Speaker {
    fn step(&mut self, statuses: delta::Delta<PeerId, SessionStatus>) {
        let (inputs, is_complete) = self.wiring.inputs.take_all();
        self.table.apply_inputs(inputs, Instant::now());
        self.is_started |= is_complete;
        if !self.is_started {
            return;
        }
        let watched = self.watched();
        send_if_changed(&self.wiring.watched, watched);
        let bfd = self.wiring.bfd.borrow_and_update().clone();
        self.renew_sessions(&bfd);
        for (id, changes) in self.table.take_changes() {
            if let Some(handle) = self.handles.get(&id) {
                handle.routes.send(changes);
            }
        }
        for (id, status) in statuses {
            if let Some(status) = status {
                self.record_status(id, status);
            }
        }
        let carries = |id: &PeerId, family: Family| {
            let status = self.handles.get(id).map(|handle| &handle.status);
            status.is_some_and(|s| {
                s.state == SessionState::Established
                    && (s.withheld.is_empty() || !s.withheld.contains_key(&family.to_string()))
            })
        };
        self.wiring.routes.send(self.table.take_report(carries));
        let established = self
            .handles
            .iter()
            .filter(|(_, handle)| handle.status.state == SessionState::Established);
        let routers = BTreeSet::from_iter(established.map(|(id, _)| id.0.ip()));
        let Sessions { own, own_bits, .. } = &self.wiring.routers;
        if *own.borrow() != routers {
            own_bits.send_replace(
                routers
                    .iter()
                    .fold(0, |all, router| all | router_bit(*router)),
            );
            own.send_replace(routers);
        }
        let snapshot = self.snapshot(&bfd);
        send_if_changed(&self.wiring.snapshot, snapshot);
    }

    fn watched(&mut self) -> bfd::Peers {
        let interfaces = self.interfaces.borrow_and_update();
        let watched = self
            .table
            .sessions()
            .values()
            .filter_map(|Peer { object, references }| {
                let address = object.address.ip();
                let is_multihop = object.multihop || !neighbour::is_connected(&interfaces, address);
                Some((
                    address,
                    bfd::Settings {
                        profile: references.bfd?,
                        source: object.source,
                        is_multihop,
                    },
                ))
            });
        watched.collect()
    }

    fn renew_sessions(&mut self, bfd: &bfd::Report) {
        let sessions = self.table.sessions();
        for (_, handle) in self
            .handles
            .extract_if(.., |id, _| !sessions.contains_key(id))
        {
            handle
                .orders
                .send_modify(|orders| orders.end = Some((Notification::DECONFIGURED, false)));
        }
        for (id, peer) in sessions {
            let (settings, timers) = session::configure(
                &peer.object,
                peer.references.password.clone(),
                self.config.restart_time,
            );
            let watched = bfd
                .get(&id.0.ip())
                .filter(|_| peer.references.bfd.is_some());
            let new = Orders {
                settings,
                timers,
                has_bfd: peer.references.bfd.is_some(),
                bfd_failures: watched.map_or(0, |status| status.failures),
                end: None,
            };
            let handle = self.handles.entry(*id).or_insert_with(|| {
                let ((tell_routes, routes), (tell_orders, orders)) =
                    (delta::channel(), watch::channel(new.clone()));
                let (node, interfaces, status) = (
                    Arc::clone(&self.config.node),
                    self.interfaces.clone(),
                    Arc::clone(&self.status),
                );
                // The spawned BGP peer task shares this thread, so it cannot start before the main loop has queued all of the peer's
                // routes.
                self.tasks.spawn(peer::run(peer::Wiring {
                    id: *id,
                    node,
                    orders,
                    routes,
                    interfaces,
                    status,
                    hold_times: self.wiring.hold_times.clone(),
                }));
                Handle {
                    orders: tell_orders,
                    routes: tell_routes,
                    status: SessionStatus::default(),
                }
            });
            send_if_changed(&handle.orders, new);
        }
    }

    fn record_status(&mut self, id: PeerId, new: SessionStatus) {
        let (Some(handle), Some(peer)) =
            (self.handles.get_mut(&id), self.table.sessions().get(&id))
        else {
            return;
        };
        let old = std::mem::replace(&mut handle.status, new);
        let name = peer.object.key.name();
        let [was_up, is_up] =
            [&old, &handle.status].map(|status| status.state == SessionState::Established);
        match &handle.status.last_error {
            _ if is_up && !was_up => {
                info!(peer = name, address = %id.0, "the BGP session is established")
            }
            Some(error) if !is_up && (was_up || old.last_error.as_ref() != Some(error)) => {
                warn!(peer = name, address = %id.0, "there is no BGP session: {error}");
            }
            _ => {}
        }
        if was_up != is_up || old.withheld != handle.status.withheld {
            self.table.report_all();
        }
    }

    fn snapshot(&self, bfd: &bfd::Report) -> Snapshot {
        let (mut peers, mut problems) = (Vec::new(), self.table.problems());
        for ((id, peer), handle) in self.table.sessions().iter().zip(self.handles.values()) {
            let (status, address) = (&handle.status, id.0);
            let watched = bfd
                .get(&address.ip())
                .filter(|_| peer.references.bfd.is_some());
            let down = status
                .last_error
                .as_ref()
                .filter(|_| status.state != SessionState::Established);
            let mut faults = BTreeSet::from_iter(
                down.map(|error| (SESSION_DOWN, format!("no session with {address}: {error}"))),
            );
            faults.extend(status.withheld.iter().map(|(family, why)| {
                (
                    kinds::BGP_FAMILY_MISSING,
                    format!("{address} gets no {family} route: {why}"),
                )
            }));
            faults.extend(
                watched
                    .and_then(|one| one.error.clone())
                    .map(|error| (kinds::BFD_UNAVAILABLE, error)),
            );
            let is_unheard = watched.is_some_and(|one| one.is_unheard && one.error.is_none())
                && status.state == SessionState::Established;
            if is_unheard {
                let advice = "so the router detects a failure of this node only after the hold time. Enable BFD on the router, or remove bfdProfile";
                faults.insert((
                    kinds::BFD_UNAVAILABLE,
                    format!("{} does not answer BFD, {advice}", address.ip()),
                ));
            }
            let subject = Subject::object_of(Kind::BgpPeer, peer.object.key.clone());
            problems.extend(
                faults
                    .into_iter()
                    .map(|(kind, text)| Problem::new(subject.clone(), Cause::reported(kind, text))),
            );
            peers.push(PeerStatus {
                name: peer.object.key.name().into(),
                address,
                session: status.clone(),
                bfd: watched.map(|one| one.state),
            });
        }
        Snapshot {
            is_started: true,
            peers,
            problems,
            aggregates: self.table.aggregates(),
        }
    }
}
