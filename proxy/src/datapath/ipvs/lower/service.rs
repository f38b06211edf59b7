//! Translates one Service's plan to local IPs, IPVS virtual servers and nftables elements.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::scheduler::Scheduler;
use ferrolb_api::view::{Protocol, TrafficPolicy};
use litemap::LiteMap;

use super::affinity::{self, AffinityLimit};
use super::class;
use super::ipvs::{self, Servers, Wanted};
use super::marks::{Holder, Marks, Part, holder};
use super::nft::{self, Item};
use crate::config::NODE_PORTS;
use crate::datapath::ServiceReport;
use crate::datapath::kernel::Observed;
use crate::datapath::rules::set;
use crate::linux::ipvs::{Reals, VirtualServer, VirtualServerId};
use crate::linux::nft::rule::{Element, ElementKey, Family, Value};
use crate::plan::{DNS, FrontKey, PortPlan, Served, ServicePlan, Targets};
pub use crate::snapshot::scheduler_field;

#[doc(hidden)]
pub use crate::compat::aliases::Lack;

/// Everything that one Service needs in the kernel.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LoweredService {
    // The Service IPs that must be local on this node. Public only for API compatibility, like `servers`: use the methods instead.
    #[doc(hidden)]
    pub addresses: Box<[IpAddr]>,
    #[doc(hidden)]
    pub servers: Servers,
    /// The Service's nftables elements, sorted, excluding those of the Service IP set `vip`.
    elements: Box<[Item]>,
    /// The number and protocol of the Service ports that need a firewall mark but have none, because all marks are in use.
    unmarked: Vec<(u16, Protocol)>,
    /// The scheduler that the Service requests, or `None` for the default.
    wanted: Option<Scheduler>,
    /// Set if the requested scheduler is missing from the kernel.
    lacks: Option<MissingScheduler>,
    /// Why session affinity does not hold across the Service's IPs.
    affinity_limit: Option<AffinityLimit>,
    /// The virtual server that each session affinity fwmark server belongs to.
    originals: BTreeMap<VirtualServerId, VirtualServerId>,
}

/// A requested IPVS scheduler that is missing from the kernel, and its substitute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MissingScheduler {
    /// The requested scheduler.
    pub wanted: Scheduler,
    /// The scheduler that the Service uses instead.
    pub given: Scheduler,
}

impl fmt::Display for MissingScheduler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, given) = (self.wanted.name, self.given);
        write!(
            f,
            "this node's kernel has no IPVS scheduler {name}, so {given} is used: load it with `modprobe ip_vs_{name}`, or choose another \
             scheduler"
        )
    }
}

impl LoweredService {
    /// The Service IPs that must be local on this node, sorted. Each is also an element of the nftables set `vip`.
    pub fn addresses(&self) -> &[IpAddr] {
        &self.addresses
    }

    /// The Service's IPVS virtual servers, with their real servers.
    pub fn servers(&self) -> &Servers {
        &self.servers
    }

    /// The virtual servers in which removed endpoints may drain.
    pub(super) fn draining_mut(&mut self) -> impl Iterator<Item = (&VirtualServerId, &mut Wanted)> {
        self.servers.iter_mut().filter(|(_, wanted)| wanted.drains)
    }

    /// Filters the draining endpoints of this Service's DNS virtual servers: an endpoint is kept only if `stays` returns true for it.
    pub(super) fn retain_dns_drains(
        &mut self,
        plan: &ServicePlan,
        mut stays: impl FnMut(VirtualServerId, IpAddr) -> bool,
    ) {
        let ports = plan
            .ports
            .iter()
            .filter(|port| (port.port, port.protocol) == DNS);
        let servers = ports.flat_map(|port| self.servers_of(port));
        for id in Vec::from_iter(servers.map(|wanted| wanted.server.id)) {
            if let Some(wanted) = self.servers.get_mut(&id) {
                Arc::make_mut(&mut wanted.stay).retain(|addr| stays(id, addr.ip()));
            }
        }
    }

    /// The requested scheduler and its substitute, if the kernel is missing the requested one.
    pub fn lack(&self) -> Option<MissingScheduler> {
        self.lacks
    }

    /// The scheduler that the Service requests, or `None` for the default.
    pub fn wanted(&self) -> Option<Scheduler> {
        self.wanted
    }

    /// The number and protocol of the Service ports that need a firewall mark but have none, because all marks are in use.
    pub fn unmarked(&self) -> &[(u16, Protocol)] {
        &self.unmarked
    }

    /// Why session affinity does not hold across the Service's IPs, if it does not.
    pub fn loose(&self) -> Option<AffinityLimit> {
        self.affinity_limit
    }

