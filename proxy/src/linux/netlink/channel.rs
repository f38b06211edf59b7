//! Requests with their retries: dumps, single objects, and changes, one by one or as a transaction.

use std::collections::BTreeSet;
use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NetlinkSerializable};
use nix::errno::Errno;

use super::attr::Malformed;
use super::socket::{NetlinkSocket, Socket};
use super::transport::{NoAnswer, Transport};
use super::wire::Answer;
use super::{Outcome, Request, refused};
use crate::linux::KernelError;

/// How often a request is sent at most.
const MAX_REQUEST_TRIES: usize = 2;
/// Requests in one datagram outside of transactions. Their acknowledgements fit into a default receive buffer.
pub(super) const MAX_REQUESTS_PER_DATAGRAM: usize = 64;
/// How often a dump is repeated if a change interrupts it (`NLM_F_DUMP_INTR`).
pub(super) const MAX_DUMP_TRIES: usize = 8;

/// Requests and answers over one netlink socket.
#[derive(Debug)]
pub(crate) struct Channel<S> {
    transport: Transport<S>,
}

impl Channel<NetlinkSocket> {
    /// Opens a socket for a netlink protocol. `name` is for messages. `large` makes room for transactions of many thousand
    /// messages.
    pub(crate) fn open(
        protocol: isize,
        name: &'static str,
        large: bool,
    ) -> Result<Self, KernelError> {
        let socket = NetlinkSocket::open(protocol, large).map_err(|e| {
            // EPROTONOSUPPORT: the protocol's module is missing.
            if e.raw_os_error() == Some(Errno::EPROTONOSUPPORT as i32) {
                KernelError::Missing {
                    what: name.to_owned(),
                    hint: "use a kernel with this netlink protocol".to_owned(),
                }
            } else {
                refused(format!("open {name}"), e)
            }
        })?;
        Ok(Self::new(socket, name))
    }
}

impl<S: Socket> Channel<S> {
    /// A channel over a socket; `name` is for messages.
    pub(crate) fn new(socket: S, name: &'static str) -> Self {
        let transport = Transport::new(socket, name);
        Self { transport }
    }

    /// Runs a dump and calls `each` with the type and payload of every answer. Repeats the dump if a change interrupted it or
    /// answers were lost. Calls `reset` before each try.
    pub(crate) async fn dump<M, R>(
        &mut self,
        request: M,
        reset: impl FnMut() -> R,
        each: impl FnMut(&mut R, u16, &[u8]) -> Result<(), Malformed>,
    ) -> Result<R, KernelError>
    where
        M: NetlinkSerializable + Sync,
    {
        self.dump_until(request, |_| false, reset, each).await
    }

