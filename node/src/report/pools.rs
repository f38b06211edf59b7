//! Pool usage for the status. Pure.

use ferrolb_api::Family;
use ferrolb_controller::{Allocator, State};

use super::model::PoolUsage;

/// One usage entry per pool and IP family, sorted by pool name.
pub(crate) fn usage(state: &State, allocator: &Allocator) -> Vec<PoolUsage> {
    let number = |n: u128| u64::try_from(n).unwrap_or(u64::MAX);
    let mut all = Vec::new();
    for (name, usage) in allocator.usage(state) {
        let ranges = state.pools().get(&name).map_or(&[][..], |p| &p.ranges);
        for (family, count) in [(Family::V4, usage.v4), (Family::V6, usage.v6)] {
            if ranges.iter().any(|range| Family::of(range.first) == family) {
                all.push(PoolUsage {
                    name: name.clone(),
                    family: family.to_string(),
                    assigned: number(count.in_use),
                    available: number(count.total.saturating_sub(count.in_use)),
                });
            }
        }
    }
    all
}
