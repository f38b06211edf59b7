//! Derives EndpointSlices from Pods, like the endpointslice controller of a cluster (reconciler.go, utils.go): for each Service
//! that selects pods and has no slice of its own, one slice per family and set of port numbers.
//!
//! A pod is an endpoint if it has an address and is not finished. The endpoint is ready if the pod is ready and not terminating
//! (or the Service publishes unready addresses). It is serving while the pod itself is ready. Pods and endpoints are ordered by
//! name. Ready endpoints get the hints that `spec.trafficDistribution` asks for (trafficdist.go); the zone is that of the pod's Node.
//!
//! The total number of endpoints is capped, because it grows with Services times pods. Above the cap, the largest Services are truncated,
//! keeping ready endpoints first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ferrolb_api::change::{Batch, Change};
use ferrolb_api::internal::uncount;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Excess, Problem, Subject};
use ferrolb_api::view::service::Distribution;
use ferrolb_api::view::{
    Endpoint, EndpointPort, EndpointSlice, Hints, Pod, Service, ServicePort, ServiceType,
    TargetPort,
};
use ferrolb_api::{Family, ObjectKey};
use smol_str::SmolStr;

#[cfg(test)]
mod tests;

/// Derives EndpointSlices from the Services and Pods in a manifest directory.
#[derive(Debug, Default)]
pub struct Synth {
    services: BTreeMap<ObjectKey, Arc<Service>>,
    pods: BTreeMap<ObjectKey, Arc<Pod>>,
    /// The zones of the Nodes that have one.
    zones: BTreeMap<String, SmolStr>,
    /// The user-defined EndpointSlices, each mapped to its Service.
    own: BTreeMap<ObjectKey, ObjectKey>,
    /// The number of user-defined EndpointSlices per Service.
    owned: BTreeMap<ObjectKey, usize>,
    generated: BTreeMap<ObjectKey, Vec<Arc<EndpointSlice>>>,
    /// Each Service's endpoint count before truncation: selected pods times ports.
    sizes: BTreeMap<ObjectKey, usize>,
    /// The endpoint limit per Service, or `None` while the total is within `MAX_ENDPOINTS`.
    limit: Option<usize>,
    /// The latest manifest problems, kept so that the endpoint limit warning can be appended.
    problems: Vec<Problem>,
}

/// The maximum number of derived endpoints across all Services. A pod counts once per Service port.
const MAX_ENDPOINTS: usize = 100_000;

impl Synth {
    /// Adds the derived EndpointSlice changes to `batch`. New and changed slices go before everything else, so that no Service is seen
    /// without its endpoints.
    pub fn apply(&mut self, mut batch: Batch) -> Batch {
        let (mut dirty, mut pods) = (BTreeSet::new(), BTreeMap::new());
        for change in &batch.changes {
            self.take(change, &mut dirty, &mut pods);
        }
        for (namespace, pods) in pods {
            let services = in_namespace(&self.services, &namespace);
            let selecting = services.filter(|s| pods.iter().any(|pod| selects(s, pod)));
            dirty.extend(selecting.map(|s| s.key.clone()));
        }
        self.update_endpoint_limit(&mut dirty, &mut batch);
        let mut upserts = Vec::new();
        for service in dirty {
            let generated = self
                .services
                .get(&service)
                .filter(|_| !self.owned.contains_key(&service))
                .map(|s| slices(s, self.endpoints(s), &self.zones))
                .unwrap_or_default();
            let generated: Vec<_> = generated.into_iter().map(Arc::new).collect();
            let before = self.generated.remove(&service).unwrap_or_default();
            for slice in &generated {
                if !before.contains(slice) {
                    upserts.push(Change::Upsert(Object::EndpointSlice(Arc::clone(slice))));
                }
            }
            for slice in before {
                if !generated.iter().any(|m| m.key == slice.key)
                    && !self.own.contains_key(&slice.key)
                {
                    batch
                        .changes
                        .push(Change::Remove(Kind::EndpointSlice, slice.key.clone()));
                }
            }
            if !generated.is_empty() {
                self.generated.insert(service, generated);
            }
        }
        if !upserts.is_empty() {
            upserts.append(&mut batch.changes);
            batch.changes = upserts;
        }
        batch
    }

