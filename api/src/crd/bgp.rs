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

/// A BGP configuration object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BgpObject {
    /// A BGPPeer.
    Peer(Arc<BgpPeer>),
    /// A BGPAdvertisement.
    Advertisement(Arc<BgpAdvertisement>),
    /// A BFDProfile.
    Profile(ObjectKey, BfdProfile),
    /// A Community object: community values by alias.
    Communities(ObjectKey, BTreeMap<String, Community>),
    /// A Secret of the type `kubernetes.io/basic-auth`.
    Secret(ObjectKey, Password),
}

impl BgpObject {
    /// The object's kind and key.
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

/// A TCP-MD5 key (RFC 2385). `Debug` redacts the value.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Password(Arc<[u8]>);

impl Password {
    /// The kernel's maximum key length, `TCP_MD5SIG_MAXKEYLEN`.
    pub const MAX_BYTES: usize = 80;

    /// Wraps a key. An empty key disables TCP-MD5.
    pub fn new(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    /// The key in plain text.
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
    /// The peer must have exactly this AS number.
    Is(u32),
    /// The peer may have any AS number but the node's own (eBGP).
    External,
}

/// A BGPPeer: a router with which nodes open BGP sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BgpPeer {
    /// Namespace and name.
    pub key: ObjectKey,
    /// The AS number that the node presents to the peer: `localASN` if set, otherwise `myASN`.
    pub my_asn: u32,
    /// `peerASN` or `dynamicASN`.
    pub peer_asn: PeerAsn,
    /// `peerAddress` and `peerPort`.
    pub address: SocketAddr,
    /// `sourceAddress`: the source IP of the BGP connection.
    pub source: Option<IpAddr>,
    /// `routerID`.
    pub router_id: Option<Ipv4Addr>,
    /// The BGPPeer's `holdTime` in seconds: at least 3, or 0 if the BGPPeer configures no timer.
    pub hold_time: u16,
    /// `keepaliveTime`. The effective value is at most a third of the negotiated hold time.
    pub keepalive_time: Option<Duration>,
    /// `connectTime`: the delay between connection attempts. `None` selects exponential backoff.
    pub connect_time: Option<Duration>,
    /// Selects the nodes that peer with this router; if empty, all nodes.
    pub node_selectors: Vec<LabelSelector>,
    /// `password`: the TCP-MD5 key.
    pub password: Password,
    /// `passwordSecret`: the name of the Secret with the TCP-MD5 key.
    pub secret: Option<String>,
    /// `bfdProfile`: the name of the peer's BFDProfile.
    pub bfd_profile: Option<String>,
    /// `enableGracefulRestart`.
    pub graceful_restart: bool,
    /// `ebgpMultiHop`.
    pub multihop: bool,
    /// `dualStackAddressFamily`: the peer receives routes of both IP families, not only the family of its own address.
    pub dual_stack: bool,
}

impl BgpPeer {
    /// Whether a node with these labels peers with this router.
    pub fn selects(&self, node: &Labels) -> bool {
        selects(&self.node_selectors, node)
    }

    /// Whether the peer receives routes of this IP family.
    pub fn carries(&self, family: Family) -> bool {
        self.dual_stack || Family::of(self.address.ip()) == family
    }
}

/// Whether any selector matches `labels`. An empty list matches everything.
pub fn selects(selectors: &[LabelSelector], labels: &Labels) -> bool {
    selectors.is_empty() || selectors.iter().any(|selector| selector.matches(labels))
}

/// A standard (RFC 1997) or large (RFC 8092) BGP community.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Community {
    /// A standard community, such as `64500:100`.
    Standard(u16, u16),
    /// A large community, such as `large:64500:1:2`.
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

/// A BGPAdvertisement: which pools are announced to which peers, and with which route attributes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BgpAdvertisement {
    /// Namespace and name.
    pub key: ObjectKey,
    /// The names of the advertised pools. If this and `pool_selectors` are both empty, all pools are advertised.
    pub pools: Vec<String>,
    /// Label selectors for the advertised pools.
    pub pool_selectors: Vec<LabelSelector>,
    /// The names of the peers that receive the routes; if empty, all peers.
    pub peers: Vec<String>,
    /// Selects the announcing nodes; if empty, all nodes.
    pub node_selectors: Vec<LabelSelector>,
    /// Label selectors for the advertised Services; if empty, all Services.
    pub service_selectors: Vec<LabelSelector>,
    /// `aggregationLength`. `None` announces a host route for each VIP.
    pub aggregation_v4: Option<u8>,
    /// `aggregationLengthV6`.
    pub aggregation_v6: Option<u8>,
    /// `localPref`, for peers in the same AS.
    pub local_pref: Option<u32>,
    /// `asPathPrepend`: how many extra times the node's ASN appears in the AS path, for eBGP peers.
    pub prepend: u8,
    /// The communities to attach: each is a literal [`Community`], or an alias defined by a Community object.
    pub communities: Vec<String>,
    /// The annotation `ferrolb.io/link-bandwidth`: each route carries its node's endpoint count.
    pub link_bandwidth: bool,
}

impl BgpAdvertisement {
    /// The maximum number of communities per advertisement, so that they fit in one BGP message.
    pub const MAX_COMMUNITIES: usize = 200;

    /// Whether the advertisement selects `pool`, by name or by label.
    pub fn selects(&self, pool: &IpAddressPool) -> bool {
        pool.is_selected_by(&self.pools, &self.pool_selectors)
    }

    /// The prefix length of the advertised routes in `family`.
    pub fn prefix_length(&self, family: Family) -> u8 {
        let length = match family {
            Family::V4 => self.aggregation_v4,
            Family::V6 => self.aggregation_v6,
        };
        length.unwrap_or(family.bits())
    }

    /// Checks `aggregationLength` against `pool`. If an aggregated route would be wider than every CIDR in one of the pool's ranges,
    /// returns that range's IP family and the minimum valid prefix length.
    pub fn exceeds(&self, pool: &IpAddressPool) -> Option<(Family, u8)> {
        pool.ranges.iter().find_map(|range| {
            let least = range.nets().iter().map(ipnet::IpNet::prefix_len).min()?;
            (self.prefix_length(range.family()) < least).then_some((range.family(), least))
        })
    }
}

/// A BFDProfile: BFD session settings (RFC 5880).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BfdProfile {
    /// `receiveInterval`.
    pub receive_interval: Duration,
    /// `transmitInterval`.
    pub transmit_interval: Duration,
    /// `detectMultiplier`.
    pub detect_multiplier: u8,
    /// `passiveMode`: the node waits for the router to send the first BFD packet.
    pub passive: bool,
    /// `minimumTtl`, for multihop sessions.
    pub minimum_ttl: u8,
}
