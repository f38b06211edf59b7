//! A Service's VIP request, parsed from its fields and annotations.

use std::net::IpAddr;

pub(super) use ferrolb_api::Family;
use ferrolb_api::reason::Reason;
use ferrolb_api::sharing::Sharing;
use ferrolb_api::view::Service;
use ferrolb_api::view::service::DualStack;

use crate::outcome::Outcome;

/// The path of the field that requests a specific VIP.
pub(super) const SPEC_FIELD: &str = "spec.loadBalancerIP";
/// The path of the annotation that requests specific VIPs (the older prefix `metallb.universe.tf/` is equivalent).
pub(super) const ANNOTATION_FIELD: &str = "metadata.annotations[metallb.io/loadBalancerIPs]";
/// The path of the annotation that requests a pool.
pub(super) const POOL_FIELD: &str = "metadata.annotations[metallb.io/address-pool]";
pub(super) const FAMILIES_FIELD: &str = "spec.ipFamilies";
pub(super) const FAMILY_FIELD: &str = "spec.ipFamilyPolicy";

/// The maximum number of attempts at an IP swap, each with fewer Services. Bounds the cost of deliberately expensive requests.
pub(super) const MAX_EXCHANGE_ROUNDS: usize = 32;

pub(super) const V4: Family = Family::V4;
pub(super) const V6: Family = Family::V6;

/// The address families that a Service needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Families {
    /// A single IP family.
    One(Family),
    /// IPv4 and IPv6, from one pool.
    Both,
    /// Both families from one pool if possible, otherwise one, preferably the given family.
    Prefer(Family),
}

impl Families {
    /// Derives the families from the ClusterIPs; if there are none, from `spec.ipFamilies`, then from the request; otherwise IPv4.
    fn of(service: &Service, cluster_ips: &[IpAddr], asked: &[IpAddr]) -> Self {
        let policy = service.dual_stack;
        let of = |ips: &[IpAddr]| ips.first().map(|ip| Family::of(*ip));
        let first = of(cluster_ips).or(service.primary_family);
        let first = first.or_else(|| of(asked)).unwrap_or(V4);
        let single =
            !cluster_ips.is_empty() && cluster_ips.iter().all(|ip| Family::of(*ip) == first);
        match policy {
            DualStack::Require => Self::Both,
            DualStack::Prefer if !single => Self::Prefer(first),
            DualStack::Single if !single && cluster_ips.len() > 1 => Self::Both,
            _ => Self::One(first),
        }
    }

    /// Whether `ips` (at most one per family) have the required IP families.
    pub(super) fn fit(self, ips: &[IpAddr]) -> bool {
        match self {
            Self::One(f) => matches!(ips, [ip] if Family::of(*ip) == f),
            Self::Both => ips.len() == 2,
            Self::Prefer(_) => !ips.is_empty(),
        }
    }

    fn describe(self) -> String {
        match self {
            Self::One(f) => format!("one {f} address"),
            Self::Both => "one IPv4 and one IPv6 address".to_owned(),
            Self::Prefer(_) => "one address of either family, or one of each".to_owned(),
        }
    }
}

/// Where a Service's VIPs must come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// Exactly these IPs, from the named pool if there is one.
    Addresses(Vec<IpAddr>, Option<String>),
    /// Any address of this pool.
    Pool(String),
    /// Any IP from an eligible pool.
    Any,
}

/// A Service's validated VIP request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) source: Source,
    pub(super) families: Families,
    /// The path of the Service field that holds the request, for messages.
    pub(super) field: &'static str,
    /// Whether the requested IPs come from a pool's reservation for the Service.
    pub(super) reserved: bool,
}

impl Request {
    /// The allocation order, lowest first: requests for specific IPs, then for a pool, then for any IP.
    pub(super) fn rank(&self) -> u8 {
        match self.source {
            Source::Addresses(..) => 0,
            Source::Pool(_) => 1,
            Source::Any => 2,
        }
    }

