//! The tables of `iptables-legacy`. Netlink shows nothing of them, so only their names are known.

use super::StrictChain;
use super::rule::HookPoint;

/// The files that list them while their modules are loaded, by family.
const NAMES: [(&str, &str); 2] = [
    ("ip", "/proc/net/ip_tables_names"),
    ("ip6", "/proc/net/ip6_tables_names"),
];

/// The families that have a table of this name.
fn families(table: &str) -> impl Iterator<Item = &'static str> {
    let has = move |path: &str| {
        std::fs::read_to_string(path).is_ok_and(|t| t.lines().any(|l| l == table))
    };
    let found = NAMES.into_iter().filter(move |(_, path)| has(path));
    found.map(|(family, _)| family)
}

/// Whether there may be rules that translate addresses, as those of kube-proxy do.
pub(super) fn translates() -> bool {
    families("nat").next().is_some()
}

/// The chains that may drop packets.
pub(super) fn filters() -> impl Iterator<Item = StrictChain> {
    let chains = [
        ("INPUT", HookPoint::Input),
        ("FORWARD", HookPoint::Forward),
        ("OUTPUT", HookPoint::Output),
    ];
    families("filter").flat_map(move |family| {
        chains.map(|(chain, hook)| StrictChain {
            family,
            table: "filter".to_owned(),
            chain: chain.to_owned(),
            hook,
            legacy: true,
        })
    })
}
