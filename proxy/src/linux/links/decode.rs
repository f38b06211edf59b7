//! Decodes the dummy interface, its addresses and local host routes from rtnetlink(7) messages.

use std::net::IpAddr;

use ferrolb_api::Family;
use nix::libc;

use super::message::{RouteOptions, TABLE_LOCAL};
use crate::linux::netlink::attr::Malformed;
use crate::linux::netlink::rt;

const RTAX_MTU: u16 = 2;

/// The state of the interface named `kube-ipvs0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Dummy {
    pub(super) index: u32,
    pub(super) up: bool,
    /// Whether the interface has the kind `dummy`, and is not another kind of link with the same name.
    pub(super) is_dummy: bool,
}

/// Whether an address is IPv6 link-local unicast (RFC 4291 section 2.5.6).
pub fn is_link_local(addr: IpAddr) -> bool {
    matches!(addr, IpAddr::V6(v6) if v6.is_unicast_link_local())
}

pub(super) fn link(payload: &[u8]) -> Result<Dummy, Malformed> {
    rt::link(payload).map(|link| Dummy {
        index: link.index,
        up: link.flags & libc::IFF_UP != 0,
        is_dummy: link.kind == "dummy",
    })
}

/// Decodes an interface address, unless it is the link's own link-local address.
pub(super) fn interface_address(payload: &[u8]) -> Result<Option<rt::Address<'_>>, Malformed> {
    Ok(rt::address(payload)?.filter(|address| !is_link_local(address.ip)))
}

/// The destination and options of a route, if it is a local route to one address through the link `index`.
pub(super) fn local_host(route: &rt::Route<'_>, index: u32) -> Option<(IpAddr, RouteOptions)> {
    let attributes = &route.attributes;
    let addr = attributes.ip(libc::RTA_DST)?;
    let is_wanted = (route.kind, route.table) == (libc::RTN_LOCAL, TABLE_LOCAL)
        && route.prefix_len == Family::of(addr).bits()
        && attributes.u32(libc::RTA_OIF) == Some(index)
        && !is_link_local(addr);
    is_wanted.then(|| {
        let source = attributes.ip(libc::RTA_PREFSRC);
        let mtu = attributes.nested(libc::RTA_METRICS).u32(RTAX_MTU);
        (addr, RouteOptions { source, mtu })
    })
}
