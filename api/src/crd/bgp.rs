//! BGPPeer, BGPAdvertisement, BFDProfile and Community, and the Secrets with passwords.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use crate::crd::{IpAddressPool, LabelSelector};
use crate::kind::Kind;
use crate::{Family, Labels, ObjectKey};

/// An object of one of the kinds for BGP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BgpObject {
    /// A BGPPeer.
    Peer(Arc<BgpPeer>),
    /// A BGPAdvertisement.
    Advertisement(Arc<BgpAdvertisement>),
    /// A BFDProfile.
    Profile(ObjectKey, BfdProfile),
    /// A Community: values by their names.
    Communities(ObjectKey, BTreeMap<String, Community>),
    /// A Secret of the type `kubernetes.io/basic-auth`.
    Secret(ObjectKey, Password),
}

impl BgpObject {
    /// Its kind and name.
    pub fn identity(&self) -> (Kind, &ObjectKey) {
        match self {
            Self::Peer(peer) => (Kind::BgpPeer, &peer.key),
            Self::Advertisement(advertisement) => (Kind::BgpAdvertisement, &advertisement.key),
            Self::Profile(key, _) => (Kind::BfdProfile, key),
            Self::Communities(key, _) => (Kind::Community, key),
            Self::Secret(key, _) => (Kind::Secret, key),
        }
    }
}

/// A key of TCP-MD5 (RFC 2385). It cannot be printed.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Password(Arc<[u8]>);

impl Password {
    /// `TCP_MD5SIG_MAXKEYLEN`.
    pub const MAX_BYTES: usize = 80;

    /// An empty password turns TCP-MD5 off.
    pub fn new(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    /// The secret itself.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

/// The AS number that a peer must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerAsn {
    /// Exactly this AS number.
    Is(u32),
    /// Any AS number but the node's own.
    External,
}

/// A router.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BgpPeer {
    /// Namespace and name.
    pub key: ObjectKey,
    /// The AS number that the node shows: `localASN`, or else `myASN`.
    pub my_asn: u32,
    /// `peerASN` or `dynamicASN`.
    pub peer_asn: PeerAsn,
    /// `peerAddress` and `peerPort`.
    pub address: SocketAddr,
    /// `sourceAddress`.
    pub source: Option<IpAddr>,
    /// `routerID`.
    pub router_id: Option<Ipv4Addr>,
    /// `holdTime` in seconds: at least 3, or 0 if the peer sets no timer.
    pub hold_time: u16,
    /// `keepaliveTime`. It is at most a third of the hold time that both sides agree on.
    pub keepalive_time: Option<Duration>,
    /// `connectTime`: the pause between two attempts. `None`: it grows.
    pub connect_time: Option<Duration>,
    /// The nodes that peer with it; if empty, all.
    pub node_selectors: Vec<LabelSelector>,
    /// `password`.
    pub password: Password,
    /// The name in `passwordSecret`.
    pub secret: Option<String>,
    /// The name in `bfdProfile`.
    pub bfd_profile: Option<String>,
    /// `enableGracefulRestart`.
    pub graceful_restart: bool,
    /// `ebgpMultiHop`.
    pub multihop: bool,
    /// `dualStackAddressFamily`: it gets the routes of both families, and not only those of its own.
    pub dual_stack: bool,
}

impl BgpPeer {
    /// Whether a node with these labels peers with it.
    pub fn selects(&self, node: &Labels) -> bool {
        selects(&self.node_selectors, node)
    }

    /// Whether it gets routes of this family.
    pub fn carries(&self, family: Family) -> bool {
        self.dual_stack || Family::of(self.address.ip()) == family
    }
}

/// Selectors are ORed, and an empty list restricts nothing.
pub fn selects(selectors: &[LabelSelector], labels: &Labels) -> bool {
    selectors.is_empty() || selectors.iter().any(|selector| selector.matches(labels))
}

/// A community (RFC 1997) or a large one (RFC 8092).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Community {
    /// `64500:100`.
    Standard(u16, u16),
    /// `large:64500:1:2`.
    Large([u32; 3]),
}

impl FromStr for Community {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        fn number<T: FromStr>(text: &str) -> Result<T, ()> {
            text.parse()
                .ok()
                .filter(|_| !text.starts_with('+'))
                .ok_or(())
        }
        match Vec::from_iter(text.splitn(5, ':'))[..] {
            [asn, value] => Ok(Self::Standard(number(asn)?, number(value)?)),
            ["large", asn, first, second] => {
                Ok(Self::Large([number(asn)?, number(first)?, number(second)?]))
            }
            _ => Err(()),
        }
    }
}

impl fmt::Display for Community {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Standard(asn, value) => write!(f, "{asn}:{value}"),
            Self::Large([asn, first, second]) => write!(f, "large:{asn}:{first}:{second}"),
        }
    }
}

/// Which pools are announced to which peers, and how.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BgpAdvertisement {
    /// Namespace and name.
    pub key: ObjectKey,
    /// Pools by name. If this and `pool_selectors` are both empty, all pools.
    pub pools: Vec<String>,
    /// Pools by label.
    pub pool_selectors: Vec<LabelSelector>,
    /// Peers by name; if empty, all.
    pub peers: Vec<String>,
    /// Nodes that announce; if empty, all.
    pub node_selectors: Vec<LabelSelector>,
    /// Services by label; if empty, all.
    pub service_selectors: Vec<LabelSelector>,
    /// `aggregationLength`. `None`: a route for each address.
    pub aggregation_v4: Option<u8>,
    /// `aggregationLengthV6`.
    pub aggregation_v6: Option<u8>,
    /// `localPref`, for peers in the same AS.
    pub local_pref: Option<u32>,
    /// `asPathPrepend`: how many more times the AS path has the node's number, for peers in another AS.
    pub prepend: u8,
    /// Each is a [`Community`], or a name that a Community object gives to one.
    pub communities: Vec<String>,
    /// The annotation `ferrolb.io/link-bandwidth`: a route says how many endpoints its node has.
    pub link_bandwidth: bool,
}

impl BgpAdvertisement {
    /// The most communities that it may have, so that they fit into a message.
    pub const MAX_COMMUNITIES: usize = 200;

    /// Whether it selects this pool, by name or by label.
    pub fn selects(&self, pool: &IpAddressPool) -> bool {
        pool.is_selected_by(&self.pools, &self.pool_selectors)
    }

    /// The length of its prefixes.
    pub fn prefix_length(&self, family: Family) -> u8 {
        let length = match family {
            Family::V4 => self.aggregation_v4,
            Family::V6 => self.aggregation_v6,
        };
        length.unwrap_or(family.bits())
    }

    /// A family in which its prefixes would be larger than any in a range of the pool, and the least length that fits.
    pub fn exceeds(&self, pool: &IpAddressPool) -> Option<(Family, u8)> {
        pool.ranges.iter().find_map(|range| {
            let least = range.nets().iter().map(ipnet::IpNet::prefix_len).min()?;
            (self.prefix_length(range.family()) < least).then_some((range.family(), least))
        })
    }
}

/// The settings of BFD (RFC 5880).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BfdProfile {
    /// `receiveInterval`.
    pub receive_interval: Duration,
    /// `transmitInterval`.
    pub transmit_interval: Duration,
    /// `detectMultiplier`.
    pub detect_multiplier: u8,
    /// `passiveMode`: the peer sends first.
    pub passive: bool,
    /// `minimumTtl`, for a peer behind a router.
    pub minimum_ttl: u8,
}
