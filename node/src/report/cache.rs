//! The status of every Service, kept up to date change by change. Pure.
//!
//! Each report from a part of the node marks the Services that it affects, and only those are evaluated again. So the cost of a
//! status depends on what changed since the last one, not on the number of Services.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::delta::Delta;
use ferrolb_api::endpoints::{EndpointIndex, elsewhere, services_by_name};
use ferrolb_api::internal::is_marked_for_node_ips;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::list::only_in;
use ferrolb_api::problem::{Consequence, Problem};
use ferrolb_api::reason::Reason;
use ferrolb_api::small_set::SmallSet;
use ferrolb_api::view::{Pod, Service};
use ferrolb_bgp::status::RouteStatus;
use ferrolb_proxy::snapshot::{NoScheduler, ServerStatus, ServiceStatus as Proxied};
use ferrolb_speaker::snapshot::{Address, Member};

use super::decide::{Programmed, Refusal, ServiceFacts, decide};
use super::endpoints::count;
use super::external_ips::{self, ExternalIp, Proxying};
use super::model::{AddressStatus, EndpointCount, ExternalIpStatus, ServiceState, ServiceStatus};
use super::unannounced::{self, Unannounced};
use super::unrouted;
use super::{absence, no_endpoints};
use crate::authority::Allocation;

/// One Service in the status cache.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Entry {
    /// The Service with its addresses, as the status shows it.
    pub(crate) service: Arc<Service>,
    pub(crate) status: Arc<ServiceStatus>,
    /// Set if the status reports that the proxy refused part of the Service's spec.
    pub(crate) refused: Option<Refused>,
}

/// The nodes on which the proxy refuses part of a Service's spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    /// Every node's proxy refuses part of the Service's spec.
    Everywhere,
    /// Only this node's proxy refuses part of the Service's spec: the refused externalIP is this node's own IP, or this node's kernel is
    /// missing a feature.
    Here,
}

/// Services by namespace and name.
pub(crate) type Entries = BTreeMap<ObjectKey, Entry>;

/// The status of every Service on this node, and the inputs that it is computed from.
#[derive(Debug, Default)]
pub(crate) struct StatusCache {
    /// The headless Service that selects the agents' pods.
    agents: Option<ObjectKey>,
    /// The Nodes that are NotReady.
    unready_nodes: BTreeSet<String>,
    /// The settings that have no effect with `--proxy none`. Finding them visits every Service, so the result is kept until an object
    /// changes.
    no_effect: OnceLock<Vec<Problem>>,
    /// The name of this node.
    me: String,
    /// The InternalIPs and ExternalIPs of this node's Node object.
    own: Vec<IpAddr>,
    /// Whether ferrolb is this node's service proxy.
    has_proxy: bool,
    /// There is a KubeProxyConfiguration.
    configured: bool,
    /// Whether the KubeProxyConfiguration allows announcing externalIPs.
    announces_external_ips: bool,
    slices: EndpointIndex,
    /// The Pods in a manifest directory that cannot be endpoints, because they have finished or have no IP.
    unusable: BTreeMap<ObjectKey, Arc<Pod>>,
    entries: Entries,
    /// Services by their load-balancer addresses and externalIPs.
    by_address: BTreeMap<IpAddr, SmallSet<ObjectKey>>,
    addresses: BTreeMap<IpAddr, Arc<Address>>,
    routes: BTreeMap<IpAddr, Arc<RouteStatus>>,
    /// How many VIPs each member announces.
    announced: BTreeMap<Arc<str>, usize>,
    /// The VIPs with an IP conflict: another LAN host also answers ARP or NDP for them.
    conflicts: BTreeSet<IpAddr>,
    /// Services that are completely programmed in the kernel.
    programmed: BTreeSet<ObjectKey>,
    /// The proxy's status of the Services that have a problem, direct forwarding (DSR) or excluded endpoints.
    unusual: BTreeMap<ObjectKey, Arc<Proxied>>,
    /// The externalIPs that the proxy has bound as local addresses on this node, by Service.
    bound: BTreeMap<ObjectKey, BTreeSet<IpAddr>>,
    /// The L2Advertisements and BGPAdvertisements that exist but cannot be read.
    unreadable: Vec<String>,
    /// The problems of EndpointSlices that are partly or entirely unreadable.
    unread: Vec<Problem>,
    /// Services whose status may have changed.
    dirty: BTreeSet<ObjectKey>,
    /// Services whose endpoints must be counted again.
    recount: BTreeSet<ObjectKey>,
}

