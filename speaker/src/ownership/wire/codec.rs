//! Numbers, addresses and names as big-endian bytes. No read goes beyond the end of the buffer.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::ownership::message::{Asks, MAX_NAME, NodeName};

/// The drain flag, which shares an octet with the timeout multiplier.
const RELIEF: u8 = 0x80;
const BALANCE: u8 = 0x40;

/// Why bytes are not a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The message is truncated.
    #[error("the message is truncated")]
    Short,
    /// The message has trailing bytes.
    #[error("the message has trailing bytes")]
    Long,
    /// The message kind is unknown to this release.
    #[error("the message type is unknown")]
    Kind,
    /// The message has a tag or index that is unknown to this release.
    #[error("{0} is unknown")]
    Unknown(&'static str),
    /// A list or number exceeds the limits of the protocol.
    #[error("{0} is out of bounds")]
    Bounds(&'static str),
}

/// Why a message can't be encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The message exceeds a protocol limit.
    #[error("{0} is out of bounds")]
    Bounds(&'static str),
}

/// Appends values to a buffer.
#[derive(Debug, Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    /// An empty buffer with room for so many octets.
    pub fn with_capacity(octets: usize) -> Self {
        Self(Vec::with_capacity(octets))
    }

    /// The bytes written so far.
    pub fn as_slice(&self) -> &[u8] {
        &self.0
    }

    /// Returns the written bytes.
    pub fn finish(self) -> Vec<u8> {
        self.0
    }

    /// Appends raw octets, without a length prefix.
    pub fn bytes(&mut self, v: &[u8]) {
        self.0.extend_from_slice(v);
    }

    /// Appends one octet.
    pub fn u8(&mut self, v: u8) {
        self.0.push(v);
    }

    /// Appends a big-endian `u16`.
    pub fn u16(&mut self, v: u16) {
        self.0.extend_from_slice(&v.to_be_bytes());
    }

    /// Appends a big-endian `u32`.
    pub fn u32(&mut self, v: u32) {
        self.0.extend_from_slice(&v.to_be_bytes());
    }

    /// Appends a big-endian `u64`.
    pub fn u64(&mut self, v: u64) {
        self.0.extend_from_slice(&v.to_be_bytes());
    }

    /// Appends a length as two octets. Fails if it exceeds `u16::MAX`.
    pub fn count(&mut self, v: usize) -> Result<(), EncodeError> {
        self.u16(u16::try_from(v).map_err(|_| EncodeError::Bounds("a list's length"))?);
        Ok(())
    }

    /// Appends one octet of length, then the node name.
    pub fn name(&mut self, name: &NodeName) -> Result<(), EncodeError> {
        let bytes = name.as_str().as_bytes();
        if bytes.is_empty() || bytes.len() > MAX_NAME {
            return Err(EncodeError::Bounds("the length of a node's name"));
        }
        self.u8(bytes.len() as u8);
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    /// Appends a family tag (4 or 6), then the IP's octets.
    pub fn address(&mut self, address: &IpAddr) {
        match address {
            IpAddr::V4(a) => {
                self.u8(4);
                self.0.extend_from_slice(&a.octets());
            }
            IpAddr::V6(a) => {
                self.u8(6);
                self.0.extend_from_slice(&a.octets());
            }
        }
    }

    /// Appends one octet with a member's timeout multiplier and its drain and rebalance flags.
    pub fn asks(&mut self, asks: Asks) {
        let relief = if asks.relief { RELIEF } else { 0 };
        let balance = if asks.balance { BALANCE } else { 0 };
        self.u8(asks.multiplier.min(BALANCE - 1) | relief | balance);
    }

    /// Appends a two-octet count, then the IPs.
    pub fn addresses(&mut self, addresses: &[IpAddr]) -> Result<(), EncodeError> {
        self.count(addresses.len())?;
        addresses.iter().for_each(|a| self.address(a));
        Ok(())
    }
}

/// Takes values from a buffer.
#[derive(Debug)]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The unread bytes.
    pub fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// Reads the next `n` octets.
    pub fn take(&mut self, n: usize) -> Result<&'a [u8], DecodeError> {
        let (head, tail) = self.0.split_at_checked(n).ok_or(DecodeError::Short)?;
        self.0 = tail;
        Ok(head)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        self.take(N)?.try_into().map_err(|_| DecodeError::Short)
    }

    /// Reads one octet.
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        self.array::<1>().map(|[b]| b)
    }

    /// Reads a big-endian `u16`.
    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        self.array().map(u16::from_be_bytes)
    }

    /// Reads a big-endian `u32`.
    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_be_bytes)
    }

    /// Reads a big-endian `u64`.
    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        self.array().map(u64::from_be_bytes)
    }

    /// Reads one octet, which must be 0 or 1.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::Unknown("a flag")),
        }
    }

    /// Reads a list whose items take at least `least` octets each. If the rest of the buffer can't hold the count, it is refused before any
    /// memory is reserved.
    pub fn list<T>(
        &mut self,
        least: usize,
        mut item: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let count = usize::from(self.u16()?);
        if count.saturating_mul(least) > self.0.len() {
            return Err(DecodeError::Short);
        }
        (0..count).map(|_| item(self)).collect()
    }

    /// Reads a length-prefixed node name.
    pub fn name(&mut self) -> Result<NodeName, DecodeError> {
        let length = usize::from(self.u8()?);
        if length == 0 || length > MAX_NAME {
            return Err(DecodeError::Bounds("the length of a node's name"));
        }
        let text = std::str::from_utf8(self.take(length)?)
            .map_err(|_| DecodeError::Unknown("a character of a name"))?;
        Ok(NodeName::from(text))
    }

    /// Reads a family tag and an IP address.
    pub fn address(&mut self) -> Result<IpAddr, DecodeError> {
        match self.u8()? {
            4 => Ok(Ipv4Addr::from(self.array::<4>()?).into()),
            6 => Ok(Ipv6Addr::from(self.array::<16>()?).into()),
            _ => Err(DecodeError::Unknown("an address family")),
        }
    }

    /// Reads the octet with a member's timeout multiplier and its drain and rebalance flags.
    pub fn asks(&mut self) -> Result<Asks, DecodeError> {
        let octet = self.u8()?;
        Ok(Asks {
            multiplier: octet & (BALANCE - 1),
            relief: octet & RELIEF != 0,
            balance: octet & BALANCE != 0,
        })
    }

    /// Reads a two-octet count, then that many IPs.
    pub fn addresses(&mut self) -> Result<Vec<IpAddr>, DecodeError> {
        self.list(5, Self::address)
    }

    /// Fails if any bytes remain unread.
    pub fn end(self) -> Result<(), DecodeError> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(DecodeError::Long)
        }
    }
}
