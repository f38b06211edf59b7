//! Reports how full the conntrack table and the DSR flow record sets are.

use ferrolb_api::problem::{Problem, kinds};

use crate::meter::Meter;
use crate::snapshot::proxy_problem;

/// The usage ratio above which a table is reported as nearly full. The shipped alert has the same threshold.
const MAX_USAGE: f64 = 0.9;

#[derive(Debug, Clone, Copy)]
pub(super) enum Table {
    Conntrack,
    /// The fullest of the sets in which direct forwarding records flows.
    DirectRecords,
}

/// Sets the usage metric of a connection table, and returns a problem if it is nearly full. A limit of 0 means unlimited.
pub(super) fn report(table: Table, (entries, limit): (u32, u32), meter: &Meter) -> Option<Problem> {
    let usage = if limit == 0 {
        0.0
    } else {
        f64::from(entries) / f64::from(limit)
    };
    let (label, name, advice) = match table {
        Table::Conntrack => (
            "conntrack",
            "the conntrack table",
            "the kernel drops new connections. Raise conntrack.min in the KubeProxyConfiguration, or the sysctl \
             net.netfilter.nf_conntrack_max",
        ),
        Table::DirectRecords => (
            "direct",
            "a set in which direct forwarding records connections",
            "further connections break if their Service's pods change. Run those pods on more nodes",
        ),
    };
    meter.table_usage(label, usage);
    (usage > MAX_USAGE).then(|| {
        proxy_problem(
            kinds::TABLE_NEARLY_FULL,
            &format!("{name} is nearly full. At its limit of {limit} entries, {advice}"),
        )
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use prometheus_client::registry::Registry;

    use super::*;

    #[test]
    fn a_table_is_a_problem_above_nine_tenths_of_its_limit() {
        let (meter, mut registry) = (Meter::default(), Registry::default());
        meter.register(&mut registry);
        for (usage, metric, is_problem) in [
            ((90, 100), "0.9", false),
            ((91, 100), "0.91", true),
            ((5, 0), "0.0", false),
        ] {
            assert_eq!(
                report(Table::Conntrack, usage, &meter).is_some(),
                is_problem
            );
            let mut text = String::new();
            prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
            assert!(
                text.contains(&format!(
                    "ferrolb_proxy_table_usage_ratio{{table=\"conntrack\"}} {metric}\n"
                )),
                "{text}"
            );
        }
    }
}
