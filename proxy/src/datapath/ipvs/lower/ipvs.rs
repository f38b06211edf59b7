//! Constructors for the desired IPVS virtual and real servers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use ferrolb_api::scheduler::Scheduler;
use ferrolb_api::view::Protocol;
use litemap::LiteMap;

use crate::linux::ipvs::{Forwarding, RealServer, Reals, VirtualServer, VirtualServerId};
use crate::linux::nft::rule::Family;
use crate::plan::{FrontKey, Way};

/// `IP_VS_SVC_F_SCHED1` of `linux/ip_vs.h`: the fallback flag for `sh` and `mh`. Without it, a client whose real server has weight 0 is
/// refused.
const FALLBACK: u32 = 0x0008;
/// `IP_VS_SVC_F_SCHED2` of `linux/ip_vs.h`: `sh` and `mh` hash the client's port too.
const BY_PORT: u32 = 0x0010;
/// `FTPPORT` of `linux/ip_vs.h`.
const FTP_PORT: u16 = 21;
/// The scheduler that provides session affinity on a virtual server that is not persistent.
const SOURCE_HASH: Scheduler = Scheduler {
    name: "sh",
    by_port: false,
};

/// The size of the `sh` scheduler's hash table, unless the kernel was built with another `CONFIG_IP_VS_SH_TAB_BITS`.
const SH_TABLE_SLOTS: u64 = 256;

/// A shared empty set for `Wanted::stay`, because almost no virtual server has draining endpoints.
pub(super) static NO_ENDPOINTS: LazyLock<Arc<BTreeSet<SocketAddr>>> = LazyLock::new(Arc::default);

/// Virtual servers with their real servers.
pub type Servers = LiteMap<VirtualServerId, Wanted>;

/// The desired state of one virtual server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// The IPVS virtual server's ID, scheduler and persistence.
    pub server: VirtualServer,
    /// The virtual server's real servers.
    pub reals: Arc<Reals>,
    /// The draining endpoints: recently removed, or not used by the traffic policy. If the kernel already has a real server for such an
    /// endpoint, the real server stays with weight 0 so that its connections survive. A missing one is not created.
    pub stay: Arc<BTreeSet<SocketAddr>>,
    /// Whether the virtual server's connections can be drained, as TCP connections can.
    pub drains: bool,
}

impl Wanted {
    /// Whether a virtual server in the kernel matches this desired state, ignoring draining real servers.
    pub fn is(&self, (server, held): &(VirtualServer, Arc<Reals>)) -> bool {
        let mut rest = held.values().filter(|real| !self.stays(real));
        *server == self.server
            && self.reals.values().all(|real| rest.next() == Some(real))
            && rest.next().is_none()
    }

    /// Whether the real servers have different weights that the scheduler ignores.
    pub fn ignores_weights(&self) -> bool {
        differ(&self.reals)
            && self
                .server
                .scheduler
                .parse()
                .is_ok_and(Scheduler::ignores_weights)
    }

    /// Whether the kernel's real server `held` is draining: kept with weight 0 for its existing connections.
    pub fn stays(&self, held: &RealServer) -> bool {
        held.weight == 0 && self.stay.contains(&held.addr)
    }
}

/// The ID of the IPVS virtual server on an IP, port and protocol.
pub fn address_id((addr, port, protocol): FrontKey) -> VirtualServerId {
    VirtualServerId::Address {
        addr,
        port,
        protocol,
    }
}

/// Whether a virtual server may be persistent. IPVS treats a persistent one on TCP port 21 as FTP, and gives it port 20 and every
/// unprivileged port of the address that has no server of its own (`ip_vs_service_find`, `ip_vs_sched_persist`).
pub(super) fn may_persist((_, port, protocol): FrontKey) -> bool {
    (port, protocol) != (FTP_PORT, Protocol::Tcp)
}

/// Builds the virtual server for an IP, port and protocol.
pub fn ordinary(key: FrontKey, scheduler: Scheduler, persistence: Option<u32>) -> VirtualServer {
    let server = |affinity| transient(address_id(key), scheduler, affinity);
    if may_persist(key) {
        VirtualServer {
            persistence,
            ..server(false)
        }
    } else {
        server(persistence.is_some())
    }
}

/// Builds the virtual server behind a firewall mark. A persistent one would not translate ports (`ip_vs_sched_persist`).
pub fn marked(mark: u32, family: Family, scheduler: Scheduler, affinity: bool) -> VirtualServer {
    transient(
        VirtualServerId::Fwmark { mark, family },
        scheduler,
        affinity,
    )
}

