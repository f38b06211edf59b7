//! The sysctls that the datapath needs, and which values set by an administrator are left unchanged. Pure.
//!
//! The values follow `ip-sysctl.rst`, `ipvs-sysctl.rst` and `nf_conntrack-sysctl.rst` of Linux.

use std::time::Duration;

use ferrolb_api::proxy_config::{self, ProxyConfig};

use super::forwarding::{IPV4, IPV6};

pub(super) const EXPIRE_NODEST_CONN: &str = "ipv4/vs/expire_nodest_conn";
pub(super) const TCP_ESTABLISHED: &str = "netfilter/nf_conntrack_tcp_timeout_established";

/// Linux's default `nf_conntrack_tcp_timeout_established`, in seconds.
const KERNEL_TCP_ESTABLISHED: u64 = 432_000;
/// Linux's default `nf_conntrack_tcp_timeout_close_wait`, in seconds.
const KERNEL_TCP_CLOSE_WAIT: u64 = 60;

/// The maximum number of entries per hash bucket in a full conntrack table, as with kube-proxy.
const MAX_ENTRIES_PER_BUCKET: u64 = 4;
/// The kernel rounds the conntrack hash table up to whole pages. The largest page size holds this many buckets.
const BUCKETS_PER_PAGE: u64 = 8192;

/// Conntrack settings of a KubeProxyConfiguration. `None` and zero keep the kernel's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Conntrack {
    /// `nf_conntrack_max`, only ever raised.
    pub max: Option<u32>,
    /// `nf_conntrack_tcp_timeout_established`.
    pub tcp_established: Duration,
    /// `nf_conntrack_tcp_timeout_close_wait`.
    pub tcp_close_wait: Duration,
    /// `nf_conntrack_udp_timeout`.
    pub udp: Duration,
    /// `nf_conntrack_udp_timeout_stream`.
    pub udp_stream: Duration,
    /// Whether the configuration asks for `nf_conntrack_tcp_be_liberal`, which is turned on in any case.
    pub tcp_be_liberal: bool,
}

impl Conntrack {
    /// The conntrack settings that `config` requests on a node with `cores` CPUs.
    pub fn of(config: &ProxyConfig, cores: u32) -> Self {
        let asked = config.conntrack;
        let max = asked.max_per_core.saturating_mul(cores).max(asked.min);
        Self {
            max: (asked.max_per_core > 0).then_some(max),
            tcp_established: asked.tcp_established,
            tcp_close_wait: asked.tcp_close_wait,
            udp: asked.udp,
            udp_stream: asked.udp_stream,
            tcp_be_liberal: asked.tcp_be_liberal,
        }
    }
}