    /// Recomputes the endpoint limit per Service. If the limit changes, marks the affected Services as dirty.
    fn update_endpoint_limit(&mut self, dirty: &mut BTreeSet<ObjectKey>, batch: &mut Batch) {
        for key in &*dirty {
            let service = self.services.get(key);
            let service = service.filter(|_| !self.owned.contains_key(key));
            match service.map_or(0, |s| pods_of(&self.pods, s).count() * endpoints_per_pod(s)) {
                0 => self.sizes.remove(key),
                size => self.sizes.insert(key.clone(), size),
            };
        }
        let limit = limit_per_service(self.sizes.values().copied(), MAX_ENDPOINTS);
        let before = std::mem::replace(&mut self.limit, limit);
        if let Some(problems) = &batch.problems {
            self.problems.clone_from(problems);
        }
        if limit != before {
            let least = limit.into_iter().chain(before).min().unwrap_or_default();
            let concerned = self.sizes.iter().filter(|(_, size)| **size > least);
            dirty.extend(concerned.map(|(key, _)| key.clone()));
            batch.problems = Some(self.problems.clone());
        }
        if let (Some(most), Some(problems)) = (limit, &mut batch.problems) {
            let what = Excess::Endpoints;
            problems.push(Problem::new(Subject::Input, Cause::TooMany { what, most }));
        }
    }

    /// The pods that become a Service's endpoints, sorted by name. Keeps ready pods first if the per-Service endpoint limit is exceeded.
    fn endpoints<'s>(&'s self, service: &'s Service) -> Vec<&'s Pod> {
        let size = self.sizes.get(&service.key);
        let Some(limit) = self.limit.filter(|limit| size > Some(limit)) else {
            return pods_of(&self.pods, service).collect();
        };
        let usable = |pod: &&Pod| pod.ready && !pod.terminating;
        let ready = pods_of(&self.pods, service).filter(usable);
        let others = pods_of(&self.pods, service).filter(|pod| !usable(pod));
        let most = (limit / endpoints_per_pod(service)).max(1);
        let mut pods: Vec<&Pod> = ready.chain(others).take(most).collect();
        pods.sort_unstable_by_key(|pod| &pod.key);
        pods
    }

    /// Applies a change. Collects affected Services in `dirty`, and added, changed or deleted Pods in `pods`, by namespace.
    fn take(
        &mut self,
        change: &Change,
        dirty: &mut BTreeSet<ObjectKey>,
        pods: &mut BTreeMap<String, Vec<Arc<Pod>>>,
    ) {
        let mut mark_changed = |pod: Arc<Pod>| {
            let namespace = pod.key.namespace().to_owned();
            pods.entry(namespace).or_default().push(pod);
        };
        match change {
            Change::Upsert(Object::Service(service)) => {
                dirty.insert(service.key.clone());
                self.services
                    .insert(service.key.clone(), Arc::clone(service));
            }
            Change::Remove(Kind::Service, key) => {
                dirty.insert(key.clone());
                self.services.remove(key);
            }
            Change::Upsert(Object::Pod(pod)) => {
                let old = self.pods.insert(pod.key.clone(), Arc::clone(pod));
                old.into_iter().for_each(&mut mark_changed);
                mark_changed(Arc::clone(pod));
            }
            Change::Remove(Kind::Pod, key) => {
                self.pods.remove(key).into_iter().for_each(mark_changed)
            }
            Change::Upsert(Object::EndpointSlice(slice)) => {
                self.disown(&slice.key, dirty);
                let owner = slice.service.clone();
                *self.owned.entry(owner.clone()).or_default() += 1;
                self.own.insert(slice.key.clone(), owner.clone());
                dirty.insert(owner);
            }
            Change::Remove(Kind::EndpointSlice, key) => self.disown(key, dirty),
            Change::Upsert(Object::Node(node)) => {
                self.zone(&node.name, node.zone.as_deref().map(Into::into), dirty)
            }
            Change::Remove(Kind::Node, key) => self.zone(key.name(), None, dirty),
            _ => {}
        }
    }

    /// Removes a user-defined EndpointSlice from the index, and marks its Service as dirty.
    fn disown(&mut self, slice: &ObjectKey, dirty: &mut BTreeSet<ObjectKey>) {
        let Some(owner) = self.own.remove(slice) else {
            return;
        };
        uncount(&mut self.owned, &owner);
        dirty.insert(owner);
    }

    /// Records a Node's zone. A change marks all Services with `trafficDistribution` as dirty.
    fn zone(&mut self, node: &str, zone: Option<SmolStr>, dirty: &mut BTreeSet<ObjectKey>) {
        if self.zones.get(node) == zone.as_ref() {
            return;
        }
        match zone {
            Some(zone) => self.zones.insert(node.to_owned(), zone),
            None => self.zones.remove(node),
        };
        let asking = self.services.values();
        let asking = asking.filter(|s| s.distribution != Distribution::Anywhere);
        dirty.extend(asking.map(|s| s.key.clone()));
    }
}

/// The number of endpoints that each pod counts towards `MAX_ENDPOINTS`: one per Service port.
fn endpoints_per_pod(service: &Service) -> usize {
    service.ports.len().max(1)
}

