//! Checks the `/healthz` of the other service proxy on this node, such as kube-proxy. Announcing a VIP attracts its traffic, which is lost
//! if that proxy is not in sync.
//!
//! Not every proxy has a health port, so one that has never responded counts as healthy. One that stops responding may be restarting, and
//! its rules stay in the kernel meanwhile.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::proxy_config::METRICS_PORT;
use ferrolb_api::view::Probe;
use ferrolb_proxy::internal::{KubeProxy, Leftovers, leftover_table};
use ferrolb_source::probes::{self, get};
use ferrolb_speaker::run::Check;
use futures_util::future::join_all;
use smol_str::ToSmolStr;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tracing::{info, warn};

use crate::config::{AgentConfig, ProxyMode};

/// The interval and timeout of the other proxy's health checks.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The slower health check interval for another service proxy that has never responded. Applies after twice this duration.
const ABSENT_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How many consecutive 503 responses mark the other proxy as unhealthy. One is enough if it has never been healthy.
const FAILURE_THRESHOLD: u32 = 3;
/// How long a previously responsive proxy may be silent before it counts as unhealthy.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for the other proxy to program a new endpoint. kube-proxy syncs at most once a second.
const ENDPOINT_SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a Service's health check port is polled while waiting for a new endpoint.
const ENDPOINT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum number of VIPs whose health check node ports are polled concurrently, and also of queued checks.
const MAX_CONCURRENT_CHECKS: usize = 64;

/// The timeout of the other proxy's health check that decides the agent's `--coexist` role. With a shorter timeout, the role of a busy node
/// flaps.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of bytes read from a health check response.
const MAX_ANSWER_BYTES: usize = 4096;
/// The start of kube-proxy's `/healthz` body before its first sync. The status is 200 even then, so only the body differs.
const NEVER_UPDATED: &str = r#"{"lastUpdated":"0001-"#;

/// The health of another service proxy on this node, such as kube-proxy: whether it could serve the traffic without ferrolb.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    Silent,
    Unready,
    Serving,
}

/// Decides from successive health checks whether the other proxy is healthy. Pure.
#[derive(Debug, Default)]
struct HealthHistory {
    /// Whether the other proxy's `/healthz` has ever responded with 200 or 503.
    known: bool,
    /// Whether the other proxy's `/healthz` has ever responded with 200.
    has_served: bool,
    refusals: u32,
    silent_since: Option<Instant>,
}

impl HealthHistory {
    /// The delay before the next health check.
    fn pause(&self, now: Instant) -> Duration {
        let is_absent = !self.known
            && self
                .silent_since
                .is_some_and(|since| now >= since + ABSENT_CHECK_INTERVAL * 2);
        if is_absent {
            ABSENT_CHECK_INTERVAL
        } else {
            HEALTH_CHECK_INTERVAL
        }
    }

    /// Records a health check's HTTP status, or `None` for no response. Returns whether the proxy counts as healthy.
    fn record(&mut self, code: Option<u16>, now: Instant) -> bool {
        let Some(code) = code else {
            let since = *self.silent_since.get_or_insert(now);
            let in_time = now.saturating_duration_since(since) < SILENCE_TIMEOUT;
            return (!self.known || in_time) && self.refusals < FAILURE_THRESHOLD;
        };
        self.silent_since = None;
        self.known |= code == 200 || code == 503;
        // A status other than 200 or 503 comes from a program that is not a proxy.
        self.has_served |= code == 200;
        self.refusals = match code {
            503 if self.has_served => self.refusals.saturating_add(1),
            503 => FAILURE_THRESHOLD,
            _ => 0,
        };
        self.refusals < FAILURE_THRESHOLD
    }
}

/// The other proxy's health check address, with `--proxy none`. `None` if the agent uses that port itself, because it would check itself
/// and drain while starting.
pub(crate) fn of(args: &AgentConfig) -> Option<SocketAddr> {
    let is_own = |at: &SocketAddr| args.healthz.is_some_and(|own| own.port() == at.port());
    args.other_proxy
        .filter(|at| args.proxy == ProxyMode::None && !is_own(at))
}

