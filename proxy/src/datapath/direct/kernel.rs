//! The kernel of the running machine for direct forwarding: one table, its probes, and the routes to clients.

pub(crate) mod probe;
pub(crate) mod records;

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::forwarding::{Lan, Lans};
use ferrolb_host::route;
use futures_util::FutureExt;

use super::rules::{self, name, table, ttl};
use crate::datapath::kernel::Observed;
use crate::linux::netlink::NetlinkSocket;
use crate::linux::nft::Nft;
use crate::linux::nft::rule::{ElementKey, Key};
use crate::linux::{KernelError, Op};
use crate::meter::Meter;
use crate::plan::FrontKey;
use probe::ProbeSocket;

/// The table of one network namespace.
#[derive(Debug)]
pub struct LinuxSteeringKernel {
    nft: Nft<NetlinkSocket>,
    probes: ProbeSocket,
}

/// Removes the table, if there is one.
pub async fn remove() -> Result<(), KernelError> {
    Nft::open(table())?.delete_if_present().await
}

impl LinuxSteeringKernel {
    /// Fails if the kernel cannot steer. Loads its modules, and changes nothing else.
    pub async fn open(_meter: Meter) -> Result<Self, KernelError> {
        Nft::open(rules::probe())?.check().await?;
        Ok(Self {
            nft: Nft::open(table())?,
            probes: ProbeSocket::open()
                .map_err(|error| crate::linux::netlink::refused("open a packet socket", error))?,
        })
    }

    /// Creates or updates the rules, and hooks them into these interfaces.
    pub(crate) async fn prepare(&mut self, devices: &BTreeSet<String>) -> Result<(), KernelError> {
        self.nft.set_devices(devices);
        self.nft.prepare().await
    }

    pub(crate) async fn read(&mut self) -> Result<Observed, KernelError> {
        let (elements, ..) = self.nft.read().await?;
        Ok(Observed {
            elements,
            ..Observed::default()
        })
    }

    /// Whether the table still sees packets. It takes few requests.
    pub(crate) async fn is_intact(&mut self) -> bool {
        self.nft.intact().await.unwrap_or(false)
    }

    /// Whether it has all its rules, and these elements.
    pub(crate) async fn verify(&mut self, held: &Observed) -> bool {
        matches!(self.nft.verify(&held.elements).await, Ok(true))
    }

    /// One transaction. After an error, the table must be read.
    pub(crate) async fn apply(&mut self, ops: &[Op]) -> Result<(), KernelError> {
        self.nft.apply_all(ops).await
    }

    /// Sends a probe. One that cannot be sent is lost, as it could be on the LAN.
    pub(crate) fn probe(&self, (interface, mac): (u32, [u8; 6]), server: FrontKey) {
        let _ = self.probes.send(interface, mac, server, ttl::ASKED as u8);
    }

    /// How many probes have come back, by the index of the device and the sender.
    pub(crate) async fn returned(&mut self) -> Result<Vec<(u32, [u8; 6], u64)>, KernelError> {
        let station = |(key, count): (ElementKey, u64)| match Vec::from_iter(key.parts())[..] {
            [Key::Number(device), Key::Mac(mac)] => Some((device, mac, count)),
            _ => None,
        };
        Ok(self
            .nft
            .learned(name::RETURNED)
            .await?
            .into_iter()
            .filter_map(station)
            .collect())
    }

    /// How many packets were steered, and how many got a second chance.
    pub(crate) async fn counters(&mut self) -> Result<[u64; 2], KernelError> {
        Ok([
            self.nft.counted(name::STEERED).await?,
            self.nft.counted(name::SECOND_CHANCE).await?,
        ])
    }

    pub(crate) async fn delete(&mut self) -> Result<(), KernelError> {
        self.nft.delete().await
    }
}

/// The route of replies to a client, if they do not leave by the LAN on which its requests arrive.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WayBack {
    /// `None`: there is no route.
    pub(crate) interface: Option<u32>,
    pub(crate) fails_rp_filter: bool,
}

pub(crate) fn interface_to(client: IpAddr) -> Option<u32> {
    Some(route::get(client, None).ok()??.interface)
}

pub(crate) fn way_back(address: IpAddr, client: IpAddr, lans: &Lans) -> Option<WayBack> {
    let interface = interface_to(client);
    let drops = |lan: &Lan| match (client, address) {
        (IpAddr::V4(client), IpAddr::V4(address)) => matches!(
            route::rp_filter_drops(client, address, &lan.name).now_or_never(),
            Some(Ok(true))
        ),
        _ => false,
    };
    let is_astray = lans.of(address).all(|lan| Some(lan.index) != interface);
    is_astray.then(|| WayBack {
        interface,
        fails_rp_filter: lans.of(address).any(drops),
    })
}

/// The interface by which this node reaches a client. `None` if the gateway is another node: such a client is a pod, or a forged address.
pub(crate) fn lan_to(client: IpAddr, is_node: impl Fn(IpAddr) -> bool) -> Option<u32> {
    let route = route::get(client, None).ok()??;
    (!route.gateway.is_some_and(is_node)).then_some(route.interface)
}
