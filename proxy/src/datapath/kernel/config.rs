//! The configuration of a datapath on a real Linux kernel.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use ferrolb_api::proxy_config::ProxyConfig;
use ipnet::IpNet;
use nix::unistd::{SysconfVar, sysconf};

use crate::datapath::sysctl::Conntrack;
use crate::linux::nft::rule::Table;
use crate::linux::sysctl::NET;
use crate::meter::Meter;

/// The configuration of a node's Linux kernel datapath.
#[derive(Debug, Clone)]
pub struct LinuxConfig {
    /// The node's IPv4 address, used as the preferred source of the routes to Service IPs. `None`: the kernel chooses.
    pub node_v4: Option<Ipv4Addr>,
    /// The node's IPv6 address, used as the preferred source of the routes to Service IPs. `None`: the kernel chooses.
    pub node_v6: Option<Ipv6Addr>,
    /// Where the old values of sysctls are kept for a cleanup after a restart.
    pub state_dir: PathBuf,
    /// The directory of the network sysctls; [`NET`] on a real machine.
    pub net_sysctls: PathBuf,
    /// IPVS timeouts: TCP, TCP after FIN, UDP. Zero keeps the host's value, except that Linux's TCP default is raised to conntrack's.
    pub ipvs_timeouts: [Duration; 3],
    /// Conntrack settings.
    pub conntrack: Conntrack,
    /// Addresses and virtual servers in these networks are never changed.
    pub exclude_cidrs: Vec<IpNet>,
    /// The range of firewall marks for ferrolb's IPVS virtual servers.
    pub marks: RangeInclusive<u32>,
    /// The static part of the nftables table.
    pub table: Table,
    /// The most ARP frames that the node sends on an interface in a second.
    pub arp_limit: Option<NonZeroU32>,
    /// The proxy's Prometheus metrics.
    pub meter: Meter,
}

impl LinuxConfig {
    /// Applies the timeouts, limits and excluded networks of a KubeProxyConfiguration.
    #[must_use]
    pub fn tuned(mut self, config: &ProxyConfig) -> Self {
        self.ipvs_timeouts = config.ipvs_timeouts;
        self.conntrack = Conntrack::of(config, cores());
        self.exclude_cidrs.clone_from(&config.exclude_cidrs);
        self
    }

    /// Creates a configuration with the default paths, the kernel's timeouts and no node IP.
    pub fn new(state_dir: PathBuf, marks: RangeInclusive<u32>, table: Table) -> Self {
        Self {
            node_v4: None,
            node_v6: None,
            state_dir,
            net_sysctls: PathBuf::from(NET),
            ipvs_timeouts: [Duration::ZERO; 3],
            conntrack: Conntrack::default(),
            exclude_cidrs: Vec::new(),
            marks,
            table,
            arp_limit: None,
            meter: Meter::default(),
        }
    }
}

/// The file in the state directory with the previous timeouts of IPVS.
pub(crate) const TIMEOUTS: &str = "ipvs.json";

/// The CPU count for per-core limits: all online CPUs, however many of them this process may use.
fn cores() -> u32 {
    let cores = sysconf(SysconfVar::_NPROCESSORS_ONLN).ok().flatten();
    cores.map_or(1, |n| u32::try_from(n).unwrap_or(1))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
    use nix::unistd::Pid;

    #[test]
    fn the_limit_of_connections_does_not_shrink_with_the_cores_of_this_process() {
        let all = super::cores();
        let confined = std::thread::spawn(|| {
            let mut one = CpuSet::new();
            one.set(sched_getcpu().unwrap()).unwrap();
            sched_setaffinity(Pid::from_raw(0), &one).unwrap();
            super::cores()
        });
        assert_eq!(confined.join().unwrap(), all);
    }
}
