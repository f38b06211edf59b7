//! The annotations that ferrolb uses: those of MetalLB, under both of its prefixes, and ferrolb's own.
//!
//! If an annotation is set under both MetalLB prefixes, `metallb.io/` wins over the older `metallb.universe.tf/`.

use std::net::IpAddr;

use crate::forwarding::Forwarding;
use crate::scheduler::Scheduler;

/// The prefix of ferrolb's own annotations.
pub const OWN_PREFIX: &str = "ferrolb.io/";
/// Service annotation (without prefix): the scheduler that distributes new connections.
pub const SCHEDULER: &str = "scheduler";
/// Service or IPAddressPool annotation (without prefix): whether the announcing node uses NAT or direct forwarding (DSR).
pub const FORWARDING: &str = "forwarding";
/// BGPAdvertisement annotation (without prefix): if `true`, each route carries its node's endpoint count as link bandwidth.
pub const LINK_BANDWIDTH: &str = "link-bandwidth";
/// EndpointSlice or Pod annotation (without prefix): the load-balancing weight of the endpoints.
pub const WEIGHT: &str = "weight";
/// EndpointSlice annotation (without prefix): a `readinessProbe` for each endpoint. Applies only in a manifest directory.
pub const READINESS_PROBE: &str = "readiness-probe";

/// Node annotation (without prefix): "true" moves the node's VIPs to other nodes.
pub const DRAIN: &str = "drain";
/// Node annotation (without prefix): VIPs are rebalanced across all nodes until this time (RFC 3339).
pub const REBALANCE: &str = "rebalance";

/// IPAddressPool annotation (without prefix): IPs reserved for specific Services, as in `192.0.2.10=shop/web, 192.0.2.11=shop/api`.
pub const RESERVE: &str = "reserve";

/// IPAddressPool annotation (without prefix): the maximum number of the pool's IPs per namespace, as in `team-a=5, *=2`.
pub const QUOTA: &str = "quota";
/// IPAddressPool annotation (without prefix): how long a released IP is withheld from other Services, as in `10m`.
pub const REUSE_DELAY: &str = "reuse-delay";
/// IPAddressPool annotation (without prefix): whether Services in different namespaces may share an IP.
pub const SHARE_ACROSS_NAMESPACES: &str = "share-across-namespaces";

/// MetalLB's annotation prefixes, in order of precedence.
pub const PREFIXES: [&str; 2] = ["metallb.io/", "metallb.universe.tf/"];
/// Service annotation (without prefix) in which the controller records the pool that the Service's IPs came from.
pub const ALLOCATED_FROM: &str = "ip-allocated-from-pool";
/// MetalLB's annotations of a Service, without their prefix.
pub const NAMES: [&str; 4] = [
    "address-pool",
    "allow-shared-ip",
    "loadBalancerIPs",
    ALLOCATED_FROM,
];

/// The default `ServiceAnnotations`, shared by all Services that have no load-balancer annotations.
pub(crate) static NOT_ANNOTATED: ServiceAnnotations = ServiceAnnotations {
    pool: None,
    requested: Vec::new(),
    sharing_key: None,
    invalid: None,
    scheduler: None,
    forwarding: None,
};

/// The parsed load-balancer annotations of a Service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceAnnotations {
    /// `address-pool`: allocate from this pool only.
    pub pool: Option<String>,
    /// `loadBalancerIPs`: allocate exactly these addresses, at most one per family.
    pub requested: Vec<IpAddr>,
    /// `allow-shared-ip`: Services with the same key may share an IP on disjoint ports. The key is the string's first line. Any further
    /// lines encode settings from kube-vip or Cilium annotations (see the `sharing` module).
    pub sharing_key: Option<String>,
    /// One sentence on why the IP request is invalid: the annotations are malformed or conflict with `spec.loadBalancerIP`. The Service
    /// then gets no new IP ([`Reason::InvalidRequest`](crate::reason::Reason::InvalidRequest)), but keeps its current IPs and otherwise
    /// works. `pool`, `requested` and `sharing_key` hold the values that could be parsed.
    pub invalid: Option<String>,
    /// `ferrolb.io/scheduler`: the scheduler for new connections, or the parse error. `None` selects the default scheduler.
    pub scheduler: Option<Result<Scheduler, String>>,
    /// `ferrolb.io/forwarding`. `None` selects the pool's or the node's default.
    pub forwarding: Option<Forwarding>,
}
