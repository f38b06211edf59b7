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
    /// The names of the namespaces whose Services may use the pool.
    pub namespaces: Vec<String>,
    /// Label selectors for the namespaces whose Services may use the pool.
    pub namespace_selectors: Vec<LabelSelector>,
    /// Label selectors for the Services that may use the pool.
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
    /// Whether Services that name no pool get IPs from this pool.
    pub auto_assign: bool,
    /// Skip addresses that end in .0 or .255.
    pub avoid_buggy_ips: bool,
    /// Which Services may use the pool; `None`: all.
    pub allocation: Option<ServiceAllocation>,
    /// The annotation `ferrolb.io/reserve`: reserved IPs, each with a Service that may use it.
    pub reserved: Vec<(IpAddr, ObjectKey)>,
    /// The annotation `ferrolb.io/quota`: the maximum number of IPs per namespace. `*` applies to each unlisted namespace.
    pub quota: Vec<(String, u32)>,
    /// Whether `ferrolb.io/share-across-namespaces` is `false`, so that only Services in the same namespace may share an IP.
    pub fenced: bool,
    /// Whether the pool's reserve, quota or reuse-delay annotation is invalid. The pool then fails closed: every namespace's IP quota is 0.
    pub closed: bool,
    /// The annotation `ferrolb.io/reuse-delay`: how long a released IP is withheld from other Services.
    pub reuse_delay: Duration,
    /// The annotation `ferrolb.io/forwarding`: the default forwarding mode for the pool's VIPs.
    pub forwarding: Option<Forwarding>,
    /// `metadata.creationTimestamp` in Unix seconds. `None` if no API server set it.
    pub created: Option<i64>,
}

impl IpAddressPool {
    /// Whether an advertisement's names or selectors match this pool. An advertisement without either selects all pools.
    pub(crate) fn is_selected_by(&self, names: &[String], selectors: &[LabelSelector]) -> bool {
        let any = names.is_empty() && selectors.is_empty();
        any || names.iter().any(|name| name == self.key.name())
            || selectors.iter().any(|s| s.matches(&self.labels))
    }

    /// Whether one of the pool's ranges contains `address`.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address))
    }

    /// The maximum number of IPs for Services in `namespace`, or `None` if unlimited.
    pub fn quota(&self, namespace: &str) -> Option<u32> {
        let of = |name: &str| self.quota.iter().find(|(of, _)| of == name);
        of(namespace).or_else(|| of("*")).map(|(_, most)| *most)
    }

    /// The sort key that decides between two pools with the same name; the lower key wins. The older pool wins, and at equal age the pool
    /// from MetalLB's `legacy` ConfigMap. Which pool is already in use does not count, so that nodes agree whenever they started.
    pub fn seniority(&self, legacy: bool) -> (Option<i64>, bool) {
        (self.created, !legacy)
    }
}
