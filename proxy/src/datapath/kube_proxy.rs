//! Detects kube-proxy's rules, which handle Service traffic alongside either datapath.

use ferrolb_api::problem::{Problem, kinds};

use crate::kube_proxy::leftovers::Leftovers;
use crate::snapshot::{KUBE_PROXY_REASON, proxy_problem};

const KUBE_PROXY_RUNS: &str = "kube-proxy has written its rules on this node while ferrolb runs, so both proxies handle Service traffic and connections may fail. A \
 cluster upgrade may have reinstalled kube-proxy: disable it permanently, as described in the installation guide, then remove its rules \
 with `ferrolb migrate clean --yes`";

/// Distinguishes leftover kube-proxy rules from the rules of a running kube-proxy.
#[derive(Debug, Default)]
pub struct KubeProxyDetector {
    /// The kube-proxy rules that the last search found.
    leftovers: Option<Leftovers>,
    is_running: bool,
}

impl KubeProxyDetector {
    /// Records the result of a search for kube-proxy's rules. Returns true if kube-proxy is running: it has written rules since the first
    /// search, and they have not been removed.
    pub fn observe(&mut self, found: Leftovers) -> bool {
        let before = self.leftovers.as_ref();
        let has_written = before.is_some_and(|before| found.written_since(before));
        self.is_running = (self.is_running || has_written) && !found.is_empty();
        self.leftovers = Some(found);
        self.is_running
    }

    /// The status problem for a running kube-proxy or its leftover rules, if any.
    pub fn problem(&self) -> Option<Problem> {
        Some(if self.is_running {
            proxy_problem(KUBE_PROXY_REASON, KUBE_PROXY_RUNS)
        } else {
            proxy_problem(
                kinds::LEFT_BY_KUBE_PROXY,
                &self.leftovers.as_ref()?.problem()?,
            )
        })
    }
}
