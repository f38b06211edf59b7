//! Messages, attributes and sockets of netlink(7). The parsers of netlink-packet-route are not used: they decode every attribute, and
//! reject a whole message for one that they misread.

use std::io;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer,
    NlasIterator,
};
use netlink_sys::protocols::NETLINK_ROUTE;
use netlink_sys::{AsyncSocket, AsyncSocketExt, Socket, TokioSocket};
use nix::errno::Errno;

/// Room for one datagram. Only the pages that are written become resident.
const MAX_DATAGRAM_BYTES: usize = 256 << 10;
/// How often a dump is made while changes interrupt it.
const MAX_DUMP_ATTEMPTS: usize = 4;
/// The length of `struct nlmsghdr`.
const MESSAGE_HEADER_BYTES: usize = 16;
/// The length of `struct nlattr`.
const ATTRIBUTE_HEADER_BYTES: usize = 4;

/// The error for a message whose lengths do not fit.
fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "malformed netlink message")
}

/// The attributes in a block of bytes.
#[derive(Clone, Copy)]
pub(crate) struct Attributes<'a>(&'a [u8]);

impl<'a> Attributes<'a> {
    /// Splits a block into its fixed header and the attributes behind it. They end before the first whose length does not fit:
    /// it has 16 bits, which a long list overflows.
    pub(crate) fn behind<const N: usize>(bytes: &'a [u8]) -> io::Result<([u8; N], Self)> {
        let (header, rest) = bytes.split_first_chunk().ok_or_else(malformed)?;
        Ok((*header, Self(rest)))
    }

    pub(crate) fn get(self, kind: u16) -> Option<&'a [u8]> {
        let mut all = NlasIterator::new(self.0).flatten();
        let found = all.find(|attribute| attribute.kind() == kind)?;
        let length = usize::from(found.length());
        found.into_inner().get(ATTRIBUTE_HEADER_BYTES..length)
    }

    /// The attributes in an attribute; none if it is missing.
    pub(crate) fn nested(self, kind: u16) -> Self {
        Self(self.get(kind).unwrap_or_default())
    }

    pub(crate) fn u32(self, kind: u16) -> Option<u32> {
        self.get(kind)?.try_into().ok().map(u32::from_ne_bytes)
    }

    /// A string without its terminating zero.
    pub(crate) fn text(self, kind: u16) -> Option<&'a [u8]> {
        self.get(kind)?.split(|byte| *byte == 0).next()
    }
}

/// Encodes an attribute.
pub(crate) fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = (ATTRIBUTE_HEADER_BYTES + value.len()) as u16;
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// The messages of a datagram. They end with the first error.
fn messages(mut rest: &[u8]) -> impl Iterator<Item = io::Result<NetlinkBuffer<&[u8]>>> {
    std::iter::from_fn(move || {
        let bytes = Some(std::mem::take(&mut rest)).filter(|bytes| !bytes.is_empty())?;
        let message = NetlinkBuffer::new_checked(bytes).map_err(|_| malformed());
        Some(message.inspect(|message| {
            let next = (message.length() as usize).next_multiple_of(4);
            rest = bytes.get(next..).unwrap_or_default();
        }))
    })
}

/// Whether the kernel carried out a request, or why it refused.
pub(crate) type Outcome = Result<(), Errno>;

/// A socket for requests, in the network namespace of the thread that opened it.
///
/// The kernel queues an answer before `send` returns, and the next part of a dump before `recv` returns. So nothing here waits, and an
/// answer that is not there is lost.
#[derive(Debug)]
pub(crate) struct Client {
    socket: Socket,
    buffer: Vec<u8>,
    filters_dumps: bool,
}

impl Client {
    pub(crate) fn open() -> io::Result<Self> {
        Self::with_protocol(NETLINK_ROUTE)
    }

    pub(crate) fn with_protocol(protocol: isize) -> io::Result<Self> {
        let socket = Socket::new(protocol)?;
        socket.set_non_blocking(true)?;
        Ok(Self {
            filters_dumps: socket.set_netlink_get_strict_chk(true).is_ok(),
            socket,
            buffer: Vec::with_capacity(MAX_DATAGRAM_BYTES),
        })
    }

    /// Whether the kernel filters a dump as the request asks (`NETLINK_GET_STRICT_CHK`, Linux 4.20).
    pub(crate) fn filters_dumps(&self) -> bool {
        self.filters_dumps
    }