    /// The explicitly requested IPs, if any.
    pub(super) fn addresses(&self) -> &[IpAddr] {
        match &self.source {
            Source::Addresses(asked, _) => asked,
            _ => &[],
        }
    }

    /// Parses and validates a Service's VIP request. `cluster_ips` determine the IP families.
    pub(super) fn of(service: &Service, cluster_ips: &[IpAddr]) -> Result<Self, Outcome> {
        let notes = service.annotations();
        if let Some(what) = &notes.invalid {
            // The decoder's error message already names the invalid field.
            return Err(Outcome::new(Reason::InvalidRequest, "", what.clone()));
        }
        let foreign = Sharing::parse(notes.sharing_key.as_deref()).request_field;
        let (asked, field): (Vec<IpAddr>, _) = match service.load_balancer_ip {
            Some(ip) if notes.requested.is_empty() => (vec![ip], SPEC_FIELD),
            Some(_) => {
                return Err(Outcome::new(
                    Reason::InvalidRequest,
                    SPEC_FIELD,
                    "IPs are requested in both spec.loadBalancerIP and the loadBalancerIPs annotation: keep one of them",
                ));
            }
            None => (notes.requested.clone(), foreign.unwrap_or(ANNOTATION_FIELD)),
        };
        let v4 = asked.iter().filter(|ip| ip.is_ipv4()).count();
        if v4 > 1 || asked.len() - v4 > 1 {
            return Err(Outcome::new(
                Reason::InvalidRequest,
                field,
                format!(
                    "the Service requests {}: keep at most one IP per family",
                    list(&asked)
                ),
            ));
        }
        let families = Families::of(service, cluster_ips, &asked);
        if !asked.is_empty() && !families.fit(&asked) {
            return Err(Outcome::new(
                Reason::FamilyMismatch,
                field,
                format!(
                    "the Service requests {}, but its ClusterIPs and spec.ipFamilyPolicy need {}: request matching IPs, or change spec.ipFamilies and spec.ipFamilyPolicy",
                    list(&asked),
                    families.describe()
                ),
            ));
        }
        Ok(match (&notes.pool, asked.is_empty()) {
            (pool, false) => Self {
                source: Source::Addresses(asked, pool.clone()),
                families,
                field,
                reserved: false,
            },
            (Some(pool), true) => Self {
                source: Source::Pool(pool.clone()),
                families,
                field: POOL_FIELD,
                reserved: false,
            },
            (None, true) => Self {
                source: Source::Any,
                families,
                field: "",
                reserved: false,
            },
        })
    }

    /// Applies a pool's reservation: a Service that requests no specific IP gets the IPs reserved for it.
    pub(super) fn with(self, reservation: Option<(&str, &[IpAddr])>) -> Result<Self, Outcome> {
        let Some((pool, ips)) = reservation else {
            return Ok(self);
        };
        let fits = match &self.source {
            Source::Addresses(..) => false,
            Source::Pool(name) => name == pool,
            Source::Any => true,
        };
        let of_family = |ip: &&IpAddr| match self.families {
            Families::One(family) => Family::of(**ip) == family,
            _ => true,
        };
        let ips: Vec<IpAddr> = ips.iter().filter(of_family).copied().collect();
        if !fits || ips.is_empty() {
            return Ok(self);
        }
        if !self.families.fit(&ips) {
            let text = format!(
                "pool {pool} reserves {} for the Service, which needs {}: reserve both",
                list(&ips),
                self.families.describe()
            );
            return Err(Outcome::new(Reason::FamilyMismatch, FAMILY_FIELD, text));
        }
        Ok(Self {
            source: Source::Addresses(ips, Some(pool.to_owned())),
            reserved: true,
            ..self
        })
    }
}

/// Formats addresses for a message.
pub(super) fn list(ips: &[IpAddr]) -> String {
    let texts: Vec<String> = ips.iter().map(ToString::to_string).collect();
    texts.join(" and ")
}
