//! The allowances for actions that ferrolb delays or omits on purpose, because a wrong guess would break sessions. Pure.

use ferrolb_tests::attempts::Transport;

use super::{Oracle, RECOVERY, SECOND};
use crate::clock::Millis;
use crate::history::Service;
use crate::seen::{ARP_PACE, Attempt};
use crate::world::{Fault, Phase, Pod, ROUTER, World};

/// How long a node keeps its VIPs while its agent hangs.
const HUNG_AGENT_HOLD: Millis = 5 * SECOND;
/// How long a peer is Suspect before it is Down.
const SUSPECT_TIME: Millis = 5 * SECOND;
/// How long the router uses a neighbour entry whose probes get no answer: Linux's `ucast_solicit` times `retrans_time_ms`.
const ROUTER_ARP_PROBING: Millis = 3 * SECOND;

/// Whether a deliberate delay excuses a new connection from check 1.
pub(super) fn excuses(oracle: &Oracle<'_>, attempt: &Attempt) -> bool {
    router_may_lose_hung_owner(oracle, attempt)
        || hung_owner_uses_lost_pod(oracle, attempt)
        || session_waits_for_down(oracle, attempt)
        || follows_readiness(oracle, attempt)
}

/// If `node` may still hold the Service's VIP for a hung agent, returns when the hang began.
pub(super) fn hung_owner_since(
    oracle: &Oracle<'_>,
    node: u8,
    service: Service,
    at: Millis,
) -> Option<Millis> {
    let hangs = |w: &World| w.has(Fault::AgentHangs(node));
    if oracle.setup.is_bgp
        || !oracle.timeline.at(at).are_linked(node, ROUTER)
        || !oracle.began_within(HUNG_AGENT_HOLD + RECOVERY, at, hangs)
    {
        return None;
    }
    let periods = oracle.timeline.periods(0, hangs);
    let since = periods.iter().find(|period| period.contains(&at))?.start;
    // A VIP that moved to the node just as its agent hung was never seen there.
    let last_reply = oracle.seen.last_arp_reply(service, at)?;
    let may_have_arrived = last_reply.at < since + ARP_PACE;
    (may_have_arrived || oracle.seen.was_announcer(node, service, since)).then_some(since)
}

/// The kernel of a hung owner forwards, so connections only fail once the router gives up on ARP.
fn router_may_lose_hung_owner(oracle: &Oracle<'_>, attempt: &Attempt) -> bool {
    // `FERROLB_SLOW` does not stretch the router's timers.
    let probing = ROUTER_ARP_PROBING / oracle.seen.slowness.max(1);
    let nodes = oracle.setup.start.nodes();
    nodes
        .filter_map(|node| hung_owner_since(oracle, node, attempt.service, attempt.at))
        .any(|since| attempt.at >= since + probing)
}

/// The rules of a hung owner stay as they were, so it keeps sending clients to a pod that has failed or is gone.
fn hung_owner_uses_lost_pod(oracle: &Oracle<'_>, attempt: &Attempt) -> bool {
    let Attempt { at, service, .. } = *attempt;
    let world = oracle.timeline.at(at);
    world.nodes().any(|node| {
        hung_owner_since(oracle, node, service, at).is_some_and(|since| {
            let mut programmed = oracle.timeline.at(since).pods_in(Phase::Ready).into_iter();
            programmed
                .any(|pod| (!service.is_local || pod.node == node) && !world.reaches(node, pod))
        })
    })
}

/// A client with affinity stays with its pod while the pod's node is Suspect. A steering node cannot tell new clients and new UDP flows
/// from established ones, so with direct forwarding those wait too.
fn session_waits_for_down(oracle: &Oracle<'_>, attempt: &Attempt) -> bool {
    let Attempt { at, service, .. } = *attempt;
    let may_be_a_session = if oracle.setup.forwarding == "direct" {
        service.has_affinity || attempt.transport == Transport::Udp
    } else {
        service.has_affinity && attempt.is_returning_client
    };
    if !may_be_a_session || !oracle.setup.uses_remote_pods(service) {
        return false;
    }
    let world = oracle.timeline.at(at);
    let is_suspect = |node, pod| {
        let is_missed = |w: &World| {
            w.can_announce(node)
                && !w.reaches(node, pod)
                && w.pods().contains_key(&pod)
                && !is_unconfirmed(w, node, pod)
        };
        is_missed(world) && oracle.began_within(SUSPECT_TIME + RECOVERY, at, is_missed)
    };
    misses_ready_pod(oracle, attempt, is_suspect)
}

/// Without a second source, a node keeps using silent pods that Kubernetes calls ready.
fn follows_readiness(oracle: &Oracle<'_>, attempt: &Attempt) -> bool {
    let world = oracle.timeline.at(attempt.at);
    !attempt.service.is_local
        && misses_ready_pod(oracle, attempt, |node, pod| {
            world.can_announce(node) && is_unconfirmed(world, node, pod)
        })
}

/// Whether `misses` holds for a node that may have received the attempt, and for a ready pod.
fn misses_ready_pod(
    oracle: &Oracle<'_>,
    attempt: &Attempt,
    misses: impl Fn(u8, Pod) -> bool,
) -> bool {
    let Attempt { at, service, .. } = *attempt;
    let world = oracle.timeline.at(at);
    let ready = world.pods_in(Phase::Ready);
    world.nodes().any(|node| {
        ready.iter().any(|pod| misses(node, *pod))
            && (oracle.setup.is_bgp || oracle.seen.was_announcer(node, service, at))
    })
}

/// Whether only the pod network separates `node` from `pod`, and no other agent's report distinguishes that from a NetworkPolicy.
fn is_unconfirmed(world: &World, node: u8, pod: Pod) -> bool {
    let misses = |from, pod: Pod| {
        world.pod_runs(pod) && world.are_linked(from, pod.node) && !world.reaches(from, pod)
    };
    if !misses(node, pod) {
        return false;
    }
    let reports = |peer| world.agent_runs(peer) && world.are_linked(peer, node);
    let is_reached_remotely = |pod: Pod| {
        world
            .nodes()
            .any(|peer| peer != pod.node && reports(peer) && world.reaches(peer, pod))
    };
    let mut ready = world.pods_in(Phase::Ready).into_iter();
    let host_misses_others = reports(pod.node)
        && ready.any(|other| misses(pod.node, other) && is_reached_remotely(other));
    !is_reached_remotely(pod) && !host_misses_others
}
