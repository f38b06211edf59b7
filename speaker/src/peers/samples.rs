//! Chooses the few pods of each node that are pinged. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::state::State;

const MAX_SAMPLES: usize = 4;

/// Adds a pod to the few that are pinged on its node. They cover as many namespaces as possible, so that one NetworkPolicy does not hide
/// them all.
fn offer<'a>(samples: &mut Vec<(IpAddr, &'a str)>, pod: IpAddr, namespace: &'a str) {
    if samples.iter().all(|(other, _)| *other != pod) {
        samples.push((pod, namespace));
    }
    if samples.len() > MAX_SAMPLES {
        let count = |namespace| samples.iter().filter(|(_, n)| *n == namespace).count();
        let surplus = samples
            .iter()
            .rposition(|(_, namespace)| count(*namespace) > 1);
        samples.remove(surplus.unwrap_or(MAX_SAMPLES));
    }
}

/// Returns the IPs of some ready pods on the pod network, by node name.
pub(super) fn choose(state: &State) -> BTreeMap<String, Vec<IpAddr>> {
    let mut all = BTreeMap::<&str, Vec<_>>::new();
    for slice in state.slices().all() {
        for endpoint in slice.endpoints.iter().filter(|endpoint| endpoint.ready) {
            if let Some(node) = endpoint.node.as_deref()
                && !state.is_of_a_node(endpoint.address)
            {
                let samples = all.entry(node).or_default();
                offer(samples, endpoint.address, slice.service.namespace());
            }
        }
    }
    all.into_iter()
        .map(|(node, samples)| (node.to_owned(), samples.iter().map(|(ip, _)| *ip).collect()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_namespace_does_not_take_all_places() {
        let pod = |n| IpAddr::from([10, 244, 1, n]);
        let mut samples = Vec::new();
        for (n, namespace) in (1..).zip(["a", "a", "a", "a", "a", "b", "c"]) {
            offer(&mut samples, pod(n), namespace);
        }
        assert_eq!(
            samples,
            [(pod(1), "a"), (pod(2), "a"), (pod(6), "b"), (pod(7), "c")]
        );
    }
}
