//! Reconciles the hand-back table of one IP family, and sends its path probes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::forwarding::Lans;
use ferrolb_api::hand_back::{Neighbour, Owner, View};
use ferrolb_api::internal::Peers;
use ferrolb_api::view::Protocol;

use super::desired::Desired;
use super::neighbours::Neighbours;
use super::rules::{OWN, OWN_TIMEOUT, PROBE_TTL, RETURNED, SEARCH};
use crate::datapath::apply::note;
use crate::datapath::direct::kernel::probe::ProbeSocket;
use crate::linux::netlink::Socket;
use crate::linux::nft::Nft;
use crate::linux::nft::rule::Key;
use crate::linux::{KernelError, Op};
use crate::meter::Meter;
use crate::reconciler::Reconciler;

/// The start of each status note which warns that VIP moves reset connections.
pub const HAND_BACK_NOTE: &str = "hand-back";
const DISCARD_PORT: u16 = 9;
const AUDIT_INTERVAL: Duration = Duration::from_secs(45);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which the hand-back table's expiring set elements are renewed.
const WRITE_INTERVAL: Duration = Duration::from_secs(OWN_TIMEOUT as u64 / 3);

#[derive(Debug)]
pub(super) struct HandBackTable<S> {
    family: Family,
    table: Reconciler<Nft<S>>,
    desired: Desired,
    neighbours: Neighbours,
    /// The LAN interface names by ifindex. A new ifindex reveals a recreated interface, to which a `netdev` table must be attached again.
    devices: BTreeMap<u32, String>,
    was_needed: bool,
    error: Option<KernelError>,
    next_write: Instant,
    next_audit: Instant,
    searches: u64,
}

impl<S: Socket> HandBackTable<S> {
    /// Adopts the hand-back table that the previous agent left, without changing the kernel.
    pub(super) async fn open(
        family: Family,
        nft: Nft<S>,
        now: Instant,
    ) -> Result<Self, KernelError> {
        let mut table: Reconciler<_> = Reconciler::new("hand-back", nft, Meter::default());
        table.read().await?;
        let (desired, neighbours) = Desired::adopt(&table.record().elements);
        Ok(Self {
            family,
            table,
            desired,
            neighbours,
            devices: BTreeMap::new(),
            was_needed: false,
            error: None,
            next_write: now,
            next_audit: now + AUDIT_INTERVAL,
            searches: 0,
        })
    }

    pub(super) fn set_owner(&mut self, address: IpAddr, owner: Owner) {
        if Family::of(address) == self.family {
            self.desired.set_owner(address, owner);
        }
    }

    pub(super) fn set_view(&mut self, view: &View, peers: &Peers) {
        let mut known = view.neighbours.clone();
        known.retain(|address, _| Family::of(*address) == self.family);
        self.neighbours.set(known, peers);
        self.desired.invalidate_all();
    }

    /// Records that this node was paused or cut off, so any neighbour may have taken over this node's VIPs.
    pub(super) fn mark_out_of_sync(&mut self) {
        self.neighbours.mark_out_of_sync();
        self.desired.invalidate_all();
    }

    /// Applies pending changes to the kernel's hand-back table.
    pub(super) async fn sync(&mut self, lans: &Lans, now: Instant) {
        let devices = BTreeMap::from_iter(
            lans.interfaces
                .iter()
                .map(|lan| (lan.index, lan.name.clone())),
        );
        if devices != self.devices && !devices.is_empty() {
            self.table
                .kernel()
                .set_devices(&devices.values().cloned().collect());
            self.devices = devices;
            self.next_write = now;
        }
        let ops = self.desired.renew(&self.neighbours, lans, now);
        let is_needed = self.desired.needs_table() || self.has_records();
        if is_needed == self.was_needed && now < self.next_write {
            if !self.is_active() {
                return;
            }
            if self.table.is_trusted() && self.apply(&ops).await.is_ok() {
                return;
            }
        }
        let written = if is_needed {
            self.write().await
        } else {
            self.table.delete().await
        };
        self.next_write = now
            + if written.is_ok() {
                WRITE_INTERVAL
            } else {
                RETRY_INTERVAL
            };
        self.error = written.err();
        self.was_needed = is_needed;
    }

    /// Whether a `netdev` table exists. It is never deleted for lack of a VIP owner or a neighbour: both return after a link flap, but its
    /// connection records would not.
    fn has_records(&mut self) -> bool {
        let exists = !self.table.record().elements.is_empty();
        exists && !self.devices.is_empty() && self.table.kernel().is_netdev()
    }

    async fn apply(&mut self, ops: &[Op]) -> Result<(), KernelError> {
        ops.iter().for_each(|op| note(self.table.record_mut(), op));
        self.table.commit(ops).await
    }

