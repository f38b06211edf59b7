//! Netlink requests with retries: dumps, single-object lookups, and changes sent individually or as a transaction.

use std::collections::BTreeSet;
use std::io;
use std::marker::PhantomData;

use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NetlinkSerializable};
use nix::errno::Errno;
use tokio::task::coop::consume_budget;

use super::attr::Malformed;
use super::socket::{NetlinkSocket, Socket};
use super::transport::{Transport, is_overrun};
use super::wire::Answer;
use super::{Error, Outcome, Request};

/// The maximum number of attempts per netlink request.
const MAX_REQUEST_TRIES: usize = 2;
/// The maximum number of requests per datagram outside a transaction, so that their ACKs fit in a default receive buffer.
pub(super) const MAX_REQUESTS_PER_DATAGRAM: usize = 64;
/// The maximum number of attempts at a dump that concurrent changes interrupt (`NLM_F_DUMP_INTR`).
pub(super) const MAX_DUMP_TRIES: usize = 8;

/// Requests and answers over one netlink socket, with errors of type `E`. The methods never wait for the kernel. They are `async` so that
/// the thread's other tasks get a turn during a long series of requests.
#[derive(Debug)]
pub struct Channel<S = NetlinkSocket, E = io::Error> {
    transport: Transport<S>,
    yields: bool,
    error: PhantomData<fn() -> E>,
}

impl<E: From<Error>> Channel<NetlinkSocket, E> {
    /// Opens a socket for a netlink protocol. `name` appears in errors and logs. `large` enlarges the buffers for
    /// transactions of thousands of messages.
    pub fn open(protocol: isize, name: &'static str, large: bool) -> Result<Self, E> {
        let socket = NetlinkSocket::open(protocol, large).map_err(|e| match e.raw_os_error() {
            Some(libc::EPROTONOSUPPORT) => Error::Missing(name),
            _ => Error::Refused(format!("open {name}"), e),
        })?;
        Ok(Self::new(socket, name))
    }
}

impl<S: Socket, E: From<Error>> Channel<S, E> {
    /// Wraps `socket` in a channel. `name` appears in errors and logs.
    pub fn new(socket: S, name: &'static str) -> Self {
        Self {
            transport: Transport::new(socket, name),
            yields: false,
            error: PhantomData,
        }
    }

    /// Makes the channel yield to other tasks after every datagram of a netlink dump, so that heartbeats on the same thread are not
    /// delayed.
    pub(crate) fn yielding(mut self) -> Self {
        self.yields = true;
        self
    }

    /// Runs a netlink dump and calls `each` with the type and payload of every answer. Repeats the dump if a change interrupted it or
    /// answers were lost. Calls `reset` before each try.
    pub async fn dump<M: NetlinkSerializable, R>(
        &mut self,
        request: M,
        reset: impl FnMut() -> R,
        each: impl FnMut(&mut R, u16, &[u8]) -> Result<(), Malformed>,
    ) -> Result<R, E> {
        self.dump_until(request, |_| false, reset, each).await
    }

