//! The kernel of the running machine for direct forwarding: one table, and a look at conntrack.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ferrolb_api::view::Protocol;

use super::flows::Flows;
use super::netlink::NetlinkSocket;
use super::nft::Nft;
use super::rule::Key;
use super::table::direct::{name, probe, table};
use super::{Element, Family, KernelError, Observed, Op};
use crate::meter::Meter;
use crate::plan::FrontKey;

/// The table of one network namespace.
#[derive(Debug)]
pub struct LinuxSteeringKernel {
    nft: Nft<NetlinkSocket>,
    flows: Flows<NetlinkSocket>,
}

/// Removes the table, if there is one.
pub async fn remove() -> Result<(), KernelError> {
    let mut nft = Nft::open(table())?;
    match nft.exists().await? {
        true => nft.delete().await,
        false => Ok(()),
    }
}

impl LinuxSteeringKernel {
    /// Fails if the kernel cannot steer. Loads its modules, and changes nothing else.
    pub async fn open(meter: Meter) -> Result<Self, KernelError> {
        Nft::open(probe())?.check().await?;
        Ok(Self {
            nft: Nft::open(table())?,
            flows: Flows::open(meter)?,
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
        if ops.is_empty() {
            return Ok(());
        }
        let mut errors = self.nft.apply_verified(ops).await.into_iter();
        errors.next().map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Records the connections that this node's datapath already has at these fronts.
    pub(crate) async fn adopt_flows(
        &mut self,
        fronts: &BTreeSet<FrontKey>,
    ) -> Result<(), KernelError> {
        for (protocol, set) in [
            (Protocol::Tcp, name::tcp as fn(_) -> _),
            (Protocol::Udp, name::udp),
        ] {
            let own = fronts.iter().filter(|front| front.2 == protocol);
            let servers = own.map(|front| SocketAddr::new(front.0, front.1)).collect();
            let open = self.flows.open_to(protocol, &servers).await?;
            let ops = Vec::from_iter(open.into_iter().map(|(to, from)| {
                let key = [
                    Key::Addr(to.ip()),
                    Key::Proto(protocol),
                    Key::Port(to.port()),
                    Key::Addr(from.ip()),
                    Key::Port(from.port()),
                ];
                Op::AddElement(
                    set(Family::of(to.ip())),
                    Element {
                        key: key.into(),
                        value: None,
                    },
                )
            }));
            self.apply(&ops).await?;
        }
        Ok(())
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
