//! Names of the nftables sets, maps and chains that elements refer to.

use ferrolb_api::Family;

/// Defines functions that return an nftables set or chain name for an IP family.
macro_rules! names {
    ($($(#[$doc:meta])* $vis:vis $name:ident = $v4:literal, $v6:literal;)*) => {
        $($(#[$doc])* $vis const fn $name(family: Family) -> &'static str {
            match family { Family::V4 => $v4, Family::V6 => $v6 }
        })*
    };
}

pub(crate) use names;

/// Names of the nftables sets and maps, by IP family.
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

    /// Maps each Service port with session affinity to the chain that remembers a client for the port's affinity timeout.
    pub const TIMEOUT: &str = "timeouts";

    /// Maps a Service port ID and an endpoint ID to the firewall mark that pins an in-cluster client to that endpoint, for session affinity
    /// with `externalTrafficPolicy: Local`.
    pub const USABLE_INSIDE: &str = "usable_inside";

    names! {
        /// All Service IPs: ClusterIPs, external and load-balancer addresses.
        pub vip = "vip4", "vip6";
        /// With IPVS, the ClusterIPs on which a node-local DNS cache listens.
        pub(crate) cached = "cached4", "cached6";
        /// The TCP and UDP NodePorts, whose connections are counted.
        pub nodeport = "nodeport4", "nodeport6";
        /// Ranges of the ClusterIPs.
        pub svccidr = "svccidr4", "svccidr6";
        /// Source CIDRs that count as pods of this cluster.
        pub localsrc = "localsrc4", "localsrc6";
        /// The set of pod CIDRs that may contain pods of this node.
        pub nodesrc = "nodesrc4", "nodesrc6";
        /// Source CIDRs that are not masqueraded on their way to a ClusterIP.
        pub clusrc = "clusrc4", "clusrc6";
        /// Every virtual server. With IPVS, each maps to its class: the verdict for new connections.
        pub svc = "svc4", "svc6";
        /// Firewall mark of every virtual server with `externalTrafficPolicy: Local`.
        pub mark = "mark4", "mark6";
        /// Virtual servers with loadBalancerSourceRanges.
        pub lbsrc = "lbsrc4", "lbsrc6";
        /// The source CIDRs that each virtual server's `loadBalancerSourceRanges` allow.
        pub lballow = "lballow4", "lballow6";
        /// With IPVS, maps an original destination to its SNAT chain. With nftables, the virtual servers that masquerade all clients.
        pub masq = "masq4", "masq6";
        /// Local endpoint IPs, each paired with itself, to match hairpin traffic by source and destination.
        pub hairpin = "hairpin4", "hairpin6";
        /// Pod CIDRs on a bridge without `br_netfilter`, each paired with itself, to match traffic within the bridge.
        pub l2pod = "l2pod4", "l2pod6";
        /// Maps a virtual server with session affinity to the ID of its Service port.
        pub sticky = "sticky4", "sticky6";
        /// Maps the ID of a Service port with session affinity and an endpoint to the endpoint's ID.
        pub endpoint = "endpoint4", "endpoint6";
        /// Maps a virtual server and an eligible endpoint's ID to the firewall mark that pins a client to that endpoint.
        pub usable = "usable4", "usable6";
        /// Maps each real server to its session affinity firewall mark, for debugging and for the next start. No rule reads this map.
        pub affinity_server = "twin4", "twin6";
        /// Maps each real server of an all-endpoints fwmark server (`externalTrafficPolicy: Local`) to its session affinity firewall mark.
        pub affinity_server_inside = "twin_inside4", "twin_inside6";
        /// The set of virtual servers with session affinity, each paired with the ID that distinguishes its IP from the
        /// Service's other IPs.
        pub home = "home4", "home6";
        /// Maps a Service port, a Service IP and an endpoint to the value that session affinity stores for a client: a mark that combines
        /// the IDs of that endpoint and that Service IP.
        pub choice = "choice4", "choice6";
        /// Every endpoint of a Service port with session affinity, paired with the endpoint's ID.
        pub reached = "reached4", "reached6";
        /// The remembered endpoint of each client of each port with affinity. Rules fill this map.
        pub clients = "clients4", "clients6";
        /// Counts new connections to each virtual server, before third-party packet filters. Rules fill this set.
        pub(crate) attempts = "attempts4", "attempts6";
        /// Counts new connections to each virtual server that passed third-party packet filters. Rules fill this set.
        pub(crate) passed = "passed4", "passed6";
    }

    // The nftables sets for session affinity's fwmark servers are named "twin". The names must not change, because a
    // restart adopts the sets by name.
    #[doc(hidden)]
    pub use crate::compat::aliases::{twin, twin_inside};
}

/// Names of the nftables chains that count connections and session affinity failures.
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
    /// The chain that counts the clients with affinity that did not fit in the `clients` map.
    pub const CROWDED: &str = "learn";
    /// The chain that counts the connections with affinity that have a third-party conntrack mark.
    pub const MARKED: &str = "recall_marked";
}

/// Names of the nftables chains that verdict maps jump to.
pub mod class {
    use super::Family;

    /// No endpoints on any node: refuse new connections.
    pub const REJECT: &str = "svc_reject";
    /// Endpoints on other nodes only: drop new connections.
    pub const DROP: &str = "svc_drop";

    /// The chain that masquerades a connection.
    pub(crate) const MASQ: &str = "masq_do";

    /// The chain that applies session affinity to this node and its pods, which reach all endpoints despite `externalTrafficPolicy: Local`.
    pub(crate) const RECALL_INSIDE: &str = "recall_inside";

    names! {
        /// The chain for `externalTrafficPolicy: Local`: this node and its pods reach all endpoints, and other clients only local ones.
        pub int_mark = "int_mark4", "int_mark6";
        /// The chain for `externalTrafficPolicy: Local` without local endpoints: serves this node and its pods, and drops other clients.
        pub int_only = "int_only4", "int_only6";
        /// The chain that masquerades all clients.
        pub masq_all = "masq_all4", "masq_all6";
        /// The chain that masquerades clients outside the cluster, and hairpin traffic.
        pub masq_off = "masq_off4", "masq_off6";
        /// The chain that masquerades this node's own connections, and hairpin traffic.
        pub masq_node = "masq_node4", "masq_node6";
        /// The chain that masquerades this node's own connections, those from a remote pod to a remote endpoint, and hairpin traffic.
        pub masq_far = "masq_far4", "masq_far6";
        pub(crate) set_mark = "set_mark4", "set_mark6";
        pub(crate) masq_hair = "masq_hair4", "masq_hair6";
    }
}
