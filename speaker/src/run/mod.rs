//! The speaker's loop: one task that owns the machine, the sockets and the view of the objects.
//!
//! Everything that happens becomes an event for the machine. The loop empties the receive queue before a tick lets the machine
//! decide. For every question on the LAN it asks [`may_answer`](crate::ownership::machine::Machine::may_answer) with the clock of that moment
//! (`CLOCK_BOOTTIME`, which also runs while the host is suspended). So a process that was stopped answers nothing when it wakes.
//! Input that anybody can send (frames, datagrams) is taken in bursts, and every other event gets its turn between two bursts.

mod alarm;
mod around;
mod complaint;
mod config;
mod eligibility;
mod hearing;
mod keys;
mod lan;
mod members;
mod node;
mod prefer;
mod report;
mod strict_arp;
mod view;

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::delta;
use nix::time::{ClockId, clock_gettime};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

pub use config::{Check, Config, Orders, Pace, Stop, Wiring};

use crate::layer2::apply::linger;
use crate::layer2::apply::real::Sockets;
use crate::layer2::link::monitor::{Addresses, Gateways, Monitor};
use crate::ownership::kernel_ping::KernelPing;
use crate::ownership::machine::{Clock, Event};
use crate::ownership::wire::transport::Transport;
use alarm::Alarm;
use node::Node;
use report::Reporter;

/// How often to retry sockets that could not be opened: addresses and interfaces may still appear.
const RETRY: Duration = Duration::from_secs(1);
/// The most events taken from one queue before the others get their turn.
const BURST: usize = 1024;

/// Why the speaker ended.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The kernel's interfaces can't be read.
    #[error("the speaker cannot follow the network interfaces: {0}")]
    Links(io::Error),
    /// Random numbers or the clock are not available.
    #[error("the speaker cannot start: {0}")]
    Start(io::Error),
}

/// The current time on both clocks.
pub fn clock() -> Clock {
    let now = clock_gettime(ClockId::CLOCK_BOOTTIME)
        .map(Duration::from)
        .unwrap_or_default();
    let wall = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    Clock {
        now,
        wall: u64::try_from(wall.as_millis()).unwrap_or(u64::MAX),
    }
}