    /// The virtual server that a session affinity fwmark server belongs to.
    pub fn original(&self, affinity_server: &VirtualServerId) -> Option<VirtualServerId> {
        self.originals.get(affinity_server).copied()
    }

    /// The virtual servers of one Service port, including its fwmark servers.
    fn servers_of(&self, port: &PortPlan) -> Vec<&Wanted> {
        let ids = port.served().flat_map(|(front, _)| {
            let key = (front.addr, front.port, port.protocol);
            let family = Family::of(front.addr);
            let marked = match self.element(set::mark(family), &nft::server_key(key).into()) {
                Some(element) if let Some(Value::Mark(mark)) = element.value => {
                    Some(VirtualServerId::Fwmark { mark, family })
                }
                _ => None,
            };
            marked.into_iter().chain([ipvs::address_id(key)])
        });
        let ids: BTreeSet<VirtualServerId> = ids.collect();
        ids.iter().filter_map(|id| self.servers.get(id)).collect()
    }

    /// Adds the fwmark servers and nftables elements for session affinity. Call this after draining endpoints have been added to the
    /// Service's ordinary virtual servers.
    pub(super) fn add_affinity(
        &mut self,
        key: &ObjectKey,
        plan: &ServicePlan,
        marks: &mut Marks,
        held: &Observed,
    ) {
        if plan.affinity.is_none() && !marks.concern(key) {
            return;
        }
        let ports = plan.ports.iter().map(|port| (port, self.servers_of(port)));
        let ports: Vec<_> = ports.collect();
        let mut affinity = affinity::lower(key, plan, &ports, marks, held);
        self.affinity_limit = affinity.limit;
        let originals = affinity.affinity_servers.iter();
        self.originals = originals.map(|(of, one)| (one.server.id, *of)).collect();
        let affinity_servers = affinity.affinity_servers.into_iter();
        let affinity_servers = affinity_servers.map(|(_, one)| (one.server.id, one));
        let before = std::mem::take(&mut self.servers).into_tuple_vec();
        self.servers = shrunk(before.into_iter().chain(affinity_servers).collect());
        affinity.elements.extend(std::mem::take(&mut self.elements));
        self.elements = in_order(affinity.elements);
    }

    /// The Service's nftables elements, excluding those of the Service IP set `vip`.
    pub fn elements(&self) -> &[Item] {
        &self.elements
    }

    /// The `vip` set elements for the Service's IPs.
    pub fn vips(&self) -> impl Iterator<Item = Item> {
        self.addresses.iter().copied().map(nft::vip)
    }

    /// The Service's element under `key` in the nftables set or map `set`.
    pub fn element(&self, set: &str, key: &ElementKey) -> Option<&Element> {
        let at = self
            .elements
            .binary_search_by(|(name, element)| (*name, &element.key).cmp(&(set, key)));
        Some(&self.elements.get(at.ok()?)?.1)
    }

    /// The datapath's status for the Service, with `is_programmed` set to false.
    pub fn report(&self, key: &ObjectKey) -> ServiceReport {
        ServiceReport {
            is_programmed: false,
            direct: Vec::new(),
            lacks_scheduler: self.lack().is_some(),
            problems: self.problems(key).collect(),
        }
    }

    /// One problem for each feature that the Service requests and the kernel does not provide.
    pub fn problems(&self, key: &ObjectKey) -> impl Iterator<Item = Problem> {
        let subject = Subject::object_of(Kind::Service, key.clone());
        let about = subject.clone();
        let loose = self.loose().map(|loose| {
            let cause = Cause::reported(kinds::LOOSE_AFFINITY, loose.to_string());
            Problem::new(subject.clone(), cause).field("spec.sessionAffinity")
        });
        let lacks = self.lack().into_iter().map(move |lack| {
            let text = lack.to_string();
            Problem::new(about.clone(), Cause::reported(kinds::NO_SCHEDULER, text))
                .field(scheduler_field())
        });
        let unmarked = self.unmarked().iter().map(move |(port, protocol)| {
            let text = format!(
                "all firewall marks are in use. Pods and this node reach port {port}/{protocol} only on local endpoints. Use fewer \
                 Services with externalTrafficPolicy Local"
            );
            Problem::new(subject.clone(), Cause::reported(kinds::NO_MARKS, text))
                .field("spec.externalTrafficPolicy")
        });
        let unweighted = self.servers.values().find(|one| one.ignores_weights());
        let unweighted = unweighted.map(|one| {
            let text = format!(
                "the Service's endpoints have different weights, but the scheduler {} ignores weights: use wrr or wlc",
                one.server.scheduler
            );
            let subject = Subject::object_of(Kind::Service, key.clone());
            Problem::new(subject, Cause::reported(kinds::UNUSED_WEIGHTS, text)).field(scheduler_field())
        });
        lacks.chain(unmarked).chain(loose).chain(unweighted)
    }
}