    /// Like `dump`, but stops early once `is_enough` returns true for the partial result.
    pub async fn dump_until<M: NetlinkSerializable, R>(
        &mut self,
        request: M,
        is_enough: impl Fn(&R) -> bool,
        mut reset: impl FnMut() -> R,
        mut each: impl FnMut(&mut R, u16, &[u8]) -> Result<(), Malformed>,
    ) -> Result<R, E> {
        let request = [Request::new(NLM_F_DUMP, request)];
        let name = self.transport.name();
        let what = || format!("read {name}");
        let (mut interrupted, mut failed) = (0, 0);
        loop {
            let mut result = reset();
            let (mut done, mut again, mut overruns) = (false, false, 0);
            let (mut error, mut bad) = (None, None);
            consume_budget().await;
            let mut silence = self.transport.send(&request, |_| 0).err();
            while !done && silence.is_none() {
                if is_enough(&result) {
                    self.transport.reopen();
                    return Ok(result);
                }
                let received = self.transport.receive(|_, flags, answer| {
                    again |= flags & NLM_F_DUMP_INTR != 0;
                    match answer {
                        // Read a malformed dump to the end, or the next dump would find the socket busy.
                        Answer::Message(..) if bad.is_some() => {}
                        Answer::Message(kind, payload) => {
                            bad = each(&mut result, kind, payload).err();
                        }
                        Answer::Done => done = true,
                        Answer::Result(e) => {
                            error = e;
                            done = true;
                        }
                    }
                });
                match received {
                    Ok(malformed) => bad = bad.or(malformed),
                    // The receive buffer overran: the netlink dump continues, but some replies are missing.
                    Err(e) if is_overrun(&e) && overruns < MAX_DUMP_TRIES => {
                        again = true;
                        overruns += 1;
                    }
                    Err(other) => silence = Some(other),
                }
                if self.yields {
                    tokio::task::yield_now().await;
                }
            }
            let problem = match (silence, error, bad) {
                (Some(silence), ..) => {
                    self.transport.recover(&silence);
                    Error::Unanswered(what())
                }
                (_, Some(e), _) if e.kind() == io::ErrorKind::Interrupted => {
                    again = true;
                    Error::Refused(what(), e)
                }
                (_, Some(e), _) if e.raw_os_error() == Some(Errno::EBUSY as i32) => {
                    self.transport.reopen();
                    Error::Refused(what(), e)
                }
                (_, Some(e), _) => return Err(Error::Refused(what(), e).into()),
                (_, _, Some(malformed)) => Error::Malformed(what(), malformed),
                _ if !again => return Ok(result),
                _ => Error::Refused(what(), io::ErrorKind::Interrupted.into()),
            };
            if again {
                interrupted += 1;
            } else {
                failed += 1;
            }
            if interrupted == MAX_DUMP_TRIES || failed == MAX_REQUEST_TRIES {
                return Err(problem.into());
            }
        }
    }

    /// Requests one object and decodes the reply's type and payload with `decode`. The inner error is the kernel's errno.
    pub async fn get<T>(
        &mut self,
        request: impl NetlinkSerializable,
        decode: impl FnMut(u16, &[u8]) -> Result<T, Malformed>,
    ) -> Result<io::Result<T>, E> {
        consume_budget().await;
        self.get_now(request, decode)
    }

    /// Like [`Channel::get`], for synchronous callers.
    pub(crate) fn get_now<T>(
        &mut self,
        request: impl NetlinkSerializable,
        mut decode: impl FnMut(u16, &[u8]) -> Result<T, Malformed>,
    ) -> Result<io::Result<T>, E> {
        let request = [Request::new(0, request)];
        let mut found = None;
        for _ in 0..MAX_REQUEST_TRIES {
            self.transport.exchange(&request, 0, |_, answer| {
                found = Some(match answer {
                    Answer::Message(kind, payload) => decode(kind, payload).map(Ok),
                    Answer::Result(Some(error)) => Ok(Err(error)),
                    Answer::Result(None) | Answer::Done => Ok(Err(io::ErrorKind::NotFound.into())),
                });
                true
            });
            if let Some(Ok(answer)) = found {
                return Ok(answer);
            }
        }
        let what = format!("read {}", self.transport.name());
        Err(E::from(match found {
            Some(Err(malformed)) => Error::Malformed(what, malformed),
            _ => Error::Unanswered(what),
        }))
    }

    /// Sends one netlink change request and returns its outcome. Retries like [`Channel::pipeline`].
    pub fn command(&mut self, request: Request<impl NetlinkSerializable>) -> Outcome {
        let mut outcomes = Vec::new();
        self.window(&[request], &mut outcomes);
        outcomes.pop().unwrap_or(Outcome::Unsent)
    }

