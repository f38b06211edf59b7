//! IPAddressPool v1beta1: addresses for Services.

use std::net::IpAddr;
use std::time::Duration;

use crate::crd::LabelSelector;
pub use crate::crd::range::AddressRange;
use crate::forwarding::Forwarding;
use crate::{Labels, ObjectKey};

/// `spec.serviceAllocation`: which Services may use the pool.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceAllocation {
    /// Pools with a lower number are tried first; those with 0 or no number are tried last.
    pub priority: u32,
    /// Namespaces by name.
    pub namespaces: Vec<String>,
    /// Namespaces by label.
    pub namespace_selectors: Vec<LabelSelector>,
    /// Services by label.
    pub service_selectors: Vec<LabelSelector>,
}

/// A pool, from an IPAddressPool or from the legacy ConfigMap.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IpAddressPool {
    /// Namespace and name.
    pub key: ObjectKey,
    /// `metadata.labels`, which advertisements select pools by; empty for legacy pools.
    pub labels: Labels,
    /// `spec.addresses`, parsed, in order. The ranges of a pool never overlap.
    pub ranges: Vec<AddressRange>,
    /// Whether Services that name no pool get addresses from this one.
    pub auto_assign: bool,
    /// Skip addresses that end in .0 or .255.
    pub avoid_buggy_ips: bool,
    /// Which Services may use the pool; `None`: all.
    pub allocation: Option<ServiceAllocation>,
    /// The annotation `ferrolb.io/reserve`: addresses of the pool that only these Services get.
    pub reserved: Vec<(IpAddr, ObjectKey)>,
    /// The annotation `ferrolb.io/quota`: how many addresses the Services of a namespace get at most; `*`: of any other namespace.
    pub quota: Vec<(String, u32)>,
    /// The annotation `ferrolb.io/share-across-namespaces` is `false`: only Services of one namespace share an address.
    pub fenced: bool,
    /// Its reservations, quotas or reuse delay cannot be read. Then every quota is 0, because nobody knows who may have an address.
    pub closed: bool,
    /// The annotation `ferrolb.io/reuse-delay`: how long an address that a Service gave up goes to no other.
    pub reuse_delay: Duration,
    /// The annotation `ferrolb.io/forwarding`: the default for its addresses.
    pub forwarding: Option<Forwarding>,
    /// `metadata.creationTimestamp` of its object in seconds since 1970 UTC. `None` if no API server set it.
    pub created: Option<i64>,
}

impl IpAddressPool {
    /// Whether an advertisement's names or selectors match this pool. An advertisement without either selects all pools.
    pub(crate) fn is_selected_by(&self, names: &[String], selectors: &[LabelSelector]) -> bool {
        let any = names.is_empty() && selectors.is_empty();
        any || names.iter().any(|name| name == self.key.name())
            || selectors.iter().any(|s| s.matches(&self.labels))
    }

    /// Whether one of its ranges contains the address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address))
    }

    /// How many addresses the Services of a namespace get at most; `None`: any number.
    pub fn quota(&self, namespace: &str) -> Option<u32> {
        let of = |name: &str| self.quota.iter().find(|(of, _)| of == name);
        of(namespace).or_else(|| of("*")).map(|(_, most)| *most)
    }

    /// If two pools have the same name, the one with the lower value is in force. That is the pool of the older object or, if
    /// both are equally old, the pool of the legacy ConfigMap, which comes first in every migration. The value does not depend on
    /// which pool is in force already, because all nodes must decide the same way, whenever they started.
    pub fn seniority(&self, legacy: bool) -> (Option<i64>, bool) {
        (self.created, !legacy)
    }
}
