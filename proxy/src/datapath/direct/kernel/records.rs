//! The nftables sets in which the DSR rules record this node's flows. The time for a dump grows with the square of a set's size
//! (`nft_rhash_walk`), so no set is read whole.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use ferrolb_api::view::Protocol;

use crate::datapath::direct::rules::{name, table};
use crate::linux::netlink::NetlinkSocket;
use crate::linux::nft::Nft;
use crate::linux::nft::rule::{Element, ElementKey, Family, Key};
use crate::linux::{KernelError, Op};
use crate::plan::FrontKey;

/// Keeps nftables transactions small, because Service updates must wait for the running transaction.
const MAX_RECORDS_PER_TRANSACTION: usize = 512;

/// A virtual server, and a client's IP and port. The client port is 0 in a session affinity entry.
pub(crate) type Connection = (FrontKey, SocketAddr);

/// Connections, grouped by virtual server. That takes a third of the memory of a plain list.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Connections(BTreeMap<FrontKey, Vec<(IpAddr, u16)>>);

impl Connections {
    pub(crate) fn iter(&self) -> impl Iterator<Item = Connection> {
        self.0
            .iter()
            .flat_map(|(&front, clients)| clients.iter().map(move |&client| (front, client.into())))
    }

    pub(crate) fn push(&mut self, (front, client): Connection) {
        self.0
            .entry(front)
            .or_default()
            .push((client.ip(), client.port()));
    }
}

/// The kinds of nftables sets that record which DSR flows this node serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Set {
    Flows,
    /// The nftables set of DSR TCP connections that their clients have closed.
    Closing,
    /// The nftables set of DSR clients with session affinity to this node.
    Clients,
}

impl Set {
    /// The name of the nftables set that holds a virtual server's flow records of this kind.
    pub(crate) fn name(self, (addr, _, protocol): FrontKey) -> &'static str {
        let family = Family::of(addr);
        match (self, protocol) {
            (Self::Flows, Protocol::Tcp) => name::tcp(family),
            (Self::Flows, _) => name::udp(family),
            (Self::Closing, _) => name::closing(family),
            (Self::Clients, _) => name::clients(family),
        }
    }

    fn element(self, (addr, port, protocol): FrontKey, client: SocketAddr) -> Element {
        let (addr, protocol, port) = (Key::Addr(addr), Key::Proto(protocol), Key::Port(port));
        let key = match self {
            Self::Clients => [addr, protocol, port, Key::Addr(client.ip())].into(),
            _ => [
                addr,
                protocol,
                port,
                Key::Addr(client.ip()),
                Key::Port(client.port()),
            ]
            .into(),
        };
        Element { key, value: None }
    }
}

fn connection(key: &ElementKey) -> Option<Connection> {
    match Vec::from_iter(key.parts().chain([Key::Port(0)]))[..] {
        [
            Key::Addr(addr),
            Key::Proto(protocol),
            Key::Port(port),
            Key::Addr(client),
            Key::Port(from),
            ..,
        ] => Some(((addr, port, protocol), (client, from).into())),
        _ => None,
    }
}

/// An operation on a flow record: an nftables set element which shows that this node serves a DSR flow.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Change {
    Add,
    Remove,
    /// Deletes the flow record and adds it again, which gives it the full timeout of its set.
    Replace,
}

/// A netlink client for the nftables sets that record which DSR flows this node serves.
#[derive(Debug)]
pub(crate) struct Records(Nft<NetlinkSocket>);

impl Records {
    pub(crate) fn open() -> Result<Self, KernelError> {
        Nft::open(table()).map(Self)
    }

    /// Reads flow records from the nftables set `set`, stopping after at least `count` records or at the end of the set.
    pub(crate) async fn sample(
        &mut self,
        set: &str,
        count: usize,
    ) -> Result<Vec<Connection>, KernelError> {
        let elements = self.0.some_learned(set, count).await?;
        Ok(elements
            .iter()
            .filter_map(|(key, _)| connection(key))
            .collect())
    }

    pub(crate) async fn has(&mut self, (front, client): Connection) -> Result<bool, KernelError> {
        self.0
            .has_element(Set::Flows.name(front), &Set::Flows.element(front, client))
            .await
    }

    pub(crate) async fn change(
        &mut self,
        change: Change,
        set: Set,
        all: &Connections,
    ) -> Result<(), KernelError> {
        // Add each flow record first, because deleting an expired element would abort the nftables transaction.
        let steps: &[fn(_, _) -> Op] = match change {
            Change::Add => &[Op::AddElement],
            Change::Remove => &[Op::AddElement, Op::DelElement],
            Change::Replace => &[Op::AddElement, Op::DelElement, Op::AddElement],
        };
        for (&front, clients) in &all.0 {
            for some in clients.chunks(MAX_RECORDS_PER_TRANSACTION) {
                let mut ops = Vec::new();
                for step in steps {
                    ops.extend(
                        some.iter().map(|&client| {
                            step(set.name(front), set.element(front, client.into()))
                        }),
                    );
                }
                self.0.apply_between_dumps(&ops).await?;
            }
        }
        Ok(())
    }
}
