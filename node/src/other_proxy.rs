//! Asks the proxy that runs beside this node whether it serves: kube-proxy answers that at `/healthz`. A node that announces addresses
//! draws their traffic, which is lost if its proxy does not keep up.
//!
//! Not every proxy has such a port, so one that has never answered counts as well. One that answered and then falls silent may be
//! restarting, and what it programmed stays in the kernel meanwhile.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use http_body_util::Empty;
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use tokio::sync::watch;
use tracing::{info, warn};

/// How often it is asked, and how long an answer may take.
const EVERY: Duration = Duration::from_secs(1);
/// How often it is asked if it has never answered, once that has lasted for twice as long.
const RARELY: Duration = Duration::from_secs(5);
/// How many times in a row it must say that it does not serve.
const INSISTS: u32 = 3;
/// How long it may be silent after it has answered once.
const PATIENCE: Duration = Duration::from_secs(60);

/// What its answers mean. Pure.
#[derive(Debug, Default)]
struct Answers {
    /// It has answered once.
    known: bool,
    refusals: u32,
    silent_since: Option<Instant>,
}

impl Answers {
    /// The pause before the next question.
    fn pause(&self, now: Instant) -> Duration {
        let is_absent = !self.known
            && self
                .silent_since
                .is_some_and(|since| now >= since + RARELY * 2);
        if is_absent { RARELY } else { EVERY }
    }

    /// Takes in the status code of an answer, or that there was none. Returns whether the proxy counts as well.
    fn hear(&mut self, code: Option<u16>, now: Instant) -> bool {
        let Some(code) = code else {
            let since = *self.silent_since.get_or_insert(now);
            let patient = now.saturating_duration_since(since) < PATIENCE;
            return (!self.known || patient) && self.refusals < INSISTS;
        };
        self.silent_since = None;
        self.known |= code == 200 || code == 503;
        // Any other answer comes from a program that is not a proxy.
        self.refusals = if code == 503 { self.refusals + 1 } else { 0 };
        self.refusals < INSISTS
    }
}

/// Asks from time to time. The receiver holds whether the proxy counts as well.
pub(crate) fn watch(at: SocketAddr) -> watch::Receiver<bool> {
    let (tell, well) = watch::channel(true);
    tokio::spawn(async move {
        let mut answers = Answers::default();
        while !tell.is_closed() {
            let asked = tokio::time::timeout(EVERY, ask(at)).await;
            let now = answers.hear(asked.ok().flatten(), Instant::now());
            let changed = tell.send_if_modified(|before| std::mem::replace(before, now) != now);
            match (changed, now) {
                (false, _) => {}
                (true, true) => info!(%at, "the other proxy on this machine serves again"),
                (true, false) => warn!(
                    %at,
                    "the other proxy on this machine does not serve, so other nodes take over the addresses of this one"
                ),
            }
            tokio::time::sleep(answers.pause(Instant::now())).await;
        }
    });
    well
}

/// The status code of one answer.
async fn ask(at: SocketAddr) -> Option<u16> {
    let mut client = Client::builder(TokioExecutor::new());
    let client = client
        .pool_max_idle_per_host(0)
        .build_http::<Empty<Bytes>>();
    let url = format!("http://{at}/healthz").parse().ok()?;
    Some(client.get(url).await.ok()?.status().as_u16())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_proxy_counts_as_well_unless_it_insists_that_it_is_not_or_stays_silent() {
        let (mut answers, start) = (Answers::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(
            answers.hear(None, at(0)) && answers.hear(None, at(1000)),
            "it has no such port"
        );
        assert_eq!(
            [1, 1000].map(|second| answers.pause(at(second))),
            [EVERY, RARELY]
        );
        for (code, second, well) in [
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
            assert_eq!(answers.hear(code, at(second)), well, "{second}");
            assert_eq!(answers.pause(at(second)), EVERY);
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
            let (asked, ()) = tokio::join!(ask(at), serve);
            assert_eq!(asked, code, "{answer}");
        }
    }
}
