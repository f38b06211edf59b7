//! Shows in the status of each IPAddressPool how many of its addresses are assigned and available, as MetalLB's controller does.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use serde::Serialize;

use crate::allocator::{Allocator, Count, Quota, Usage};
use crate::state::State;

/// The maximum length of each list in a pool's status.
const MAX_LIST_ENTRIES: usize = 4096;

/// The `status` of an IPAddressPool. Counts saturate at `i64::MAX`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PoolStatus {
    /// The number of IPv4 addresses assigned to Services.
    #[serde(rename = "assignedIPv4")]
    pub assigned_v4: i64,
    /// The number of IPv6 addresses assigned to Services.
    #[serde(rename = "assignedIPv6")]
    pub assigned_v6: i64,
    /// The number of IPv4 addresses still available.
    #[serde(rename = "availableIPv4")]
    pub available_v4: i64,
    /// The number of IPv6 addresses still available.
    #[serde(rename = "availableIPv6")]
    pub available_v6: i64,
    /// The first few pool IPs that cannot be assigned, each with a description of the node, host or other user that has it.
    pub withheld: Option<Vec<String>>,
    /// The quota usage of each namespace, if the pool has quotas.
    pub quotas: Option<Vec<Quota>>,
    /// The assigned and recently released ranges, if the pool has a reuse delay. The next leader restores the delay from them.
    #[serde(rename = "recentlyUsed")]
    pub recently_used: Option<Vec<String>>,
}

impl PoolStatus {
    /// The counts that MetalLB also reports: assigned IPv4 and IPv6, then available IPv4 and IPv6.
    pub fn counts(&self) -> [i64; 4] {
        [
            self.assigned_v4,
            self.assigned_v6,
            self.available_v4,
            self.available_v6,
        ]
    }
}

impl From<&Usage> for PoolStatus {
    fn from(usage: &Usage) -> Self {
        let number = |n: u128| i64::try_from(n).unwrap_or(i64::MAX);
        let free = |of: &Count| number(of.total.saturating_sub(of.in_use));
        Self {
            assigned_v4: number(usage.v4.in_use),
            assigned_v6: number(usage.v6.in_use),
            available_v4: free(&usage.v4),
            available_v6: free(&usage.v6),
            withheld: None,
            quotas: None,
            recently_used: None,
        }
    }
}

/// The desired status of each active IPAddressPool. Includes the creation time, because a recreated pool has lost its status.
pub(super) type Statuses = BTreeMap<ObjectKey, (Option<i64>, PoolStatus)>;

/// Computes the pool statuses from `usage`. Pools from MetalLB's legacy ConfigMap have no status.
pub(super) fn statuses(
    state: &State,
    usage: &BTreeMap<String, Usage>,
    allocator: &Allocator,
) -> Statuses {
    let pools = state.pools();
    let shown = pools.of_objects().filter_map(|(object, name)| {
        let pool = pools.get(name)?;
        let used = allocator.recently_used(pool).into_iter();
        let owned = state.owned_in(name).map_or(&[][..], |(owned, _)| owned);
        let status = PoolStatus {
            withheld: listed(owned.iter().map(ToString::to_string)),
            quotas: listed(allocator.quotas(pool).into_iter()),
            recently_used: listed(used.map(|range| range.to_string())),
            ..usage.get(name)?.into()
        };
        Some((object.clone(), (pool.created, status)))
    });
    shown.collect()
}

/// Collects a size-limited status list. An empty list becomes `None`, which removes the field.
fn listed<T>(entries: impl Iterator<Item = T>) -> Option<Vec<T>> {
    Some(entries.take(MAX_LIST_ENTRIES).collect::<Vec<T>>()).filter(|list| !list.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_is_too_large_for_the_api_is_cut_off() {
        let usage = Usage {
            v4: Count {
                total: 254,
                in_use: 4,
            },
            v6: Count {
                total: 1 << 64,
                in_use: 1,
            },
        };
        let text = serde_json::to_string(&PoolStatus::from(&usage));
        let expected = format!(
            r#"{{"assignedIPv4":4,"assignedIPv6":1,"availableIPv4":250,"availableIPv6":{},"withheld":null,"quotas":null,"recentlyUsed":null}}"#,
            i64::MAX
        );
        assert_eq!(text.ok(), Some(expected));
    }
}
