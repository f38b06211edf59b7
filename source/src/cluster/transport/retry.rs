//! Retries reads that get HTTP 429, as client-go does. This is common in a new cluster: the first request for a custom resource is rejected
//! while the API server fills its watch cache.

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{Method, Request, Response, StatusCode};
use kube::client::Body;

/// The maximum total retry delay for one request, after which the caller gets the 429.
const MAX_TOTAL_PAUSE: Duration = Duration::from_secs(10);

/// Sends a request, and retries a GET after HTTP 429. Writes are sent once, because their callers recompute them before a retry.
pub(super) async fn send<B, E, F>(
    request: Request<Body>,
    send_once: impl Fn(Request<Body>) -> F,
) -> Result<Response<B>, E>
where
    F: Future<Output = Result<Response<B>, E>>,
{
    if request.method() != Method::GET {
        return send_once(request).await;
    }
    let (head, _) = request.into_parts();
    let mut left = MAX_TOTAL_PAUSE;
    loop {
        let response = send_once(Request::from_parts(head.clone(), Body::empty())).await?;
        let Some(pause) = pause(&response).filter(|pause| *pause <= left) else {
            return Ok(response);
        };
        drop(response);
        left -= pause;
        tokio::time::sleep(pause).await;
    }
}

fn pause<B>(response: &Response<B>) -> Option<Duration> {
    if response.status() != StatusCode::TOO_MANY_REQUESTS {
        return None;
    }
    let seconds: u64 = response
        .headers()
        .get(RETRY_AFTER)?
        .to_str()
        .ok()?
        .parse()
        .ok()?;
    Some(Duration::from_secs(seconds.max(1)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_reads_are_repeated_and_not_for_ever() {
        for (method, refusals, after, expected) in [
            ("GET", 2, "1", (200, 3)),
            ("GET", 99, "0", (429, 11)),
            ("GET", 1, "3600", (429, 1)),
            ("PATCH", 1, "1", (429, 1)),
        ] {
            let sent = Cell::new(0);
            let server = |_| {
                sent.set(sent.get() + 1);
                let code = if sent.get() > refusals { 200 } else { 429 };
                std::future::ready(
                    Response::builder()
                        .status(code)
                        .header(RETRY_AFTER, after)
                        .body(()),
                )
            };
            let request = Request::builder().method(method).body(Body::empty());
            let response = send(request.unwrap(), server).await.unwrap();
            assert_eq!((response.status().as_u16(), sent.get()), expected);
        }
    }
}