    /// Sends netlink requests in order, several to a datagram, and reports the result of each.
    ///
    /// If an ACK is lost, all requests from the first unacknowledged one are resent, so that they still take effect in order. Replaying the
    /// sequence must therefore be idempotent. If the kernel rejects a retry because it is busy or out of memory, the first attempt may
    /// still have succeeded, so the request is reported as unanswered.
    pub async fn pipeline<M: NetlinkSerializable>(
        &mut self,
        requests: &[Request<M>],
    ) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(requests.len());
        for window in requests.chunks(MAX_REQUESTS_PER_DATAGRAM) {
            consume_budget().await;
            if !self.window(window, &mut outcomes) {
                break;
            }
        }
        outcomes.resize_with(requests.len(), || Outcome::Unsent);
        outcomes
    }

    /// Sends one datagram of netlink requests, with retries, and appends their outcomes. Returns false if any request remains unanswered.
    fn window(
        &mut self,
        requests: &[Request<impl NetlinkSerializable>],
        outcomes: &mut Vec<Outcome>,
    ) -> bool {
        let mut todo = requests;
        for tried in 0..MAX_REQUEST_TRIES {
            let mut answers: Vec<Option<Outcome>> = Vec::new();
            answers.resize_with(todo.len(), || None);
            let mut missing = todo.len();
            self.transport.exchange(todo, NLM_F_ACK, |index, answer| {
                if let Answer::Result(result) = answer
                    && let Some(place) = answers.get_mut(index)
                {
                    missing -= usize::from(place.is_none());
                    *place = Some(result.map_or(Outcome::Done, Outcome::Refused));
                }
                missing == 0
            });
            let answers = answers.into_iter().map_while(|answer| answer);
            let is_known = |answer: &Outcome| tried == 0 || reveals_state(answer);
            let known: Vec<Outcome> = answers.take_while(is_known).collect();
            let after = todo.get(known.len()..).unwrap_or_default();
            outcomes.extend(known);
            if after.is_empty() {
                return true;
            }
            todo = after;
        }
        outcomes.extend(todo.iter().map(|_| Outcome::Unanswered));
        false
    }

    /// Sends all requests in one datagram, as an nf_tables transaction, and returns the errors by request index. An error at index 0 (the
    /// batch header) rejects the whole transaction. Only `requests[1..=last]` can be acknowledged.
    ///
    /// A short transaction requests an answer to every message, so a lost error never looks like success. In a long one, only the
    /// last message and the errors are answered, and the kernel's ENOBUFS reports a lost error.
    pub async fn batch<M: NetlinkSerializable>(
        &mut self,
        requests: &[Request<M>],
        last: usize,
    ) -> Result<Vec<(usize, io::Error)>, E> {
        let name = self.transport.name();
        let what = || format!("change {name}");
        let asked = if last <= MAX_REQUESTS_PER_DATAGRAM {
            1..=last
        } else {
            last..=last
        };
        let mut due: BTreeSet<usize> = asked.clone().collect();
        let ack = |i: usize| if asked.contains(&i) { NLM_F_ACK } else { 0 };
        consume_budget().await;
        if let Err(error) = self.transport.send(requests, ack) {
            return Err(Error::Refused(what(), error).into());
        }
        let mut errors = Vec::new();
        while !due.is_empty() {
            let received = self.transport.receive(|index, _, answer| {
                if let Answer::Result(result) = answer {
                    due.remove(&index);
                    if index == 0 {
                        // An error for the nf_tables batch header rejects the whole transaction, so expect no more replies.
                        due.clear();
                    }
                    errors.extend(result.map(|e| (index, e)));
                }
            });
            if let Err(error) = received {
                self.transport.recover(&error);
                return Err(Error::Unanswered(what()).into());
            }
        }
        Ok(errors)
    }
}

/// Whether the reply to a retried request reveals the kernel's state: the request succeeded, or failed because the
/// object already exists or does not exist.
fn reveals_state(answer: &Outcome) -> bool {
    let Outcome::Refused(error) = answer else {
        return true;
    };
    matches!(
        error.raw_os_error().map(Errno::from_raw),
        Some(Errno::EEXIST | Errno::ENOENT | Errno::ESRCH | Errno::EADDRNOTAVAIL | Errno::ENODEV)
    )
}