/// The default scheduler, and the schedulers that are missing from this kernel.
#[derive(Debug, Clone, Copy)]
pub(super) struct Schedulers<'a> {
    pub(super) usual: Scheduler,
    pub(super) lacking: &'a BTreeSet<&'static str>,
}

/// Translates a Service's plan into IPVS and nftables objects. `held` is the kernel's state, so that no firewall mark is used twice.
pub(super) fn lower(
    key: &ObjectKey,
    plan: &ServicePlan,
    schedulers: Schedulers<'_>,
    cached: &BTreeSet<IpAddr>,
    marks: &mut Marks,
    held: &Observed,
) -> LoweredService {
    let usual = schedulers.usual;
    let wanted = plan.scheduler;
    let lacks = wanted.filter(|s| *s != usual && schedulers.lacking.contains(s.name));
    let mut builder = ServiceBuilder {
        key,
        plan,
        scheduler: match lacks {
            Some(_) => usual,
            None => wanted.unwrap_or(usual),
        },
        held,
        cached,
        addresses: Vec::new(),
        servers: Servers::new(),
        elements: Vec::new(),
        unmarked: Vec::new(),
    };
    let mut kept = BTreeSet::new();
    for port in &plan.ports {
        let mark = builder.mark(port, marks, &mut kept);
        for targets in &port.targets {
            builder.family(port, targets, mark);
        }
    }
    marks.keep(key, &kept);
    LoweredService {
        addresses: in_order(builder.addresses),
        servers: shrunk(builder.servers),
        elements: in_order(builder.elements),
        unmarked: builder.unmarked,
        wanted,
        lacks: lacks.map(|wanted| MissingScheduler {
            wanted,
            given: usual,
        }),
        ..LoweredService::default()
    }
}

/// Frees the map's spare capacity.
fn shrunk<K, V>(map: LiteMap<K, V>) -> LiteMap<K, V> {
    let mut all = map.into_tuple_vec();
    all.shrink_to_fit();
    LiteMap::from_sorted_store_unchecked(all)
}

fn in_order<T: Ord>(mut list: Vec<T>) -> Box<[T]> {
    list.sort_unstable();
    list.dedup();
    list.into()
}

struct ServiceBuilder<'a> {
    key: &'a ObjectKey,
    plan: &'a ServicePlan,
    scheduler: Scheduler,
    held: &'a Observed,
    /// The ClusterIPs whose port 53 is left to a node-local DNS cache.
    cached: &'a BTreeSet<IpAddr>,
    addresses: Vec<IpAddr>,
    servers: Servers,
    elements: Vec<Item>,
    unmarked: Vec<(u16, Protocol)>,
}

