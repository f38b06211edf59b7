//! The kernel of the running machine for hand-back: the table of one family, and its probes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::view::Protocol;

use super::rules::{OWN, PROBE_TTL, RETURNED, SEARCH, table};
use crate::datapath::direct::kernel::probe::ProbeSocket;
use crate::linux::netlink::{NetlinkSocket, refused};
pub(crate) use crate::linux::nft::Elements;
use crate::linux::nft::Nft;
use crate::linux::nft::rule::{Family, Key, Table};
use crate::linux::{KernelError, Op};

const TCP_LOOSE: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_loose";
const DISCARD_PORT: u16 = 9;

/// Fails if the kernel or this process cannot hand back. Loads the modules, and changes nothing else.
pub(crate) async fn check() -> Result<(), KernelError> {
    // The kernel pauses after a trial transaction, and the proxy's first pass would wait for that.
    if Nft::open(table(Family::V4, true))?.exists().await? {
        return Ok(());
    }
    let name = "ferrolb_check";
    Nft::open(Table {
        name,
        ..table(Family::V4, true)
    })?
    .check()
    .await
}

/// Removes the tables, if there are any.
pub(crate) async fn remove() -> Result<(), KernelError> {
    for family in Family::ALL {
        Nft::open(table(family, true))?.delete_if_present().await?;
    }
    Ok(())
}

#[derive(Debug)]
pub(crate) struct HandBackKernel {
    nft: Nft<NetlinkSocket>,
    probes: ProbeSocket,
}

impl HandBackKernel {
    pub(crate) fn open(family: Family) -> Result<Self, KernelError> {
        let is_strict = std::fs::read(TCP_LOOSE).is_ok_and(|value| value.starts_with(b"0"));
        Ok(Self {
            nft: Nft::open(table(family, !is_strict))?,
            probes: ProbeSocket::open().map_err(|error| refused("open a packet socket", error))?,
        })
    }

    pub(crate) async fn read(&mut self) -> Result<Elements, KernelError> {
        Ok(self.nft.read().await?.0)
    }

    /// Whether the table still sees packets. It takes one request while no ruleset changes.
    pub(crate) async fn is_intact(&mut self) -> bool {
        self.nft.intact().await.unwrap_or(false)
    }

    /// Whether it has all its rules, and these elements.
    pub(crate) async fn verify(&mut self, wanted: &Elements) -> bool {
        matches!(self.nft.verify(wanted).await, Ok(true))
    }

    /// Gives the table its rules and exactly these elements, and renews those that expire.
    pub(crate) async fn write(&mut self, wanted: &Elements) -> Result<(), KernelError> {
        self.nft.prepare().await?;
        let mut present = self.read().await?;
        let mut ops = Vec::new();
        for (set, wanted) in wanted {
            let present = present.remove(set).unwrap_or_default();
            let stale = present
                .iter()
                .filter(|e| *set == OWN || !wanted.contains(e));
            let missing = wanted
                .iter()
                .filter(|e| *set == OWN || !present.contains(e));
            ops.extend(stale.map(|element| Op::DelElement(set, element.clone())));
            ops.extend(missing.map(|element| Op::AddElement(set, element.clone())));
        }
        self.apply(&ops).await
    }

    /// Applies operations in one transaction. After an error, call `write`.
    pub(crate) async fn apply(&mut self, ops: &[Op]) -> Result<(), KernelError> {
        self.nft.apply_all(ops).await
    }

    pub(crate) async fn delete(&mut self) -> Result<(), KernelError> {
        self.nft.delete_if_present().await
    }

    /// How many segments have entered the chain that asks the neighbours.
    pub(crate) async fn searches(&mut self) -> Result<u64, KernelError> {
        self.nft.counted(SEARCH).await
    }

    /// Sends a probe. One that cannot be sent is lost, as it could be on the LAN.
    pub(crate) fn probe(&self, interface: u32, mac: [u8; 6], neighbour: IpAddr) {
        let to = (neighbour, DISCARD_PORT, Protocol::Tcp);
        let _ = self.probes.send(interface, mac, to, PROBE_TTL);
    }

    /// How many probes each neighbour has returned.
    pub(crate) async fn returned(&mut self) -> Result<BTreeMap<IpAddr, u64>, KernelError> {
        let mut counts = BTreeMap::new();
        for (key, count) in self.nft.learned(RETURNED).await? {
            if let Some(Key::Addr(neighbour)) = key.parts().next() {
                counts.insert(neighbour, count);
            }
        }
        Ok(counts)
    }
}
