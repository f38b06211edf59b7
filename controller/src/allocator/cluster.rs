//! ClusterIPs in standalone mode, where ferrolb takes the API server's role. They come from `--service-cidr` and never move once
//! assigned.
//!
//! A requested ClusterIP is granted even outside the ranges, if it is private. Unlike the API server, ferrolb otherwise assigns the lowest
//! free IP. The network address and the next IP (the Service `kubernetes`) are assigned only on request.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::ObjectKey;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::service::DualStack;
use ferrolb_api::view::{Service, ServiceType};
use ipnet::IpNet;

use super::exclusions::Exclusions;
use super::request::{FAMILIES_FIELD, FAMILY_FIELD, Family, MAX_EXCHANGE_ROUNDS};
use crate::outcome::Outcome;
use crate::pool::range::{Runs, next, previous};

const FIELD: &str = "spec.clusterIP";

/// Whether a Service uses ClusterIPs at all.
pub(super) fn has_any(service: &Service) -> bool {
    !service.headless && service.service_type != ServiceType::ExternalName
}

/// The ClusterIPs that a Service has after an allocation pass.
pub(super) struct Granted {
    pub(super) ips: Vec<IpAddr>,
    /// Why the Service did not get the ClusterIPs that it needs.
    pub(super) problem: Option<Outcome>,
}

/// Which Service holds which ClusterIP.
#[derive(Debug, Default)]
pub(super) struct ClusterIps {
    holders: BTreeMap<IpAddr, ObjectKey>,
    taken: Runs,
}

impl ClusterIps {
    pub(super) fn insert(&mut self, ips: &[IpAddr], key: &ObjectKey) {
        for ip in ips {
            self.holders.insert(*ip, key.clone());
            self.taken.insert(*ip);
        }
    }

    pub(super) fn remove(&mut self, ips: &[IpAddr], key: &ObjectKey) {
        for ip in ips {
            if self.holders.get(ip) == Some(key) {
                self.holders.remove(ip);
                self.taken.remove(*ip);
            }
        }
    }

    /// The Service that has this ClusterIP.
    pub(super) fn holder(&self, ip: IpAddr) -> Option<&ObjectKey> {
        self.holders.get(&ip)
    }

    fn other(&self, ip: IpAddr, key: &ObjectKey) -> Option<&ObjectKey> {
        self.holders.get(&ip).filter(|holder| *holder != key)
    }

    /// Assigns ClusterIPs to `services`, each paired with its previous ClusterIPs. Remove the Services from this index first. The results
    /// are in input order.
    pub(super) fn assign(
        &mut self,
        services: &[(&Service, &[IpAddr])],
        cidrs: &[IpNet],
        exclusions: &Exclusions<'_>,
    ) -> Vec<Granted> {
        let mut all = Vec::new();
        for &(service, old) in services {
            let ips = self.adopt(service, old);
            all.push((service, Granted { ips, problem: None }));
        }
        // Repeat until nothing changes: granting one requested ClusterIP can free another that a different Service requests.
        let mut progress = true;
        while progress {
            progress = false;
            for (service, granted) in all.iter_mut().filter(|(service, _)| has_any(service)) {
                if !service.cluster_ips.is_empty() && service.cluster_ips != granted.ips {
                    granted.problem = self.grant(service, &mut granted.ips, exclusions).err();
                    progress |= granted.problem.is_none();
                }
            }
        }
        let waiting = all.iter().filter(|(_, granted)| granted.problem.is_some());
        let circle =
            self.find_swap_cycles(waiting.map(|(service, _)| *service).collect(), exclusions);
        for (service, granted) in all.iter_mut().filter(|(s, _)| circle.contains(&s.key)) {
            self.remove(&granted.ips, &service.key);
            granted.ips.clear();
        }
        for (service, granted) in all.iter_mut().filter(|(s, _)| circle.contains(&s.key)) {
            granted.problem = self.grant(service, &mut granted.ips, exclusions).err();
        }
        for (service, granted) in &mut all {
            if has_any(service) && service.cluster_ips.is_empty() {
                granted.problem = self
                    .fill(service, &mut granted.ips, cidrs, exclusions)
                    .err();
            }
        }
        all.into_iter().map(|(_, granted)| granted).collect()
    }

    /// Reclaims and returns the Service's `old` ClusterIPs, except any that another Service holds.
    fn adopt(&mut self, service: &Service, old: &[IpAddr]) -> Vec<IpAddr> {
        if !has_any(service) {
            return Vec::new();
        }
        let key = &service.key;
        let mut kept: Vec<IpAddr> = old
            .iter()
            .copied()
            .filter(|ip| self.other(*ip, key).is_none())
            .collect();
        let single = service.dual_stack == DualStack::Single && service.cluster_ips.len() < 2;
        if let Some(first) = service.primary_family {
            // Drop ClusterIPs of an IP family that is no longer requested, unless `spec.clusterIPs` lists them.
            kept.retain(|ip| {
                !single || Family::of(*ip) == first || service.cluster_ips.contains(ip)
            });
            kept.sort_by_key(|ip| Family::of(*ip) != first);
        }
        if single {
            kept.truncate(1);
        }
        self.insert(&kept, key);
        kept
    }

