//! Gives endpoints the weights and the grace periods of their Pods. Pure.
//!
//! Kubernetes does not copy Pod annotations to EndpointSlices, so this module joins the two by IP. A Pod matches only endpoints in its own
//! namespace, so one tenant cannot change another's weights.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::view::{Endpoint, EndpointSlice, Pod};

use crate::decode::Decoded;

#[cfg(test)]
mod tests;

/// Discards a Pod that has no weight, the default grace period and no errors, so that most Pods use no memory.
pub(super) fn discard_default_pod(decoded: Decoded) -> Decoded {
    let is_plain =
        |object: &Object| matches!(object, Object::Pod(pod) if pod.weight.or(pod.grace).is_none());
    match decoded {
        Decoded::Good(object, notes) if notes.is_empty() && is_plain(&object) => {
            Decoded::Ignored(None)
        }
        other => other,
    }
}

/// The Pods with a custom weight or grace period, and the unmodified EndpointSlices.
#[derive(Debug, Default)]
pub(super) struct Weights {
    pods: ByAddress<Pod>,
    slices: ByAddress<EndpointSlice>,
}

impl Weights {
    /// Adds Pod weights to the changed EndpointSlices, and replaces each Pod change with updates to the slices that it affects.
    pub(super) fn apply(&mut self, changes: Vec<Change>) -> Vec<Change> {
        let (mut out, mut changed, mut pods) = (Vec::new(), BTreeSet::new(), Vec::new());
        for change in changes {
            match change {
                Change::Upsert(Object::Pod(pod)) => {
                    pods.extend(self.pods.set(&pod.key, Some(&pod)));
                    pods.push(pod);
                }
                Change::Remove(Kind::Pod, key) => pods.extend(self.pods.set(&key, None)),
                Change::Upsert(Object::EndpointSlice(slice)) => {
                    self.slices.set(&slice.key, Some(&slice));
                    changed.insert(slice.key.clone());
                }
                Change::Remove(Kind::EndpointSlice, ref key) => {
                    self.slices.set(key, None);
                    out.push(change);
                }
                other => out.push(other),
            }
        }
        let mut concerned: BTreeSet<&ObjectKey> = changed.iter().collect();
        for pod in &pods {
            let slices = pod
                .addresses()
                .flat_map(|address| self.slices.at(pod.key.namespace(), address));
            concerned.extend(slices.map(|slice| &slice.key));
        }
        for slice in concerned
            .into_iter()
            .filter_map(|key| self.slices.all.get(key))
        {
            let mut slice = self.weighted(slice);
            // If only a Pod changed, the slice's `last-change-trigger-time` is old, and would inflate the programming latency metric.
            if slice.triggered.is_some() && !changed.contains(&slice.key) {
                Arc::make_mut(&mut slice).triggered = None;
            }
            out.push(Change::Upsert(Object::EndpointSlice(slice)));
        }
        out.sort_by_key(Change::rank);
        out
    }

    /// The slice with its Pods' weights and grace periods applied. Copies the slice only if a stored Pod matches.
    fn weighted(&self, slice: &Arc<EndpointSlice>) -> Arc<EndpointSlice> {
        let pod = |endpoint: &Endpoint| self.pod(slice.key.namespace(), endpoint);
        let mut out = Arc::clone(slice);
        if slice.endpoints.iter().any(|e| pod(e).is_some()) {
            for endpoint in &mut Arc::make_mut(&mut out).endpoints {
                if let Some(pod) = pod(endpoint) {
                    endpoint.weight = pod.weight.or(endpoint.weight);
                    endpoint.grace = pod.grace;
                }
            }
        }
        out
    }

    /// Finds an endpoint's Pod by IP and terminating state, because a finished or terminating Pod's IP may already be reused. Among
    /// `hostNetwork` Pods that share the IP, prefers one with a weight.
    fn pod<'a>(&'a self, namespace: &'a str, endpoint: &Endpoint) -> Option<&'a Arc<Pod>> {
        let pods = self.pods.at(namespace, endpoint.address);
        pods.filter(|pod| !pod.finished && pod.terminating == endpoint.terminating)
            .min_by_key(|pod| pod.weight.is_none())
    }
}

/// A Pod or EndpointSlice that can be indexed by IP.
trait Addressed {
    fn addresses(&self) -> impl Iterator<Item = IpAddr>;
}

impl Addressed for Pod {
    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.ips.iter().copied()
    }
}

impl Addressed for EndpointSlice {
    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.endpoints.iter().map(|endpoint| endpoint.address)
    }
}

/// Objects indexed by key and by IP.
#[derive(Debug, Default)]
struct ByAddress<T> {
    all: BTreeMap<ObjectKey, Arc<T>>,
    index: BTreeSet<(IpAddr, ObjectKey)>,
}

impl<T: Addressed> ByAddress<T> {
    /// Replaces or removes an object. Returns the previous one.
    fn set(&mut self, key: &ObjectKey, new: Option<&Arc<T>>) -> Option<Arc<T>> {
        let old = self.all.remove(key);
        for address in old.iter().flat_map(|old| old.addresses()) {
            self.index.remove(&(address, key.clone()));
        }
        if let Some(new) = new {
            self.index
                .extend(new.addresses().map(|address| (address, key.clone())));
            self.all.insert(key.clone(), Arc::clone(new));
        }
        old
    }

    /// The objects in `namespace` that have the IP `address`.
    fn at<'a>(&'a self, namespace: &'a str, address: IpAddr) -> impl Iterator<Item = &'a Arc<T>> {
        let from = self.index.range((address, ObjectKey::new(namespace, ""))..);
        let here = from.take_while(move |(at, key)| *at == address && key.namespace() == namespace);
        here.filter_map(|(_, key)| self.all.get(key))
    }
}
