//! The local routes of the nftables datapath, through `lo`.
//!
//! With a local route, a Service IP answers ping, is never forwarded back to the LAN, and is reached by a node without a default route.
//! `kube-ipvs0` would need the module `dummy`, and would make Calico assume IPVS.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::Family;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::route::RouteAttribute;
use netlink_sys::protocols::NETLINK_ROUTE;

use super::message::{RouteOptions, gone, local_route, set_route};
use super::read;
use crate::linux::netlink::{Channel, NetlinkSocket, Outcome, OutcomeExt, Request};
use crate::linux::{KernelError, Op};

/// `LOOPBACK_IFINDEX`.
const INDEX: u32 = 1;
/// The route protocol number that identifies ferrolb's routes. It is unassigned in `rt_protos`.
const PROTOCOL: u8 = 254;
/// A route metric above the IPv4 and IPv6 defaults, so that another program's route to the same IP is neither replaced nor overridden.
const METRIC: u32 = 1025;

#[derive(Debug)]
pub(crate) struct LocalRoutes {
    channel: Channel<NetlinkSocket>,
    /// This node's IPs, used as the routes' preferred source.
    node: Vec<IpAddr>,
    mtu: Option<u32>,
}

impl LocalRoutes {
    pub(crate) fn open() -> Result<Self, KernelError> {
        Ok(Self {
            channel: Channel::open(NETLINK_ROUTE, "rtnetlink", false)?,
            node: Vec::new(),
            mtu: None,
        })
    }

    pub(crate) fn set_node(&mut self, addresses: &[IpAddr]) {
        self.node = addresses.to_vec();
    }

    pub(crate) fn set_mtu(&mut self, mtu: Option<u32>) {
        self.mtu = mtu;
    }

    fn options(&self, family: Family) -> RouteOptions {
        let source = self.node.iter().copied().find(|a| Family::of(*a) == family);
        RouteOptions {
            source,
            mtu: self.mtu,
        }
    }

    /// Returns the IPs that have a local route, and the subset whose route has the wrong source or MTU.
    pub(crate) async fn read(
        &mut self,
    ) -> Result<(BTreeSet<IpAddr>, BTreeSet<IpAddr>), KernelError> {
        let sources = Family::ALL.map(|family| self.options(family).source);
        let mut routes = read::routes(&mut self.channel, INDEX, sources, Some(PROTOCOL)).await?;
        let all = routes.keys().copied().collect();
        routes.retain(|addr, options| *options != self.options(Family::of(*addr)));
        Ok((all, routes.into_keys().collect()))
    }

    pub(crate) async fn is_local(&mut self, addr: IpAddr) -> Result<bool, KernelError> {
        read::is_local(&mut self.channel, addr).await
    }

    /// Applies the address operations in order and skips all others. Returns the index and error of each failed operation.
    pub(crate) async fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        let changes = ops.iter().enumerate().filter_map(|(index, op)| match op {
            Op::AddAddress(addr) => Some((index, *addr, true)),
            Op::DelAddress(addr) => Some((index, *addr, false)),
            _ => None,
        });
        let changes = Vec::from_iter(changes);
        let messages = Vec::from_iter(changes.iter().map(|&(_, addr, add)| {
            let mut route = local_route(addr, INDEX);
            route.header.protocol = PROTOCOL.into();
            route.attributes.push(RouteAttribute::Priority(METRIC));
            if add {
                set_route(route, self.options(Family::of(addr)))
            } else {
                Request::new(0, RouteNetlinkMessage::DelRoute(route))
            }
        }));
        let outcomes = self.channel.pipeline(&messages).await;
        let errors =
            changes
                .into_iter()
                .zip(outcomes)
                .filter_map(|((index, addr, add), outcome)| {
                    let verb = match &outcome {
                        _ if add => "add",
                        Outcome::Refused(error) if gone(error) => return None,
                        _ => "delete",
                    };
                    Some((
                        index,
                        outcome.error(|| format!("{verb} the local route to {addr}"))?,
                    ))
                });
        errors.collect()
    }
}
