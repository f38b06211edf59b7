//! A fake `kube-ipvs0` for tests, with its addresses and local routes, at the level of rtnetlink messages.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::Family;
use nix::errno::Errno;
use nix::libc;

use super::super::netlink::faulty::{Message, Peer, Response, nla};
use super::decode::{interface_address, local_host};
use super::message::{RouteOptions, TABLE_LOCAL, af};
use crate::linux::netlink::rt::route;

const INDEX: u32 = 7;

/// A fake interface with its addresses and local routes.
#[derive(Debug, Default)]
pub(crate) struct FakeRoutes {
    up: bool,
    pub(crate) addresses: BTreeMap<IpAddr, u8>,
    pub(crate) routes: BTreeMap<IpAddr, Option<IpAddr>>,
}

fn octets(addr: IpAddr) -> Vec<u8> {
    match addr {
        IpAddr::V4(a) => a.octets().to_vec(),
        IpAddr::V6(a) => a.octets().to_vec(),
    }
}

fn number(addr: IpAddr) -> u8 {
    af(Family::of(addr)).into()
}

pub(super) fn address_message(addr: IpAddr, scope: u8) -> Vec<u8> {
    let mut out = vec![number(addr), Family::of(addr).bits(), 0, scope];
    out.extend(INDEX.to_ne_bytes());
    out.extend(nla(libc::IFA_ADDRESS, &octets(addr)));
    if addr.is_ipv4() {
        out.extend(nla(libc::IFA_LOCAL, &octets(addr)));
    }
    out
}

pub(super) fn route_message(addr: IpAddr, source: Option<IpAddr>) -> Vec<u8> {
    let length = Family::of(addr).bits();
    let mut out = vec![
        number(addr),
        length,
        0,
        0,
        TABLE_LOCAL,
        4,
        254,
        2,
        0,
        0,
        0,
        0,
    ];
    out.extend(nla(libc::RTA_DST, &octets(addr)));
    out.extend(nla(libc::RTA_OIF, &INDEX.to_ne_bytes()));
    out.extend(
        source
            .into_iter()
            .flat_map(|s| nla(libc::RTA_PREFSRC, &octets(s))),
    );
    out
}

pub(super) fn link_message(up: bool) -> Vec<u8> {
    let mut out = vec![0; 4];
    out.extend(INDEX.to_ne_bytes());
    out.extend(u32::from(up).to_ne_bytes());
    out.extend([0; 4]);
    out.extend(nla(
        libc::IFLA_LINKINFO,
        &nla(libc::IFLA_INFO_KIND, b"dummy\0"),
    ));
    out
}

impl Peer for FakeRoutes {
    fn answer(&mut self, messages: &[Message]) -> Vec<Response> {
        messages.iter().map(|m| self.one(m)).collect()
    }
}

impl FakeRoutes {
    /// Returns the IPs that have a local route, and the IPs whose address or route is wrong for a node with the IPs `node`.
    pub(crate) fn served(&self, node: [IpAddr; 2]) -> [BTreeSet<IpAddr>; 2] {
        let all = self.addresses.keys().chain(self.routes.keys());
        let right = |addr: &&IpAddr| {
            let source = self.routes.get(*addr).copied().flatten();
            source.is_some_and(|source| node.contains(&source))
                && (addr.is_ipv6() || self.addresses.contains_key(*addr))
        };
        let misrouted = all.filter(|addr| !right(addr)).copied().collect();
        [self.routes.keys().copied().collect(), misrouted]
    }

    fn one(&mut self, message: &Message) -> Response {
        let payload = &message.payload;
        let same = |addr: &IpAddr| number(*addr) == payload[0];
        match message.kind {
            libc::RTM_NEWLINK => {
                self.up = true;
                Ok(Vec::new())
            }
            libc::RTM_DELLINK => {
                *self = Self::default();
                Ok(Vec::new())
            }
            libc::RTM_GETLINK if self.up => Ok(vec![(libc::RTM_NEWLINK, link_message(true))]),
            _ if !self.up => Err(Errno::ENODEV),
            libc::RTM_NEWADDR => {
                let found = interface_address(payload).unwrap().unwrap();
                assert_eq!(found.index, INDEX);
                let fresh = self.addresses.insert(found.ip, found.scope).is_none();
                if fresh {
                    // The kernel's own route, without a source.
                    self.routes.insert(found.ip, None);
                }
                Ok(Vec::new())
            }
            libc::RTM_DELADDR => {
                let addr = interface_address(payload).unwrap().unwrap().ip;
                self.addresses.remove(&addr).ok_or(Errno::EADDRNOTAVAIL)?;
                self.routes.remove(&addr);
                Ok(Vec::new())
            }
            libc::RTM_NEWROUTE => {
                let (addr, RouteOptions { source, .. }) =
                    local_host(&route(payload).unwrap(), INDEX).unwrap();
                self.routes.insert(addr, source);
                Ok(Vec::new())
            }
            libc::RTM_DELROUTE => {
                let (addr, RouteOptions { source, .. }) =
                    local_host(&route(payload).unwrap(), INDEX).unwrap();
                let found = self.routes.get(&addr).ok_or(Errno::ESRCH)?;
                if source.is_some() && source != *found {
                    return Err(Errno::ESRCH);
                }
                self.routes.remove(&addr);
                Ok(Vec::new())
            }
            libc::RTM_GETADDR => {
                let all = self.addresses.iter().filter(|(a, _)| same(a));
                Ok(all
                    .map(|(a, scope)| (libc::RTM_NEWADDR, address_message(*a, *scope)))
                    .collect())
            }
            libc::RTM_GETROUTE if message.is_dump() => {
                let all = self.routes.iter().filter(|(a, _)| same(a));
                Ok(all
                    .map(|(a, source)| (libc::RTM_NEWROUTE, route_message(*a, *source)))
                    .collect())
            }
            libc::RTM_GETROUTE => {
                let addr = route(payload)
                    .unwrap()
                    .attributes
                    .ip(libc::RTA_DST)
                    .unwrap();
                let source = self.routes.get(&addr).ok_or(Errno::ENETUNREACH)?;
                let mut answer = route_message(addr, *source);
                // The kernel answers a lookup as if from the table `main`.
                answer[4] = 254;
                Ok(vec![(libc::RTM_NEWROUTE, answer)])
            }
            other => panic!("message {other}"),
        }
    }
}
