//! Configuration warnings: pool IPs that are in use elsewhere, namespace selectors without known labels, and advertisements of pools that
//! do not exist.

use std::collections::BTreeMap;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::{AddressRange, L2Advertisement, LabelSelector};
use ferrolb_api::object::Kind;
use ferrolb_api::ownership::{Owner, Ownership, Place};
use ferrolb_api::problem::list::MAX_PROBLEMS;
use ferrolb_api::problem::{Cause, Consequence, Owned, Problem, Subject};
use ferrolb_api::quote::quoted;

use super::Pools;
use super::definition::Definition;
use super::eligible::{by_name, uses_only_label};

/// The hostname label, which is the only label of a node without a Node object.
const HOSTNAME: &str = "kubernetes.io/hostname";

/// One warning for each pool that contains IPs in use elsewhere, such as node or gateway IPs.
pub(crate) fn owned_addresses(pools: &Pools, ownership: &Ownership) -> Vec<Problem> {
    let definitions = pools.in_force();
    definitions.filter_map(|d| warning(d, ownership)).collect()
}

/// The warnings about pools that no advertisement selects. The legacy ConfigMap advertises its own pools, and a node IP used as a VIP needs
/// no announcement.
pub(crate) fn unadvertised<'a>(
    pools: &'a Pools,
    advertisements: &'a BTreeMap<ObjectKey, Arc<L2Advertisement>>,
    bgp: &'a ferrolb_api::bgp::BgpObjects,
    ownership: &'a Ownership,
) -> impl Iterator<Item = Problem> + 'a {
    let definitions = pools.in_force();
    let of_their_own = definitions.filter(|definition| definition.object.0 == Kind::IpAddressPool);
    // An unknown pool name in an advertisement has its own warning, and is probably a typo for an unadvertised pool.
    let misnames = |a: &Arc<L2Advertisement>| unknown_pools(pools, a).next().is_some();
    let unclear = advertisements.values().any(misnames);
    let selected = move |definition: &&Definition| {
        let is_lent = |range: &AddressRange| ownership.is_lent(range.first, &definition.pool);
        unclear
            || definition.pool.ranges.iter().all(is_lent)
            || advertisements.values().any(|a| a.selects(&definition.pool))
            || bgp.advertisements().any(|a| a.selects(&definition.pool))
    };
    let left = of_their_own.filter(move |definition| !selected(definition));
    left.map(|definition| {
        let text = "no L2Advertisement selects this pool, and no BGPAdvertisement, so no node announces its IPs: add an advertisement, or list \
         the pool in spec.ipAddressPools of an existing one";
        let (kind, key) = definition.object.clone();
        Problem::new(Subject::object_of(kind, key), Cause::Pool { text: text.into() })
    })
}

/// The warnings about pools that select namespaces by label, if there is no Namespace object.
pub(crate) fn without_namespaces(pools: &Pools) -> impl Iterator<Item = Problem> {
    pools.in_force().filter_map(|definition| {
        let selectors = &definition.pool.allocation.as_ref()?.namespace_selectors;
        let i = selectors.iter().position(|selector| !by_name(selector))?;
        let text = "matches nothing, because no Namespace object defines namespace labels: add the Namespaces with their labels, or list their \
         names in spec.serviceAllocation.namespaces";
        let field = format!("spec.serviceAllocation.namespaceSelectors[{i}]");
        Some(about(definition, field, Cause::Pool { text: text.to_owned() }))
    })
}

/// The warning about an advertisement that selects nodes by label, if there is no Node object.
pub(crate) fn without_nodes(advertisement: &L2Advertisement) -> Option<Problem> {
    let unknown = |selector: &LabelSelector| !uses_only_label(selector, HOSTNAME);
    let required = advertisement.node_selectors.iter().position(unknown);
    let mut preferred = advertisement.preferred_nodes.iter();
    let preferred = preferred.position(|p| unknown(&p.preference));
    let field = match (required, preferred) {
        (Some(i), _) => format!("spec.nodeSelectors[{i}]"),
        (None, Some(i)) => format!("spec.preferredNodeSelectors[{i}].preference"),
        (None, None) => return None,
    };
    let text = format!(
        "selects labels that no node has, because no Node object defines node labels: add the Nodes with their labels, or select nodes \
         by {HOSTNAME}"
    );
    let subject = Subject::object_of(Kind::L2Advertisement, advertisement.key.clone());
    Some(Problem::new(subject, Cause::Invalid { text }).field(field))
}

/// A warning for each pool that `advertisement` names but that is missing or rejected.
pub(crate) fn unknown_pools(
    pools: &Pools,
    advertisement: &L2Advertisement,
) -> impl Iterator<Item = Problem> {
    let named = advertisement.pools.iter().enumerate();
    let absent = named.filter(|(_, name)| pools.get(name).is_none());
    absent.map(|(i, name)| {
        let refused = pools.is_refused(name);
        let text = match pools.closest_name(name) {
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

/// The nodes, hosts and other users of IPs in `range`. Network and broadcast addresses are skipped unless the range is a single IP: ranges
/// are often whole subnets, and nobody expects to get those two.
fn owners(range: &AddressRange, ownership: &Ownership) -> impl Iterator<Item = (Place, Owner)> {
    let several = range.first != range.last;
    let is_end = |owner: &Owner| matches!(owner, Owner::Network(_) | Owner::Broadcast(_));
    let owners = ownership.within(range);
    owners.filter(move |(_, owner)| !(several && is_end(owner)))
}

fn warning(definition: &Definition, ownership: &Ownership) -> Option<Problem> {
    let ranges = definition.pool.ranges.iter();
    let ranges = ranges.filter(|range| !ownership.is_lent(range.first, &definition.pool));
    let mut all =
        ranges.flat_map(|range| owners(range, ownership).map(move |owner| (range, owner)));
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
    (number > 0).then(|| about(definition, definition.field.clone(), cause))
}

fn about(definition: &Definition, field: String, cause: Cause) -> Problem {
    let (kind, key) = definition.object.clone();
    let problem = Problem::new(Subject::object_of(kind, key), cause);
    problem.field(field).so(Consequence::Partial)
}
