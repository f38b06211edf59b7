//! The names that kube-proxy gives to its chains and IP sets (`pkg/proxy/iptables`, `pkg/proxy/ipvs`, Kubernetes 1.36).
//!
//! Other names that begin with `KUBE-` belong to the kubelet, to CNIs and to network policies.

const CHAINS: [&str; 13] = [
    "KUBE-EXTERNAL-SERVICES",
    "KUBE-FORWARD",
    "KUBE-IPVS-FILTER",
    "KUBE-IPVS-OUT-FILTER",
    "KUBE-LOAD-BALANCER",
    "KUBE-MARK-MASQ",
    "KUBE-NODE-PORT",
    "KUBE-NODEPORTS",
    "KUBE-POSTROUTING",
    "KUBE-PROXY-CANARY",
    "KUBE-PROXY-FIREWALL",
    "KUBE-SERVICES",
    "KUBE-SOURCE-RANGES-FIREWALL",
];

/// The name prefixes of per-Service and per-endpoint chains. A hash follows each prefix.
const CHAINS_OF_SERVICES: [&str; 6] = [
    "KUBE-EXT-",
    "KUBE-FW-",
    "KUBE-SEP-",
    "KUBE-SVC-",
    "KUBE-SVL-",
    "KUBE-XLB-",
];

/// The names of kube-proxy's IPv4 IP sets. The IPv6 names begin with `KUBE-6-`.
const SETS: [&str; 17] = [
    "KUBE-CLUSTER-IP",
    "KUBE-EXTERNAL-IP",
    "KUBE-EXTERNAL-IP-LOCAL",
    "KUBE-HEALTH-CHECK-NODE-PORT",
    "KUBE-IPVS-IPS",
    "KUBE-LOAD-BALANCER",
    "KUBE-LOAD-BALANCER-FW",
    "KUBE-LOAD-BALANCER-LOCAL",
    "KUBE-LOAD-BALANCER-SOURCE-CIDR",
    "KUBE-LOAD-BALANCER-SOURCE-IP",
    "KUBE-LOOP-BACK",
    "KUBE-NODE-PORT-LOCAL-SCTP-HASH",
    "KUBE-NODE-PORT-LOCAL-TCP",
    "KUBE-NODE-PORT-LOCAL-UDP",
    "KUBE-NODE-PORT-SCTP-HASH",
    "KUBE-NODE-PORT-TCP",
    "KUBE-NODE-PORT-UDP",
];

/// kube-proxy's chain that marks packets for SNAT. The `MASQUERADE` chain then translates the marked packets.
pub(super) const MARK: &str = "KUBE-MARK-MASQ";
pub(super) const MASQUERADE: &str = "KUBE-POSTROUTING";

/// A chain that only kube-proxy's ipvs mode has.
pub(super) const OF_IPVS_MODE: &str = "KUBE-LOAD-BALANCER";

/// The table that kube-proxy's nftables mode creates in each IP family.
pub(super) const TABLE: &str = "kube-proxy";

/// A short chain in kube-proxy's nftables table, which kube-proxy rewrites at every start.
pub(super) const MASQUERADE_IN_TABLE: &str = "masquerading";

pub(super) fn is_chain(name: &str) -> bool {
    CHAINS.contains(&name) || prefix_for_services(name).is_some()
}

/// The prefix of `name`, if it names a per-Service or per-endpoint chain.
pub(super) fn prefix_for_services(name: &str) -> Option<&'static str> {
    let mut prefixes = CHAINS_OF_SERVICES.into_iter();
    prefixes.find(|prefix| name.starts_with(prefix))
}

/// The longest name of an IP set. kube-proxy cuts longer ones.
const MAX_SET_NAME_BYTES: usize = 31;

pub(super) fn is_set(name: &str) -> bool {
    let for_ipv6 = |set: &&str| {
        let rest = set.strip_prefix("KUBE-").unwrap_or(set);
        let mut named = format!("KUBE-6-{rest}");
        named.truncate(MAX_SET_NAME_BYTES);
        named == name
    };
    SETS.contains(&name) || SETS.iter().any(for_ipv6)
}

/// Whether `KUBE-POSTROUTING` uses this IP set.
pub(super) fn is_set_of_masquerading(name: &str) -> bool {
    matches!(name, "KUBE-LOOP-BACK" | "KUBE-6-LOOP-BACK")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_the_kubelet_and_of_others_are_not_kube_proxys() {
        for (name, expected) in [
            ("KUBE-SERVICES", true),
            ("KUBE-SVC-ERIFXISQEP7F7OF4", true),
            ("KUBE-FIREWALL", false),
            ("KUBE-KUBELET-CANARY", false),
            ("KUBE-MARK-DROP", false),
            // These chains belong to kube-router.
            ("KUBE-ROUTER-INPUT", false),
            ("KUBE-POD-FW-ERIFXISQEP7F7OF4", false),
            ("KUBE-NWPLCY-ERIFXISQEP7F7OF4", false),
            ("PREROUTING", false),
        ] {
            assert_eq!(is_chain(name), expected, "{name}");
        }
        for (name, expected) in [
            ("KUBE-CLUSTER-IP", true),
            ("KUBE-6-CLUSTER-IP", true),
            ("KUBE-6-LOAD-BALANCER-SOURCE-CID", true),
            ("KUBE-6-NODE-PORT-LOCAL-SCTP-HAS", true),
            ("KUBE-DST-VBH27M7NWLDOZIE", false),
            ("KUBE-6-", false),
            ("cali40all-ipam-pools", false),
        ] {
            assert_eq!(is_set(name), expected, "{name}");
        }
    }
}
