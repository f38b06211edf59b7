//! A deadline for every request to the API server: one layer of the client that all lists, watches and writes pass through.
//!
//! | part | limit |
//! |---|---|
//! | the start of an answer, and then each further piece | [`Limits::silence`] |
//! | a whole answer | [`Limits::whole`] |
//! | a whole watch, from the start of its answer | the `timeoutSeconds` that it requests plus [`Limits::grace`]; it may be silent between changes |
//!
//! `kube`'s own `Config::read_timeout` does not fit. It applies to a connection, so it would end every quiet watch, and a server
//! that sends a trickle never exceeds it.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::{Request, Response, Uri};
use http_body::{Body, Frame, SizeHint};
use tokio::time::{Instant, Sleep};
use tower::{BoxError, Layer, Service};

use super::requests::Requests;

#[cfg(test)]
mod tests;

/// The timeouts for API server requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    /// The longest wait for the next part of a response.
    pub(super) silence: Duration,
    /// The time limit for a complete response.
    pub(super) whole: Duration,
    /// The extra time that a watch gets beyond its `timeoutSeconds`.
    pub(super) grace: Duration,
}

impl Default for Limits {
    /// Default timeouts that match the API server, which aborts a request after 60 s (`--request-timeout`) and a watch at `timeoutSeconds`.
    fn default() -> Self {
        Self {
            silence: Duration::from_secs(30),
            whole: Duration::from_secs(60),
            grace: Duration::from_secs(10),
        }
    }
}

/// The timeout that an API server request exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Late {
    /// No data arrived for this long.
    #[error("no data arrived for {0:?}")]
    Silent(Duration),
    /// The response was still incomplete after this long.
    #[error("the response was not complete after {0:?}")]
    Slow(Duration),
    /// A watch outlived its timeout and grace period.
    #[error("a watch lasted {0:?}, although it should have ended earlier")]
    Endless(Duration),
}

impl Late {
    /// Finds a request timeout in the error's chain of sources.
    pub(super) fn of(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        let chain = std::iter::successors(Some(error), |error| error.source());
        chain.into_iter().find_map(|e| e.downcast_ref().copied())
    }
}

/// The deadlines of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Deadline {
    /// The idle timeout for the response body. `None` for a watch, which may be idle.
    silence: Option<Duration>,
    end: Instant,
    /// The timeout error to report when the request's overall deadline passes.
    late: Late,
}

pub(super) fn is_watch(uri: &Uri) -> bool {
    matches!(parameter(uri, "watch"), Some("true" | "1"))
}

/// The value of a query parameter, without percent-decoding.
pub(super) fn parameter<'a>(uri: &'a Uri, name: &str) -> Option<&'a str> {
    let mut pairs = uri.query()?.split('&').filter_map(|p| p.split_once('='));
    pairs.find(|(n, _)| *n == name).map(|(_, value)| value)
}

impl Limits {
    /// Chooses an API request's deadlines, depending on whether `uri` is a watch or an ordinary request.
    fn of(self, uri: &Uri, now: Instant) -> Deadline {
        if !is_watch(uri) {
            return Deadline {
                silence: Some(self.silence),
                end: now + self.whole,
                late: Late::Slow(self.whole),
            };
        }
        let asked = parameter(uri, "timeoutSeconds").and_then(|v| v.parse::<u32>().ok());
        // A watch without `timeoutSeconds` uses the timeout of an ordinary response.
        let asked = asked.map_or(self.whole, |seconds| Duration::from_secs(seconds.into()));
        let whole = asked + self.grace;
        Deadline {
            silence: None,
            end: now + whole,
            late: Late::Endless(whole),
        }
    }
}

/// The tower layer that adds timeouts to every API server request.
#[derive(Debug, Clone, Default)]
pub(super) struct Deadlines {
    limits: Limits,
    /// The metrics in which every request is counted.
    requests: Requests,
}

impl Deadlines {
    pub(super) fn new(limits: Limits, requests: Requests) -> Self {
        Self { limits, requests }
    }
}

impl<S> Layer<S> for Deadlines {
    type Service = Bounded<S>;

    fn layer(&self, inner: S) -> Self::Service {
        Bounded {
            inner,
            limits: self.limits,
            requests: self.requests.clone(),
        }
    }
}

/// A tower service that enforces timeouts on the requests of `S`.
#[derive(Debug)]
pub(super) struct Bounded<S> {
    inner: S,
    limits: Limits,
    requests: Requests,
}

impl<S, A, B> Service<Request<A>> for Bounded<S>
where
    S: Service<Request<A>, Response = Response<B>>,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
{
    type Response = Response<Answer<B>>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let now = Instant::now();
        let deadline = self.limits.of(request.uri(), now);
        let silence = self.limits.silence;
        let method = request.method().clone();
        let requests = self.requests.clone();
        let answer = self.inner.call(request);
        Box::pin(async move {
            let answer = tokio::time::timeout_at(deadline.end.min(now + silence), answer).await;
            let status = answer.as_ref().ok().and_then(|a| a.as_ref().ok());
            requests.record(&method, status.map(Response::status));
            match answer {
                Ok(answer) => {
                    let deadline = deadline.on_response_start(Instant::now());
                    Ok(answer
                        .map_err(Into::into)?
                        .map(|body| Answer::new(body, deadline)))
                }
                Err(_) if Instant::now() < deadline.end => Err(Late::Silent(silence).into()),
                Err(_) => Err(deadline.late.into()),
            }
        })
    }
}

/// A response body that fails when its deadline passes.
#[derive(Debug)]
pub(super) struct Answer<B> {
    body: B,
    deadline: Deadline,
    /// Fires at the idle timeout or the overall deadline, whichever comes first.
    alarm: Pin<Box<Sleep>>,
}

impl<B> Answer<B> {
    fn new(body: B, deadline: Deadline) -> Self {
        let at = deadline.next();
        Self {
            body,
            deadline,
            alarm: Box::pin(tokio::time::sleep_until(at)),
        }
    }
}

impl Deadline {
    /// Restarts a watch's deadline when the response begins, because the API server counts `timeoutSeconds` from then. An API server that
    /// has just started can be slow to begin the response.
    fn on_response_start(self, now: Instant) -> Self {
        match self.late {
            Late::Endless(whole) => Self {
                end: now + whole,
                ..self
            },
            Late::Silent(_) | Late::Slow(_) => self,
        }
    }

    /// The time by which more data must arrive.
    fn next(&self) -> Instant {
        let quiet = self.silence.map(|silence| Instant::now() + silence);
        quiet.map_or(self.end, |quiet| quiet.min(self.end))
    }

    fn missed(&self) -> Late {
        match self.silence {
            Some(silence) if Instant::now() < self.end => Late::Silent(silence),
            _ => self.late,
        }
    }
}

impl<B> Body for Answer<B>
where
    B: Body + Unpin,
    B::Error: Into<BoxError>,
{
    type Data = B::Data;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, BoxError>>> {
        let this = &mut *self;
        // Check the deadline here too: if data is always ready, the timer is never polled.
        if Instant::now() >= this.deadline.end {
            return Poll::Ready(Some(Err(this.deadline.late.into())));
        }
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) {
            this.alarm.as_mut().reset(this.deadline.next());
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        ready!(this.alarm.as_mut().poll(cx));
        Poll::Ready(Some(Err(this.deadline.missed().into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