/// The endpoint limit per Service that keeps the total within `most`, or `None` if the total already fits. The limit is a power of two, so
/// that a change to one Service rarely affects the others.
fn limit_per_service(sizes: impl Iterator<Item = usize> + Clone, most: usize) -> Option<usize> {
    if sizes.clone().sum::<usize>() <= most {
        return None;
    }
    let mut limits = (0..=most.ilog2()).rev().map(|power| 1 << power);
    let fits = |limit: &usize| sizes.clone().map(|size| size.min(*limit)).sum::<usize>() <= most;
    Some(limits.find(fits).unwrap_or(1))
}

fn in_namespace<'m, T>(
    map: &'m BTreeMap<ObjectKey, Arc<T>>,
    namespace: &str,
) -> impl Iterator<Item = &'m T> {
    let namespace = namespace.to_owned();
    map.range(ObjectKey::new(namespace.clone(), "")..)
        .take_while(move |(key, _)| key.namespace() == namespace)
        .map(|(_, value)| value.as_ref())
}

/// Whether the Service's selector matches the pod's labels. Does not compare namespaces.
pub fn selects(service: &Service, pod: &Pod) -> bool {
    !service.selector.is_empty()
        && service.service_type != ServiceType::ExternalName
        && service
            .selector
            .iter()
            .all(|(label, value)| pod.labels.get(label) == Some(value))
}

fn pods_of<'m>(
    pods: &'m BTreeMap<ObjectKey, Arc<Pod>>,
    service: &'m Service,
) -> impl Iterator<Item = &'m Pod> {
    in_namespace(pods, service.key.namespace()).filter(|pod| selects(service, pod) && !pod.finished)
}

/// Builds a Service's EndpointSlices from `pods`, which are sorted by name. `zones` maps node names to zones.
fn slices(
    service: &Service,
    pods: Vec<&Pod>,
    zones: &BTreeMap<String, SmolStr>,
) -> Vec<EndpointSlice> {
    let mut slices = Vec::new();
    for family in Family::ALL {
        // Group pods by resolved ports. Groups are ordered by their first pod, which determines the number in each slice's name.
        let mut groups: Vec<(Vec<EndpointPort>, Vec<Endpoint>, Vec<_>)> = Vec::new();
        for pod in &pods {
            let Some(address) = pod.ips.iter().find(|ip| Family::of(**ip) == family) else {
                continue;
            };
            let ready = service.publish_not_ready || (pod.ready && !pod.terminating);
            let node = pod.node.as_ref().filter(|_| ready);
            let endpoint = Endpoint {
                address: *address,
                node: pod.node.clone(),
                ready,
                serving: pod.ready,
                terminating: pod.terminating,
                hints: node.and_then(|node| hints(service.distribution, node, zones)),
                weight: pod.weight,
                grace: pod.grace,
            };
            let ports = ports(service, pod);
            let probes = pod
                .probes
                .iter()
                .filter(|_| ready && !service.publish_not_ready);
            let probes = probes.map(|probe| (*address, Arc::clone(probe)));
            match groups.iter_mut().find(|(known, ..)| *known == ports) {
                Some((_, endpoints, all)) => {
                    endpoints.push(endpoint);
                    all.extend(probes);
                }
                None => groups.push((ports, vec![endpoint], probes.collect())),
            }
        }
        for (n, (ports, endpoints, probes)) in groups.into_iter().enumerate() {
            let family = family.to_string().to_lowercase();
            slices.push(EndpointSlice {
                key: ObjectKey::new(
                    service.key.namespace(),
                    format!("{}-ferrolb-{family}-{n}", service.key.name()),
                ),
                service: service.key.clone(),
                ports,
                endpoints,
                triggered: None,
                probes: probes.into(),
            });
        }
    }
    slices
}

/// The topology hints for an endpoint on `node`.
fn hints(
    distribution: Distribution,
    node: &SmolStr,
    zones: &BTreeMap<String, SmolStr>,
) -> Option<Box<Hints>> {
    let zone = zones.get(node.as_str()).cloned();
    let (nodes, zones) = match distribution {
        Distribution::Anywhere => return None,
        Distribution::SameZone => (Vec::new(), zone),
        Distribution::SameNode => (vec![node.clone()], zone),
    };
    let zones = zones.into_iter().collect();
    Hints { nodes, zones }.some()
}

/// Resolves the Service's target ports on `pod`. Skips named ports that the pod does not have.
fn ports(service: &Service, pod: &Pod) -> Vec<EndpointPort> {
    let resolve = |port: &ServicePort| match &port.target_port {
        TargetPort::Number(number) => Some(*number),
        TargetPort::Name(name) => pod
            .ports
            .iter()
            .find(|p| p.name == *name && p.protocol == port.protocol)
            .map(|p| p.port),
    };
    service
        .ports
        .iter()
        .filter_map(|port| {
            Some(EndpointPort {
                name: port.name.clone(),
                protocol: port.protocol,
                port: resolve(port)?,
            })
        })
        .collect()
}
