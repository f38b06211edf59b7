//! Netlink messages in a datagram (RFC 3549 section 2.3.2, `linux/netlink.h`): writes requests and parses answers.

use std::io;

use netlink_packet_core::{
    NLMSG_DONE, NLMSG_ERROR, NLMSG_NOOP, NLMSG_OVERRUN, NetlinkBuffer, NetlinkSerializable,
};

use super::attr::Malformed;

/// The length of a netlink message header (`struct nlmsghdr`).
const HEADER: usize = 16;
/// The alignment of netlink messages, in bytes.
const ALIGN: usize = 4;

/// One netlink message from the kernel.
#[derive(Debug)]
pub(super) struct Reply<'a> {
    pub(super) sequence: u32,
    pub(super) flags: u16,
    pub(super) answer: Answer<'a>,
}

/// The content of a netlink reply.
#[derive(Debug)]
pub(super) enum Answer<'a> {
    /// A protocol-specific message: its type and payload.
    Message(u16, &'a [u8]),
    /// The end of a netlink dump.
    Done,
    /// An acknowledgement (`None`), or an error number.
    Result(Option<io::Error>),
}

/// Appends an encoded netlink request to `bytes`.
pub(super) fn put(
    bytes: &mut Vec<u8>,
    flags: u16,
    sequence: u32,
    message: &impl NetlinkSerializable,
) {
    let start = bytes.len();
    let payload = message.buffer_len();
    let length = u32::try_from(HEADER + payload).unwrap_or(u32::MAX);
    bytes.extend(length.to_ne_bytes());
    bytes.extend(message.message_type().to_ne_bytes());
    bytes.extend(flags.to_ne_bytes());
    bytes.extend(sequence.to_ne_bytes());
    // `nlmsg_pid` can be 0: the kernel takes the sender's port from the socket.
    bytes.extend([0; 4]);
    bytes.resize(start + HEADER + payload, 0);
    if let Some(space) = bytes.get_mut(start + HEADER..) {
        message.serialize(space);
    }
    bytes.resize(bytes.len().next_multiple_of(ALIGN), 0);
}

/// Iterates over a datagram's messages; an empty datagram yields an error. Stops after the first malformed message,
/// because the start of the next one is unknown.
pub(super) fn replies(datagram: &[u8]) -> impl Iterator<Item = Result<Reply<'_>, Malformed>> {
    let mut rest = datagram;
    let mut empty = datagram.is_empty();
    std::iter::from_fn(move || {
        loop {
            if rest.is_empty() && !std::mem::take(&mut empty) {
                return None;
            }
            match reply(&mut rest) {
                Ok(None) => {}
                Ok(Some(reply)) => return Some(Ok(reply)),
                Err(error) => {
                    rest = &[];
                    return Some(Err(error));
                }
            }
        }
    })
}

/// Parses the first message and advances `rest`. Returns `None` for `NLMSG_NOOP` and `NLMSG_OVERRUN`.
fn reply<'a>(rest: &mut &'a [u8]) -> Result<Option<Reply<'a>>, Malformed> {
    let cut = Malformed("truncated message");
    let bytes = *rest;
    let header = NetlinkBuffer::new_checked(bytes).map_err(|_| cut)?;
    let length = header.length() as usize;
    let payload = bytes.get(HEADER..length).ok_or(cut)?;
    *rest = bytes.get(length.next_multiple_of(ALIGN)..).unwrap_or(&[]);
    let code = || -> Result<i32, Malformed> {
        let code = payload.get(..4).and_then(|c| c.try_into().ok());
        code.map(i32::from_ne_bytes).ok_or(cut)
    };
    let errno = |code: i32| io::Error::from_raw_os_error(code.saturating_abs());
    let answer = match header.message_type() {
        NLMSG_NOOP | NLMSG_OVERRUN => return Ok(None),
        NLMSG_ERROR => {
            let code = code()?;
            Answer::Result((code != 0).then(|| errno(code)))
        }
        // Some kernels send `NLMSG_DONE` without an error code.
        NLMSG_DONE if payload.is_empty() => Answer::Done,
        NLMSG_DONE => match code()? {
            code if code < 0 => Answer::Result(Some(errno(code))),
            _ => Answer::Done,
        },
        kind => Answer::Message(kind, payload),
    };
    Ok(Some(Reply {
        sequence: header.sequence_number(),
        flags: header.flags(),
        answer,
    }))
}
