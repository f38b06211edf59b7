//! Prevents stale proxy rules from handling traffic. The agent removes the previous proxy's rules once the new proxy serves, and reports a
//! node that has no working proxy.

use std::net::SocketAddr;
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_proxy::internal::{KubeProxy, LinuxConfig, remove_datapath};
use ferrolb_proxy::snapshot::Snapshot;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::lock;
use crate::other_proxy::{self, Health};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval for a proxy without a health port, such as Cilium.
const THIRD_PROXY_INTERVAL: Duration = Duration::from_secs(15);
/// How many consecutive health checks of the other proxy must give the same result before the agent acts. A single result may mislead,
/// because kube-proxy syncs its two IP families one after the other, and may restart.
const MIN_EQUAL_ANSWERS: u32 = 3;
/// How many health checks the other proxy may miss before the agent logs its absence. Allows for a kube-proxy restart, as in
/// `ferrolb migrate undo`.
const RESTART_POLLS: u32 = 30;

/// The other proxy of a node on which ferrolb is not the proxy.
pub(crate) struct OtherProxy {
    pub(crate) node: String,
    pub(crate) healthz: SocketAddr,
    /// The API server's ClusterIP and port, which every proxy serves. Known only if the agent runs in a pod.
    pub(crate) api_service: Option<SocketAddr>,
    pub(crate) linux: LinuxConfig,
}

/// The ClusterIP and port of the Service `kubernetes`, from the pod's environment.
pub(crate) fn api_service() -> Option<SocketAddr> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST")
        .ok()?
        .parse()
        .ok()?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT")
        .ok()?
        .parse()
        .ok()?;
    Some(SocketAddr::new(host, port))
}

/// Polls the other proxy, removes ferrolb's rules once that proxy serves, and reports its absence.
pub(crate) async fn watch(other: OtherProxy, tell: watch::Sender<Option<Problem>>) {
    let (mut last, mut equal, mut has_answered) = (Health::Silent, 0_u32, false);
    let (mut has_own_rules, mut logged) = (true, None);
    loop {
        has_own_rules = has_own_rules && other_proxy::has_own_rules().await;
        let health = other_proxy::health(other.healthz, has_own_rules).await;
        equal = if health == last {
            equal.saturating_add(1)
        } else {
            1
        };
        last = health;
        has_answered |= health != Health::Silent;
        if equal >= MIN_EQUAL_ANSWERS {
            let problem = match health {
                Health::Serving if has_own_rules => other.remove_own_rules().await,
                Health::Serving => None,
                Health::Unready if !has_own_rules => None,
                Health::Unready | Health::Silent => {
                    other.absence(has_own_rules, has_answered).await
                }
            };
            let may_restart = has_answered && health == Health::Silent && equal < RESTART_POLLS;
            if logged != problem && !may_restart {
                problem.iter().for_each(|problem| warn!("{problem}"));
                logged.clone_from(&problem);
            }
            if *tell.borrow() != problem {
                tell.send_replace(problem);
            }
            if !has_answered && tell.borrow().is_none() {
                if other.api_service.is_none() {
                    return;
                }
                sleep(THIRD_PROXY_INTERVAL).await;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl OtherProxy {
    async fn remove_own_rules(&self) -> Option<Problem> {
        let _lock = lock::bind_datapath().ok()?;
        let Err(error) = remove_datapath(&self.linux).await else {
            info!("the other proxy is healthy, so ferrolb's rules are removed");
            return None;
        };
        let text = format!(
            "ferrolb's stale rules take precedence over the other proxy's, and cannot be removed: {error}"
        );
        Some(problem(&self.node, kinds::STALE_RULES, text))
    }

    /// The problem to report if the node has no service proxy. A silent health port is not enough evidence, because not every proxy has
    /// one.
    async fn absence(&self, has_own_rules: bool, has_answered: bool) -> Option<Problem> {
        // If another ferrolb agent on this machine holds the datapath lock, the node does have a service proxy.
        if lock::datapath_holder().await.is_some() {
            return None;
        }
        let evidence = if has_own_rules {
            "ferrolb's stale rules still handle the traffic"
        } else if has_answered {
            "one did before"
        } else {
            let address = self.api_service?;
            if other_proxy::is_kube_proxy(Some(self.healthz)).await {
                return None;
            }
            match other_proxy::serves(address).await {
                true if other_proxy::rules_of_kube_proxy().await?.is_empty() => return None,
                true => {
                    "kube-proxy's stale rules still handle the traffic (if you run a third proxy, `ferrolb migrate clean --yes --force` removes them)"
                }
                false => "the API server's ClusterIP does not work",
            }
        };
        let text = format!(
            "this node has no service proxy: none reports healthy at {}, and {evidence}. Start kube-proxy (`ferrolb migrate undo`), or let \
             ferrolb be the proxy (`ferrolb migrate apply`, with the Helm value proxy=auto). If your proxy answers elsewhere, set \
             --other-proxy-healthz",
            self.healthz
        );
        Some(problem(&self.node, kinds::NO_PROXY, text))
    }
}

fn problem(node: &str, word: &str, text: impl Into<String>) -> Problem {
    let node = Subject::object_of(Kind::Node, ObjectKey::new("", node));
    Problem::new(node, Cause::reported(word, text))
}

/// The problem to report if the agent reaches the API server only through ferrolb's own ClusterIP rules, which a reboot removes.
pub(crate) fn no_server(node: &str) -> Problem {
    let text = "after a reboot this node will have no service proxy, because ferrolb reaches the API server through its own rules: set the \
                chart's value `server` (--server) to the API server's own address";
    problem(node, kinds::NO_PROXY, text)
}

/// Whether a problem of the proxy is about kube-proxy's rules, which are expected while the two proxies share a node.
pub(crate) fn is_about_kube_proxy(problem: &Problem) -> bool {
    let all = [kinds::KUBE_PROXY_RUNS, kinds::LEFT_BY_KUBE_PROXY];
    matches!(&problem.cause, Cause::Reported { problem, .. } if all.contains(&problem.as_str()))
}

/// Logs a running kube-proxy or its leftover rules, on a node whose only proxy should be ferrolb. `removes_leftovers`: the agent removes
/// leftover rules itself, so they are not logged.
pub(crate) async fn log_kube_proxy(mut proxy: watch::Receiver<Snapshot>, removes_leftovers: bool) {
    let mut last = None;
    proxy.mark_changed();
    while proxy.changed().await.is_ok() {
        let snapshot = proxy.borrow().clone();
        let found = snapshot.problems.iter().find(|p| is_about_kube_proxy(p));
        match found.filter(|_| found != last.as_ref()) {
            Some(problem) if snapshot.kube_proxy().is_some() => error!("{problem}"),
            Some(problem) if !removes_leftovers => warn!("{problem}"),
            _ => {}
        }
        last = found.cloned();
    }
}

/// Removes kube-proxy's rules after the first sync of ferrolb's proxy. The proxy reports any rules that remain.
pub(crate) async fn remove_kube_proxy_rules(mut proxy: watch::Receiver<Snapshot>) {
    if proxy.wait_for(|proxy| proxy.passed).await.is_ok()
        && let Ok(mut kube_proxy) = KubeProxy::open()
        && let Ok(found) = kube_proxy.find().await
        && !found.is_empty()
    {
        match kube_proxy.remove(&found).await.first() {
            None => info!("ferrolb's proxy has synced, so kube-proxy's rules are removed"),
            Some(error) => warn!(%error, "kube-proxy's rules were not removed"),
        }
    }
}