/// Starts periodic health checks of the other proxy, and returns after the first. The receiver holds whether the proxy is healthy.
pub(crate) async fn watch(at: SocketAddr) -> watch::Receiver<bool> {
    let (tell, well) = watch::channel(true);
    let (first, is_asked) = oneshot::channel::<()>();
    let mut first = Some(first);
    tokio::spawn(async move {
        let mut answers = HealthHistory::default();
        while !tell.is_closed() {
            let asked = tokio::time::timeout(HEALTH_CHECK_INTERVAL, healthz_status(at)).await;
            let now = answers.record(asked.ok().flatten(), Instant::now());
            let changed = *tell.borrow() != now;
            if changed {
                tell.send_replace(now);
            }
            drop(first.take());
            match (changed, now) {
                (false, _) => {}
                (true, true) => info!(%at, "the other proxy on this node is healthy again"),
                (true, false) => warn!(
                    %at,
                    "the other proxy on this node is unhealthy, so this node's VIPs fail over to other nodes"
                ),
            }
            tokio::time::sleep(answers.pause(Instant::now())).await;
        }
    });
    let _ = is_asked.await;
    well
}

/// Starts a task that waits for the other proxy to program new endpoints. Each `Check`'s VIP is sent back once its health check ports stop
/// returning 503, or after a timeout.
pub(crate) fn checks() -> (mpsc::Sender<Check>, mpsc::Receiver<IpAddr>) {
    let (checks, mut asked) = mpsc::channel::<Check>(MAX_CONCURRENT_CHECKS);
    let (tell, checked) = mpsc::channel(MAX_CONCURRENT_CHECKS);
    let turns = Arc::new(Semaphore::new(MAX_CONCURRENT_CHECKS));
    tokio::spawn(async move {
        while let Ok(turn) = Arc::clone(&turns).acquire_owned().await
            && let Some(Check { address, ports }) = asked.recv().await
        {
            let tell = tell.clone();
            tokio::spawn(async move {
                if tokio::time::timeout(ENDPOINT_SYNC_TIMEOUT, wait_until_serving(&ports))
                    .await
                    .is_err()
                {
                    warn!(
                        %address,
                        "the other proxy on this machine does not report a new endpoint after {ENDPOINT_SYNC_TIMEOUT:?}; this node may \
                         announce the VIP anyway, so check that proxy's log"
                    );
                }
                let _ = tell.send(address).await;
                drop(turn);
            });
        }
    });
    (checks, checked)
}

async fn wait_until_serving(ports: &[SocketAddr]) {
    for port in ports {
        while healthz_status(*port).await == Some(503) {
            tokio::time::sleep(ENDPOINT_POLL_INTERVAL).await;
        }
    }
}

/// Detects kube-proxy by its `/proxyMode` endpoint. Replacements imitate only its health port.
pub(crate) async fn is_kube_proxy(healthz: Option<SocketAddr>) -> bool {
    let Some(healthz) = healthz else {
        return false;
    };
    let mode = get((healthz.ip(), METRICS_PORT).into(), "/proxyMode", 0);
    let answer = tokio::time::timeout(HEALTH_CHECK_INTERVAL, mode).await;
    matches!(answer, Ok(Ok(answer)) if answer.status() == 200)
}

/// Checks the `/healthz` of another service proxy, such as kube-proxy, once. If ferrolb's rules are in the kernel (`has_own_rules`), also
/// verifies that kube-proxy has programmed Services, because a healthy result makes the agent remove ferrolb's rules.
pub(crate) async fn health(at: SocketAddr, has_own_rules: bool) -> Health {
    let answer = tokio::time::timeout(HEALTH_TIMEOUT, async {
        let answer = get(at, "/healthz", MAX_ANSWER_BYTES).await.ok()?;
        let body = String::from_utf8_lossy(answer.body()).replace(' ', "");
        Some((answer.status().as_u16(), body))
    });
    match answer.await {
        Ok(Some((200, body))) if !body.starts_with(NEVER_UPDATED) => {}
        Ok(Some((200 | 503, _))) => return Health::Unready,
        // A timeout means a busy proxy only if TCP connects. Otherwise a firewall drops the request, and there may be no proxy.
        Err(_) if accepts(at).await => return Health::Unready,
        _ => return Health::Silent,
    }
    // kube-proxy may report healthy after syncing only an IP family without Services, so check its rules before ferrolb's are removed.
    if has_own_rules
        && rules_of_kube_proxy()
            .await
            .is_some_and(|rules| rules.lacks_services())
    {
        return Health::Unready;
    }
    Health::Serving
}

