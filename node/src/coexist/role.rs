//! Derives an agent's role from the state of MetalLB and of another proxy. Pure.
//!
//! ```text
//!            no other proxy is meant to run here, and none answers
//!    Other  ------------------------------------------------------>  Ours
//!      ^                                                              |
//!      '---- kube-proxy serves ----  Leaving  <---- kube-proxy is meant to run here
//! ```

use super::workload::{Labels, SPEAKER_LABEL, Workload};
use crate::other_proxy::Health;

/// Which proxy serves Service traffic on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProxyRole {
    Ours,
    /// ferrolb keeps its rules up to date, but leaves kube-proxy's ports free.
    Leaving,
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Role {
    pub(crate) proxy: ProxyRole,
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
                "MetalLB and another proxy serve, and ferrolb waits: `ferrolb migrate apply` takes over"
            }
            (ProxyRole::Other, true) if may_proxy => {
                "ferrolb only announces, beside another proxy: `ferrolb migrate apply` replaces kube-proxy"
            }
            (ProxyRole::Leaving, _) => {
                "ferrolb is the proxy only until kube-proxy serves, whose DaemonSet selects the node"
            }
            (_, false) => {
                "MetalLB announces, and ferrolb waits: `ferrolb migrate apply` takes over"
            }
            (_, true) if self.yields_sessions => {
                "MetalLB has the BGP sessions, and ferrolb waits: `ferrolb migrate apply` takes over"
            }
            (_, true) => return None,
        })
    }
}

/// The observations that decide a node's proxy role.
#[derive(Debug, Clone, Copy)]
pub(super) struct Proxies {
    /// kube-proxy's DaemonSet selects the node.
    pub(super) is_selected: bool,
    pub(super) other: Health,
    pub(super) has_own_rules: bool,
    /// The agent reaches the API server without a ClusterIP. If not, it could not start after a boot without another proxy.
    pub(super) knows_server: bool,
}

pub(super) fn proxy(seen: Proxies) -> ProxyRole {
    if seen.is_selected {
        return match seen.has_own_rules && seen.other != Health::Serving {
            true => ProxyRole::Leaving,
            false => ProxyRole::Other,
        };
    }
    match seen.other == Health::Silent && (seen.knows_server || seen.has_own_rules) {
        true => ProxyRole::Ours,
        false => ProxyRole::Other,
    }
}

/// Whether the agent on a Node with these labels announces VIPs, given MetalLB's speaker DaemonSet.
pub(super) fn announces(speakers: &Workload, labels: &Labels, announces_now: bool) -> bool {
    // During a migration both answer ARP and NDP, so that there is no gap. All agents take part, so that hand-back preserves
    // connections when a MetalLB speaker attracts a VIP to its node.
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
        use ProxyRole::{Leaving, Other, Ours};
        for (case, is_selected, other, has_own_rules, knows_server, expected) in [
            ("beside kube-proxy", true, Serving, false, true, Other),
            ("kube-proxy starts later", true, Silent, false, true, Other),
            (
                "k3s, or a pod that ends",
                false,
                Serving,
                false,
                true,
                Other,
            ),
            ("the same, unwell", false, Unready, false, true, Other),
            ("Cilium", false, Silent, false, false, Other),
            ("nobody else", false, Silent, false, true, Ours),
            (
                "the address was taken away",
                false,
                Silent,
                true,
                false,
                Ours,
            ),
            ("its image is pulled", true, Silent, true, true, Leaving),
            ("before its first pass", true, Unready, true, true, Leaving),
            ("it is back", true, Serving, true, true, Other),
        ] {
            let seen = Proxies {
                is_selected,
                other,
                has_own_rules,
                knows_server,
            };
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
