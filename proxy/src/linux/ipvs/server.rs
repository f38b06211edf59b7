//! Virtual servers and real servers, as IPVS stores them.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;
use litemap::LiteMap;

/// The identity of a virtual server (`ip_vs_service`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VirtualServerId {
    /// A virtual server identified by IP, port and protocol.
    Address {
        /// The virtual IP.
        addr: IpAddr,
        /// The port that clients connect to.
        port: u16,
        /// The transport protocol: TCP, UDP or SCTP.
        protocol: Protocol,
    },
    /// A virtual server identified by firewall mark and IP family.
    Fwmark {
        /// The firewall mark, not 0.
        mark: u32,
        /// The IP family of the real servers.
        family: Family,
    },
}

impl VirtualServerId {
    /// The IP family of the virtual server's clients and real servers.
    pub fn family(&self) -> Family {
        match *self {
            Self::Address { addr, .. } => Family::of(addr),
            Self::Fwmark { family, .. } => family,
        }
    }
}

/// A virtual server without its real servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VirtualServer {
    /// The address or firewall mark that identifies the virtual server.
    pub id: VirtualServerId,
    /// Scheduler (`rr`, `wrr`, `lc`, `sh`, `mh`, ...).
    pub scheduler: Cow<'static, str>,
    /// Scheduler flags 1 to 3 as in `ip_vs.h` (`IP_VS_SVC_F_SCHED1` ...). `sh` and `mh` always get their fallback flag.
    pub sched_flags: u32,
    /// The IPVS persistence (session affinity) timeout in seconds; `None`: not persistent.
    pub persistence: Option<u32>,
    /// Whether another program enabled one-packet scheduling (`ipvsadm --ops`) or a wider persistence netmask (`--netmask`). Writing the
    /// virtual server resets both.
    pub is_altered: bool,
}

/// How IPVS hands a packet to a real server (`IP_VS_CONN_F_FWD_MASK`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Forwarding {
    /// Destination NAT.
    #[default]
    Masq,
    /// Encapsulation to the real server's node.
    Tunnel,
    /// Direct routing.
    Route,
}

/// A real server (`ip_vs_dest`) of a virtual server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RealServer {
    /// The endpoint's IP and target port.
    pub addr: SocketAddr,
    /// The scheduling weight. With 0, the real server gets no new connections, but existing connections survive.
    pub weight: u32,
    /// The IPVS forwarding method: NAT, tunnel or direct routing.
    pub forwarding: Forwarding,
    /// The real server has a connection limit (`ipvsadm --u-threshold`). Writing `true` sets the limit to one, and `false` removes it.
    pub is_limited: bool,
}

/// Real servers by address. Most virtual servers have only a few, for which a B-tree would take ten times the memory.
pub type Reals = LiteMap<SocketAddr, RealServer>;
