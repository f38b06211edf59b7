//! Passes the speaker's verdicts on other nodes to the proxy, and keeps them in the state folder. Without that, a restart of this agent
//! would bring back the endpoints of a dead node.

use std::collections::BTreeSet;
use std::path::Path;

use ferrolb_proxy::config::Nodes;
use ferrolb_speaker::run::Verdicts;
use tokio::sync::watch;

use crate::remembered;

/// One file for each list of [`Verdicts`].
const FILES: [&str; 3] = ["kernels.json", "pod-networks.json", "unreachable.json"];

/// Returns the speaker's end, which holds the verdicts of the previous agent. The proxy has these when this returns.
pub(crate) fn start(state: &Path, nodes: watch::Sender<Nodes>) -> watch::Sender<Verdicts> {
    let [kernels, pods, unreachable] = FILES.map(|file| remembered::read(&state.join(file)));
    let mut remembered = Verdicts::default();
    remembered.kernels = kernels;
    remembered.pods = pods;
    remembered.unreachable = unreachable;
    tell_proxy(&remembered, &nodes);
    let (speaker, mut verdicts) = watch::channel(remembered);
    let files = FILES.map(|file| remembered::keep(state.join(file), Default::default()));
    tokio::spawn(async move {
        while verdicts.changed().await.is_ok() {
            let new = verdicts.borrow_and_update().clone();
            tell_proxy(&new, &nodes);
            for (file, list) in files.iter().zip([new.kernels, new.pods, new.unreachable]) {
                file.send_replace(list);
            }
        }
    });
    speaker
}

fn tell_proxy(verdicts: &Verdicts, nodes: &watch::Sender<Nodes>) {
    let before = nodes.borrow().unreachable.clone();
    let unreachable = BTreeSet::from_iter(verdicts.unreachable.keys().cloned());
    for node in unreachable.difference(&before) {
        tracing::warn!(
            node,
            "a node or its pods do not answer; its endpoints are left out"
        );
    }
    for node in before.difference(&unreachable) {
        tracing::info!(node, "the endpoints of a node are no longer left out");
    }
    if unreachable != before {
        nodes.send_modify(|nodes| nodes.unreachable = unreachable);
    }
}
