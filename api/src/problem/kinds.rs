//! The kinds of problem that ferrolb reports about itself: the words for [`Cause::reported`](super::Cause::reported). Internal.
//!
//! The kinds are strings, not an enum, because the CLI must also show kinds from a newer agent. A test compares this
//! list with docs/reference.md.

// Agent and controller

/// A node cannot save its IP assignments to disk, so it takes no part in new assignments.
pub const CANNOT_SAVE: &str = "CannotSave";
/// Another member node's manifests differ from this node's.
pub const MANIFESTS_DIFFER: &str = "ManifestsDiffer";
/// No controller is active, so no Service gets a load-balancer IP.
pub const NO_CONTROLLER: &str = "NoController";
/// An option or a field has no effect in this set-up.
pub const NO_EFFECT: &str = "NoEffect";
/// A port for health checks cannot be opened.
pub const NO_HEALTH_PORT: &str = "NoHealthPort";
/// The shared key that authenticates agents to each other is missing or unreadable.
pub const NO_KEY: &str = "NoKey";
/// The port for metrics cannot be opened.
pub const NO_METRICS_PORT: &str = "NoMetricsPort";
/// The node has no service proxy, or will have none after a boot.
pub const NO_PROXY: &str = "NoProxy";
/// Endpoints fail their readiness probes, or there are too many probes to run.
pub const PROBE_FAILED: &str = "ProbeFailed";
/// ferrolb's old rules precede those of another proxy, and cannot be removed.
pub const STALE_RULES: &str = "StaleRules";
/// The agent or the controller has not read all objects yet.
pub const WAITS: &str = "Waits";

// Members

/// The node receives no messages from any other agent.
pub const ALONE: &str = "Alone";
/// The node receives no messages from some live agents.
pub const APART: &str = "Apart";
/// The node receives nothing from the network.
pub const DEAF: &str = "Deaf";
/// Agent-to-agent datagrams from an IP are rejected, for example for a wrong key.
pub const DROPPED: &str = "Dropped";
/// Another agent sent an impossibly high protocol counter, such as an epoch or round number.
pub const LEAP: &str = "Leap";
/// Some live agents receive no messages from this node.
pub const MISSED: &str = "Missed";
/// No other agent receives this node's messages.
pub const MUTE: &str = "Mute";
/// The interface to the other members is down.
pub const NO_CARRIER: &str = "NoCarrier";
/// The node IP for agent-to-agent traffic is unknown.
pub const NO_MEMBER_ADDRESS: &str = "NoMemberAddress";
/// The UDP port for agent-to-agent traffic cannot be opened.
pub const NO_MEMBER_PORT: &str = "NoMemberPort";
/// The node cannot ping other nodes whose agents are unavailable.
pub const NO_PING: &str = "NoPing";
/// Some agents still authenticate with the previous shared key.
pub const OLD_KEY: &str = "OldKey";
/// Several member nodes have the same node IP.
pub const ONE_ADDRESS: &str = "OneAddress";
/// Some agents listen in a different IP family than this agent.
pub const OTHER_FAMILY: &str = "OtherFamily";
/// The agent often stalls, so a failover from its node takes longer.
pub const SLOW: &str = "Slow";
/// The node's external service proxy, such as kube-proxy, is not serving.
pub const UNSERVED: &str = "Unserved";

// Layer 2

/// A VIP is configured on an interface, so the kernel answers ARP or NDP for the VIP.
pub const CARRIED: &str = "Carried";
/// Another LAN host claims an announced VIP.
pub const CONFLICT: &str = "Conflict";
/// An interface reaches fewer hosts on its LAN than other member nodes do.
pub const CUT_OFF: &str = "CutOff";
/// The kernel answers ARP for addresses that another proxy has added.
pub const KERNEL_ANSWERS: &str = "KernelAnswers";
/// ARP and neighbour discovery cannot be answered on an interface.
pub const NO_ARP: &str = "NoArp";
/// Other member nodes no longer respond on a LAN, and either they or this node may be disconnected.
pub const SPLIT_LAN: &str = "SplitLan";

// BGP

