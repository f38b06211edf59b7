//! The kernel of the running machine for direct forwarding: one table, and a look at conntrack.

pub(super) mod probe;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ferrolb_api::forwarding::{Lan, Lans};
use ferrolb_api::view::Protocol;
use ferrolb_host::route;
use futures_util::FutureExt;

use super::flows::Flows;
pub(crate) use super::flows::Phase;
use super::netlink::NetlinkSocket;
use super::nft::Nft;
use super::rule::Key;
use super::table::direct::{self, name, table, ttl};
use super::{Element, ElementKey, Family, KernelError, Observed, Op};
use crate::meter::Meter;
use crate::plan::FrontKey;
use probe::ProbeSocket;

/// A virtual server and its client.
pub(crate) type Connection = (FrontKey, SocketAddr);

/// What the rules have recorded, without the connections that their clients have closed.
#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) flows: BTreeSet<Connection>,
    /// The clients with affinity, with the port 0.
    pub(crate) clients: BTreeSet<Connection>,
}

fn record(((addr, port, protocol), client): Connection) -> Element {
    let key = [
        Key::Addr(addr),
        Key::Proto(protocol),
        Key::Port(port),
        Key::Addr(client.ip()),
        Key::Port(client.port()),
    ];
    Element {
        key: key.into(),
        value: None,
    }
}

fn connection(key: &ElementKey) -> Option<Connection> {
    let mut parts = key.parts().chain([Key::Port(0)]);
    match std::array::from_fn(|_| parts.next()) {
        [
            Some(Key::Addr(addr)),
            Some(Key::Proto(protocol)),
            Some(Key::Port(port)),
            Some(Key::Addr(client)),
            Some(Key::Port(from)),
        ] => Some(((addr, port, protocol), (client, from).into())),
        _ => None,
    }
}

fn flows_of(((addr, _, protocol), _): &Connection) -> &'static str {
    match protocol {
        Protocol::Tcp => name::tcp(Family::of(*addr)),
        _ => name::udp(Family::of(*addr)),
    }
}

/// The table of one network namespace.
#[derive(Debug)]
pub struct LinuxSteeringKernel {
    nft: Nft<NetlinkSocket>,
    flows: Flows<NetlinkSocket>,
    probes: ProbeSocket,
}

/// Removes the table, if there is one.
pub async fn remove() -> Result<(), KernelError> {
    Nft::open(table())?.delete_if_present().await
}

impl LinuxSteeringKernel {
    /// Fails if the kernel cannot steer. Loads its modules, and changes nothing else.
    pub async fn open(meter: Meter) -> Result<Self, KernelError> {
        Nft::open(direct::probe())?.check().await?;
        Ok(Self {
            nft: Nft::open(table())?,
            flows: Flows::open(meter)?,
            probes: ProbeSocket::open()
                .map_err(|error| super::netlink::refused("open a packet socket", error))?,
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

    /// What conntrack has at these fronts.
    pub(crate) async fn tracked(
        &mut self,
        fronts: impl Iterator<Item = FrontKey>,
    ) -> Result<BTreeMap<Connection, Phase>, KernelError> {
        let (mut servers, mut all) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeMap::new());
        fronts.for_each(|(addr, port, protocol)| {
            _ = servers
                .entry(protocol)
                .or_default()
                .insert((addr, port).into())
        });
        for (protocol, servers) in servers {
            let found = self.flows.to(protocol, &servers).await?.into_iter();
            all.extend(
                found.map(|(to, from, phase)| (((to.ip(), to.port(), protocol), from), phase)),
            );
        }
        Ok(all)
    }

    pub(crate) async fn records(&mut self) -> Result<Records, KernelError> {
        let mut records = Records::default();
        for set in Family::ALL
            .into_iter()
            .flat_map(|f| [name::tcp(f), name::udp(f)])
        {
            records.flows.extend(
                self.nft
                    .learned(set)
                    .await?
                    .iter()
                    .filter_map(|(key, _)| connection(key)),
            );
        }
        for set in Family::ALL.map(name::clients) {
            records.clients.extend(
                self.nft
                    .learned(set)
                    .await?
                    .iter()
                    .filter_map(|(key, _)| connection(key)),
            );
        }
        Ok(records)
    }

    /// Records flows of this node.
    pub(crate) async fn add_flows(
        &mut self,
        all: impl Iterator<Item = Connection>,
    ) -> Result<(), KernelError> {
        self.apply(&Vec::from_iter(
            all.map(|one| Op::AddElement(flows_of(&one), record(one))),
        ))
        .await
    }

    /// Removes the records of TCP connections. Each is added first, because deleting one that is gone would abort the transaction.
    pub(crate) async fn remove_flows(&mut self, all: &[Connection]) -> Result<(), KernelError> {
        let of = |set: fn(_) -> _| {
            all.iter()
                .map(move |one| (set(Family::of(one.1.ip())), record(*one)))
        };
        let both = of(name::tcp).chain(of(name::closing));
        let added = both
            .clone()
            .map(|(set, element)| Op::AddElement(set, element));
        self.apply(&Vec::from_iter(
            added.chain(both.map(|(set, element)| Op::DelElement(set, element))),
        ))
        .await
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

    /// Forgets the UDP flows and the clients with affinity at these fronts.
    pub(crate) async fn forget_clients(
        &mut self,
        fronts: &BTreeSet<FrontKey>,
    ) -> Result<(), KernelError> {
        let sets = fronts.iter().flat_map(|(addr, _, protocol)| {
            let flows = (*protocol == Protocol::Udp).then(|| name::udp(Family::of(*addr)));
            flows.into_iter().chain([name::clients(Family::of(*addr))])
        });
        let (sets, mut ops) = (BTreeSet::from_iter(sets), Vec::new());
        for set in sets {
            for (key, _) in self.nft.learned(set).await? {
                let parts = Vec::from_iter(key.parts());
                if let [Key::Addr(addr), Key::Proto(protocol), Key::Port(port), ..] = parts[..]
                    && fronts.contains(&(addr, port, protocol))
                {
                    ops.push(Op::DelElement(set, Element { key, value: None }));
                }
            }
        }
        self.apply(&ops).await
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

/// How replies to a client leave, if not by the LAN of its requests.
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

/// The interface by which this node reaches a client. What it reaches through another node is a pod, or a forged address.
pub(crate) fn lan_to(client: IpAddr, is_node: impl Fn(IpAddr) -> bool) -> Option<u32> {
    let route = route::get(client, None).ok()??;
    (!route.gateway.is_some_and(is_node)).then_some(route.interface)
}
