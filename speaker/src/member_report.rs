//! What a member tells the others about how well it serves. It travels behind the link states, which are repeated until they are
//! acknowledged, and it counts while its member is live.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::forwarding::Buckets;
use ferrolb_api::hash::fnv1a;

use crate::ownership::message::NodeName;
use crate::ownership::wire::codec::{DecodeError, Reader, Writer};

/// The version of the encoding.
const VERSION: u8 = 1;
/// The most routers that fit in a report. Other members do not learn of further sessions, and so withdraw no route because of them.
const MAX_ROUTERS: usize = 16;

/// The reports of the other live members. Those of older versions send none.
pub(crate) type Reports = BTreeMap<NodeName, MemberReport>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MemberReport {
    /// The routers with which the member has a BGP session.
    pub routers: BTreeSet<IpAddr>,
    /// The buckets of the addresses whose endpoints the member does not reach.
    pub unserved: Buckets,
    /// The [`node_bit`] of each node whose pods the member does not reach. A bit only makes others check for themselves, so a collision is
    /// harmless.
    pub missed: u64,
    pub misses_own_pods: bool,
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
        w.u64(self.missed);
        w.u8(self.misses_own_pods.into());
        let has_buckets = self.unserved != Buckets::default();
        w.u8(has_buckets.into());
        if has_buckets {
            self.unserved.0.iter().for_each(|word| w.u64(*word));
        }
        w.finish()
    }

    pub(crate) fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if r.u8()? != VERSION {
            return Err(DecodeError::Kind);
        }
        let mut report = Self {
            routers: r.addresses()?.into_iter().collect(),
            missed: r.u64()?,
            misses_own_pods: r.bool()?,
            unserved: Buckets::default(),
        };
        if r.bool()? {
            for word in &mut report.unserved.0 {
                *word = r.u64()?;
            }
        }
        Ok(report)
    }
}
