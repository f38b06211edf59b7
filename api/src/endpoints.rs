//! An index of every Service's endpoints, built from EndpointSlices. It reports which Services a change affects.

use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::ObjectKey;
use crate::view::EndpointSlice;

/// EndpointSlices by Service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndpointIndex {
    /// Each Service's slices, sorted by name. Almost every Service has one slice, which is stored inline.
    services: BTreeMap<ObjectKey, SmallVec<[Arc<EndpointSlice>; 1]>>,
    owners: BTreeMap<ObjectKey, ObjectKey>,
}

impl EndpointIndex {
    /// Adds or replaces a slice. Returns the affected Services (two if the slice moved to another Service).
    pub fn upsert(&mut self, slice: Arc<EndpointSlice>) -> Vec<ObjectKey> {
        let service = slice.service.clone();
        let mut dirty = vec![service.clone()];
        if let Some(old) = self.owners.insert(slice.key.clone(), service.clone())
            && old != service
        {
            self.forget(&old, &slice.key);
            dirty.push(old);
        }
        let slices = self.services.entry(service).or_default();
        match find(slices, &slice.key) {
            Ok(at) => slices[at] = slice,
            Err(at) => slices.insert(at, slice),
        }
        dirty
    }

    /// Removes a slice. Returns the Service that it belonged to.
    pub fn remove(&mut self, slice: &ObjectKey) -> Option<ObjectKey> {
        let service = self.owners.remove(slice)?;
        self.forget(&service, slice);
        Some(service)
    }

    /// Looks up an EndpointSlice by its own key.
    pub fn get(&self, slice: &ObjectKey) -> Option<&EndpointSlice> {
        let slices = self.services.get(self.owners.get(slice)?)?;
        let at = find(slices, slice).ok()?;
        slices.get(at).map(AsRef::as_ref)
    }

    /// A Service's EndpointSlices, sorted by name.
    pub fn of(&self, service: &ObjectKey) -> impl Iterator<Item = &EndpointSlice> + Clone {
        self.services
            .get(service)
            .into_iter()
            .flatten()
            .map(AsRef::as_ref)
    }

    /// Finds the EndpointSlices named `<service>` or `<service>-*`. Yields (slice key, key of the Service that the slice belongs to).
    pub fn named_after(
        &self,
        service: &ObjectKey,
    ) -> impl Iterator<Item = (&ObjectKey, &ObjectKey)> {
        // `-` sorts before every other character in a name, so slices named `<service>` or `<service>-*` are adjacent in the map.
        let from = self.owners.range(service.clone()..);
        from.take_while(|(slice, _)| is_named_after(slice, service))
    }

    /// The first EndpointSlice of each Service that has the same name as `service` in another namespace.
    pub fn elsewhere(&self, service: &ObjectKey) -> impl Iterator<Item = &EndpointSlice> {
        let others = elsewhere(&self.services, service);
        others.filter_map(|(_, slices)| slices.first().map(AsRef::as_ref))
    }

    /// All EndpointSlices.
    pub fn all(&self) -> impl Iterator<Item = &EndpointSlice> {
        self.services.values().flatten().map(AsRef::as_ref)
    }

    fn forget(&mut self, service: &ObjectKey, slice: &ObjectKey) {
        if let Some(slices) = self.services.get_mut(service) {
            slices.retain(|one| one.key != *slice);
            if slices.is_empty() {
                self.services.remove(service);
            }
        }
    }

    #[doc(hidden)]
    #[deprecated = "it only saved memory, and does nothing now"]
    pub fn pack(&mut self, _new: usize) {}
}

/// Whether the slice's name is the Service's name, alone or with a `-suffix` such as Kubernetes generates. The namespaces must match.
pub fn is_named_after(slice: &ObjectKey, service: &ObjectKey) -> bool {
    let rest = slice.name().strip_prefix(service.name());
    slice.namespace() == service.namespace()
        && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
}

/// The Service names that an EndpointSlice's name may derive from, such as `web` for `web-x7k2p`; see [`is_named_after`].
pub fn services_by_name(slice: &ObjectKey) -> impl Iterator<Item = ObjectKey> {
    let ends = slice.name().match_indices('-').map(|(at, _)| at);
    let ends = ends.chain([slice.name().len()]);
    ends.filter_map(|end| Some(ObjectKey::new(slice.namespace(), slice.name().get(..end)?)))
}

/// The entries with the same name as `key` in other namespaces. Costs a lookup per namespace.
pub fn elsewhere<'m, V>(
    map: &'m BTreeMap<ObjectKey, V>,
    key: &ObjectKey,
) -> impl Iterator<Item = (&'m ObjectKey, &'m V)> {
    let next = |after: &ObjectKey| {
        // Appending U+0001 gives a key that sorts after this namespace and before the next.
        let end = ObjectKey::new(format!("{}\u{1}", after.namespace()), "");
        map.range(end..).next().map(|(key, _)| key)
    };
    let first = map.keys().next();
    let namespaces = std::iter::successors(first, move |key| next(key));
    let others = namespaces.filter(|n| n.namespace() != key.namespace());
    others.filter_map(|n| map.get_key_value(&ObjectKey::new(n.namespace(), key.name())))
}

/// The slice's index in the sorted list, or its insertion point.
fn find(slices: &[Arc<EndpointSlice>], key: &ObjectKey) -> Result<usize, usize> {
    slices.binary_search_by(|one| one.key.cmp(key))
}

#[doc(hidden)]
pub use crate::compat::eponyms;
