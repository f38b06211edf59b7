//! The hand-back event loop: watches the speaker and the peer liveness table, and reports to both.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::hand_back::{Report, TaskEnds, View};
use ferrolb_api::internal::{PathProbe, PeerFeed};
use ferrolb_api::view::Protocol;
use ferrolb_api::wait::{or_pending, until};
use tokio::sync::watch;

use super::flows::{self, Ended};
use super::kept::Kept;
use super::table::{HandBackTable, unavailable};
use super::{Status, kernel};
use crate::datapath::direct::kernel::probe::ProbeSocket;
use crate::inspections::Inspections;
use crate::linux::KernelError;
use crate::linux::netlink::{NetlinkSocket, refused};

/// The interval between two rounds of hand-back table checks and path probes.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

type Tables = [HandBackTable<NetlinkSocket>; 2];

/// The channels between the hand-back task, which keeps connections alive across VIP moves, and the rest of the agent.
#[derive(Debug)]
pub struct HandBackWiring {
    /// The channels to the speaker, which supplies VIP owners and neighbour nodes, and receives the former VIPs with connections here.
    pub speaker: TaskEnds,
    /// Supplies the other nodes' liveness, and takes the results of path probes.
    pub peer_feed: PeerFeed,
    /// Whether MetalLB's speaker runs on this node too, and may attract any VIP.
    pub has_other_speaker: Option<watch::Receiver<bool>>,
    /// Publishes the status of hand-back (forwarding existing connections to a VIP's previous owner).
    pub status: watch::Sender<Status>,
    /// Requests to refresh the status by recounting the connections to this node's former VIPs.
    pub asked: Inspections,
}

/// Runs hand-back (forwarding existing connections to a VIP's previous owner) until the speaker ends. The nftables
/// tables stay in place for the next agent.
pub async fn run_hand_back(me: &str, timer_scale: f64, mut wiring: HandBackWiring) {
    let round = ROUND_INTERVAL.mul_f64(timer_scale.max(1.0));
    wiring
        .status
        .send_modify(|status| status.connections = None);
    if let Err(error) = serve(me, round, &mut wiring).await {
        tracing::warn!("{}", unavailable(&error));
        wiring.speaker.report.send_replace(Report::Absent);
        let mut status = Status::default();
        // An agent that only announces VIPs may run without CAP_NET_ADMIN on purpose.
        if !matches!(error, KernelError::Permission { .. }) {
            status.notes.push(unavailable(&error));
        }
        wiring.status.send_replace(status);
    }
}

