//! Keeps the table of one family as it is desired, and sends its probes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::forwarding::Lans;
use ferrolb_api::hand_back::{Neighbour, Owner, View};

use super::desired::Desired;
use super::kernel::HandBackKernel;
use super::neighbours::Neighbours;
use super::rules::OWN_TIMEOUT;
use crate::linux::KernelError;

const AUDIT_INTERVAL: Duration = Duration::from_secs(45);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The elements that expire are renewed at this interval.
const WRITE_INTERVAL: Duration = Duration::from_secs(OWN_TIMEOUT as u64 / 3);

#[derive(Debug)]
pub(super) struct HandBackTable {
    family: Family,
    kernel: HandBackKernel,
    desired: Desired,
    neighbours: Neighbours,
    was_needed: bool,
    error: Option<KernelError>,
    next_write: Instant,
    next_audit: Instant,
    searches: u64,
}

impl HandBackTable {
    /// Reads what an earlier agent has left, and changes nothing.
    pub(super) async fn open(family: Family, now: Instant) -> Result<Self, KernelError> {
        let mut kernel = HandBackKernel::open(family)?;
        let (desired, neighbours) = Desired::adopt(&kernel.read().await?);
        Ok(Self {
            family,
            kernel,
            desired,
            neighbours,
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

    pub(super) fn set_view(&mut self, view: &View) {
        let mut known = view.neighbours.clone();
        known.retain(|address, _| Family::of(*address) == self.family);
        self.neighbours.set(known);
        self.desired.touch_all();
    }

    /// Programs what has changed.
    pub(super) async fn sync(&mut self, lans: &Lans, now: Instant) {
        let ops = self.desired.renew(&self.neighbours, lans, now);
        let is_needed = self.desired.needs_table();
        if is_needed == self.was_needed && now < self.next_write {
            if !self.is_in_force() {
                return;
            }
            if self.kernel.apply(&ops).await.is_ok() {
                return;
            }
        }
        let written = match is_needed {
            true => self.kernel.write(&self.desired.elements()).await,
            false => self.kernel.delete().await,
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

    pub(super) fn neighbours(&self) -> &Neighbours {
        &self.neighbours
    }

    pub(super) fn is_in_force(&self) -> bool {
        self.was_needed && self.error.is_none()
    }

    /// Looks for what others have changed, and begins a round of probes. `own` has the addresses that this node announces.
    pub(super) async fn tick(&mut self, own: &BTreeSet<IpAddr>, lans: &Lans, now: Instant) {
        self.desired.touch_expiring();
        if !self.is_in_force() {
            return;
        }
        let mut is_right = self.kernel.is_intact().await;
        if now >= self.next_audit {
            self.next_audit = now + AUDIT_INTERVAL;
            is_right &= self.kernel.verify(&self.desired.elements()).await;
        }
        if !is_right || self.probe(own, lans).await.is_err() {
            self.next_write = now;
        }
    }

    async fn probe(&mut self, own: &BTreeSet<IpAddr>, lans: &Lans) -> Result<(), KernelError> {
        let searches = self.kernel.searches().await?;
        let mut asked = BTreeSet::new();
        if searches != self.searches {
            self.searches = searches;
            asked = self.desired.asked(own);
        } else if !self.neighbours.any_in_doubt() {
            return Ok(());
        }
        let returned = self.kernel.returned().await?;
        let send = |address, to: &Neighbour| {
            for lan in lans
                .interfaces
                .iter()
                .filter(|lan| to.interfaces.contains(&lan.name))
            {
                self.kernel.probe(lan.index, to.mac, address);
            }
        };
        if self.neighbours.probe(&returned, &asked, send) {
            self.desired.touch_all();
        }
        Ok(())
    }

    /// Why moves reset connections of this family, if they do.
    pub(super) fn note(&self) -> Option<String> {
        if let Some(error) = &self.error {
            return Some(unavailable(error));
        }
        let member = self.neighbours.blocked().next()?;
        Some(format!(
            "{} connections through {member} are reset when their address moves here, because that node returns no probes: let the nodes \
             send each other packets with the addresses of clients, and give them the same MTU",
            self.family
        ))
    }
}

pub(super) fn unavailable(error: &KernelError) -> String {
    let why = match error {
        KernelError::Permission { .. } => "the agent lacks CAP_NET_ADMIN".to_owned(),
        KernelError::Missing { .. } => {
            "the kernel lacks nft_ct, nft_dup_ipv4 or nft_dup_ipv6".to_owned()
        }
        other => other.to_string(),
    };
    format!(
        "moves to and from this node reset connections ({why}): correct that, or accept it with --no-hand-back"
    )
}