impl ServiceBuilder<'_> {
    /// Assigns the port a firewall mark, if any of its virtual servers needs one.
    fn mark(
        &mut self,
        port: &PortPlan,
        marks: &mut Marks,
        kept: &mut BTreeSet<Holder>,
    ) -> Option<u32> {
        let marked: Vec<ElementKey> = port
            .served()
            .filter(|(_, served)| served.inside_reaches_all)
            .map(|(front, _)| nft::server_key((front.addr, front.port, port.protocol)).into())
            .collect();
        if marked.is_empty() {
            return None;
        }
        let key = holder(self.key, port, Part::Port);
        kept.insert(key.clone());
        let mark = marks.give(key, &marked, self.held);
        if mark.is_none() {
            self.unmarked.push((port.port, port.protocol));
        }
        mark
    }

    /// Adds the virtual servers and elements of a port for one family.
    fn family(&mut self, port: &PortPlan, targets: &Targets, mark: Option<u32>) {
        let family = targets.family;
        let mut made: BTreeMap<TrafficPolicy, (Arc<Reals>, Arc<BTreeSet<SocketAddr>>)> =
            BTreeMap::new();
        let (plan, protocol) = (self.plan, port.protocol);
        // Only TCP connections can be drained.
        let may_idle = ipvs::skips_idle(self.scheduler);
        let drains = protocol == Protocol::Tcp && may_idle;
        let mut wanted = |policy: TrafficPolicy, server: VirtualServer| {
            let parts = made.entry(policy).or_insert_with(|| {
                let reals = real_servers(plan, targets, policy, drains, may_idle);
                let stay =
                    may_idle.then(|| draining_endpoints(plan, port, targets, drains, &reals));
                let stay = stay.unwrap_or_default();
                let stay = if stay.is_empty() {
                    Arc::clone(&ipvs::NO_ENDPOINTS)
                } else {
                    Arc::new(stay)
                };
                (Arc::new(shrunk(reals)), stay)
            });
            let (reals, stay) = parts.clone();
            Wanted {
                reals: ipvs::weighed(reals, &server),
                server,
                stay,
                drains,
            }
        };
        let of_family = port
            .served()
            .filter(|(front, _)| Family::of(front.addr) == family);
        for (front, served) in of_family {
            if front.port == DNS.0 && self.cached.contains(&front.addr) {
                // Keep the ClusterIP on `kube-ipvs0`, so that no DNS query is routed off the node when the node-local
                // DNS cache removes its interface.
                self.addresses.extend(served.bind.then_some(front.addr));
                self.elements.push(nft::cached(front.addr));
                continue;
            }
            let key = (front.addr, front.port, protocol);
            self.front(key, served, family);
            if let Some(mark) = mark.filter(|_| served.inside_reaches_all) {
                self.elements.push(nft::mark(key, mark));
                let all = ipvs::marked(mark, family, self.scheduler, plan.affinity.is_some());
                if !self.servers.contains_key(&all.id) {
                    let id = all.id;
                    self.servers.insert(id, wanted(TrafficPolicy::Cluster, all));
                }
            }
            let server = ipvs::ordinary(key, self.scheduler, plan.affinity);
            let id = server.id;
            self.servers.insert(id, wanted(front.policy, server));
        }
        let set = plan.backends.get(targets.set).into_iter().flatten();
        let pods = set.filter(|b| b.may_be_own_client());
        let hairpins = pods.map(|b| nft::hairpin(b.addr.ip()));
        self.elements.extend(hairpins);
    }

    fn front(&mut self, key: FrontKey, served: &Served, family: Family) {
        let elements = &mut self.elements;
        elements.push(nft::class(key, class::verdict(served, family)));
        elements.extend(class::masquerade(served, family).map(|chain| nft::masquerade(key, chain)));
        if let Some(ranges) = &served.sources {
            elements.extend(nft::source_ranges(key, ranges));
        }
        if served.bind {
            self.addresses.push(key.0);
        } else if key.2 != Protocol::Sctp && NODE_PORTS.contains(&key.1) {
            // Count connections only for TCP and UDP NodePorts in the default range. The counts detect drops by a host firewall, and the
            // firewall rule that ferrolb then suggests opens only those ports.
            elements.push(nft::node_port(key));
        }
    }
}

/// The real servers for a traffic policy. Real servers with weight 0 are included only if `drains` is set.
fn real_servers(
    plan: &ServicePlan,
    targets: &Targets,
    policy: TrafficPolicy,
    drains: bool,
    may_idle: bool,
) -> Reals {
    let set = plan.backends.get(targets.set).into_iter().flatten();
    let reals = set.filter_map(|backend| {
        let (role, addr) = (backend.role(policy), targets.numbers.resolve(backend.addr));
        let mut real = ipvs::real(addr, role.weight?, backend.way);
        if !may_idle && backend.left_out && backend.keeps_flows && backend.ready {
            // Keep using an endpoint on a Suspect node: the `dh` scheduler does not skip weight 0, and removal would end its connections.
            real.weight = 1;
        } else if role.is_affinity_only() {
            // Keep new clients away with a connection limit. Weight 0 would also end existing session affinities (`ip_vs_check_template`).
            real.weight = 1;
            real.is_limited = true;
        }
        (real.weight > 0 || drains).then_some((addr, real))
    });
    reals.collect()
}

/// The endpoints that are not in `reals`, but keep their existing connections. With `drains` (TCP), these are the endpoints that either the
/// Cluster or the Local traffic policy uses; otherwise, all that are still serving.
fn draining_endpoints(
    plan: &ServicePlan,
    port: &PortPlan,
    targets: &Targets,
    drains: bool,
    reals: &Reals,
) -> BTreeSet<SocketAddr> {
    let set = plan.backends.get(targets.set).into_iter().flatten();
    let present = set.filter(|backend| {
        if drains {
            backend.cluster.weight.or(backend.local.weight).is_some()
        } else {
            backend.keeps_flows_of(port)
        }
    });
    let present = present.map(|b| targets.numbers.resolve(b.addr));
    present.filter(|addr| !reals.contains_key(addr)).collect()
}