impl StatusCache {
    pub(crate) fn new(me: &str, has_proxy: bool) -> Self {
        Self {
            me: me.to_owned(),
            has_proxy,
            announces_external_ips: true,
            ..Self::default()
        }
    }

    /// Sets the headless Service that selects the agents' pods.
    pub(crate) fn with_agents(self, agents: Option<ObjectKey>) -> Self {
        Self { agents, ..self }
    }

    /// Why each unresponsive member is down, by node name, where the API shows a cause.
    pub(super) fn absences<'a>(&'a self, members: &'a [Member]) -> BTreeMap<&'a str, &'static str> {
        let slices = self.agents.iter().flat_map(|key| self.slices.of(key));
        let pods = slices.flat_map(|slice| &slice.endpoints);
        absence::causes(&self.me, members, &self.unready_nodes, pods)
    }

    /// The settings that have no effect with `--proxy none`. `find` runs only after an object has changed.
    pub(super) fn no_effect(&self, find: fn(&Self) -> Vec<Problem>) -> &[Problem] {
        self.no_effect.get_or_init(|| find(self))
    }

    /// Applies changes to EndpointSlices, Pods, Nodes and the proxy configuration. Service changes arrive through [`StatusCache::recompute`].
    pub(crate) fn source(&mut self, changes: &[Change]) {
        self.no_effect.take();
        let mut moved = BTreeSet::new();
        for change in changes {
            let concerned = match change {
                Change::Upsert(Object::EndpointSlice(slice)) => {
                    self.slices.upsert(Arc::clone(slice))
                }
                Change::Remove(Kind::EndpointSlice, slice) => {
                    self.slices.remove(slice).into_iter().collect()
                }
                Change::Upsert(Object::Pod(pod)) => {
                    let unusable = Some(pod).filter(|pod| no_endpoints::is_unusable(pod));
                    if self.set_unusable(&pod.key, unusable) {
                        moved.insert(pod.key.namespace());
                    }
                    continue;
                }
                Change::Remove(Kind::Pod, pod) => {
                    if self.set_unusable(pod, None) {
                        moved.insert(pod.namespace());
                    }
                    continue;
                }
                Change::Upsert(Object::Node(node)) if node.name == self.me => {
                    let addresses = node.internal_ips.iter().chain(&node.external_ips);
                    let own: Vec<IpAddr> = addresses.copied().collect();
                    if self.own != own {
                        self.own = own;
                        self.dirty.extend(self.unusual.keys().cloned());
                        self.mark_external_ips_dirty();
                    }
                    continue;
                }
                Change::Upsert(Object::Node(node)) => {
                    if node.unready {
                        self.unready_nodes.insert(node.name.clone())
                    } else {
                        self.unready_nodes.remove(&node.name)
                    };
                    continue;
                }
                Change::Remove(Kind::Node, node) => {
                    self.unready_nodes.remove(node.name());
                    continue;
                }
                Change::Upsert(Object::ProxyConfig(config)) => {
                    self.configured = true;
                    self.announces_external_ips = config.announces_external_ips;
                    self.mark_external_ips_dirty();
                    continue;
                }
                Change::Remove(Kind::ProxyConfig, _) => {
                    self.configured = false;
                    continue;
                }
                _ => continue,
            };
            if let Change::Upsert(Object::EndpointSlice(slice)) = change
                && !self.entries.contains_key(&slice.service)
            {
                // The EndpointSlice may be intended for a similarly named Service, whose "no endpoints" hint must then be updated.
                let elsewhere = elsewhere(&self.entries, &slice.service);
                let elsewhere = elsewhere.map(|(key, _)| key.clone());
                let alike =
                    services_by_name(&slice.key).filter(|key| self.entries.contains_key(key));
                self.dirty.extend(elsewhere.chain(alike));
            }
            self.dirty.extend(concerned.iter().cloned());
            self.recount.extend(concerned);
        }
        if !moved.is_empty() {
            self.dirty.extend(self.without_endpoints(&moved));
        }
    }

    /// Marks the Services that have externalIPs for status recomputation.
    fn mark_external_ips_dirty(&mut self) {
        let all = self.entries.iter();
        let naming = all.filter(|(_, entry)| !entry.service.external_ips.is_empty());
        self.dirty.extend(naming.map(|(key, _)| key.clone()));
    }

    /// Records a Pod that cannot be an endpoint, or forgets it for `None`. Returns whether anything changed.
    fn set_unusable(&mut self, key: &ObjectKey, pod: Option<&Arc<Pod>>) -> bool {
        let old = match pod {
            Some(pod) => self.unusable.insert(key.clone(), Arc::clone(pod)),
            None => self.unusable.remove(key),
        };
        old.as_ref() != pod
    }

    /// The Services of these namespaces that have no endpoint.
    fn without_endpoints(&self, namespaces: &BTreeSet<&str>) -> Vec<ObjectKey> {
        let concerned = self.entries.iter().filter(|(key, entry)| {
            entry.status.reason == Reason::NoEndpoints && namespaces.contains(key.namespace())
        });
        concerned.map(|(key, _)| key.clone()).collect()
    }

    /// Records the problems with input objects. An unreadable advertisement can explain an unannounced VIP, and an unreadable EndpointSlice
    /// a Service without endpoints.
    pub(crate) fn problems(&mut self, problems: &[Problem]) {
        let lost = problems.iter().filter(|p| {
            matches!(
                p.subject.kind(),
                Some(Kind::L2Advertisement | Kind::BgpAdvertisement)
            ) && matches!(p.consequence, Consequence::Kept | Consequence::Unused)
        });
        let unreadable: Vec<String> = lost.map(|p| p.subject.to_string()).collect();
        if self.unreadable != unreadable {
            self.unreadable = unreadable;
            let all = self.entries.iter();
            let waiting = all.filter(|(_, e)| e.status.reason == Reason::NoAdvertisement);
            self.dirty.extend(waiting.map(|(key, _)| key.clone()));
        }
        if !no_endpoints::unread(problems).eq(&self.unread) {
            let new: Vec<Problem> = no_endpoints::unread(problems).cloned().collect();
            let old = std::mem::replace(&mut self.unread, new);
            let moved = only_in(&old, &self.unread).chain(only_in(&self.unread, &old));
            let places = moved.filter_map(|p| Some(p.subject.object()?.1.namespace()));
            let places: BTreeSet<&str> = places.collect();
            self.dirty.extend(self.without_endpoints(&places));
        }
    }

    /// Applies the speaker's VIP status changes.
    pub(crate) fn addresses(&mut self, changes: Delta<IpAddr, Arc<Address>>) {
        for (ip, new) in changes {
            let owner = |a: &Arc<Address>| a.owner.clone();
            if let Some(name) = self.addresses.get(&ip).and_then(owner)
                && let Some(count) = self.announced.get_mut(&name)
            {
                *count -= 1;
                if *count == 0 {
                    self.announced.remove(&name);
                }
            }
            if let Some(name) = new.as_ref().and_then(owner) {
                *self.announced.entry(name).or_default() += 1;
            }
            if new.as_ref().is_some_and(|a| a.conflict().is_some()) {
                self.conflicts.insert(ip)
            } else {
                self.conflicts.remove(&ip)
            };
            match new {
                Some(address) => self.addresses.insert(ip, address),
                None => self.addresses.remove(&ip),
            };
            let users = self.by_address.get(&ip).into_iter().flatten();
            self.dirty.extend(users.cloned());
        }
    }

    /// Applies BGP route status changes.
    pub(crate) fn routes(&mut self, changes: Delta<IpAddr, Arc<RouteStatus>>) {
        for (ip, new) in changes {
            let old = match new.clone() {
                Some(route) => self.routes.insert(ip, route),
                None => self.routes.remove(&ip),
            };
            let users = self.by_address.get(&ip).filter(|_| old != new);
            self.dirty.extend(users.into_iter().flatten().cloned());
        }
    }

    /// Applies the proxy's Service status changes.
    pub(crate) fn proxied(&mut self, changes: Delta<ObjectKey, Arc<Proxied>>) {
        for (key, status) in changes {
            let programmed = status.as_ref().is_some_and(|s| s.programmed);
            let mut changed = if programmed {
                self.programmed.insert(key.clone())
            } else {
                self.programmed.remove(&key)
            };
            let bound = status.as_ref().map(|s| &s.bound_external_ips);
            let bound = bound.filter(|bound| !bound.is_empty());
            changed |= self.bound.get(&key) != bound;
            match bound {
                Some(bound) => self.bound.insert(key.clone(), bound.clone()),
                None => self.bound.remove(&key),
            };
            let unusual = status.filter(|s| {
                !(s.problems.is_empty() && s.direct.is_empty() && s.left_out.is_empty())
            });
            changed |= self.unusual.get(&key) != unusual.as_ref();
            match unusual {
                Some(status) => self.unusual.insert(key.clone(), status),
                None => self.unusual.remove(&key),
            };
            if changed {
                self.dirty.insert(key);
            }
        }
    }

    /// Marks `services` for status recomputation, because their IP allocation may have changed.
    pub(crate) fn mark_dirty(&mut self, services: BTreeSet<ObjectKey>) {
        self.dirty.extend(services);
    }

    /// Recomputes the status of the dirty Services. `of` returns a Service's allocation, or `None` if the Service is gone. Returns the
    /// Services whose status changed, and those that are gone.
    pub(crate) fn recompute(
        &mut self,
        of: impl Fn(&ObjectKey) -> Option<Allocation>,
    ) -> Delta<ObjectKey, Arc<ServiceStatus>> {
        let mut changed = Delta::new();
        for key in std::mem::take(&mut self.dirty) {
            self.no_effect.take();
            let recount = self.recount.remove(&key);
            let Some(allocation) = of(&key) else {
                if let Some(gone) = self.entries.remove(&key) {
                    self.unlink(&key, &gone.service);
                    changed.insert(key, None);
                }
                continue;
            };
            let old = self.entries.get(&key).cloned();
            let endpoints = match &old {
                Some(old)
                    if !recount
                        && old.status.left_out.is_empty()
                        && is_same(&old.service, &allocation.service) =>
                {
                    old.status.endpoints
                }
                _ => count(&self.slices, &key, &allocation.service, Some(&self.me)),
            };
            let (status, refused) =
                self.status(&key, &allocation, endpoints, |key| of(key).is_some());
            // A Service that was deleted and created again is a different one, even if it looks the same.
            let same = |old: &Entry| {
                *old.status == status
                    && old.refused == refused
                    && old.service.uid == allocation.service.uid
            };
            let shown = old.as_ref().filter(|old| same(old));
            let status = match shown {
                Some(old) => Arc::clone(&old.status),
                None => {
                    let status = Arc::new(status);
                    changed.insert(key.clone(), Some(Arc::clone(&status)));
                    status
                }
            };
            if let Some(old) = &old {
                self.unlink(&key, &old.service);
            }
            for ip in external_addresses(&allocation.service) {
                self.by_address.entry(ip).or_default().insert(key.clone());
            }
            let service = allocation.service;
            let entry = Entry {
                service,
                status,
                refused,
            };
            self.entries.insert(key, entry);
        }
        changed
    }

    /// The endpoints of all Services.
    pub(crate) fn slices(&self) -> &EndpointIndex {
        &self.slices
    }

    /// Every Service, as of the last [`StatusCache::recompute`].
    pub(crate) fn entries(&self) -> &Entries {
        &self.entries
    }

    /// Whether ferrolb is this node's service proxy.
    pub(crate) fn has_proxy(&self) -> bool {
        self.has_proxy
    }

    /// Whether there is a KubeProxyConfiguration.
    pub(crate) fn is_configured(&self) -> bool {
        self.configured
    }

    /// How many VIPs a member announces.
    pub(crate) fn announced(&self, member: &str) -> usize {
        self.announced.get(member).copied().unwrap_or_default()
    }

    /// The speaker's status of each VIP for which another LAN host also answers ARP or NDP.
    pub(crate) fn conflicts(&self) -> impl Iterator<Item = &Address> {
        let addresses = self.conflicts.iter();
        addresses.filter_map(|ip| self.addresses.get(ip).map(AsRef::as_ref))
    }

    /// The problems that the proxy reports with Services.
    pub(crate) fn proxy_problems(&self) -> impl Iterator<Item = &Problem> {
        self.unusual.values().flat_map(|s| &s.problems)
    }

    fn unlink(&mut self, key: &ObjectKey, service: &Service) {
        for ip in external_addresses(service) {
            if let Some(users) = self.by_address.get_mut(&ip) {
                users.remove(key);
                if users.is_empty() {
                    self.by_address.remove(&ip);
                }
            }
        }
    }

    fn status(
        &self,
        key: &ObjectKey,
        allocation: &Allocation,
        endpoints: EndpointCount,
        exists: impl Fn(&ObjectKey) -> bool,
    ) -> (ServiceStatus, Option<Refused>) {
        let vips = allocation.service.vips().map(|ip| {
            let about = self.addresses.get(&ip);
            let own = about.filter(|a| a.owner.as_deref() == Some(&self.me));
            let bgp = self.routes.get(&ip);
            let reason = match (bgp, about) {
                (Some(route), _) if route.is_announced() => Reason::Announced,
                (Some(route), Some(a)) if a.barred == Some(Reason::NoAdvertisement) => {
                    route.withheld.unwrap_or(a.reason)
                }
                _ => about.map_or(Reason::NotSettled, |a| a.reason),
            };
            AddressStatus {
                bgp: bgp.filter(|_| reason != Reason::Programmed).cloned(),
                ip,
                node: about.and_then(|a| a.owner.clone()),
                interfaces: own.map(|a| a.interfaces.clone()).unwrap_or_default(),
                reason,
                barred: about.and_then(|a| a.barred),
            }
        });
        let vips = vips.collect();
        let programmed = if !self.has_proxy {
            Programmed::Elsewhere
        } else if self.programmed.contains(key) {
            Programmed::Yes
        } else {
            Programmed::No
        };
        let orphan = |orphan: &AddressStatus| {
            let (ip, me) = (orphan.ip, &self.me);
            let route = orphan
                .bgp
                .as_ref()
                .filter(|route| route.withheld == Some(orphan.reason));
            if let Some(why) = route.and_then(|route| unrouted::why(ip, me, route)) {
                return (
                    orphan.reason,
                    format!("node {me} announces {ip} to no router: {why}"),
                );
            }
            let known = self.addresses.get(&orphan.ip);
            let about = Unannounced {
                ip: orphan.ip,
                pool: allocation.pool.as_deref(),
                node: &self.me,
                reason: orphan.reason,
                owned: known.and_then(|a| a.owned()),
                advertised: known.and_then(|a| a.advertised()),
                unreadable: &self.unreadable,
            };
            (orphan.reason, unannounced::sentence(&about))
        };
        let unread = self.unread.iter();
        let unusable = self.unusable.values().map(AsRef::as_ref);
        let hint =
            || no_endpoints::explain(&allocation.service, &self.slices, unread, unusable, exists);
        let proxied = self.unusual.get(key);
        let refusal = proxied.and_then(|proxied| proxied.refusal());
        let refusal = refusal.map(|(reason, problem)| Refusal {
            reason,
            message: format!("{}: {}", problem.field, problem.message()),
        });
        let facts = ServiceFacts {
            allocation,
            vips,
            programmed,
            endpoints,
            slices: Some(&self.slices),
            refusal,
        };
        let mut status = decide(facts, orphan, hint);
        for external in &mut status.external_ips {
            *external = self.external_ip(&allocation.service, external.ip);
        }
        if let Some(proxied) = proxied {
            status.direct = proxied.direct.as_slice().into();
            status.left_out = proxied.left_out.clone();
            let left_out = u32::try_from(status.left_out.values().flatten().count());
            let used = &mut status.endpoints.used;
            *used = used
                .saturating_sub(left_out.unwrap_or(u32::MAX))
                .max((*used).min(1));
        }
        let by_proxy = status.state == ServiceState::Refused && status.reason != allocation.reason;
        let refused = proxied
            .filter(|_| by_proxy)
            .map(|proxied| self.refused(&allocation.service, proxied, status.reason));
        (status, refused)
    }

    fn external_ip(&self, service: &Service, ip: IpAddr) -> ExternalIpStatus {
        let key = &service.key;
        let ports = self.unusual.get(key).into_iter().flat_map(|s| &s.ports);
        let mut servers = ports.flat_map(|port| &port.servers);
        let proxying = if self.own.contains(&ip) {
            Proxying::OnANode
        } else if service.is_proxied() && !self.has_proxy {
            Proxying::OtherProxy
        } else if !service.is_proxied() || !self.programmed.contains(key) {
            Proxying::Unserved
        } else if self.bound.get(key).is_some_and(|all| all.contains(&ip)) {
            Proxying::Bound
        } else if servers.any(|s| s.addr.ip() == ip && s.refused.is_some()) {
            Proxying::Unserved
        } else {
            Proxying::OnANode
        };
        let speaker = self.addresses.get(&ip).map(AsRef::as_ref);
        external_ips::status(ExternalIp {
            ip,
            me: &self.me,
            proxying,
            is_configured: self.announces_external_ips,
            // Ignore the speaker's status of the externalIP if the speaker handles that IP as another Service's load-balancer IP.
            speaker: speaker.filter(|address| address.is_external_ip()),
        })
    }

    /// Whether the proxy's refusal for `reason` applies only to this node or to all nodes.
    fn refused(&self, service: &Service, proxied: &Proxied, reason: Reason) -> Refused {
        let lacks_scheduler = proxied.scheduler_refused == Some(NoScheduler::Lacking);
        let is_at_vip = |s: &ServerStatus| {
            s.refused == Some(Reason::HostListens)
                && (is_marked_for_node_ips(service) || service.vips().any(|ip| ip == s.addr.ip()))
        };
        let keeps_port = proxied
            .ports
            .iter()
            .any(|port| port.servers.iter().any(is_at_vip));
        if keeps_port
            || reason == Reason::NotProgrammed
            || reason == Reason::NoScheduler && lacks_scheduler
        {
            return Refused::Here;
        }
        // Every node refuses an IP if externalIPs are disabled or a limit is exceeded, even if the IP is one of this node's own.
        let general = matches!(reason, Reason::ExternalIpsOff | Reason::OverLimit);
        let servers = proxied.ports.iter().flat_map(|port| &port.servers);
        let mut refused = servers.filter(|s| s.refused == Some(reason));
        let is_own = |ip: &IpAddr| self.own.contains(ip) && service.external_ips.contains(ip);
        if !general && refused.any(|s| is_own(&s.addr.ip())) {
            Refused::Here
        } else {
            Refused::Everywhere
        }
    }
}

fn external_addresses(service: &Service) -> impl Iterator<Item = IpAddr> {
    service.vips().chain(service.external_ips.iter().copied())
}

fn is_same(a: &Arc<Service>, b: &Arc<Service>) -> bool {
    Arc::ptr_eq(a, b) || a == b
}
