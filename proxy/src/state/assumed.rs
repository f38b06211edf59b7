//! The Service CIDR that is assumed when none is configured. Its unused IPs are rejected only until another use of the range is seen:
//! otherwise a node whose LAN overlaps the range would reject traffic to its own neighbours.

use ferrolb_api::ownership::{Ownership, Place};
use ipnet::IpNet;

/// The ServiceCIDR name under which the default Service CIDR is stored. No real object has an empty name.
const NAME: &str = "";

/// The default Service CIDR that is assumed when none is configured. `None` if one is configured, or the range has another use.
#[derive(Debug, Clone)]
pub(super) struct AssumedRange(Option<IpNet>);

impl AssumedRange {
    pub(super) fn new(range: Option<IpNet>, ownership: &mut Ownership) -> Self {
        ownership.set_service_cidr(NAME, Some(range.as_slice()));
        Self(range)
    }

    pub(super) fn is_active(&self) -> bool {
        self.0.is_some()
    }

    /// Drops the unconfigured default Service CIDR if any IP or range in `places` overlaps it. Returns the dropped range.
    pub(super) fn drop_if_overlapping(
        &mut self,
        mut places: impl Iterator<Item = Place>,
        ownership: &mut Ownership,
    ) -> Option<IpNet> {
        let overlaps = |range: &IpNet, place| match place {
            Place::Address(addr) => range.contains(&addr),
            Place::Range(net) => range.contains(&net) || net.contains(range),
        };
        let range = self
            .0
            .take_if(|range| places.any(|place| overlaps(range, place)))?;
        ownership.set_service_cidr(NAME, None);
        tracing::info!(%range, "the default Service CIDR overlaps other addresses, so traffic to unallocated ClusterIPs is not rejected; set another range with \
         --service-cidr");
        Some(range)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use std::collections::BTreeSet;

    use ferrolb_api::Family;
    use ferrolb_api::change::Change;
    use ferrolb_api::crd::{AddressRange, IpAddressPool};
    use ferrolb_api::object::Object;

    use crate::config::Config;
    use crate::plan::ranges::ranges;
    use crate::state::State;
    use crate::surroundings::Surroundings;
    use crate::testing::{endpoint, ip, proxy_config, served, service, slice, upsert_slice};

    #[test]
    fn unused_addresses_are_refused_until_somebody_else_is_seen_in_the_range() {
        let mut config = Config::new("A", proxy_config());
        config.assumed_service_cidr = "10.96.0.0/16".parse().ok();
        let refuses = |state: &State| !ranges(state, &config, Family::V4).services.is_empty();
        let others: [fn(&mut State); 3] = [
            |state| {
                let mut around = Surroundings::default();
                around
                    .connected
                    .add("10.96.7.1/24".parse().unwrap(), None, None);
                state.see(&around, &BTreeSet::new());
            },
            |state| {
                let (first, last) = (ip("10.96.7.200"), ip("10.96.7.220"));
                let pool = IpAddressPool {
                    ranges: vec![AddressRange { first, last }],
                    ..IpAddressPool::default()
                };
                state.apply(Change::Upsert(Object::IpAddressPool(pool.into())));
            },
            |state| {
                let mut outside = endpoint("a1");
                (outside.address, outside.node) = (ip("10.96.7.5"), None);
                state.apply(upsert_slice(slice(&service("db"), vec![outside])));
            },
        ];
        for other in others {
            let mut state = State::new(&config);
            assert!(state.must_look());
            let mut web = service("web");
            web.cluster_ips = vec![ip("10.96.0.2")];
            served(&web, &["a1"])
                .into_iter()
                .for_each(|change| state.apply(change));
            state.take_dirty();
            assert!(refuses(&state));
            other(&mut state);
            assert!(!refuses(&state) && state.take_dirty().globals);
        }
    }
}
