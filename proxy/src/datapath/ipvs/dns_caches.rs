//! Detects node-local DNS caches that serve a ClusterIP, such as NodeLocal DNSCache in its setup for kube-proxy's iptables mode.
//!
//! Such a cache relies on `notrack` rules to bypass DNAT. IPVS forwards untracked packets too, so its virtual servers must be removed.
//!
//! A cache has the ClusterIP on an interface, and a UDP socket on port 53 of exactly that IP. Neither suffices alone: a killed cache leaves
//! its interface behind, and a host's DNS server may bind every IP on `kube-ipvs0`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_api::ObjectKey;

use crate::datapath::kernel::Inspect;
use crate::plan::{DNS, Reach};
use crate::planner::Planner;

/// The Service that serves DNS on the ClusterIP `addr`.
pub(super) fn service_at(planner: &Planner, addr: IpAddr) -> Option<&ObjectKey> {
    let (key, reach) = planner.holder(&(addr, DNS.0, DNS.1))?;
    (reach == Reach::ClusterIp).then_some(key)
}

#[derive(Debug, Default)]
pub(super) struct DnsCaches {
    /// The ClusterIPs of DNS Services that are also on an interface other than `kube-ipvs0`.
    candidates: BTreeSet<IpAddr>,
    listening: BTreeSet<IpAddr>,
    changed_at: Option<Instant>,
}

impl DnsCaches {
    /// When a node-local DNS cache was seen to start or stop. `None` once [`Self::update`] has returned that change.
    pub(super) fn changed_at(&self) -> Option<Instant> {
        self.changed_at
    }

    /// Returns the ClusterIPs on which a node-local DNS cache listens, after applying changes to Services and to this node's interfaces.
    pub(super) async fn update(
        &mut self,
        planner: &Planner,
        kernel: &mut impl Inspect,
    ) -> &BTreeSet<IpAddr> {
        let own = planner.state().ownership().interfaces();
        let candidates = own
            .filter(|addr| service_at(planner, *addr).is_some())
            .collect();
        if self.candidates != candidates {
            self.candidates = candidates;
            self.poll(kernel).await;
        }
        self.changed_at = None;
        &self.listening
    }

    /// Lists UDP sockets to detect a node-local DNS cache starting or stopping, for which the kernel has no event. Skipped unless a DNS
    /// ClusterIP is on an interface other than `kube-ipvs0`.
    pub(super) async fn poll(&mut self, kernel: &mut impl Inspect) {
        if self.candidates.is_empty() {
            self.listening.clear();
        } else if let Some(sockets) = kernel.udp_listeners().await {
            let is_bound = |addr: &IpAddr| sockets.has_exactly((*addr, DNS.0).into(), DNS.1);
            let listening = self.candidates.iter().copied().filter(is_bound).collect();
            if self.listening != listening {
                self.listening = listening;
                self.changed_at = Some(tokio::time::Instant::now().into_std());
            }
        }
    }
}