/// BFD cannot start, or the peer does not answer it.
pub const BFD_UNAVAILABLE: &str = "BFDUnavailable";
/// A BGP peer gets no routes of one IP family.
pub const BGP_FAMILY_MISSING: &str = "BGPFamilyMissing";
/// The BGP session with a peer is not established.
pub const BGP_SESSION_DOWN: &str = "BGPSessionDown";
/// A node or the controller reports that it cannot read, write or use an object.
pub const INVALID: &str = "Invalid";
/// The agent started with an unusable BGP peer or advertisement, and stays unready.
pub const NOT_READY: &str = "NotReady";

// Proxy

/// Something has changed a kernel setting that the proxy needs.
pub const CHANGED_SETTING: &str = "ChangedSetting";
/// br_netfilter drops traffic that enters and leaves through the LAN's bridge.
pub const FILTERED_BRIDGE: &str = "FilteredBridge";
/// A firewall drops traffic to node ports.
pub const FILTERED_NODE_PORTS: &str = "FilteredNodePorts";
/// Something removed or replaced a part of the datapath, which ferrolb restores.
pub const FLUSHED: &str = "Flushed";
/// The kernel rejected a datapath change, which the agent will retry.
pub const KERNEL_REFUSES: &str = "KernelRefuses";
/// kube-proxy runs alongside ferrolb's proxy.
pub const KUBE_PROXY_RUNS: &str = "KubeProxyRuns";
/// Old rules of kube-proxy are still in the kernel.
pub const LEFT_BY_KUBE_PROXY: &str = "LeftByKubeProxy";
/// Session affinity does not hold across all addresses of a Service.
pub const LOOSE_AFFINITY: &str = "LooseAffinity";
/// New connections to a Service are failing.
pub const LOST_CONNECTIONS: &str = "LostConnections";
/// Another program sets conntrack marks, so session affinity applies separately to each of a Service's IPs.
pub const MARKED_CONNECTIONS: &str = "MarkedConnections";
/// A NodePort cannot be opened on localhost.
pub const NO_LOCALHOST_PORT: &str = "NoLocalhostPort";
/// All firewall marks for externalTrafficPolicy Local are in use.
pub const NO_MARKS: &str = "NoMarks";
/// The kernel or the datapath lacks the requested scheduler.
pub const NO_SCHEDULER: &str = "NoScheduler";
/// A firewall drops traffic of Services.
pub const PACKET_FILTER: &str = "PacketFilter";
/// A kernel table that grows with connections, such as conntrack, is nearly full.
pub const TABLE_NEARLY_FULL: &str = "TableNearlyFull";
/// A Service exceeds a node's limit on endpoints or on reported problems, or a Lease has no room for more problems.
pub const TOO_MANY: &str = "TooMany";
/// The table for session affinity overflowed, and clients were forgotten.
pub const TOO_MANY_CLIENTS: &str = "TooManyClients";
/// Without br_netfilter, pods get no answer from endpoints on their own bridge.
pub const UNFILTERED_BRIDGE: &str = "UnfilteredBridge";
/// The requested scheduler does not exist.
pub const UNKNOWN_SCHEDULER: &str = "UnknownScheduler";
/// All endpoints of a Service are on unreachable nodes.
pub const UNREACHABLE_ENDPOINTS: &str = "UnreachableEndpoints";
/// A node cannot be reached, so its endpoints are excluded from load balancing.
pub const UNREACHABLE_NODE: &str = "UnreachableNode";
/// The scheduler ignores the endpoints' weights.
pub const UNUSED_WEIGHTS: &str = "UnusedWeights";

// Direct forwarding

/// Direct forwarding to some endpoints fails, so they get no clients.
pub const DIRECT_PATH_FAILED: &str = "DirectPathFailed";
/// The kernel lacks the modules for direct forwarding.
pub const NO_DIRECT_FORWARDING: &str = "NoDirectForwarding";
/// Too few endpoints can take direct forwarding, so NAT is used.
pub const NO_DIRECT_TARGET: &str = "NoDirectTarget";
/// Direct forwarding has reached its limit on distinct sets of target nodes.
pub const TOO_MANY_DIRECT_GROUPS: &str = "TooManyDirectGroups";

// Control plane

/// A member's API server is down or not ready.
pub const API_SERVER_UNREADY: &str = "ApiServerUnready";
/// This node cannot hold the control-plane VIP.
pub const CANNOT_HOLD: &str = "CannotHold";
