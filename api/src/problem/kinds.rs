//! The kinds of problem that ferrolb reports about itself: the words for [`Cause::reported`](super::Cause::reported). Internal.
//!
//! The kinds are strings, not an enum, because the CLI must also show kinds from a newer agent. A test compares this
//! list with docs/reference.md.

// Agent and controller

/// A member cannot write its assignments, so it takes part in no new ones.
pub const CANNOT_SAVE: &str = "CannotSave";
/// Another member has other manifests.
pub const MANIFESTS_DIFFER: &str = "ManifestsDiffer";
/// No controller is in charge, so no Service gets an address.
pub const NO_CONTROLLER: &str = "NoController";
/// An option or a field has no effect in this set-up.
pub const NO_EFFECT: &str = "NoEffect";
/// A port for health checks cannot be opened.
pub const NO_HEALTH_PORT: &str = "NoHealthPort";
/// The members' key is missing or unreadable.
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

/// The node hears no other member.
pub const ALONE: &str = "Alone";
/// The node does not hear some live members.
pub const APART: &str = "Apart";
/// The node receives nothing from the network.
pub const DEAF: &str = "Deaf";
/// Datagrams from an address are rejected, for example for a wrong key.
pub const DROPPED: &str = "Dropped";
/// A member sent an impossibly high number.
pub const LEAP: &str = "Leap";
/// Some live members do not hear the node.
pub const MISSED: &str = "Missed";
/// No other member hears the node.
pub const MUTE: &str = "Mute";
/// The interface to the other members is down.
pub const NO_CARRIER: &str = "NoCarrier";
/// The node's own address is unknown.
pub const NO_MEMBER_ADDRESS: &str = "NoMemberAddress";
/// The members' UDP port cannot be opened.
pub const NO_MEMBER_PORT: &str = "NoMemberPort";
/// The node cannot ping members whose agent is away.
pub const NO_PING: &str = "NoPing";
/// Some members still use the previous key.
pub const OLD_KEY: &str = "OldKey";
/// Several members have the same address.
pub const ONE_ADDRESS: &str = "OneAddress";
/// Some members listen in the other IP family.
pub const OTHER_FAMILY: &str = "OtherFamily";
/// The agent is often late, so a fail-over from its node takes longer.
pub const SLOW: &str = "Slow";
/// The other proxy on the node does not serve.
pub const UNSERVED: &str = "Unserved";

// Layer 2

/// An interface has a Service's address, so the kernel answers for it.
pub const CARRIED: &str = "Carried";
/// Another station claims an announced address.
pub const CONFLICT: &str = "Conflict";
/// An interface reaches less of its LAN than other members do.
pub const CUT_OFF: &str = "CutOff";
/// The kernel answers ARP for addresses that another proxy has added.
pub const KERNEL_ANSWERS: &str = "KernelAnswers";
/// ARP and neighbour discovery cannot be answered on an interface.
pub const NO_ARP: &str = "NoArp";
/// Members no longer answer on a LAN, and either side may be cut off.
pub const SPLIT_LAN: &str = "SplitLan";

// BGP

/// BFD cannot start, or the peer does not answer it.
pub const BFD_UNAVAILABLE: &str = "BFDUnavailable";
/// A peer gets no routes of one IP family.
pub const BGP_FAMILY_MISSING: &str = "BGPFamilyMissing";
/// The session with a peer is not established.
pub const BGP_SESSION_DOWN: &str = "BGPSessionDown";
/// A node or the controller reports that it cannot read, write or use an object.
pub const INVALID: &str = "Invalid";
/// The agent started with an unusable peer or advertisement, and stays unready.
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
/// The kernel refused a change, which is tried again.
pub const KERNEL_REFUSES: &str = "KernelRefuses";
/// kube-proxy runs beside ferrolb's proxy.
pub const KUBE_PROXY_RUNS: &str = "KubeProxyRuns";
/// Old rules of kube-proxy are still in the kernel.
pub const LEFT_BY_KUBE_PROXY: &str = "LeftByKubeProxy";
/// Session affinity does not hold across all addresses of a Service.
pub const LOOSE_AFFINITY: &str = "LooseAffinity";
/// A Service loses new connections.
pub const LOST_CONNECTIONS: &str = "LostConnections";
/// Foreign connection marks limit session affinity to each address.
pub const MARKED_CONNECTIONS: &str = "MarkedConnections";
/// All firewall marks for externalTrafficPolicy Local are in use.
pub const NO_MARKS: &str = "NoMarks";
/// The kernel or the datapath lacks the requested scheduler.
pub const NO_SCHEDULER: &str = "NoScheduler";
/// A firewall drops traffic of Services.
pub const PACKET_FILTER: &str = "PacketFilter";
/// A kernel table that connections fill is nearly full.
pub const TABLE_NEARLY_FULL: &str = "TableNearlyFull";
/// A Service has more endpoints than a node serves, or more refusals than it lists. Or a Lease has no room for more problems.
pub const TOO_MANY: &str = "TooMany";
/// The table for session affinity overflowed, and clients were forgotten.
pub const TOO_MANY_CLIENTS: &str = "TooManyClients";
/// Without br_netfilter, pods get no answer from endpoints on their own bridge.
pub const UNFILTERED_BRIDGE: &str = "UnfilteredBridge";
/// The requested scheduler does not exist.
pub const UNKNOWN_SCHEDULER: &str = "UnknownScheduler";
/// All endpoints of a Service are on unreachable nodes.
pub const UNREACHABLE_ENDPOINTS: &str = "UnreachableEndpoints";
/// A node cannot be reached, so its endpoints are left out.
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
/// Direct forwarding has no room for another set of targets.
pub const TOO_MANY_DIRECT_GROUPS: &str = "TooManyDirectGroups";

// Control plane

/// A member's API server is down or not ready.
pub const API_SERVER_UNREADY: &str = "ApiServerUnready";
/// This member cannot hold the address of the API servers.
pub const CANNOT_HOLD: &str = "CannotHold";