/// Runs until it is asked to stop, or until the source of batches ends. Announcing needs CAP_NET_RAW. Without it the snapshot
/// says so, and the node takes part as one that can't announce.
pub async fn run(config: Config, mut wiring: Wiring) -> Result<(), RunError> {
    // Beside another proxy, the kernel may answer for that one's addresses, which must be noticed.
    let addresses = match wiring.programmed {
        Some(_) => Addresses::OF_NODE,
        None => Addresses::All,
    };
    let (mut monitor, links) = Monitor::start(addresses, Gateways::Followed)
        .await
        .map_err(RunError::Links)?;
    let (heard_frames, mut frames) = mpsc::channel(BURST);
    // Nothing is known, claimed or announced before the first complete list.
    let first = tokio::select! {
        batch = wiring.batches.recv() => batch,
        _ = stopped(&mut wiring.stop) => None,
    };
    let Some(first) = first else { return Ok(()) };
    let mut node =
        Node::new(config, links, Sockets::new(heard_frames), clock()).map_err(RunError::Start)?;
    let members = wiring.members.borrow_and_update().clone();
    node.known(&members);
    let orders = *wiring.orders.borrow_and_update();
    node.ordered(orders);
    node.batch(first);
    if let Some(told) = &wiring.programmed {
        node.programmed(told);
    }
    let mut alarm = Alarm::new().map_err(RunError::Start)?;
    let mut retry = clock().now;
    let mut reporter = Reporter::default();
    let mut handed_by: Option<Duration> = None;
    let mut woke = clock().now;
    let mut removal: Option<JoinHandle<()>> = None;
    let mut look_again = false;
    loop {
        let now = clock().now;
        if now >= retry {
            retry = now + RETRY;
            node.open_sockets();
            node.watch_kernel();
            node.watch_members();
            node.renew_balance();
            node.exchange_key();
            node.pack();
        }
        // An answer on the LAN may refute what would be decided. Datagrams come last: after a pause, the machine counts on that.
        for _ in 0..BURST {
            let Ok(heard) = frames.try_recv() else { break };
            node.frame(heard);
        }
        drain(&mut node, &wiring.opaque_in);
        node.decide();
        if removal.as_ref().is_none_or(JoinHandle::is_finished) {
            let leftovers = node.leftovers(std::mem::take(&mut look_again));
            let some = !leftovers.is_empty();
            removal = some.then(|| tokio::spawn(linger::remove_all(leftovers)));
        } else {
            look_again |= node.changed;
        }
        let now = clock().now;
        if handed_by.is_some_and(|by| now >= by || node.announced.is_empty()) {
            break;
        }
        // The retry can wait for the next heartbeat, unless heartbeats are rare.
        let mut wake = node.next_wakeup().min(retry + RETRY);
        wake = handed_by.map_or(wake, |by| wake.min(by));
        if reporter.due(&node).is_some_and(|at| at <= now) {
            reporter.send(&mut node, &wiring, now);
        }
        wake = reporter.due(&node).map_or(wake, |at| wake.min(at));
        node.late(woke);
        let now = clock().now;
        // In random order: a flood on one socket must not block the others.
        tokio::select! {
            why = stopped(&mut wiring.stop), if handed_by.is_none() => {
                if !node.hand_over(why) {
                    break;
                }
                handed_by = Some(now + node.config.timers.grace * 2);
            }
            Some(heard) = frames.recv() => {
                node.frame(heard);
                for _ in 0..BURST {
                    let Ok(heard) = frames.try_recv() else { break };
                    node.frame(heard);
                }
            }
            () = readable(node.transport.as_ref()) => {}
            Some(ip) = pinged(node.ping.as_ref()) => node.pinged(ip),
            change = monitor.next() => match change {
                Some(change) => node.link(change),
                None => return Err(RunError::Links(io::ErrorKind::UnexpectedEof.into())),
            },
            batch = wiring.batches.recv() => match batch {
                Some(batch) => node.batch(batch),
                None => break,
            },
            Ok(()) = wiring.key.changed() => {
                let key = wiring.key.borrow_and_update().clone();
                node.rekey(key);
            }
            Ok(()) = wiring.orders.changed() => {
                let orders = *wiring.orders.borrow_and_update();
                node.ordered(orders);
            }
            Ok(()) = wiring.members.changed() => {
                let members = wiring.members.borrow_and_update().clone();
                node.known(&members);
            }
            Some(told) = programmed(wiring.programmed.as_ref()) => node.programmed(told),
            Some(address) = wiring.checked.recv() => node.checked(address),
            Some((to, payload)) = wiring.opaque_out.recv() => {
                node.opaque(to, payload);
                for _ in 0..BURST {
                    let Ok((to, payload)) = wiring.opaque_out.try_recv() else { break };
                    node.opaque(to, payload);
                }
            }
            () = alarm.until(wake) => {}
        }
        node.late(wake.max(now));
        woke = clock().now;
    }
    stop(&mut node).await;
    reporter.finish(&mut node, &wiring);
    Ok(())
}

/// Takes what the members sent, all of it, before anything is decided.
fn drain(node: &mut Node, opaque: &mpsc::Sender<(crate::ownership::message::NodeName, Vec<u8>)>) {
    for _ in 0..BURST {
        let Some(heard) = node.transport.as_mut().and_then(|t| t.receive()) else {
            return;
        };
        if let Some(payload) = node.heard(heard) {
            // A full queue loses the payload, like the network may: the agreement repeats it.
            let _ = opaque.try_send(payload);
        }
    }
}

/// Leaves the addresses to the kernel, then says goodbye. In this order no node learns of the stop before the kernel answers.
async fn stop(node: &mut Node) {
    if node.config.leave_addresses {
        linger::leave_all(node.places(), node.config.timers.hold).await;
    }
    node.event(Event::Stop);
}

async fn stopped(stop: &mut tokio::sync::watch::Receiver<Option<Stop>>) -> Stop {
    // An error means that the sender is gone, which also means stop.
    let why = stop.wait_for(Option::is_some).await;
    why.ok().and_then(|why| *why).unwrap_or(Stop::Restart)
}

async fn readable(transport: Option<&Transport>) {
    match transport {
        Some(t) if t.ready().await.is_ok() => {}
        _ => std::future::pending().await,
    }
}

async fn pinged(ping: Option<&KernelPing>) -> Option<std::net::IpAddr> {
    match ping {
        Some(ping) => ping.answered().await.ok(),
        None => std::future::pending().await,
    }
}

/// Waits until the proxy has news.
async fn programmed(
    told: Option<&delta::Receiver<IpAddr, ()>>,
) -> Option<&delta::Receiver<IpAddr, ()>> {
    told?.changed().await;
    told
}