    /// Like `dump`, but abandons the dump once its result `is_enough`.
    pub(crate) async fn dump_until<M, R>(
        &mut self,
        request: M,
        is_enough: impl Fn(&R) -> bool,
        mut reset: impl FnMut() -> R,
        mut each: impl FnMut(&mut R, u16, &[u8]) -> Result<(), Malformed>,
    ) -> Result<R, KernelError>
    where
        M: NetlinkSerializable + Sync,
    {
        let request = [Request::new(NLM_F_DUMP, request)];
        let name = self.transport.name();
        let what = || format!("read {name}");
        let (mut interrupted, mut failed) = (0, 0);
        loop {
            let mut result = reset();
            let (mut done, mut again, mut overruns) = (false, false, 0);
            let (mut error, mut bad) = (None, None);
            let (first, bytes) = self.transport.write(&request, |_| 0);
            let mut silence = self
                .transport
                .send(&bytes)
                .await
                .err()
                .map(NoAnswer::Failed);
            while !done && silence.is_none() {
                if is_enough(&result) {
                    self.transport.recover(NoAnswer::Busy);
                    return Ok(result);
                }
                let received = self.transport.receive(first, |_, flags, answer| {
                    again |= flags & NLM_F_DUMP_INTR != 0;
                    match answer {
                        // Read to the end, or the next dump would find the socket busy.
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
                match received.await {
                    Ok(malformed) => bad = bad.or(malformed),
                    // The dump itself continues, but a part of it is missing.
                    Err(NoAnswer::Overrun) if overruns < MAX_DUMP_TRIES => {
                        again = true;
                        overruns += 1;
                    }
                    Err(other) => silence = Some(other),
                }
            }
            let problem = match (silence, error, bad) {
                (Some(silence), ..) => {
                    self.transport.recover(silence);
                    KernelError::Unanswered { what: what() }
                }
                (_, Some(e), _) if e.kind() == io::ErrorKind::Interrupted => {
                    again = true;
                    refused(what(), e)
                }
                (_, Some(e), _) if e.raw_os_error() == Some(Errno::EBUSY as i32) => {
                    self.transport.recover(NoAnswer::Busy);
                    refused(what(), e)
                }
                (_, Some(e), _) => return Err(refused(what(), e)),
                (_, _, Some(malformed)) => KernelError::Protocol {
                    what: what(),
                    detail: malformed.to_string(),
                },
                _ if !again => return Ok(result),
                _ => refused(what(), io::ErrorKind::Interrupted.into()),
            };
            if again {
                interrupted += 1;
            } else {
                failed += 1;
            }
            if interrupted == MAX_DUMP_TRIES || failed == MAX_REQUEST_TRIES {
                return Err(problem);
            }
        }
    }

    /// Requests one object. Returns what `decode` makes of its type and payload, or the error number.
    pub(crate) async fn get<M, T>(
        &mut self,
        request: M,
        mut decode: impl FnMut(u16, &[u8]) -> Result<T, Malformed>,
    ) -> Result<Result<T, io::Error>, KernelError>
    where
        M: NetlinkSerializable + Sync,
    {
        let request = [Request::new(0, request)];
        let name = self.transport.name();
        let what = || format!("read {name}");
        let mut problem = None;
        for _ in 0..MAX_REQUEST_TRIES {
            let (first, bytes) = self.transport.write(&request, |_| 0);
            let mut found = None;
            let silence = match self.transport.send(&bytes).await {
                Err(error) => Some(NoAnswer::Failed(error)),
                Ok(()) => loop {
                    if found.is_some() {
                        break None;
                    }
                    let received = self.transport.receive(first, |_, _, answer| {
                        found.get_or_insert_with(|| match answer {
                            Answer::Message(kind, payload) => decode(kind, payload).map(Ok),
                            Answer::Result(Some(error)) => Ok(Err(error)),
                            Answer::Result(None) | Answer::Done => {
                                Ok(Err(io::ErrorKind::NotFound.into()))
                            }
                        });
                    });
                    if let Err(silence) = received.await {
                        break Some(silence);
                    }
                },
            };
            match found {
                Some(Ok(answer)) => return Ok(answer),
                Some(Err(malformed)) => {
                    problem = Some(KernelError::Protocol {
                        what: what(),
                        detail: malformed.to_string(),
                    });
                }
                None => {}
            }
            if let Some(silence) = silence {
                self.transport.recover(silence);
            }
        }
        Err(problem.unwrap_or_else(|| KernelError::Unanswered { what: what() }))
    }

    /// Sends requests in order, several to a datagram, and reports the result of each.
    ///
    /// If an answer is lost, everything from the first unanswered request on is sent once more. So a later request never takes
    /// effect before an earlier one. Therefore a repetition of the requests in their order must lead to the same result. If a
    /// repetition is refused because the kernel is busy or short of memory, the first try may still have had its effect, so the
    /// request counts as unanswered.
    pub(crate) async fn pipeline<M>(&mut self, requests: &[Request<M>]) -> Vec<Outcome>
    where
        M: NetlinkSerializable + Sync,
    {
        let mut outcomes = Vec::with_capacity(requests.len());
        for window in requests.chunks(MAX_REQUESTS_PER_DATAGRAM) {
            let whole = self.window(window, &mut outcomes).await;
            if !whole {
                break;
            }
        }
        outcomes.resize_with(requests.len(), || Outcome::Unsent);
        outcomes
    }

    /// One datagram of [`Channel::pipeline`]. False if not all of it was answered.
    async fn window<M>(&mut self, requests: &[Request<M>], outcomes: &mut Vec<Outcome>) -> bool
    where
        M: NetlinkSerializable + Sync,
    {
        let mut todo = requests;
        for tried in 0..MAX_REQUEST_TRIES {
            let mut answers: Vec<Option<Outcome>> = Vec::new();
            answers.resize_with(todo.len(), || None);
            let mut missing = todo.len();
            let (first, bytes) = self.transport.write(todo, |_| NLM_F_ACK);
            let silence = match self.transport.send(&bytes).await {
                Err(error) => Some(NoAnswer::Failed(error)),
                Ok(()) => loop {
                    if missing == 0 {
                        break None;
                    }
                    let received = self.transport.receive(first, |sequence, _, answer| {
                        if let Answer::Result(result) = answer
                            && let Some(place) = answers.get_mut(sequence as usize)
                        {
                            missing -= usize::from(place.is_none());
                            *place = Some(result.map_or(Outcome::Done, Outcome::Refused));
                        }
                    });
                    if let Err(silence) = received.await {
                        break Some(silence);
                    }
                },
            };
            let answers = answers.into_iter().map_while(|answer| answer);
            let is_known = |answer: &Outcome| tried == 0 || tells_all(answer);
            let known: Vec<Outcome> = answers.take_while(is_known).collect();
            let after = todo.get(known.len()..).unwrap_or_default();
            outcomes.extend(known);
            match silence {
                None if after.is_empty() => return true,
                None => {}
                Some(silence) => self.transport.recover(silence),
            }
            todo = after;
        }
        outcomes.extend(todo.iter().map(|_| Outcome::Unanswered));
        false
    }

    /// Sends all requests in one datagram, as a transaction of nf_tables, and collects errors by index. The error of index 0
    /// stands for the whole datagram. `requests[last]` is the last request that can be acknowledged; the first and those after
    /// `last` are not.
    ///
    /// A short transaction requests an answer to every message, so a lost error never looks like success. In a long one, only the
    /// last message and the errors are answered, and the kernel's ENOBUFS reports a lost error.
    pub(crate) async fn batch<M>(
        &mut self,
        requests: &[Request<M>],
        last: usize,
    ) -> Result<Vec<(usize, io::Error)>, KernelError>
    where
        M: NetlinkSerializable + Sync,
    {
        let name = self.transport.name();
        let what = || format!("change {name}");
        let asked = if last <= MAX_REQUESTS_PER_DATAGRAM {
            1..=last
        } else {
            last..=last
        };
        let mut due: BTreeSet<usize> = asked.clone().collect();
        let ack = |i: usize| if asked.contains(&i) { NLM_F_ACK } else { 0 };
        let (first, bytes) = self.transport.write(requests, ack);
        if let Err(error) = self.transport.send(&bytes).await {
            return Err(refused(what(), error));
        }
        let mut errors = Vec::new();
        while !due.is_empty() {
            let received = self.transport.receive(first, |sequence, _, answer| {
                if let Answer::Result(result) = answer {
                    let index = sequence as usize;
                    due.remove(&index);
                    if index == 0 {
                        // An error of the batch header: nothing follows it.
                        due.clear();
                    }
                    errors.extend(result.map(|e| (index, e)));
                }
            });
            if let Err(silence) = received.await {
                self.transport.recover(silence);
                return Err(KernelError::Unanswered { what: what() });
            }
        }
        Ok(errors)
    }
}

/// Whether the answer to a repeated request says what the kernel holds now: the request was done, or refused because of what is there
/// or is not there.
fn tells_all(answer: &Outcome) -> bool {
    let Outcome::Refused(error) = answer else {
        return true;
    };
    matches!(
        error.raw_os_error().map(Errno::from_raw),
        Some(Errno::EEXIST | Errno::ENOENT | Errno::ESRCH | Errno::EADDRNOTAVAIL | Errno::ENODEV)
    )
}
