//! Decodes the links, addresses and routes of rtnetlink(7).
//!
//! A dump includes objects created by other software, so a malformed attribute is treated as missing instead of failing the dump.

use std::net::IpAddr;

use super::attr::{Attributes, Malformed};

/// The lengths of `struct ifinfomsg`, `ifaddrmsg` and `rtmsg`.
pub(crate) const LINK_HEADER_BYTES: usize = 16;
pub(crate) const ADDRESS_HEADER_BYTES: usize = 8;
pub(crate) const ROUTE_HEADER_BYTES: usize = 12;

/// A decoded rtnetlink link message.
#[derive(Debug)]
pub struct Link<'a> {
    /// The interface index.
    pub index: u32,
    /// The interface flags (`IFF_*`).
    pub flags: i32,
    /// The link type as in ip-link(8), such as `bridge`. Empty for hardware.
    pub kind: &'a str,
    /// The link attributes (`IFLA_*`).
    pub attributes: Attributes<'a>,
}

/// An address of an interface.
#[derive(Debug)]
pub struct Address<'a> {
    /// The interface index.
    pub index: u32,
    /// The local address.
    pub ip: IpAddr,
    /// The prefix length.
    pub prefix_len: u8,
    /// The address scope (`RT_SCOPE_*`).
    pub scope: u8,
    /// The address attributes (`IFA_*`).
    pub attributes: Attributes<'a>,
}

/// A route, or the result of a route lookup.
#[derive(Debug)]
pub struct Route<'a> {
    /// The prefix length of the destination.
    pub prefix_len: u8,
    /// The routing table (`RT_TABLE_*`). The result of a route lookup names no particular table.
    pub table: u8,
    /// The route's origin (`RTPROT_*`).
    pub protocol: u8,
    /// The route type (`RTN_*`).
    pub kind: u8,
    /// The route attributes (`RTA_*`).
    pub attributes: Attributes<'a>,
}

/// Decodes a link message.
pub fn link(payload: &[u8]) -> Result<Link<'_>, Malformed> {
    let (header, attributes) = Attributes::split::<LINK_HEADER_BYTES>(payload)?;
    let info = attributes.nested(libc::IFLA_LINKINFO);
    Ok(Link {
        index: u32_at(&header, 4),
        flags: u32_at(&header, 8).cast_signed(),
        kind: info.text(libc::IFLA_INFO_KIND).unwrap_or_default(),
        attributes,
    })
}

/// Decodes an address message. `None` if it has no IP address.
pub fn address(payload: &[u8]) -> Result<Option<Address<'_>>, Malformed> {
    let (header, attributes) = Attributes::split::<ADDRESS_HEADER_BYTES>(payload)?;
    // IPv6 sends IFA_LOCAL only on a point-to-point link, where IFA_ADDRESS is the other end.
    let local = attributes.ip(libc::IFA_LOCAL);
    let local = local.or(attributes.ip(libc::IFA_ADDRESS));
    Ok(local.map(|ip| Address {
        index: u32_at(&header, 4),
        ip,
        prefix_len: header[1],
        scope: header[3],
        attributes,
    }))
}

/// Decodes a route message.
pub fn route(payload: &[u8]) -> Result<Route<'_>, Malformed> {
    let (header, attributes) = Attributes::split::<ROUTE_HEADER_BYTES>(payload)?;
    let [_, prefix_len, _, _, table, protocol, _, kind, ..] = header;
    Ok(Route {
        prefix_len,
        table,
        protocol,
        kind,
        attributes,
    })
}

pub(crate) fn u32_at(header: &[u8], at: usize) -> u32 {
    let bytes = header.get(at..).and_then(<[u8]>::first_chunk);
    bytes.copied().map_or(0, u32::from_ne_bytes)
}
