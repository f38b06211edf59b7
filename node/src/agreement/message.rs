//! The messages that members exchange about the assignment table. Each has at most [`MAX_MESSAGE_BYTES`] bytes, and every length is checked
//! on reading.
//!
//! Layout: one byte format (2), one byte kind, then the fields in order. Numbers are big endian; names are one byte of length
//! followed by the text (Kubernetes allows 253 bytes).

use std::sync::Arc;

use super::manifests::ManifestMessage;
use super::table::{Ballot, MAX_ROUND, MAX_TABLE_BYTES, Version};

/// The maximum size of an agreement message: it fits into an Ethernet frame together with the authentication data and all headers.
pub const MAX_MESSAGE_BYTES: usize = 1100;
/// The assignment table bytes carried by one `Part` message: the space left after the longest header.
pub const PART_BYTES: usize = 780;
/// The maximum number of assignment table chunks in one `Fetch` request.
pub const WINDOW: u32 = 32;

#[doc(hidden)]
pub use crate::compat::{MAX_MESSAGE, PART};

const FORMAT_VERSION: u8 = 2;

/// A member's promised Paxos ballot and its accepted and agreed assignment table versions. All are on its disk, except that `agreed` may be
/// newer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Status {
    /// The highest Paxos ballot that the sender has promised. If the sender owns that ballot, the message is also a prepare request.
    pub promised: Ballot,
    /// The version of the newest accepted assignment table. If it has the sender's own Paxos ballot, the sender is proposing that table.
    pub held: Version,
    /// Version of the newest assignment table known to be agreed.
    pub agreed: Version,
    /// The sender cannot write to its disk, so another member should lead.
    pub yields: bool,
}

impl Status {
    /// The highest Paxos round in the status's three ballots.
    pub fn round(&self) -> u64 {
        let rounds = [&self.promised, &self.held.ballot, &self.agreed.ballot].map(|b| b.round);
        rounds.into_iter().max().unwrap_or_default()
    }
}

/// A message of the agreement protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// The Paxos state of the sender.
    Status(Status),
    /// Requests up to [`WINDOW`] chunks of an assignment table.
    Fetch {
        /// The version of the requested assignment table.
        version: Version,
        /// An assignment table version that the requester already has. If the responder has that version too, it replies with a delta.
        have: Version,
        /// An ID that matches the replies to this transfer.
        transfer: u16,
        /// The index of the first requested table chunk.
        first: u32,
        /// The number of requested table chunks.
        count: u32,
    },
    /// One chunk of an encoded assignment table, or of a delta against the receiver's table.
    Part {
        /// The version of the assignment table being transferred.
        version: Version,
        /// The transfer ID from the `Fetch` request.
        transfer: u16,
        /// Whether the transfer is a delta rather than the whole assignment table.
        difference: bool,
        /// The size of the whole transfer in bytes.
        total: u32,
        /// The zero-based index of this table chunk.
        index: u32,
        /// The payload: [`PART_BYTES`] bytes, or fewer in the last table chunk.
        bytes: Vec<u8>,
    },
    /// IPs that the sender found in use on the LAN, encoded like the Lease annotation [`FOUND`](ferrolb_controller::cluster::lease::FOUND).
    Found(String),
    /// A manifest comparison message, encoded as JSON. Versions before 0.2.0 ignore it.
    Manifests(ManifestMessage),
}

/// Why bytes are not a valid message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The message is too short or too long, or has a number out of range.
    #[error("the assignment message is truncated, too long or invalid")]
    Content,
    /// A Paxos round or proposal number of `MAX_ROUND` or more.
    #[error("the assignment message contains {0}, which is higher than any valid number")]
    TooHigh(u64),
    /// An unsupported format version.
    #[error(
        "the assignment message has format {0}, but this version supports format {FORMAT_VERSION}: run the same version on all nodes"
    )]
    Format(u8),
}

/// The number of `Part` messages for an assignment table of `total` bytes; at least one.
pub fn parts(total: usize) -> u32 {
    u32::try_from(total.div_ceil(PART_BYTES).max(1)).unwrap_or(u32::MAX)
}

