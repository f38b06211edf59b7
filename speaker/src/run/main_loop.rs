//! The speaker's loop.
//!
//! Everything that happens becomes an event for the ownership state machine. The loop empties the receive queue before a tick lets the
//! machine decide. For every ARP or NDP request it asks [`may_answer`](crate::ownership::Machine::may_answer) with the clock of that moment
//! (`CLOCK_BOOTTIME`, which also runs while the host is suspended). So a process that was stopped answers nothing when it wakes. Input that
//! anybody can send (frames, datagrams) is taken in bursts, and every other event gets its turn between two bursts.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::delta;
use ferrolb_host::timer::Timer;
use ferrolb_host::{Addresses, Gateways, Monitor};
use tokio::sync::mpsc;

use super::config::{SpeakerConfig, SpeakerWiring, Stop};
use super::node::Node;
use super::report::Reporter;
use super::{HOUSEKEEPING_INTERVAL, RunError};
use crate::clock;
use crate::peers::Input;

/// The most events taken from one queue before the others get their turn.
const MAX_BURST_EVENTS: usize = 1024;

/// Runs the speaker until it is asked to stop, or until the source of object batches ends. Announcing needs CAP_NET_RAW. Without it, the
/// snapshot reports a problem and the node takes part without announcing.
pub async fn run_speaker(config: SpeakerConfig, mut wiring: SpeakerWiring) -> Result<(), RunError> {
    // Alongside another proxy, monitor its Service IPs too, to detect whether the kernel answers ARP for them.
    let addresses = match wiring.programmed {
        Some(_) => Addresses::OF_NODE,
        None => Addresses::All,
    };
    let (mut monitor, links) = Monitor::start(addresses, Gateways::Followed)
        .await
        .map_err(RunError::Links)?;
    let (frame_sender, mut frames) = mpsc::channel(MAX_BURST_EVENTS);
    // Nothing is known, claimed or announced before the first complete list of Kubernetes objects.
    let first = tokio::select! {
        batch = wiring.batches.recv() => batch,
        _ = stopped(&mut wiring.stop) => None,
    };
    let Some(first) = first else { return Ok(()) };
    let mut node = Node::new(config, &mut wiring, links, frame_sender).map_err(RunError::Start)?;
    let mut sessions = wiring.own_sessions.subscribe();
    sessions.mark_changed();
    let members = wiring.members.borrow_and_update().clone();
    node.set_members(&members);
    let orders = *wiring.orders.borrow_and_update();
    node.set_orders(orders);
    node.batch(first);
    if let Some(told) = &wiring.programmed {
        node.set_programmed(told);
    }
    let mut housekeeping = clock::now();
    let mut reporter = Reporter::default();
    let mut handover_deadline: Option<Duration> = None;
    let mut timer = Timer::new().map_err(RunError::Start)?;
    let mut woke = clock::now();
    loop {
        let now = clock::now();
        if now >= housekeeping {
            housekeeping = now + HOUSEKEEPING_INTERVAL;
            node.housekeep();
        }
        // Read ARP and NDP frames before deciding on VIP owners, because a reply may show that a node is alive. Read node-to-node datagrams
        // last: after a process pause, the state machine's tick assumes that none is still queued.
        for _ in 0..MAX_BURST_EVENTS {
            let Ok(event) = frames.try_recv() else { break };
            node.frame(event);
        }
        for _ in 0..MAX_BURST_EVENTS {
            tokio::select! {
                biased;
                from = node.ownership().pong() => node.echo_reply(from),
                () = std::future::ready(()) => break,
            }
        }
        node.receive(MAX_BURST_EVENTS, |from, payload| {
            // A full queue loses the payload, like the network may: the sender retransmits it.
            let _ = wiring.opaque_in.try_send((from, payload));
        });
        if let Some(spreader) = &mut wiring.spreader {
            node.spread(spreader);
        }
        node.decide();
        let now = clock::now();
        if handover_deadline.is_some_and(|by| now >= by || !node.announces_any()) {
            break;
        }
        // Housekeeping can wait for the next heartbeat, unless heartbeats are rare.
        let mut wake = node.next_wakeup().min(housekeeping + HOUSEKEEPING_INTERVAL);
        wake = handover_deadline.map_or(wake, |by| wake.min(by));
        if reporter.due(&node).is_some_and(|at| at <= now) {
            reporter.send(&mut node, &wiring, now);
        }
        wake = reporter.due(&node).map_or(wake, |at| wake.min(at));
        node.record_latency(woke);
        let now = clock::now();
        // Poll in random order: a flood on one socket must not block the others.
        tokio::select! {
            why = stopped(&mut wiring.stop), if handover_deadline.is_none() => {
                handover_deadline = node.hand_over(why, now);
                if handover_deadline.is_none() {
                    break;
                }
            }
            Some(event) = frames.recv() => {
                node.frame(event);
                for _ in 0..MAX_BURST_EVENTS {
                    let Ok(event) = frames.try_recv() else { break };
                    node.frame(event);
                }
            }
            () = node.ownership().readable() => {}
            from = node.ownership().pong() => node.echo_reply(from),
            Some(probe) = wiring.peers.probes.recv() => node.record(Input::Path(probe)),
            Ok(()) = sessions.changed() => {
                let routers = sessions.borrow_and_update().clone();
                node.set_routers(routers);
            }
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
                node.set_key(key);
            }
            Ok(()) = wiring.orders.changed() => {
                let orders = *wiring.orders.borrow_and_update();
                node.set_orders(orders);
            }
            Ok(()) = wiring.members.changed() => {
                let members = wiring.members.borrow_and_update().clone();
                node.set_members(&members);
            }
            Some(told) = programmed(wiring.programmed.as_ref()) => node.set_programmed(told),
            Some(address) = wiring.checked.recv() => node.end_health_check(address),
            Some((to, payload)) = wiring.opaque_out.recv() => {
                node.send_payload(&to, payload);
                for _ in 0..MAX_BURST_EVENTS {
                    let Ok((to, payload)) = wiring.opaque_out.try_recv() else { break };
                    node.send_payload(&to, payload);
                }
            }
            () = timer.sleep(wake.saturating_sub(now)) => {}
        }
        node.record_latency(wake.max(now));
        woke = clock::now();
    }
    node.stop().await;
    reporter.finish(&mut node, &wiring);
    Ok(())
}

async fn stopped(stop: &mut tokio::sync::watch::Receiver<Option<Stop>>) -> Stop {
    // An error means that the sender is gone, which also means stop.
    let why = stop.wait_for(Option::is_some).await;
    why.ok().and_then(|why| *why).unwrap_or(Stop::Restart)
}

/// Waits until the set of programmed IPs changes.
async fn programmed(
    told: Option<&delta::Receiver<IpAddr, ()>>,
) -> Option<&delta::Receiver<IpAddr, ()>> {
    told?.changed().await;
    told
}