    /// Requests one object. Returns its payload, or why the kernel refused.
    pub(crate) fn get(&mut self, kind: u16, request: &[u8]) -> io::Result<Result<Vec<u8>, Errno>> {
        self.send(kind, 0, request)?;
        let answer = messages(self.receive()?).next().ok_or_else(malformed)??;
        let outcome = outcome(&answer).unwrap_or(Ok(()));
        Ok(outcome.map(|()| answer.payload().to_vec()))
    }

    /// Sends a request that the kernel answers only with an acknowledgement or an error.
    pub(crate) fn command(&mut self, kind: u16, request: &[u8]) -> io::Result<Outcome> {
        self.send(kind, NLM_F_ACK, request)?;
        let answer = messages(self.receive()?).next().ok_or_else(malformed)??;
        outcome(&answer).ok_or_else(malformed)
    }

    /// Calls `each` with the payload of every answer. A dump that a change interrupts may skip an entry, so it is repeated, and `each`
    /// must bear to see an entry again.
    pub(crate) async fn dump(
        &mut self,
        kind: u16,
        request: &[u8],
        mut each: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<Outcome> {
        for _ in 0..MAX_DUMP_ATTEMPTS {
            self.send(kind, NLM_F_DUMP, request)?;
            let (mut end, mut interrupted) = (None, false);
            while end.is_none() {
                for message in messages(self.receive()?) {
                    let message = message?;
                    interrupted |= message.flags() & NLM_F_DUMP_INTR != 0;
                    end = outcome(&message);
                    if end.is_none() {
                        each(message.payload())?;
                    }
                }
                // The caller's thread may have heartbeats to send.
                tokio::task::yield_now().await;
            }
            if let Some(end) = end.filter(|_| !interrupted) {
                return Ok(end);
            }
        }
        Ok(Ok(()))
    }

    fn send(&mut self, kind: u16, flags: u16, request: &[u8]) -> io::Result<()> {
        // The rest of a dump that failed or was cancelled.
        while self.receive().is_ok() {}
        let mut bytes = [&[0; MESSAGE_HEADER_BYTES], request].concat();
        let length = bytes.len() as u32;
        let mut message = NetlinkBuffer::new(&mut bytes);
        message.set_length(length);
        message.set_message_type(kind);
        message.set_flags(NLM_F_REQUEST | flags);
        self.socket.send(&bytes, 0).map(drop)
    }

    fn receive(&mut self) -> io::Result<&[u8]> {
        loop {
            self.buffer.clear();
            let (_, sender) = self.socket.recv_from(&mut self.buffer, 0)?;
            // Port 0 is the kernel.
            if sender.port_number() == 0 {
                return Ok(&self.buffer);
            }
        }
    }
}

/// `None` unless the message ends an answer.
fn outcome(message: &NetlinkBuffer<&[u8]>) -> Option<Outcome> {
    let code = message.payload().first_chunk().copied();
    matches!(message.message_type(), NLMSG_DONE | NLMSG_ERROR).then(|| {
        match code.map_or(0, i32::from_ne_bytes) {
            0.. => Ok(()),
            code => Err(Errno::from_raw(code.saturating_neg())),
        }
    })
}

/// A socket for the notifications of multicast groups.
pub(crate) struct Subscription {
    socket: TokioSocket,
    buffer: Vec<u8>,
}

impl Subscription {
    /// Joins groups. `filter` keeps notifications out of the socket; if it is empty, all arrive.
    pub(crate) fn open(groups: &[u32], filter: &[libc::sock_filter]) -> io::Result<Self> {
        let mut socket = TokioSocket::new(NETLINK_ROUTE)?;
        socket.socket_mut().bind_auto()?;
        if !filter.is_empty() {
            crate::bpf::attach(&socket, filter)?;
        }
        for group in groups {
            socket.socket_ref().add_membership(*group)?;
        }
        let buffer = Vec::with_capacity(MAX_DATAGRAM_BYTES);
        Ok(Self { socket, buffer })
    }

    /// Waits for a datagram and decodes the type and payload of its messages. After an error, such as ENOBUFS for a full socket,
    /// notifications are missing. Cancel safe.
    pub(crate) async fn receive<T>(
        &mut self,
        decode: fn(u16, &[u8]) -> io::Result<Vec<T>>,
    ) -> io::Result<Vec<T>> {
        self.buffer.clear();
        let sender = self.socket.recv_from(&mut self.buffer).await?;
        let mut decoded = Vec::new();
        for message in messages(&self.buffer).filter(|_| sender.port_number() == 0) {
            let message = message?;
            decoded.extend(decode(message.message_type(), message.payload())?);
        }
        Ok(decoded)
    }
}
