//! The node's surroundings, read from the kernel: interfaces, routes and neighbours by `ferrolb_host`, sockets over sock_diag.
//!
//! The reader changes nothing, and uses the network namespace of the thread that called [`SurroundingsReader::open`].

use std::io;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_api::proxy_config::InterfaceName;
use ferrolb_api::view::Protocol;
use ferrolb_host::{Addresses, Gateways, HostSnapshot, Reader, neighbour};

use crate::linux::KernelError;
use crate::linux::links::LINK;
use crate::linux::netlink::refused;
use crate::surroundings::{Bridge, Link, Listeners, Recent, Surroundings, is_link_local};

mod allowance;
mod sockets;

use allowance::Allowance;
use sockets::Sockets;

/// How long to wait for an ARP or NDP reply.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// The kernel clamps the MTU of a route to this value (`ip_metrics_convert`).
const MAX_ROUTE_MTU: u32 = 65_520;

/// Reads the node's network environment over netlink.
#[derive(Debug)]
pub(crate) struct SurroundingsReader {
    host: Reader,
    sockets: Sockets,
    recent: Recent,
    allowance: Allowance,
    /// The last logged error from reading the listening sockets.
    unread: Option<String>,
}

impl SurroundingsReader {
    pub(crate) fn open(arp_limit: Option<NonZeroU32>) -> Result<Self, KernelError> {
        Ok(Self {
            host: Reader::open().map_err(unreadable)?,
            sockets: Sockets::default(),
            recent: Recent::default(),
            allowance: Allowance::new(arp_limit),
            unread: None,
        })
    }

    /// Reads the node's network environment, after probing the on-link IPs in `ask` by ARP or NDP: the neighbour table has only hosts with
    /// recent traffic, and is empty after a boot.
    pub(crate) async fn read(&mut self, ask: &[IpAddr]) -> Result<Surroundings, KernelError> {
        let surroundings = self.read_once().await?;
        let unknown = |addr: &&IpAddr| {
            surroundings
                .connected
                .subnets
                .iter()
                .any(|net| net.contains(*addr))
                && !surroundings.interfaces.contains(*addr)
                && !surroundings.neighbours.contains_key(*addr)
        };
        let unknown = ask.iter().filter(unknown).copied();
        let (asked, unasked) = self.allowance.split(unknown, Instant::now());
        if asked.is_empty() {
            return Ok(surroundings);
        }
        neighbour::probe(&asked);
        tokio::time::sleep(PROBE_TIMEOUT).await;
        Ok(Surroundings {
            unasked,
            ..self.read_once().await?
        })
    }

    async fn read_once(&mut self) -> Result<Surroundings, KernelError> {
        let mut surroundings = self.network().await.map_err(unreadable)?;
        surroundings.listeners = match self.sockets.read().await {
            Ok(listeners) => {
                self.unread = None;
                Some(self.recent.join(listeners, Instant::now()))
            }
            Err(error) => {
                let error = error.to_string();
                if self.unread.as_ref() != Some(&error) {
                    tracing::warn!(
                        %error,
                        "cannot read this node's listening sockets, so no Service gets a port on a node IP through a pool or \
                         spec.externalIPs: mount /proc, or use a kernel with tcp_diag and udp_diag (CONFIG_INET_DIAG, \
                         CONFIG_INET_UDP_DIAG)"
                    );
                }
                self.unread = Some(error);
                None
            }
        };
        Ok(surroundings)
    }

    /// The unconnected UDP sockets that are open now. [`Self::read`] logs why sockets cannot be read.
    pub(crate) async fn udp_listeners(&mut self) -> Option<Listeners> {
        self.sockets.list(&[Protocol::Udp]).await.ok()
    }

    /// The lowest MTU of the interfaces that have these addresses.
    pub(crate) async fn mtu(&mut self, addresses: &[IpAddr]) -> Result<Option<u32>, KernelError> {
        let host = self
            .host
            .snapshot(Addresses::NotOn(LINK), Gateways::Ignored)
            .await;
        let host = host.map_err(unreadable)?;
        let has_one = |index| {
            host.addresses(index)
                .any(|own| addresses.contains(&own.net.addr()))
        };
        let links = host
            .iter()
            .filter(|link| !link.loopback && has_one(link.index));
        Ok(links.map(|link| link.mtu.min(MAX_ROUTE_MTU)).min())
    }

    /// Reads the interfaces, gateways and neighbours. IPs on `kube-ipvs0` belong to the proxy, and are excluded.
    async fn network(&mut self) -> io::Result<Surroundings> {
        let addresses = Addresses::NotOn(LINK);
        let host = self.host.snapshot(addresses, Gateways::Followed).await?;
        let tunnels = self.host.tunnels().await?;
        let mut surroundings = Surroundings {
            interfaces: host.ips(),
            gateways: host.gateways().clone(),
            ..Surroundings::default()
        };
        for interface in host.iter() {
            let mut link = Link {
                tunnel: tunnels.contains(&interface.index),
                ..Link::default()
            };
            for own in host.addresses(interface.index) {
                surroundings.connected.add(own.net, own.peer, own.broadcast);
                let ip = Some(own.net.addr());
                link.addresses.extend(ip.filter(|ip| !is_link_local(*ip)));
            }
            let name = InterfaceName::from_bytes(&ferrolb_host::name::bytes(&interface.name));
            if interface.is_bridge
                && let Some(name) = name
            {
                surroundings.bridges.insert(name, bridge(&host, interface));
            }
            if !interface.loopback && (link.tunnel || !link.addresses.is_empty()) {
                surroundings.links.extend(name.map(|name| (name, link)));
            }
        }
        let dummy = addresses.skipped(&host);
        for neighbour in self.host.neighbours().await? {
            if Some(neighbour.interface) != dummy {
                let address = LinkAddress(neighbour.link_layer_address);
                surroundings.neighbours.insert(neighbour.ip, address);
            }
        }
        Ok(surroundings)
    }
}

fn bridge(host: &HostSnapshot, bridge: &ferrolb_host::Link) -> Bridge {
    let own = host
        .iter()
        .filter(|link| link.index == bridge.index || link.lower == Some(bridge.index));
    let subnets = host.addresses(bridge.index).map(|own| own.net);
    // The sysctls exist only while br_netfilter is loaded.
    let is_filtered = |tables| {
        let all = std::fs::read_to_string(format!(
            "{}/bridge/bridge-nf-call-{tables}",
            crate::linux::sysctl::NET
        ));
        all.is_ok_and(|all| all.trim() != "0" || bridge.calls_netfilter)
    };
    let families = Family::ALL.into_iter().zip(["iptables", "ip6tables"]);
    Bridge {
        macs: own.filter_map(|link| Some(link.mac?.0)).collect(),
        subnets: subnets.filter(|net| !is_link_local(net.addr())).collect(),
        filtered: families
            .filter_map(|(family, tables)| is_filtered(tables).then_some(family))
            .collect(),
    }
}

fn unreadable(error: io::Error) -> KernelError {
    refused("read rtnetlink", error)
}