    /// Gives the hand-back table its rules and exactly the desired set elements, and renews the elements that expire.
    async fn write(&mut self) -> Result<(), KernelError> {
        self.table.restore().await?;
        let (mut ops, none) = (Vec::new(), BTreeSet::new());
        for (set, wanted) in self.desired.elements() {
            let present = self.table.record().elements.get(set).unwrap_or(&none);
            let stale = present.iter().filter(|e| set == OWN || !wanted.contains(e));
            let missing = wanted.iter().filter(|e| set == OWN || !present.contains(e));
            ops.extend(stale.map(|element| Op::DelElement(set, element.clone())));
            ops.extend(missing.map(|element| Op::AddElement(set, element.clone())));
        }
        self.apply(&ops).await
    }

    pub(super) fn neighbours(&self) -> &Neighbours {
        &self.neighbours
    }

    pub(super) fn is_active(&self) -> bool {
        self.was_needed && self.error.is_none()
    }

    /// Returns true if the hand-back table is installed and no other program has changed it. The next sync repairs any change.
    pub(super) async fn check(&mut self, now: Instant) -> bool {
        if self.is_active() && !self.table.check().await && now >= self.next_audit {
            self.next_audit = now + AUDIT_INTERVAL;
            self.table.verify().await;
        }
        self.is_active() && self.table.is_trusted()
    }

    /// Checks the nftables table that forwards connections to previous VIP owners, and probes the paths to those nodes. `own` has this
    /// node's VIPs. Returns the names of the nodes that returned a probe.
    pub(super) async fn tick(
        &mut self,
        socket: &ProbeSocket,
        own: &BTreeSet<IpAddr>,
        lans: &Lans,
        now: Instant,
    ) -> Vec<Arc<str>> {
        self.desired.invalidate_expiring();
        if !self.check(now).await {
            return Vec::new();
        }
        let returned = self.probe(socket, own, lans).await;
        returned
            .inspect_err(|_| self.next_write = now)
            .unwrap_or_default()
    }

    async fn probe(
        &mut self,
        socket: &ProbeSocket,
        own: &BTreeSet<IpAddr>,
        lans: &Lans,
    ) -> Result<Vec<Arc<str>>, KernelError> {
        let searches = self.table.kernel().counted(SEARCH).await?;
        let mut asked = BTreeSet::new();
        if searches != self.searches {
            self.searches = searches;
            asked = self.desired.targets_for(own);
        } else if !self.neighbours.any_needs_probe() {
            return Ok(Vec::new());
        }
        let mut returned = BTreeMap::new();
        for (key, count) in self.table.kernel().learned(RETURNED).await? {
            if let Some(Key::Addr(neighbour)) = key.parts().next() {
                returned.insert(neighbour, count);
            }
        }
        let send = |address, to: &Neighbour| {
            for lan in lans
                .interfaces
                .iter()
                .filter(|lan| to.interfaces.contains(&lan.name))
            {
                // Probe with both protocols: a stateful firewall passes only the UDP probe, and a stateless one may
                // pass only the SYN-ACK probe.
                for protocol in [Protocol::Udp, Protocol::Tcp] {
                    // A probe that cannot be sent counts as lost.
                    let _ = socket.send(
                        lan.index,
                        to.mac,
                        (address, DISCARD_PORT, protocol),
                        PROBE_TTL,
                    );
                }
            }
        };
        let round = self.neighbours.probe(&returned, &asked, send);
        if round.affects_table {
            self.desired.invalidate_all();
        }
        Ok(round.returned)
    }

    /// The status warning if VIP moves may reset connections of this IP family.
    pub(super) fn note(&self) -> Option<String> {
        if let Some(error) = &self.error {
            return Some(unavailable(error));
        }
        let member = self.neighbours.blocked().next()?;
        Some(format!(
            "{HAND_BACK_NOTE} may not work: {member} returns no probes over {}, so a VIP move can reset connections. Let the nodes send each \
             other packets with any source IP, including to UDP port 9, and give them the same MTU",
            self.family
        ))
    }
}

pub(super) fn unavailable(error: &KernelError) -> String {
    let why = match error {
        KernelError::Permission { .. } => "the agent is missing CAP_NET_ADMIN".to_owned(),
        KernelError::Missing { .. } => {
            "the kernel needs nft_hash, and either nft_fwd_netdev or nft_ct, nft_dup_ipv4 and nft_dup_ipv6".to_owned()
        }
        other => other.to_string(),
    };
    format!(
        "{HAND_BACK_NOTE} is unavailable, so VIP moves to and from the node reset connections ({why}): fix the cause, or accept the \
         resets with --no-hand-back"
    )
}
