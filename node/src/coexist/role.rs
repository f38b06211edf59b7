//! Derives an agent's role from the roles record, and from the state of MetalLB and of another proxy. Pure.
//!
//! ```text
//!            the role is ferrolb's, and no other proxy responds
//!    Other  ---------------------------------------------------->  Ours
//!     | ^                                                           |
//!     | '-- the other proxy serves --  Leaving  <-- the role is another proxy's
//!     |                                   ^
//!     '------->  Fallback  ---------------'
//!   `proxy: fallback`, while no other proxy responds
//! ```

use super::record::Holder;
use super::workload::{Labels, SPEAKER_LABEL, Workload};
use crate::config::ProxyMode;
use crate::other_proxy::Health;

/// Which proxy serves Service traffic on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProxyRole {
    Ours,
    /// ferrolb is handing the node over to another proxy: it keeps its own rules up to date, but leaves kube-proxy's ports free.
    Leaving,
    /// ferrolb stands in for a stopped kube-proxy: it serves traffic and removes kube-proxy's stale rules, but leaves its ports free.
    Fallback,
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Role {
    pub(crate) proxy: ProxyRole,
    /// The datapath from the `ferrolb-roles` ConfigMap, which replaces the choice of `--proxy auto`.
    pub(crate) datapath: Option<ProxyMode>,
    pub(crate) announces: bool,
    /// The agent announces, but leaves BGP to the MetalLB speaker on its node. A router accepts one session per node.
    pub(crate) yields_sessions: bool,
    /// MetalLB's speaker needs the port that is configured for the agent's metrics.
    pub(crate) yields_metrics_port: bool,
}

impl Role {
    /// Why the agent is fully or partly on standby, for the log and the status. `may_proxy`: the agent runs without `--proxy none`.
    pub(crate) fn reason(self, may_proxy: bool) -> Option<&'static str> {
        Some(match (self.proxy, self.announces) {
            (ProxyRole::Other, false) if may_proxy => {
                "ferrolb is on standby while MetalLB and another proxy are running: `ferrolb migrate apply` takes over"
            }
            (ProxyRole::Other, true) if may_proxy => {
                "ferrolb only announces VIPs, alongside another proxy: `ferrolb migrate apply` replaces kube-proxy"
            }
            (ProxyRole::Leaving | ProxyRole::Fallback, _) => {
                "ferrolb is the proxy only until kube-proxy serves: `ferrolb migrate apply` or `undo` completes the change"
            }
            (_, false) => {
                "MetalLB announces the VIPs, and ferrolb is on standby: `ferrolb migrate apply` takes over"
            }
            (_, true) if self.yields_sessions => {
                "MetalLB holds the BGP sessions, and ferrolb is on standby: `ferrolb migrate apply` takes over"
            }
            (_, true) => return None,
        })
    }
}

/// The observations that decide a node's proxy role.
#[derive(Debug, Clone, Copy)]
pub(super) struct Proxies {
    pub(super) recorded: Option<Holder>,
    /// kube-proxy's DaemonSet selects the node.
    pub(super) is_selected: bool,
    /// The distribution is configured to start kube-proxy on the node.
    pub(super) is_built_in: bool,
    /// Whether ferrolb may become the node's service proxy without displacing a third-party proxy such as Cilium. True if the node had no
    /// proxy, had ferrolb's, or had a kube-proxy whose removal is visible in the Kubernetes API.
    pub(super) is_successor: bool,
    pub(super) other: Health,
    pub(super) has_own_rules: bool,
}

impl Proxies {
    /// Whether the API shows that kube-proxy is meant to run on the node.
    pub(super) fn is_declared(self) -> bool {
        self.is_selected || self.is_built_in
    }

    /// Whether the proxy role depends on evidence that the node has no third-party proxy, such as Cilium.
    pub(super) fn needs_evidence(mut self) -> bool {
        let without = proxy(self);
        self.is_successor = true;
        proxy(self) != without
    }
}