/// Which existing values of a sysctl are kept instead of the desired value.
#[derive(Debug, Clone, Copy)]
enum Keeps {
    Nothing,
    /// Keep the sysctl if it has any of these values, which work as well as the desired value.
    AnyOf(&'static [u64]),
    /// Keep the sysctl's existing value unless it is this one, the kernel's default.
    AllBut(u64),
    /// Keep any nonzero value of a boolean sysctl.
    On,
    /// Keep the sysctl's existing value if it is a higher limit than desired, or 0 (unlimited).
    Higher,
}

/// A sysctl and its desired value.
#[derive(Debug, Clone, Copy)]
pub(super) struct Setting {
    name: &'static str,
    value: u64,
    keeps: Keeps,
}

/// IPv6 forwarding, which replies from pods need.
pub(super) const IPV6_FORWARDING: Setting = Setting::new(IPV6, 1, Keeps::On);

/// The sysctls without which packets cannot flow.
pub(super) const REQUIRED: [Setting; 7] = [
    // Masquerading and `ct original` depend on conntrack for IPVS.
    Setting::new("ipv4/vs/conntrack", 1, Keeps::Nothing),
    // IPVS reschedules a connection from a reused client port. Values 2 and 3 do so in one more TCP state.
    Setting::new("ipv4/vs/conn_reuse_mode", 1, Keeps::AnyOf(&[2, 3])),
    // Connections to a removed real server are reset; UDP moves to another real server.
    Setting::new(EXPIRE_NODEST_CONN, 1, Keeps::Nothing),
    // End session affinity to a real server with weight 0, as kube-proxy does.
    Setting::new("ipv4/vs/expire_quiescent_template", 1, Keeps::Nothing),
    Setting::new(IPV4, 1, Keeps::On),
    // Only a VIP's owner may answer ARP for it, despite `kube-ipvs0`. Mode 3 works too, because VIPs have scope host. 4 to 7 act as 0.
    Setting::new("ipv4/conf/all/arp_ignore", 1, Keeps::AnyOf(&[2, 3, 8])),
    Setting::new("ipv4/conf/all/arp_announce", 2, Keeps::Nothing),
];

/// Without this sysctl, conntrack skips NAT for a TCP segment that it considers out of window, and the receiver resets the connection.
/// Dropping such segments with a rule instead would add work for every packet, and break asymmetric routing.
const TCP_BE_LIBERAL: Setting = Setting::new("netfilter/nf_conntrack_tcp_be_liberal", 1, Keeps::On);

/// Conntrack's counters and events, which the reports of lost connections and the metrics of the nftables datapath need.
pub(super) const ACCOUNTING: [Setting; 2] = [
    Setting::new("netfilter/nf_conntrack_acct", 1, Keeps::On),
    Setting::new("netfilter/nf_conntrack_events", 1, Keeps::On),
];

/// The conntrack sysctls for a configuration. Packets still flow if they cannot be set.
pub(super) fn optional(conntrack: &Conntrack) -> Vec<Setting> {
    let defaults = proxy_config::Conntrack::default();
    // A default from the KubeProxyConfiguration must not override a timeout that the administrator set on the host.
    let unless_chosen = |asked, default, kernel| {
        if asked == default {
            (asked, Keeps::AllBut(kernel))
        } else {
            (asked, Keeps::Nothing)
        }
    };
    let timeouts = [
        (
            TCP_ESTABLISHED,
            unless_chosen(
                conntrack.tcp_established,
                defaults.tcp_established,
                KERNEL_TCP_ESTABLISHED,
            ),
        ),
        (
            "netfilter/nf_conntrack_tcp_timeout_close_wait",
            unless_chosen(
                conntrack.tcp_close_wait,
                defaults.tcp_close_wait,
                KERNEL_TCP_CLOSE_WAIT,
            ),
        ),
        (
            "netfilter/nf_conntrack_udp_timeout",
            (conntrack.udp, Keeps::Nothing),
        ),
        (
            "netfilter/nf_conntrack_udp_timeout_stream",
            (conntrack.udp_stream, Keeps::Nothing),
        ),
    ];
    let timeouts = timeouts.into_iter().filter(|(_, (t, _))| !t.is_zero());
    let timeouts = timeouts.map(|(name, (t, keeps))| Setting::new(name, t.as_secs(), keeps));
    let sizes = conntrack.max.map(u64::from).map(|max| {
        let buckets = (max / MAX_ENTRIES_PER_BUCKET).next_multiple_of(BUCKETS_PER_PAGE);
        [
            Setting::new("netfilter/nf_conntrack_max", max, Keeps::Higher),
            Setting::new("netfilter/nf_conntrack_buckets", buckets, Keeps::Higher),
        ]
    });
    sizes
        .into_iter()
        .flatten()
        .chain([TCP_BE_LIBERAL])
        .chain(timeouts)
        .collect()
}

impl Setting {
    const fn new(name: &'static str, value: u64, keeps: Keeps) -> Self {
        Self { name, value, keeps }
    }

    /// The sysctl's path below `/proc/sys/net`.
    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    /// The value to write unless the administrator's value is acceptable.
    pub(super) fn value(&self) -> u64 {
        self.value
    }

    /// The value that the sysctl should have. `now` is its current value, and `original` is the value that it would have without ferrolb.
    pub(super) fn target(&self, now: &str, original: &str) -> u64 {
        let (now, original) = (now.parse().ok(), original.parse().ok());
        let kept = match self.keeps {
            Keeps::Nothing => None,
            Keeps::AnyOf(values) => original.filter(|value| values.contains(value)),
            Keeps::AllBut(kernel) => original.filter(|value| *value != kernel),
            Keeps::On => now.filter(|value| *value != 0),
            Keeps::Higher => now.filter(|value| *value == 0 || *value > self.value),
        };
        kept.unwrap_or(self.value)
    }
}
