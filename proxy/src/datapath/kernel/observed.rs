//! The state of a datapath, as it was read from the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeBounds;
use std::sync::Arc;

use ipnet::IpNet;

use super::Arrivals;
use crate::datapath::rules::set;
use crate::linux::Traffic;
use crate::linux::ipvs::{Reals, VirtualServer, VirtualServerId};
use crate::linux::nft::rule::{Element, ElementKey, Family, Key};

/// A snapshot of the datapath's kernel state: local Service IPs, IPVS virtual servers, and the elements of ferrolb's nftables table.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observed {
    /// Addresses with a local route through `kube-ipvs0`.
    pub addresses: BTreeSet<IpAddr>,
    /// Addresses on `kube-ipvs0` that must be added again: their route is missing (then they are not in `addresses`), or its source is not
    /// the node's IP.
    pub astray: BTreeSet<IpAddr>,
    /// All virtual servers including foreign ones, with their real servers by address.
    pub servers: BTreeMap<VirtualServerId, (VirtualServer, Arc<Reals>)>,
    /// The traffic counters of each virtual server since its creation.
    pub traffic: BTreeMap<VirtualServerId, Traffic>,
    /// Elements of each set and map of ferrolb's nftables table. A missing set means that the table is missing or incomplete.
    pub elements: BTreeMap<&'static str, BTreeSet<Element>>,
    /// Whether this ferrolb version's static nftables rules are loaded.
    pub rules_loaded: bool,
    /// The counts that [`super::memory::MemoryKernel`] returns for [`super::Inspect::arrivals`]. A real kernel counts only on request.
    pub arrivals: [Arrivals; 2],
}

impl AsMut<Self> for Observed {
    fn as_mut(&mut self) -> &mut Self {
        self
    }
}

impl Observed {
    /// Whether there is no Service IP, virtual server or nftables element.
    pub fn is_empty(&self) -> bool {
        let no_elements = self.elements.values().all(BTreeSet::is_empty);
        self.addresses.is_empty()
            && self.astray.is_empty()
            && self.servers.is_empty()
            && no_elements
    }

    /// The element under `key` in the nftables set or map `set`.
    pub fn element(&self, set: &str, key: &ElementKey) -> Option<&Element> {
        let first = Element {
            key: key.clone(),
            value: None,
        };
        let element = self.elements.get(set)?.range(first..).next()?;
        (element.key == *key).then_some(element)
    }

    /// Whether ferrolb's nftables table lists `addr` as a Service IP.
    pub(crate) fn is_service_ip(&self, addr: IpAddr) -> bool {
        let key = [Key::Addr(addr)].into();
        self.element(set::vip(Family::of(addr)), &key).is_some()
    }

    /// Whether ferrolb owns a virtual server. True if the virtual server is in the `svc` map or has a firewall mark in `marks`. Outside
    /// `excluded`, also true if its IP is on `kube-ipvs0` (whoever added the IP) or `also` accepts its IP and port.
    pub fn owns(
        &self,
        id: &VirtualServerId,
        excluded: &[IpNet],
        marks: &impl RangeBounds<u32>,
        also: impl FnOnce(IpAddr, u16) -> bool,
    ) -> bool {
        match *id {
            VirtualServerId::Fwmark { mark, .. } => marks.contains(&mark),
            VirtualServerId::Address {
                addr,
                port,
                protocol,
            } => {
                let key = [Key::Addr(addr), Key::Proto(protocol), Key::Port(port)].into();
                let free = || !excluded.iter().any(|net| net.contains(&addr));
                let there = self.addresses.contains(&addr) || self.astray.contains(&addr);
                self.element(set::svc(Family::of(addr)), &key).is_some()
                    || ((there || also(addr, port)) && free())
            }
        }
    }

    #[doc(hidden)]
    #[deprecated = "it only saved memory, and does nothing now"]
    pub fn pack(&mut self, _new: usize) {}
}
