//! Warns about pools with addresses that no Service gets, because they belong to somebody else, about pools that select namespaces
//! whose labels are not known, and about advertisements of pools that do not exist.

use std::collections::BTreeMap;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::{AddressRange, L2Advertisement, LabelSelector};
use ferrolb_api::near::nearest;
use ferrolb_api::object::Kind;
use ferrolb_api::ownership::{Owner, Ownership, Place};
use ferrolb_api::problem::list::MAX_PROBLEMS;
use ferrolb_api::problem::{Cause, Consequence, Owned, Problem, Subject};
use ferrolb_api::quote::quoted;

use super::eligible::{asks_only_for, by_name};
use super::{Offer, Pools};

/// The label with the name of a node. A node without a Node object has no other one.
const HOSTNAME: &str = "kubernetes.io/hostname";

impl Pools {
    /// The warnings about owners of addresses, one for each pool.
    pub(crate) fn warnings(&self, ownership: &Ownership) -> Vec<Problem> {
        let offers = self.by_name.values();
        offers.filter_map(|o| warning(o, ownership)).collect()
    }

    /// The warnings about pools that no advertisement selects. The old ConfigMap advertises its own.
    pub(crate) fn unadvertised<'a>(
        &'a self,
        advertisements: &'a BTreeMap<ObjectKey, Arc<L2Advertisement>>,
    ) -> impl Iterator<Item = Problem> + 'a {
        let offers = self.by_name.values();
        let of_their_own = offers.filter(|offer| offer.object.0 == Kind::IpAddressPool);
        // A name without a pool is reported, and probably means one of these.
        let misnames = |a: &Arc<L2Advertisement>| self.unknown(a).next().is_some();
        let unclear = advertisements.values().any(misnames);
        let selected = move |offer: &&Offer| {
            unclear || advertisements.values().any(|a| a.selects(&offer.pool))
        };
        let left = of_their_own.filter(move |offer| !selected(offer));
        left.map(|offer| {
            let text = "no L2Advertisement selects this pool, so no node announces its addresses: add one, or name the pool in spec.ipAddressPools \
                        of an existing one";
            let (kind, key) = offer.object.clone();
            Problem::new(Subject::object_of(kind, key), Cause::Pool { text: text.into() })
        })
    }

    /// The warnings about pools that select namespaces by label, if there is no Namespace object.
    pub(crate) fn without_namespaces(&self) -> impl Iterator<Item = Problem> {
        self.by_name.values().filter_map(|offer| {
            let selectors = &offer.pool.allocation.as_ref()?.namespace_selectors;
            let i = selectors.iter().position(|selector| !by_name(selector))?;
            let text = "matches nothing, because no Namespace object says which labels a namespace has: add the Namespaces with their labels, or list their names in \
                 spec.serviceAllocation.namespaces";
            let field = format!("spec.serviceAllocation.namespaceSelectors[{i}]");
            Some(about(offer, field, Cause::Pool { text: text.to_owned() }))
        })
    }
}

/// The warning about an advertisement that selects nodes by label, if there is no Node object.
pub(crate) fn without_nodes(advertisement: &L2Advertisement) -> Option<Problem> {
    let unknown = |selector: &LabelSelector| !asks_only_for(selector, HOSTNAME);
    let required = advertisement.node_selectors.iter().position(unknown);
    let mut preferred = advertisement.preferred_nodes.iter();
    let preferred = preferred.position(|p| unknown(&p.preference));
    let field = match (required, preferred) {
        (Some(i), _) => format!("spec.nodeSelectors[{i}]"),
        (None, Some(i)) => format!("spec.preferredNodeSelectors[{i}].preference"),
        (None, None) => return None,
    };
    let text = format!(
        "asks for labels that no node has, because no Node object says which ones they have: add the Nodes with their labels, or select nodes by \
         {HOSTNAME}"
    );
    let subject = Subject::object_of(Kind::L2Advertisement, advertisement.key.clone());
    Some(Problem::new(subject, Cause::Invalid { text }).field(field))
}

impl Pools {
    /// The name of the pool that a misspelt name most likely means.
    pub(crate) fn like(&self, name: &str) -> Option<&str> {
        let known: Vec<&str> = self.by_name.keys().map(String::as_str).collect();
        nearest(name, &known)
    }

    /// The pools that an advertisement names and that are not in force.
    pub(crate) fn unknown(&self, advertisement: &L2Advertisement) -> impl Iterator<Item = Problem> {
        let named = advertisement.pools.iter().enumerate();
        let absent = named.filter(|(_, name)| !self.by_name.contains_key(*name));
        absent.map(|(i, name)| {
            let refused = self.refused.iter().any(|p| p.key.name() == *name);
            let text = match self.like(name) {
                _ if refused => format!("pool {} is refused, so it is not announced", quoted(name)),
                Some(near) => format!("there is no pool {}: did you mean {near}?", quoted(name)),
                None => format!(
                    "there is no pool {}: add it, or name another one",
                    quoted(name)
                ),
            };
            let subject = Subject::object_of(Kind::L2Advertisement, advertisement.key.clone());
            let problem = Problem::new(subject, Cause::Invalid { text });
            let problem = problem.field(format!("spec.ipAddressPools[{i}]"));
            problem.so(Consequence::Partial)
        })
    }
}

/// The owners of addresses in a range, except for the ends of subnets: nobody expects to get those from a range of several
/// addresses, and a range is often written as a whole subnet.
fn owners(range: &AddressRange, ownership: &Ownership) -> impl Iterator<Item = (Place, Owner)> {
    let several = range.first != range.last;
    let is_end = |owner: &Owner| matches!(owner, Owner::Network(_) | Owner::Broadcast(_));
    let owners = ownership.within(range);
    owners.filter(move |(_, owner)| !(several && is_end(owner)))
}

fn warning(offer: &Offer, ownership: &Ownership) -> Option<Problem> {
    let ranges = offer.pool.ranges.iter();
    let mut all = ranges.flat_map(|range| owners(range, ownership).map(move |o| (range, o)));
    let first = all
        .by_ref()
        .take(MAX_PROBLEMS)
        .map(|(range, (place, owner))| {
            let addresses = match place {
                Place::Address(addr) => addr.to_string(),
                Place::Range(net) => AddressRange {
                    first: range.first.max(net.network()),
                    last: range.last.min(net.broadcast()),
                }
                .to_string(),
            };
            let owner = owner.to_string();
            Owned { addresses, owner }
        });
    let owned: Vec<Owned> = first.collect();
    let number = owned.len() + all.count();
    let cause = Cause::Owned { owned, number };
    (number > 0).then(|| about(offer, offer.field.clone(), cause))
}

fn about(offer: &Offer, field: String, cause: Cause) -> Problem {
    let (kind, key) = offer.object.clone();
    let problem = Problem::new(Subject::object_of(kind, key), cause);
    problem.field(field).so(Consequence::Partial)
}