/// Whether a ClusterIP accepts connections. After a failure, more connections are tried, because the proxy may have chosen an endpoint that
/// is down.
pub(crate) async fn serves(at: SocketAddr) -> bool {
    accepts(at).await || join_all([at; 16].map(accepts)).await.contains(&true)
}

/// Whether a TCP connection to `at` succeeds.
async fn accepts(at: SocketAddr) -> bool {
    let probe = Probe {
        timeout: HEALTH_CHECK_INTERVAL,
        ..Probe::new(at.ip().to_smolstr(), at.port(), None)
    };
    probes::ask(&probe).await.is_ok()
}

/// Whether ferrolb's datapath rules are in the kernel. An announce-only agent may not have the privileges to check, and then gets false.
pub(crate) async fn has_own_rules() -> bool {
    matches!(leftover_table().await, Ok(Some(_)))
}

pub(crate) async fn rules_of_kube_proxy() -> Option<Leftovers> {
    KubeProxy::open().ok()?.find().await.ok()
}

/// Requests `/healthz` and returns the HTTP status, or `None` on failure.
async fn healthz_status(at: SocketAddr) -> Option<u16> {
    Some(get(at, "/healthz", 0).await.ok()?.status().as_u16())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_node_does_not_take_itself_for_the_other_proxy() {
        let mut args = AgentConfig::new("state");
        (args.proxy, args.other_proxy) = (ProxyMode::None, "127.0.0.1:10256".parse().ok());
        for (own, asks) in [("[::]:7948", true), ("[::]:10256", false)] {
            args.healthz = own.parse().ok();
            assert_eq!(of(&args).is_some(), asks, "{own}");
        }
    }

    #[test]
    fn a_proxy_counts_as_well_unless_it_insists_that_it_is_not_or_stays_silent() {
        let (mut answers, start) = (HealthHistory::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(
            answers.record(None, at(0)) && answers.record(None, at(1000)),
            "it has no such port"
        );
        assert_eq!(
            [1, 1000].map(|second| answers.pause(at(second))),
            [HEALTH_CHECK_INTERVAL, ABSENT_CHECK_INTERVAL]
        );
        for (code, second, well) in [
            (Some(503), 1000, false),
            (Some(200), 1000, true),
            (Some(503), 1001, true),
            (Some(503), 1002, true),
            (Some(503), 1003, false),
            (None, 1004, false),
            (Some(200), 1004, true),
            (Some(503), 1005, true),
            (Some(404), 1006, true),
            (None, 1010, true),
            (None, 1069, true),
            (None, 1070, false),
            (Some(200), 1071, true),
        ] {
            assert_eq!(answers.record(code, at(second)), well, "{second}");
            assert_eq!(answers.pause(at(second)), HEALTH_CHECK_INTERVAL);
        }
    }

    #[tokio::test]
    async fn the_code_of_an_answer_is_read_and_anything_else_is_none() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        for (answer, code) in [
            ("HTTP/1.1 503 Service Unavailable\r\n\r\n", Some(503)),
            ("HTTP/1.0 200 OK\r\n\r\n", Some(200)),
            ("SSH-2.0-OpenSSH_9.2\r\n", None),
            ("HTTP", None),
        ] {
            let serve = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 16];
                stream.read_exact(&mut request).await.unwrap();
                assert_eq!(&request, b"GET /healthz HTT");
                stream.write_all(answer.as_bytes()).await.unwrap();
            };
            let (asked, ()) = tokio::join!(healthz_status(at), serve);
            assert_eq!(asked, code, "{answer}");
        }
    }

    #[tokio::test]
    async fn an_address_waits_while_the_proxy_lacks_its_endpoint_and_not_for_a_closed_port() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = IpAddr::from([192, 0, 2, 1]);
        let ports = vec![listener.local_addr().unwrap()];
        let (checks, mut checked) = checks();
        checks.send(Check { address, ports }).await.unwrap();
        for code in [503, 503] {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(checked.is_empty());
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            let answer = format!("HTTP/1.1 {code} x\r\nContent-Length: 0\r\n\r\n");
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
        drop(listener);
        assert_eq!(checked.recv().await, Some(address));
    }
}
