//! Services with the same sharing key get one IP, in any order of creation and deletion.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;
use ferrolb_api::view::service::DualStack;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::allocator::Allocator;
use crate::assignment::Assignments;
use crate::testing::*;

/// The sharing key, the port and the only IP family of a Service. Without a family, the Service is dual-stack.
type Spec = (Option<u8>, u16, Option<Family>);

fn spec() -> impl Strategy<Value = Spec> {
    let families = vec![Some(Family::V4), Some(Family::V6), None];
    let sharing_key = prop::option::weighted(0.7, 0u8..2);
    (sharing_key, 50u16..55, prop::sample::select(families))
}

fn build(name: &str, (sharing_key, port, family): Spec) -> Builder {
    let mut new = service(name).port(Protocol::Udp, port);
    if let Some(sharing_key) = sharing_key {
        new = new.shares(&sharing_key.to_string());
    }
    match family {
        Some(family) => new.family(family),
        None => new.dual(DualStack::Require),
    }
}

/// The most IPs that a new Service can share with `holders`, found by trying every IP. `None` if no pool can serve the Service.
fn most_shared(pools: &[Vec<IpAddr>], holders: &[(IpAddr, Spec)], new: Spec) -> Option<usize> {
    let shared = |ip: &IpAddr| {
        let mut others = holders.iter().filter(|(held, _)| held == ip).peekable();
        let count = usize::from(others.peek().is_some());
        others
            .all(|(_, other)| new.0.is_some() && other.0 == new.0 && other.1 != new.1)
            .then_some(count)
    };
    let families = new.2.map_or(Family::ALL.to_vec(), |family| vec![family]);
    let of_pool = |pool: &Vec<IpAddr>| -> Option<usize> {
        let best = |family: &Family| {
            let all = pool.iter().filter(|ip| Family::of(**ip) == *family);
            all.filter_map(shared).max()
        };
        families.iter().map(best).sum()
    };
    pools.iter().filter_map(of_pool).max()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(53), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn services_with_one_sharing_key_share_an_ip_whenever_they_can(
        steps in prop::collection::vec((0u8..10, spec(), prop::bool::weighted(0.1)), 1..40),
    ) {
        let pools = ["10.0.0.1,10.0.0.2,1::1,1::2", "10.0.1.1,10.0.1.2,2::1"].map(ips);
        let mut state = state("", [
            put_pool(pool("p", "10.0.0.1-10.0.0.2,1::1-1::2")),
            put_pool(pool("q", "10.0.1.1-10.0.1.2,2::1/128")),
        ]);
        let mut allocator = Allocator::new(Assignments::new());
        let mut services = BTreeMap::new();
        for (number, spec, restarts) in steps {
            let name = format!("dns/s{number}");
            if services.remove(&key(&name)).is_some() {
                state.apply(&drop_service(&name));
            } else {
                services.insert(key(&name), spec);
                state.apply(&put(build(&name, spec)));
            }
            let before = allocator.assignments().clone();
            if restarts {
                allocator = Allocator::new(before.clone());
            }
            let dirty = state.take_dirty();
            allocator.decide(&state, &dirty);

            let (old, new): (Vec<_>, Vec<_>) = services.iter().partition(|(key, _)| before.contains_key(*key));
            let mut holders: Vec<(IpAddr, Spec)> = Vec::new();
            for (key, spec) in old.into_iter().chain(new) {
                let given = allocator.assignments().get(key).map(|given| &given.addresses);
                if let Some(had) = before.get(key) {
                    prop_assert_eq!(given, Some(&had.addresses), "{} keeps its IPs", key);
                } else {
                    let is_shared = |ip: &&IpAddr| holders.iter().any(|(held, _)| held == *ip);
                    let shared = given.map(|all| all.iter().filter(is_shared).count());
                    prop_assert_eq!(shared, most_shared(&pools, &holders, *spec), "{} got {:?}", key, given);
                }
                holders.extend(given.into_iter().flatten().map(|ip| (*ip, *spec)));
            }
        }
    }
}