    /// Replaces `held` with the ClusterIPs that the Service requests. On error, `held` is unchanged.
    fn grant(
        &mut self,
        service: &Service,
        held: &mut Vec<IpAddr>,
        exclusions: &Exclusions<'_>,
    ) -> Result<(), Outcome> {
        let key = &service.key;
        for ip in &service.cluster_ips {
            if let Some(holder) = self.other(*ip, key) {
                return Err(Outcome::new(
                    Reason::AddressInUse,
                    FIELD,
                    format!(
                        "the Service requests {ip}, which Service {holder} has: request another ClusterIP, or omit the field"
                    ),
                ));
            }
        }
        for ip in &service.cluster_ips {
            if let Some(why) = exclusions.refusal(*ip) {
                let text = format!(
                    "the Service requests {ip}, {why}: request another ClusterIP, or omit the field"
                );
                return Err(Outcome::new(Reason::AddressOwned, FIELD, text));
            }
        }
        self.remove(held, key);
        held.clone_from(&service.cluster_ips);
        self.insert(held, key);
        Ok(())
    }

    /// Finds the Services in `circle` that request each other's ClusterIPs, and can therefore swap them in one step.
    fn find_swap_cycles(
        &self,
        mut circle: Vec<&Service>,
        exclusions: &Exclusions<'_>,
    ) -> BTreeSet<ObjectKey> {
        for _ in 0..MAX_EXCHANGE_ROUNDS {
            let members: BTreeSet<ObjectKey> = circle.iter().map(|s| s.key.clone()).collect();
            let mut wanted: BTreeSet<IpAddr> = BTreeSet::new();
            circle.retain(|service| {
                let mut named = service.cluster_ips.iter();
                let fits = named.all(|ip| {
                    let holder = self.other(*ip, &service.key);
                    holder.is_none_or(|holder| members.contains(holder))
                        && exclusions.refusal(*ip).is_none()
                        && !wanted.contains(ip)
                });
                if fits {
                    wanted.extend(&service.cluster_ips);
                }
                fits
            });
            if circle.len() == members.len() {
                return members;
            }
        }
        BTreeSet::new()
    }

    /// Adds the lowest free ClusterIP of each family that the Service still needs.
    fn fill(
        &mut self,
        service: &Service,
        held: &mut Vec<IpAddr>,
        cidrs: &[IpNet],
        exclusions: &Exclusions<'_>,
    ) -> Result<(), Outcome> {
        let single = service.dual_stack == DualStack::Single;
        // A LoadBalancer Service is reachable at its VIP even if its IP family has no Service CIDR. Other types need a ClusterIP.
        let needed = service.service_type != ServiceType::LoadBalancer;
        if cidrs.is_empty() {
            if held.is_empty() && needed {
                return Err(Outcome::new(
                    Reason::NoClusterIp,
                    FIELD,
                    "no ClusterIP range is configured: set --service-cidr, or specify a ClusterIP",
                ));
            }
            return Ok(());
        }
        if single && !held.is_empty() {
            return Ok(());
        }
        let first = service.primary_family;
        if let Some(family) = first
            && !cidrs.iter().any(|cidr| Family::of(cidr.addr()) == family)
        {
            if !needed {
                return Ok(());
            }
            return Err(Outcome::new(
                Reason::NoClusterIp,
                FAMILIES_FIELD,
                format!(
                    "the Service requests {family}, but --service-cidr has no {family} range: add one, or request the other IP family"
                ),
            ));
        }
        let mut cidrs: Vec<&IpNet> = cidrs.iter().collect();
        cidrs.sort_by_key(|cidr| first.is_some_and(|f| Family::of(cidr.addr()) != f));
        let mut full = Vec::new();
        for cidr in cidrs.iter().take(if single { 1 } else { cidrs.len() }) {
            let family = Family::of(cidr.addr());
            if held.iter().any(|ip| Family::of(*ip) == family) {
                continue;
            }
            match self.lowest_free(cidr, exclusions) {
                Some(ip) => {
                    self.insert(&[ip], &service.key);
                    held.push(ip);
                }
                None => full.push(cidr.to_string()),
            }
        }
        held.sort_by_key(|ip| first.is_some_and(|f| Family::of(*ip) != f));
        if !full.is_empty() {
            let cure = if exclusions.are_assumed() {
                "set --service-cidr to a range outside of the pools"
            } else {
                "widen --service-cidr"
            };
            return Err(Outcome::new(
                Reason::NoClusterIp,
                FIELD,
                format!("no ClusterIP is left in {}: {cure}", full.join(" and ")),
            ));
        }
        if service.dual_stack == DualStack::Require && held.len() < 2 && needed {
            return Err(Outcome::new(
                Reason::NoClusterIp,
                FAMILY_FIELD,
                "RequireDualStack needs --service-cidr with a range of each family",
            ));
        }
        Ok(())
    }

    fn lowest_free(&self, cidr: &IpNet, exclusions: &Exclusions<'_>) -> Option<IpAddr> {
        let first = next(next(cidr.network())?)?;
        let last = match cidr {
            IpNet::V4(_) => previous(cidr.broadcast())?,
            IpNet::V6(_) => cidr.broadcast(),
        };
        let find = |spare| {
            self.taken
                .first_free(first, last, |ip| exclusions.check(ip, spare))
        };
        // Prefer a ClusterIP outside node subnets and pod CIDRs, but accept one inside: a subnet such as 10.0.0.0/8 may cover the whole
        // Service CIDR.
        find(true).or_else(|| find(false))
    }
}
