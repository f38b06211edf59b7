//! Hand-back: the owner of an address sends the TCP segments that it does not know to the former owners, so a move breaks no connection.
//! It needs nothing of a datapath, and works beside another proxy too. docs/design/hand-back.md has the design. Internal.
//!
//! `neighbours` knows who can be asked, and `desired` gives them their `slots`. `table` programs that for one family. `kept` says which
//! former addresses this node reports to the others, from the counts of [`flows`].

mod desired;
pub mod flows;
mod kept;
pub(crate) mod kernel;
mod neighbours;
pub(crate) mod rules;
mod slots;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::hand_back::{Report, TaskEnds, View};
use ferrolb_api::view::Protocol;
use ferrolb_api::wait::{or_pending, until};
use tokio::sync::watch;

use self::flows::Ended;
use crate::datapath::direct::kernel::probe::ProbeSocket;
use crate::inspections::Inspections;
use crate::linux::KernelError;
use crate::linux::netlink::refused;
use kept::Kept;
use neighbours::MAX_LOST_PROBES;
use table::{HandBackTable, unavailable};

/// After this time without a returned probe, a former owner is no longer asked, so that its clients are reset and connect again.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// What hand-back adds to a node's status.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Status {
    /// Other nodes can hand connections back to this one.
    pub is_on: bool,
    /// How many connections still pass this node. `None`: it announces an address, or has not counted since.
    pub connections: Option<usize>,
    /// Why some moves reset connections.
    pub notes: Vec<String>,
}

/// The status of a node on which hand-back is off.
impl Default for Status {
    fn default() -> Self {
        Self {
            is_on: false,
            connections: Some(0),
            notes: Vec::new(),
        }
    }
}

/// Removes the tables of an earlier agent. An agent without the right to do that has none of its own.
pub async fn switch_off() {
    if let Err(error) = kernel::remove().await {
        tracing::debug!(%error, "the tables of hand-back were not removed");
    }
}

/// Runs until the speaker ends, and leaves the tables to the next agent. `asked` says that somebody wants a fresh `status`.
pub async fn run(
    me: &str,
    timer_scale: f64,
    mut speaker: TaskEnds,
    status: watch::Sender<Status>,
    asked: Inspections,
) {
    let round = (MAX_SILENCE / MAX_LOST_PROBES).mul_f64(timer_scale.max(1.0));
    status.send_modify(|status| status.connections = None);
    if let Err(error) = serve(me, round, &mut speaker, &status, &asked).await {
        tracing::warn!("{}", unavailable(&error));
        speaker.report.send_replace(Report::Absent);
        status.send_replace(Status::default());
    }
}

/// The loop of hand-back. It can fail only while it opens the tables.
async fn serve(
    me: &str,
    round: Duration,
    speaker: &mut TaskEnds,
    status: &watch::Sender<Status>,
    asked: &Inspections,
) -> Result<(), KernelError> {
    kernel::check().await?;
    let probes = ProbeSocket::open().map_err(|error| refused("open a packet socket", error))?;
    let now = Instant::now();
    let mut tables = [
        HandBackTable::open(Family::V4, kernel::open(Family::V4)?, now).await?,
        HandBackTable::open(Family::V6, kernel::open(Family::V6)?, now).await?,
    ];
    let mut kept = Kept::new(me, now);
    let (mut view, mut next_round) = (None::<Arc<View>>, now);
    let (mut count, mut count_error) = (None, None);
    loop {
        let next_count = kept.next_count().filter(|_| count.is_none());
        // Without a view, this node is starting or may itself be cut off. Its tables then stay as they are.
        tokio::select! {
            changed = speaker.view.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
                let alive_before = alive_neighbours(view.as_deref());
                view = speaker.view.borrow_and_update().clone();
                // A first probe shows that the LAN carries probes to that node, so that a later loss means a flush.
                if alive_neighbours(view.as_deref()) < alive_before {
                    next_round = Instant::now();
                }
                if let Some(view) = &view {
                    tables.iter_mut().for_each(|table| table.set_view(view));
                }
            }
            () = speaker.owners.changed(), if view.is_some() => {}
            () = until(Some(next_round)), if view.is_some() => {}
            () = until(next_count), if view.is_some() => {}
            () = asked.asked() => kept.hurry(Instant::now()),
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
        for table in &mut tables {
            if now >= next_round {
                table.tick(&probes, kept.own(), &view.lans, now).await;
            }
            table.sync(&view.lans, now).await;
        }
        if now >= next_round {
            next_round = now + round;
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
        let notes = tables.iter().filter_map(HandBackTable::note);
        let notes = Vec::from_iter(notes.chain(count_error.clone()));
        for note in notes
            .iter()
            .filter(|note| !status.borrow().notes.contains(note))
        {
            tracing::warn!("{note}");
        }
        let is_on = tables.iter().any(HandBackTable::is_in_force);
        status.send_replace(Status {
            is_on,
            connections: if is_on { kept.connections() } else { Some(0) },
            notes,
        });
    }
}

fn alive_neighbours(view: Option<&View>) -> usize {
    view.map_or(0, |view| {
        view.neighbours.values().filter(|n| n.is_alive).count()
    })
}

/// Returns a note if the count has failed. The node then goes on reporting what it did, and tries again later.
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
        "the connections of former addresses cannot be counted ({error}): load the module nf_conntrack_netlink"
    ))
}