/// Builds a virtual server without IPVS persistence. With `affinity` it hashes the client source IP, as a fallback for clients that the
/// nftables session affinity rules have not recorded.
fn transient(id: VirtualServerId, scheduler: Scheduler, affinity: bool) -> VirtualServer {
    let stays = scheduler.hashes() && !scheduler.by_port;
    let scheduler = if affinity && !stays {
        SOURCE_HASH
    } else {
        scheduler
    };
    VirtualServer {
        id,
        scheduler: scheduler.name.into(),
        sched_flags: flags(scheduler),
        persistence: None,
        is_altered: false,
    }
}

/// Returns `server` with its scheduler replaced.
pub fn with(server: VirtualServer, scheduler: Scheduler) -> VirtualServer {
    VirtualServer {
        scheduler: scheduler.name.into(),
        sched_flags: flags(scheduler),
        ..server
    }
}

/// Whether a scheduler passes over a real server with weight 0. `dh` refuses the connection instead (`ip_vs_dh_schedule`).
pub fn skips_idle(scheduler: Scheduler) -> bool {
    scheduler.name != "dh"
}

fn weights(reals: &Reals) -> impl Iterator<Item = u64> {
    let all = reals
        .values()
        .filter(|real| !real.is_limited)
        .map(|real| u64::from(real.weight));
    all.filter(|weight| *weight > 0)
}

fn differ(reals: &Reals) -> bool {
    weights(reals).min() != weights(reals).max()
}

/// Scales the weights of `reals` if the virtual server uses `sh`. That scheduler gives each real server as many slots as its weight, in
/// turn, until the table is full (`ip_vs_sh_reassign`), so one large weight would take all slots.
pub fn weighed(mut reals: Arc<Reals>, server: &VirtualServer) -> Arc<Reals> {
    if server.scheduler != SOURCE_HASH.name || weights(&reals).all(|weight| weight == 1) {
        return reals;
    }
    let sum: u64 = weights(&reals).sum();
    // Each real server gets at least one slot in the `sh` hash table.
    let spare = if differ(&reals) {
        SH_TABLE_SLOTS.saturating_sub(reals.len() as u64)
    } else {
        0
    };
    let mut so_far = 0;
    let all = Arc::make_mut(&mut reals).iter_mut();
    for (_, real) in all.filter(|(_, real)| real.weight > 0 && !real.is_limited) {
        let given = so_far * spare / sum;
        so_far += u64::from(real.weight);
        real.weight = 1 + u32::try_from(so_far * spare / sum - given).unwrap_or(0);
    }
    reals
}

/// Builds the real server for an endpoint.
pub fn real(addr: SocketAddr, weight: u32, way: Way) -> RealServer {
    RealServer {
        addr,
        weight,
        is_limited: false,
        forwarding: match way {
            Way::Translate => Forwarding::Masq,
        },
    }
}

fn flags(scheduler: Scheduler) -> u32 {
    match (scheduler.hashes(), scheduler.by_port) {
        (false, _) => 0,
        (true, false) => FALLBACK,
        (true, true) => FALLBACK | BY_PORT,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn under_sh_every_real_server_gets_about_its_share_of_the_slots(
            asked in proptest::collection::vec(proptest::prop_oneof![0..4_u32, 1000..1001_u32, 1..65_536_u32], 1..12),
        ) {
            let addr = |port| SocketAddr::from(([10, 0, 0, 1], port));
            let reals = (1..).zip(&asked).map(|(n, weight)| (addr(n), real(addr(n), *weight, Way::Translate)));
            let reals = weighed(Arc::new(reals.collect()), &marked(1, Family::V4, SOURCE_HASH, false));
            // Fill the table as the kernel does. A draining real server has a slot too, from which the scheduler falls back.
            let turns = reals.values().flat_map(|real| std::iter::repeat_n(real, real.weight.max(1) as usize));
            let slots: Vec<_> = turns.cycle().take(SH_TABLE_SLOTS as usize).filter(|real| real.weight > 0).collect();
            for (real, weight) in reals.values().zip(&asked) {
                let got = slots.iter().filter(|slot| slot.addr == real.addr).count();
                assert_eq!(got > 0, *weight > 0);
                if got > 0 {
                    let share = f64::from(*weight) / f64::from(asked.iter().sum::<u32>());
                    assert!((got as f64 / slots.len() as f64 - share).abs() < 0.05, "{reals:?}");
                }
            }
        }
    }
}
