//! Stores the speaker's view of which nodes are reachable in the state directory, so that a restarted agent does not bring back the
//! endpoints of a failed node.

use std::collections::BTreeSet;
use std::path::Path;

use ferrolb_api::internal::{Peer, PeerState, Peers, send_if_changed};
use ferrolb_speaker::run::Verdicts;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::remembered;

/// The state files for node reachability, one for each list in [`Verdicts`].
const FILES: [&str; 3] = ["kernels.json", "pod-networks.json", "unreachable.json"];
/// The state file that lists the unreachable nodes that are Suspect but not yet Down. Version 0.2.0 has no such file.
const SUSPECTS_FILE: &str = "suspects.json";

/// Publishes the node reachability saved before the restart on `peers`, and stores every later change. Returns the sender for the speaker's
/// updates.
pub(crate) fn restore_and_keep(
    state: &Path,
    peers: &watch::Sender<Peers>,
) -> watch::Sender<Verdicts> {
    let (stored, states) = read(state);
    peers.send_replace(states);
    let (speaker, mut verdicts) = watch::channel(stored);
    let files = FILES.map(|file| remembered::keep(state.join(file), None));
    let suspects = remembered::keep(state.join(SUSPECTS_FILE), None);
    let (mut peers, mut logged) = (peers.subscribe(), Peers::new());
    tokio::spawn(async move {
        loop {
            let (new, states) = (verdicts.borrow().clone(), peers.borrow().clone());
            let suspect = states
                .keys()
                .filter(|node| endpoints(&states, node) == PeerState::Suspect);
            send_if_changed(&suspects, Some(Vec::from_iter(suspect.cloned())));
            for (file, list) in files.iter().zip([new.kernels, new.pods, new.unreachable]) {
                send_if_changed(file, Some(list));
            }
            log_changes(&logged, &states);
            logged = states;
            tokio::select! {
                Ok(()) = verdicts.changed() => {}
                Ok(()) = peers.changed() => {}
                else => return,
            }
        }
    });
    speaker
}

fn read(state: &Path) -> (Verdicts, Peers) {
    let mut stored = Verdicts::default();
    [stored.kernels, stored.pods, stored.unreachable] =
        FILES.map(|file| remembered::read(&state.join(file)));
    let suspects: Option<BTreeSet<String>> = remembered::read(&state.join(SUSPECTS_FILE));
    if suspects.is_none() {
        // `stored.pods` should list the nodes whose pods answer pings, but version 0.2.0, which wrote this state, also counted TCP replies.
        // So drop the entries of reachable nodes; a node's first ping reply restores its entry.
        stored
            .pods
            .retain(|node, _| stored.unreachable.contains_key(node));
    }
    let mut states = Peers::new();
    for node in stored.unreachable.keys() {
        let is_suspect = suspects.as_ref().is_some_and(|all| all.contains(node));
        let peer: &mut Peer = states.entry(node.clone()).or_default();
        peer.endpoints = if is_suspect {
            PeerState::Suspect
        } else {
            PeerState::Down
        };
    }
    (stored, states)
}

fn endpoints(peers: &Peers, node: &str) -> PeerState {
    peers.get(node).copied().unwrap_or_default().endpoints
}

fn log_changes(old: &Peers, new: &Peers) {
    for node in BTreeSet::from_iter(old.keys().chain(new.keys())) {
        match endpoints(new, node) {
            state if state == endpoints(old, node) => {}
            PeerState::Up => info!(node, "a node is up; its endpoints are no longer excluded"),
            PeerState::Suspect => warn!(
                node,
                "a node is suspect; its endpoints are excluded from new connections"
            ),
            PeerState::Down => warn!(
                node,
                "a node is down; UDP flows and affinities move off its endpoints"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_nodes_are_restored_as_down_unless_they_were_only_suspect() -> std::io::Result<()>
    {
        let state = tempfile::tempdir()?;
        let write = |file, text| std::fs::write(state.path().join(file), text);
        write("kernels.json", r#"{"b":"192.0.2.2","c":"192.0.2.3"}"#)?;
        write("pod-networks.json", r#"{"b":"192.0.2.2","c":"192.0.2.3"}"#)?;
        write("unreachable.json", r#"{"b":"192.0.2.2"}"#)?;
        let restored = || {
            let (stored, states) = read(state.path());
            (
                stored.kernels.len(),
                stored.pods.len(),
                ["b", "c"].map(|node| endpoints(&states, node)),
            )
        };
        assert_eq!(restored(), (2, 1, [PeerState::Down, PeerState::Up]));
        write("suspects.json", r#"["b","c"]"#)?;
        assert_eq!(restored(), (2, 2, [PeerState::Suspect, PeerState::Up]));
        Ok(())
    }
}
