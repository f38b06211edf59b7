//! Virtual and real servers, as values.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use ferrolb_api::scheduler::Scheduler;
use litemap::LiteMap;

use crate::kernel::{Family, Forwarding, RealServer, Reals, VirtualServer, VirtualServerId};
use crate::plan::{FrontKey, Way};

/// `IP_VS_SVC_F_SCHED1` of `linux/ip_vs.h`: the fallback flag for `sh` and `mh`. Without it, a client whose server has weight 0
/// is refused.
const FALLBACK: u32 = 0x0008;
/// `IP_VS_SVC_F_SCHED2` of `linux/ip_vs.h`: `sh` and `mh` hash the client's port too.
const BY_PORT: u32 = 0x0010;
/// For clients that stay with one endpoint, behind a firewall mark.
const SOURCE_HASH: Scheduler = Scheduler {
    name: "sh",
    by_port: false,
};

/// Virtual servers with their real servers.
pub type Servers = LiteMap<VirtualServerId, Wanted>;

/// What the kernel should hold for one virtual server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// The virtual server.
    pub server: VirtualServer,
    /// Its real servers.
    pub reals: Arc<Reals>,
    /// Endpoints that exist, but that the traffic policy does not use, and endpoints that left a short time ago. A real server for
    /// one of them stays with weight 0 if the kernel has it, so that its connections outlive the change. It is never created. All
    /// fronts of a port share the endpoints that exist.
    pub stay: Arc<BTreeSet<SocketAddr>>,
    /// Whether its connections have an end that can be waited for, as those of TCP have.
    pub drains: bool,
}

impl Wanted {
    /// Whether the kernel holds this.
    pub fn is(&self, (server, held): &(VirtualServer, Arc<Reals>)) -> bool {
        let mut rest = held.values().filter(|real| !self.stays(real));
        *server == self.server
            && self.reals.values().all(|real| rest.next() == Some(real))
            && rest.next().is_none()
    }

    /// Whether a real server is kept only for its connections.
    pub fn stays(&self, held: &RealServer) -> bool {
        held.weight == 0 && self.stay.contains(&held.addr)
    }
}

/// Identity of the server on an address, port and protocol.
pub fn address_id((addr, port, protocol): FrontKey) -> VirtualServerId {
    VirtualServerId::Address {
        addr,
        port,
        protocol,
    }
}

/// The server on an address.
pub fn ordinary(key: FrontKey, scheduler: Scheduler, persistence: Option<u32>) -> VirtualServer {
    VirtualServer {
        id: address_id(key),
        scheduler: scheduler.name.into(),
        sched_flags: flags(scheduler),
        persistence,
    }
}

/// The server behind a firewall mark. A persistent one would not translate ports (measured on Linux 6.1), so affinity uses a hash of
/// the client's address instead, for clients that the rules do not remember.
pub fn marked(mark: u32, family: Family, scheduler: Scheduler, affinity: bool) -> VirtualServer {
    let stays = scheduler.hashes() && !scheduler.by_port;
    let scheduler = if affinity && !stays {
        SOURCE_HASH
    } else {
        scheduler
    };
    VirtualServer {
        id: VirtualServerId::Fwmark { mark, family },
        scheduler: scheduler.name.into(),
        sched_flags: flags(scheduler),
        persistence: None,
    }
}

/// The server with another scheduler.
pub fn with(server: VirtualServer, scheduler: Scheduler) -> VirtualServer {
    VirtualServer {
        scheduler: scheduler.name.into(),
        sched_flags: flags(scheduler),
        ..server
    }
}

/// A real server.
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