pub(super) fn proxy(seen: Proxies) -> ProxyRole {
    // Whatever the `ferrolb-roles` ConfigMap says, ferrolb does not compete with a running kube-proxy.
    let is_free = !seen.is_selected && seen.other == Health::Silent;
    match seen.recorded {
        Some(Holder::Ferrolb) if is_free => ProxyRole::Ours,
        Some(Holder::Fallback) if is_free => ProxyRole::Fallback,
        None if is_free && seen.is_successor && !seen.is_built_in => ProxyRole::Ours,
        _ if seen.has_own_rules && seen.other != Health::Serving => ProxyRole::Leaving,
        _ => ProxyRole::Other,
    }
}

/// Whether the agent on a Node with `labels` announces VIPs, judged by MetalLB's speaker DaemonSet. Applies if the `ferrolb-roles`
/// ConfigMap names no announcer.
pub(super) fn announces(speakers: &Workload, labels: &Labels, announces_now: bool) -> bool {
    // During a migration both ferrolb and MetalLB answer ARP and NDP, so that there is no gap. All agents take part: if MetalLB draws a
    // VIP's traffic to another node, the agent there must forward existing connections to the VIP's previous node.
    if speakers.is_migrating() {
        return true;
    }
    if speakers.node_selector.contains_key(SPEAKER_LABEL) {
        return !labels.contains_key(SPEAKER_LABEL);
    }
    speakers.wanted == 0 || (announces_now && speakers.ready == 0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::super::workload::{MIGRATING, read};
    use super::*;

    #[test]
    fn a_node_has_one_proxy_and_no_rules_that_nobody_updates() {
        use Health::{Serving, Silent, Unready};
        use ProxyRole::{Fallback, Leaving, Other, Ours};
        let [ours, fallback, theirs] = [Holder::Ferrolb, Holder::Fallback, Holder::Other].map(Some);
        for (case, recorded, facts, other, expected) in [
            ("kube-proxy starts", ours, "selected", Silent, Other),
            ("its pod ends", ours, "", Serving, Other),
            ("after apply", ours, "built-in", Silent, Ours),
            ("Cilium", None, "", Silent, Other),
            ("k3s restarts", None, "built-in successor", Silent, Other),
            ("k3s disables it", None, "successor", Silent, Ours),
            (
                "k3s enables it",
                None,
                "built-in successor rules",
                Silent,
                Leaving,
            ),
            ("on to Cilium", theirs, "successor", Silent, Other),
            ("image pull", ours, "selected rules", Silent, Leaving),
            ("not yet started", theirs, "rules", Silent, Leaving),
            ("reboot in undo", fallback, "", Silent, Fallback),
            ("first sync", fallback, "rules", Unready, Leaving),
            ("it is back", fallback, "rules", Serving, Other),
        ] {
            let seen = Proxies {
                recorded,
                is_selected: facts.contains("selected"),
                is_built_in: facts.contains("built-in"),
                is_successor: facts.contains("successor"),
                other,
                has_own_rules: facts.contains("rules"),
            };
            assert_eq!(seen.needs_evidence(), case == "Cilium", "{case}");
            assert_eq!(proxy(seen), expected, "{case}");
        }
    }

    #[test]
    fn metallb_announces_until_it_is_replaced_and_once_it_is_back() {
        let set = json!({
            "metadata": {"name": "speaker", "namespace": "pools"},
            "spec": {"template": {"spec": {"nodeSelector": {"edge": "yes"}, "containers": [{"image": "metallb/speaker"}]}}},
        });
        let mut speakers = read("DaemonSet", &serde_json::from_value(set).unwrap()).unwrap();
        let labelled = Labels::from([(SPEAKER_LABEL.to_owned(), "true".to_owned())]);
        let begins_and_goes_on =
            |speakers: &Workload| [false, true].map(|does| announces(speakers, &labelled, does));
        assert_eq!(begins_and_goes_on(&speakers), [true, true]);
        speakers.wanted = 2;
        assert_eq!(begins_and_goes_on(&speakers), [false, true]);
        speakers.ready = 1;
        assert_eq!(begins_and_goes_on(&speakers), [false, false]);
        speakers
            .annotations
            .insert(MIGRATING.to_owned(), "true".to_owned());
        assert_eq!(begins_and_goes_on(&speakers), [true, true]);
        speakers.node_selector.extend(labelled.clone());
        assert_eq!(begins_and_goes_on(&speakers), [true, true]);
        speakers.annotations.clear();
        assert_eq!(begins_and_goes_on(&speakers), [false, false]);
        assert!(announces(&speakers, &Labels::new(), false));
    }
}