/// Runs the hand-back event loop. Fails only during setup.
async fn serve(me: &str, round: Duration, wiring: &mut HandBackWiring) -> Result<(), KernelError> {
    let (speaker, feed) = (&mut wiring.speaker, &mut wiring.peer_feed);
    let method = kernel::method().await?;
    let probes = ProbeSocket::open().map_err(|error| refused("open a packet socket", error))?;
    let now = Instant::now();
    let mut tables = [
        HandBackTable::open(Family::V4, kernel::open(Family::V4, method)?, now).await?,
        HandBackTable::open(Family::V6, kernel::open(Family::V6, method)?, now).await?,
    ];
    let mut kept = Kept::new(me, now);
    let (mut view, mut next_round) = (None::<Arc<View>>, now);
    let (mut count, mut count_error) = (None, None);
    loop {
        let next_count = kept.next_count().filter(|_| count.is_none());
        // The speaker publishes no VIP owners while this node is starting or cut off. Meanwhile, each VIP's older connections are still
        // forwarded to the nodes that were last known to have them.
        tokio::select! {
            changed = speaker.view.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
                let before = std::mem::replace(&mut view, speaker.view.borrow_and_update().clone());
                // Probe at once when a neighbour's agent stops, to learn sooner whether that node's nftables rules were flushed too.
                if alive_neighbours(view.as_deref()) < alive_neighbours(before.as_deref()) {
                    next_round = Instant::now();
                }
                if let (Some(before), None) = (before, &view) {
                    for table in &mut tables {
                        table.mark_out_of_sync();
                        table.sync(&before.lans, Instant::now()).await;
                    }
                }
                set_view(&mut tables, view.as_deref(), feed);
            }
            Ok(()) = feed.peers.changed() => set_view(&mut tables, view.as_deref(), feed),
            () = speaker.owners.changed(), if view.is_some() => {}
            () = until(Some(next_round)), if view.is_some() => {}
            () = until(next_count), if view.is_some() => {}
            () = wiring.asked.requested() => kept.expedite_count(Instant::now()),
            ended = or_pending(count.as_mut()) => {
                count = None;
                count_error = end_count(&mut kept, ended);
            }
        }
        let Some(view) = &view else { continue };
        let now = Instant::now();
        for (address, owner) in speaker.owners.take() {
            kept.set_owner(address, owner.as_ref(), now);
            for table in &mut tables {
                table.set_owner(address, owner.clone().flatten());
            }
        }
        let mut returned = BTreeSet::new();
        for table in &mut tables {
            table.sync(&view.lans, now).await;
            if now >= next_round {
                returned.extend(table.tick(&probes, kept.own(), &view.lans, now).await);
                table.sync(&view.lans, now).await;
            }
        }
        if now >= next_round {
            next_round = now + round;
            if wiring
                .has_other_speaker
                .as_ref()
                .is_some_and(|has| *has.borrow())
            {
                kept.keep_all();
            }
            report_probes(&tables, &returned, feed);
            let flushed = tables.iter().flat_map(|table| table.neighbours().flushed());
            speaker.flushed.send_replace(flushed.collect());
        }
        if count.is_none() && kept.next_count().is_some_and(|at| at <= now) {
            let (addresses, follows_move) = kept.begin_count(Instant::now());
            let ended = if follows_move {
                Ended::Delete
            } else {
                Ended::Stay
            };
            count = Some(flows::start(
                addresses,
                view.lans.clone(),
                &[Protocol::Tcp],
                ended,
            ));
        }
        let report = kept.report();
        if *speaker.report.borrow() != report {
            speaker.report.send_replace(report);
        }
        publish(&tables, &kept, count_error.clone(), &wiring.status);
    }
}

fn set_view(tables: &mut Tables, view: Option<&View>, feed: &PeerFeed) {
    let Some(view) = view else { return };
    // The peer liveness table is cloned, because the speaker blocks while it is borrowed.
    let peers = feed.peers.borrow().clone();
    for table in tables {
        table.set_view(view, &peers);
    }
}

/// Reports path probe results to the node liveness tracker. The path to a node is blocked if probes fail on any LAN or IP family.
fn report_probes(tables: &Tables, returned: &BTreeSet<Arc<str>>, feed: &PeerFeed) {
    let blocked = BTreeSet::from_iter(tables.iter().flat_map(|table| table.neighbours().blocked()));
    for member in returned.difference(&blocked) {
        let _ = feed
            .probes
            .try_send(PathProbe::Returned(member.to_string()));
    }
    for member in blocked {
        let _ = feed.probes.try_send(PathProbe::Blocked(member.to_string()));
    }
}

fn publish(
    tables: &Tables,
    kept: &Kept,
    count_error: Option<String>,
    status: &watch::Sender<Status>,
) {
    let notes = tables.iter().filter_map(HandBackTable::note);
    let notes = Vec::from_iter(notes.chain(count_error));
    for note in notes
        .iter()
        .filter(|note| !status.borrow().notes.contains(note))
    {
        tracing::warn!("{note}");
    }
    let is_on = tables.iter().any(HandBackTable::is_active);
    status.send_replace(Status {
        is_on,
        connections: if is_on { kept.connections() } else { Some(0) },
        notes,
    });
}

fn alive_neighbours(view: Option<&View>) -> usize {
    view.map_or(0, |view| {
        view.neighbours.values().filter(|n| n.is_alive).count()
    })
}

/// Records a count of the connections to this node's former VIPs. If counting failed, returns a warning for the status; the previous count
/// stays in effect until a retry.
fn end_count(
    kept: &mut Kept,
    ended: Result<flows::Counts, tokio::task::JoinError>,
) -> Option<String> {
    let error = match ended {
        Ok(Ok(counts)) => {
            kept.end_count(&counts, Instant::now());
            return None;
        }
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    Some(format!(
        "connections to previously owned VIPs cannot be counted ({error}): load the module nf_conntrack_netlink"
    ))
}
