//! Linux kernel access for direct forwarding: the steering table, path probes, and routes to clients.

pub(crate) mod probe;
pub(crate) mod records;

use std::net::IpAddr;

use ferrolb_api::forwarding::{Lan, Lans};
use ferrolb_host::route;
use futures_util::FutureExt;

use super::rules::{self, table};
use crate::linux::KernelError;
use crate::linux::netlink::NetlinkSocket;
use crate::linux::nft::Nft;
use crate::meter::Meter;
use probe::ProbeSocket;

/// The DSR nftables table, and the socket that probes peer nodes, in one network namespace.
#[derive(Debug)]
pub struct LinuxSteeringKernel {
    nft: Nft<NetlinkSocket>,
    probes: ProbeSocket,
}

/// Deletes the nftables table for DSR steering, if it exists.
pub async fn remove() -> Result<(), KernelError> {
    Nft::open(table())?.delete_if_present().await
}

impl LinuxSteeringKernel {
    /// Opens the netlink and probe sockets, or fails if the kernel does not support DSR. Loads kernel modules, and changes nothing else.
    pub async fn open(_meter: Meter) -> Result<Self, KernelError> {
        Nft::open(rules::probe())?.check().await?;
        Ok(Self {
            nft: Nft::open(table())?,
            probes: ProbeSocket::open()
                .map_err(|error| crate::linux::netlink::refused("open a packet socket", error))?,
        })
    }

    pub(super) fn into_parts(self) -> (Nft<NetlinkSocket>, ProbeSocket) {
        (self.nft, self.probes)
    }
}

/// An asymmetric route to a DSR client: replies do not leave by the LAN on which the client's requests arrive.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReturnRoute {
    /// The index of the route's output interface, or `None` if there is no route.
    pub(crate) interface: Option<u32>,
    pub(crate) fails_rp_filter: bool,
}

pub(crate) fn interface_to(client: IpAddr) -> Option<u32> {
    Some(route::get(client, None).ok()??.interface)
}

pub(crate) fn return_route(address: IpAddr, client: IpAddr, lans: &Lans) -> Option<ReturnRoute> {
    let interface = interface_to(client);
    let drops = |lan: &Lan| match (client, address) {
        (IpAddr::V4(client), IpAddr::V4(address)) => matches!(
            route::rp_filter_drops(client, address, &lan.name).now_or_never(),
            Some(Ok(true))
        ),
        _ => false,
    };
    let is_astray = lans.of(address).all(|lan| Some(lan.index) != interface);
    is_astray.then(|| ReturnRoute {
        interface,
        fails_rp_filter: lans.of(address).any(drops),
    })
}

/// The interface by which this node reaches a client. `None` if the gateway is another node: such a client is a pod, or a forged address.
pub(crate) fn lan_to(client: IpAddr, is_node: impl Fn(IpAddr) -> bool) -> Option<u32> {
    let route = route::get(client, None).ok()??;
    (!route.gateway.is_some_and(is_node)).then_some(route.interface)
}
