//! Reads the attributes of netlink messages without trusting any length in them (`linux/netlink.h`, `nla_ok`).
//!
//! Everything that the client reads from the kernel passes through here. The netlink crates are used only to write. Their parsers
//! decode whole messages, including those of other programs' tables, and some of them index before they check.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_packet_core::NLA_TYPE_MASK;

/// Length of an attribute's header, and the alignment of attributes.
pub(super) const HEADER: usize = 4;

/// A netlink message has an inconsistent length or is missing a required part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed message: {0}")]
pub struct Malformed(pub &'static str);

impl From<Malformed> for io::Error {
    fn from(error: Malformed) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// The attributes in a block of bytes, in order: kind (without the flags for nesting and byte order) and value.
///
/// Iteration ends after the first error.
pub fn attributes(bytes: &[u8]) -> Attributes<'_> {
    Attributes { rest: bytes }
}

/// An iterator over netlink attributes; see [`attributes`].
#[derive(Debug, Clone)]
pub struct Attributes<'a> {
    rest: &'a [u8],
}

impl<'a> Attributes<'a> {
    /// Splits a payload into its fixed header and its attributes.
    pub fn split<const N: usize>(payload: &'a [u8]) -> Result<([u8; N], Self), Malformed> {
        let (header, rest) = payload.split_first_chunk().ok_or(Malformed("the header"))?;
        Ok((*header, Self { rest }))
    }

    /// Fails if any netlink attribute at this nesting level has an invalid length.
    pub fn checked(self) -> Result<Self, Malformed> {
        self.clone().find_map(Result::err).map_or(Ok(self), Err)
    }

    /// The value of the first attribute of type `kind`. Attributes after an invalid length are treated as missing, because a long list can
    /// overflow the 16-bit length field.
    #[inline]
    pub fn get(&self, kind: u16) -> Option<&'a [u8]> {
        find(self.rest, kind).ok()?
    }

    /// The attributes inside an attribute; none if the attribute is missing.
    pub fn nested(&self, kind: u16) -> Self {
        attributes(self.get(kind).unwrap_or_default())
    }

    /// Reads attribute `kind` in host byte order.
    pub fn u32(&self, kind: u16) -> Option<u32> {
        u32_of(self.get(kind)?)
    }

    /// Reads the 32-bit attribute `kind` in network byte order.
    pub fn be32(&self, kind: u16) -> Option<u32> {
        be32_of(self.get(kind)?)
    }

    /// Reads the 64-bit attribute `kind` in network byte order.
    pub fn be64(&self, kind: u16) -> Option<u64> {
        self.get(kind)?.try_into().ok().map(u64::from_be_bytes)
    }

    /// An attribute as UTF-8 text.
    pub fn text(&self, kind: u16) -> Option<&'a str> {
        text(self.get(kind)?)
    }

    /// An attribute as an IP address.
    pub fn ip(&self, kind: u16) -> Option<IpAddr> {
        address(self.get(kind)?)
    }
}

impl<'a> Iterator for Attributes<'a> {
    type Item = Result<(u16, &'a [u8]), Malformed>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let rest = std::mem::take(&mut self.rest);
        let [l0, l1, k0, k1, ..] = *rest else {
            return Some(Err(Malformed("bytes after the last attribute")));
        };
        let length = usize::from(u16::from_ne_bytes([l0, l1]));
        let Some(value) = rest.get(HEADER..length) else {
            return Some(Err(Malformed("invalid attribute length")));
        };
        // The padding of the last netlink attribute may be missing.
        self.rest = rest.get(length.next_multiple_of(HEADER)..).unwrap_or(&[]);
        let kind = u16::from_ne_bytes([k0, k1]) & NLA_TYPE_MASK;
        Some(Ok((kind, value)))
    }
}

/// The value of the first attribute of type `wanted`. Later attributes are not validated.
#[inline]
pub fn find(bytes: &[u8], wanted: u16) -> Result<Option<&[u8]>, Malformed> {
    let found = attributes(bytes).find(|a| !matches!(a, Ok((kind, _)) if *kind != wanted));
    Ok(found.transpose()?.map(|(_, value)| value))
}

/// The bytes after a header of `length` bytes.
pub fn behind(bytes: &[u8], length: usize) -> Result<&[u8], Malformed> {
    bytes.get(length..).ok_or(Malformed("the header"))
}

/// Decodes a value in host byte order. `None` unless it is 2 bytes long.
pub fn u16_of(value: &[u8]) -> Option<u16> {
    value.try_into().ok().map(u16::from_ne_bytes)
}

/// Decodes a value in host byte order. `None` unless it is 4 bytes long.
pub fn u32_of(value: &[u8]) -> Option<u32> {
    value.try_into().ok().map(u32::from_ne_bytes)
}

/// Decodes a value in host byte order. `None` unless it is 8 bytes long.
pub fn u64_of(value: &[u8]) -> Option<u64> {
    value.try_into().ok().map(u64::from_ne_bytes)
}

/// Decodes a value in network byte order. `None` unless it is 4 bytes long.
pub fn be32_of(value: &[u8]) -> Option<u32> {
    value.try_into().ok().map(u32::from_be_bytes)
}

/// Decodes a value in network byte order. `None` unless it is 2 bytes long.
pub fn be16_of(value: &[u8]) -> Option<u16> {
    value.try_into().ok().map(u16::from_be_bytes)
}

/// Decodes a NUL-terminated string. `None` if it is not UTF-8.
pub fn text(value: &[u8]) -> Option<&str> {
    let end = value.iter().position(|b| *b == 0).unwrap_or(value.len());
    std::str::from_utf8(value.get(..end)?).ok()
}

/// Decodes an IP address. `None` unless the value is 4 or 16 bytes long.
#[inline]
pub fn address(value: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(value)
        .map(|b| IpAddr::V4(Ipv4Addr::from(b)))
        .or_else(|_| <[u8; 16]>::try_from(value).map(|b| IpAddr::V6(Ipv6Addr::from(b))))
        .ok()
}