impl Message {
    /// Encodes the message to at most [`MAX_MESSAGE_BYTES`] bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT_VERSION];
        match self {
            Self::Status(s) => {
                out.push(1);
                put_ballot(&mut out, &s.promised);
                put_version(&mut out, &s.held);
                put_version(&mut out, &s.agreed);
                out.push(u8::from(s.yields));
            }
            Self::Fetch {
                version,
                have,
                transfer,
                first,
                count,
            } => {
                out.push(2);
                put_version(&mut out, version);
                put_version(&mut out, have);
                out.extend(transfer.to_be_bytes());
                out.extend(first.to_be_bytes());
                out.extend(count.to_be_bytes());
            }
            Self::Part {
                version,
                transfer,
                difference,
                total,
                index,
                bytes,
            } => {
                out.push(3);
                put_version(&mut out, version);
                out.extend(transfer.to_be_bytes());
                out.push(u8::from(*difference));
                out.extend(total.to_be_bytes());
                out.extend(index.to_be_bytes());
                out.extend(bytes);
            }
            Self::Found(text) => {
                out.push(4);
                out.extend(text.as_bytes());
            }
            Self::Manifests(message) => {
                out.push(5);
                // Writing strings and numbers to memory cannot fail.
                out.extend(serde_json::to_vec(message).unwrap_or_default());
            }
        }
        out
    }

    /// Decodes the bytes of [`Message::encode`]. Everything in the result is within bounds.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut r = Reader(bytes);
        match r.array::<1>().filter(|_| bytes.len() <= MAX_MESSAGE_BYTES) {
            Some([FORMAT_VERSION]) => {}
            Some([other]) => return Err(Malformed::Format(other)),
            None => return Err(Malformed::Content),
        }
        let message = r.message().ok_or(Malformed::Content)?;
        match message.highest() {
            n if n >= MAX_ROUND => Err(Malformed::TooHigh(n)),
            _ => Ok(message),
        }
    }

    /// The highest Paxos round or proposal number in the message.
    fn highest(&self) -> u64 {
        let of = |v: &Version| v.ballot.round.max(v.number);
        match self {
            Self::Status(s) => s.round().max(s.held.number).max(s.agreed.number),
            Self::Fetch { version, have, .. } => of(version).max(of(have)),
            Self::Part { version, .. } => of(version),
            Self::Found(_) | Self::Manifests(_) => 0,
        }
    }
}

fn put_ballot(out: &mut Vec<u8>, b: &Ballot) {
    out.extend(b.round.to_be_bytes());
    out.extend(b.boot.to_be_bytes());
    let name = b.proposer.as_bytes();
    let name = name.get(..255).unwrap_or(name);
    out.push(u8::try_from(name.len()).unwrap_or(u8::MAX));
    out.extend(name);
}

fn put_version(out: &mut Vec<u8>, v: &Version) {
    put_ballot(out, &v.ballot);
    out.extend(v.number.to_be_bytes());
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, n: usize) -> Option<&'a [u8]> {
        let (head, tail) = self.0.split_at_checked(n)?;
        self.0 = tail;
        Some(head)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    fn bool(&mut self) -> Option<bool> {
        match self.array()? {
            [0] => Some(false),
            [1] => Some(true),
            _ => None,
        }
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    fn ballot(&mut self) -> Option<Ballot> {
        let (round, boot) = (self.u64()?, self.u64()?);
        let [length] = self.array()?;
        let proposer = std::str::from_utf8(self.take(length.into())?).ok()?;
        Some(Ballot {
            round,
            proposer: Arc::from(proposer),
            boot,
        })
    }

    fn version(&mut self) -> Option<Version> {
        Some(Version {
            ballot: self.ballot()?,
            number: self.u64()?,
        })
    }

    fn message(&mut self) -> Option<Message> {
        let [kind] = self.array()?;
        let message = match kind {
            1 => Message::Status(Status {
                promised: self.ballot()?,
                held: self.version()?,
                agreed: self.version()?,
                yields: self.bool()?,
            }),
            2 => Message::Fetch {
                version: self.version()?,
                have: self.version()?,
                transfer: self.u16()?,
                first: self.u32()?,
                count: self.u32().filter(|n| *n <= WINDOW)?,
            },
            3 => self.part()?,
            4 => {
                let text = self.take(self.0.len())?.to_vec();
                Message::Found(String::from_utf8(text).ok()?)
            }
            5 => {
                let text = self.take(self.0.len())?;
                let message = serde_json::from_slice(text).ok()?;
                // Accept only the canonical encoding, as for the other message kinds.
                (serde_json::to_vec(&message).ok()? == text)
                    .then_some(Message::Manifests(message))?
            }
            _ => return None,
        };
        self.0.is_empty().then_some(message)
    }

    fn part(&mut self) -> Option<Message> {
        let version = self.version()?;
        let (transfer, difference) = (self.u16()?, self.bool()?);
        let (total, index) = (self.u32()?, self.u32()?);
        let size = usize::try_from(total)
            .ok()
            .filter(|n| *n <= MAX_TABLE_BYTES)?;
        let bytes = self.take(self.0.len())?;
        let at = usize::try_from(index).ok()?.checked_mul(PART_BYTES)?;
        let expected = size.checked_sub(at)?.min(PART_BYTES);
        let fits = index < parts(size) && bytes.len() == expected;
        fits.then(|| Message::Part {
            version,
            transfer,
            difference,
            total,
            index,
            bytes: bytes.to_vec(),
        })
    }
}
