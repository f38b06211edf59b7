//! A member's report to the others on how well it can serve traffic. The report is appended to the link states, which are resent until
//! acknowledged, and is valid while the member is live.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::forwarding::Buckets;
use ferrolb_api::hash::fnv1a;

use crate::ownership::message::NodeName;
use crate::ownership::wire::codec::{DecodeError, Reader, Writer};

/// The version of the encoding.
const VERSION: u8 = 1;
/// The maximum number of BGP routers that fit in a report. Other members do not learn of further sessions, and so withdraw no route because
/// of them.
const MAX_ROUTERS: usize = 16;

/// The other live nodes' reports on how well they can serve traffic. Older ferrolb versions send none.
pub(crate) type Reports = BTreeMap<NodeName, MemberReport>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MemberReport {
    /// The routers with which the member has a BGP session.
    pub routers: BTreeSet<IpAddr>,
    /// The VIPs whose endpoints the reporting node cannot reach, as a bitmap indexed by a hash of the VIP.
    pub unserved: Buckets,
    pub pods: PodReport,
    pub cordon: Option<Cordon>,
    /// A hash of the kernel's boot ID.
    pub boot: Option<u64>,
}

/// The results of a member's pings to pods. Each mask has one [`node_bit`] per node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PodReport {
    /// A bit mask of the nodes whose pods do not answer the reporting node's pings. Receivers ping those pods at once.
    pub missed: u64,
    /// A bit mask of the nodes whose pods answer the reporting node's pings although another node gets no reply. Nodes can hash to the same
    /// bit, which stays clear if the pods of any of them are silent.
    pub reached: u64,
    pub misses_own: bool,
}

/// The state of a cordoned node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cordon {
    /// Whether TCP connections survive if a VIP leaves this node, because the new owner can forward them back here.
    pub can_hand_back: bool,
}

pub(crate) fn node_bit(node: &str) -> u64 {
    1 << (fnv1a(node.bytes()) % 64)
}

impl MemberReport {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::default();
        w.u8(VERSION);
        let routers = self.routers.iter().take(MAX_ROUTERS);
        w.u16(routers.len() as u16);
        routers.for_each(|router| w.address(router));
        w.u64(self.pods.missed);
        w.u8(self.pods.misses_own.into());
        let has_buckets = self.unserved != Buckets::default();
        w.u8(has_buckets.into());
        if has_buckets {
            self.unserved.0.iter().for_each(|word| w.u64(*word));
        }
        w.u64(self.pods.reached);
        w.u64(self.boot.unwrap_or(0));
        w.u8(self.cordon.is_some().into());
        w.u8(self.cordon.is_some_and(|c| c.can_hand_back).into());
        w.finish()
    }

    pub(crate) fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if r.u8()? != VERSION {
            return Err(DecodeError::Kind);
        }
        let mut report = Self {
            routers: r.addresses()?.into_iter().collect(),
            ..Self::default()
        };
        report.pods.missed = r.u64()?;
        report.pods.misses_own = r.bool()?;
        if r.bool()? {
            for word in &mut report.unserved.0 {
                *word = r.u64()?;
            }
        }
        // The remaining fields are optional, because ferrolb 0.2.0 does not send them.
        if let Ok(reached) = r.u64() {
            report.pods.reached = reached;
            report.boot = Some(r.u64()?).filter(|boot| *boot != 0);
            let (is_cordoned, can_hand_back) = (r.bool()?, r.bool()?);
            report.cordon = is_cordoned.then_some(Cordon { can_hand_back });
        }
        Ok(report)
    }
}
