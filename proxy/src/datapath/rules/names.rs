//! Names of the sets, maps and chains that elements refer to.

use ferrolb_api::Family;

/// Functions that give the name for a family.
macro_rules! names {
    ($($(#[$doc:meta])* $vis:vis $name:ident = $v4:literal, $v6:literal;)*) => {
        $($(#[$doc])* $vis const fn $name(family: Family) -> &'static str {
            match family { Family::V4 => $v4, Family::V6 => $v6 }
        })*
    };
}

pub(crate) use names;

/// Names of the sets and maps, by family.
pub mod set {
    use super::Family;

    /// Interfaces through which the traffic of this node's pods arrives, if it is recognised by its interface.
    pub const PODIF: &str = "podif";

    /// Interfaces through which the traffic of other nodes and their pods arrives.
    pub const FARIF: &str = "farif";

    /// The bridges of this node.
    pub(crate) const BRIDGES: &str = "bridges";

    /// The MAC addresses that this node has on its bridges.
    pub(crate) const BRIDGE_MACS: &str = "bridge_macs";

    /// For each port with affinity, the chain that remembers its clients for its timeout.
    pub const TIMEOUT: &str = "timeouts";

    /// Maps a port's number and the number of an endpoint that its all-endpoints server may choose to the mark of their affinity server.
    pub const USABLE_INSIDE: &str = "usable_inside";

    names! {
        /// All Service IPs: ClusterIPs, external and load-balancer addresses.
        pub vip = "vip4", "vip6";
        /// Node ports for TCP, whose connections are counted.
        pub nodeport = "nodeport4", "nodeport6";
        /// Ranges of the ClusterIPs.
        pub svccidr = "svccidr4", "svccidr6";
        /// Sources that count as pods of this cluster.
        pub localsrc = "localsrc4", "localsrc6";
        /// The sources in `localsrc` that may be pods of this node.
        pub nodesrc = "nodesrc4", "nodesrc6";
        /// Sources that are not masqueraded on their way to a ClusterIP.
        pub clusrc = "clusrc4", "clusrc6";
        /// Every virtual server. With IPVS, each maps to its class: the verdict for new connections.
        pub svc = "svc4", "svc6";
        /// Firewall mark of every virtual server under a Local policy.
        pub mark = "mark4", "mark6";
        /// Virtual servers with loadBalancerSourceRanges.
        pub lbsrc = "lbsrc4", "lbsrc6";
        /// The source CIDRs that each virtual server's `loadBalancerSourceRanges` allow.
        pub lballow = "lballow4", "lballow6";
        /// Masquerade class by original destination.
        pub masq = "masq4", "masq6";
        /// Endpoints of this node, each paired with itself.
        pub hairpin = "hairpin4", "hairpin6";
        /// Pod ranges on one bridge, each paired with itself.
        pub l2pod = "l2pod4", "l2pod6";
        /// The number of the port that a virtual server with affinity belongs to.
        pub sticky = "sticky4", "sticky6";
        /// The number of every endpoint of a port with affinity.
        pub endpoint = "endpoint4", "endpoint6";
        /// Maps a virtual server with affinity and the number of an endpoint that it may choose to the mark of their affinity server.
        pub usable = "usable4", "usable6";
        /// The mark of every affinity server of a real server, for debugging and for the next start. No rule reads it.
        pub affinity_server = "twin4", "twin6";
        /// Like `affinity_server`, for the all-endpoints (fwmark) servers.
        pub affinity_server_inside = "twin_inside4", "twin_inside6";
        /// Each virtual server with affinity, paired with its number within the port.
        pub home = "home4", "home6";
        /// Maps a port with affinity, one of its IPs and an endpoint to the endpoint's number combined with the IP's number.
        pub choice = "choice4", "choice6";
        /// Every endpoint of a port with affinity, paired with its number.
        pub reached = "reached4", "reached6";
        /// The remembered endpoint of each client of each port with affinity. Rules fill this map.
        pub clients = "clients4", "clients6";
        /// Counts new connections to each virtual server, before third-party packet filters. Rules fill this set.
        pub(crate) attempts = "attempts4", "attempts6";
        /// Counts new connections to each virtual server that passed third-party packet filters. Rules fill this set.
        pub(crate) passed = "passed4", "passed6";
    }

    // The names in the kernel, and the comments of its rules, say "twin". A restart adopts the sets by these names.
    #[doc(hidden)]
    pub use crate::compat::aliases::{twin, twin_inside};
}

/// Names of the chains that count.
pub mod count {
    use super::Family;

    names! {
        /// Counts new connections before third-party packet filters.
        pub reached = "reached4", "reached6";
        /// Counts new connections after third-party packet filters.
        pub passed = "passed4", "passed6";
    }

    /// The base chain of the IPVS datapath before third-party packet filters.
    pub const REACHED: &str = "keep_prerouting";
    /// The base chain of the IPVS datapath after the filters of INPUT, before IPVS.
    pub const PASSED: &str = "input";
    /// The chain that counts the clients with affinity that did not fit in the map.
    pub const CROWDED: &str = "learn";
    /// The chain that counts the connections with affinity that have a third-party conntrack mark.
    pub const MARKED: &str = "recall_marked";
}

/// Names of the chains that elements refer to.
pub mod class {
    use super::Family;

    /// No endpoints on any node: refuse new connections.
    pub const REJECT: &str = "svc_reject";
    /// Endpoints on other nodes only: drop new connections.
    pub const DROP: &str = "svc_drop";

    /// Masquerade this connection.
    pub(crate) const MASQ: &str = "masq_do";

    /// Applies session affinity to packets for the all-endpoints (fwmark) server.
    pub(crate) const RECALL_INSIDE: &str = "recall_inside";

    names! {
        /// This node and its pods reach all endpoints; other clients reach those of this node.
        pub int_mark = "int_mark4", "int_mark6";
        /// Like [`int_mark`], but this node has no endpoint: new connections of other clients are dropped.
        pub int_only = "int_only4", "int_only6";
        /// Masquerade everybody.
        pub masq_all = "masq_all4", "masq_all6";
        /// Masquerade sources outside the cluster, and hairpins.
        pub masq_off = "masq_off4", "masq_off6";
        /// Masquerade the node itself, and hairpins.
        pub masq_node = "masq_node4", "masq_node6";
        /// Masquerade the node itself, pods of other nodes on their way to endpoints of other nodes, and hairpins.
        pub masq_far = "masq_far4", "masq_far6";
        pub(crate) set_mark = "set_mark4", "set_mark6";
        pub(crate) masq_hair = "masq_hair4", "masq_hair6";
    }
}
