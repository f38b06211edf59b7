//! The data model of an nftables table: sets, chains, statements.
//!
//! The model is far enough above netlink to be readable, and far enough below `nft` to be encoded without a parser. The netlink encoder
//! lowers it to expressions, and the in-memory kernel interprets it. Both work from the same value.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

pub use ferrolb_api::Family;
use ferrolb_api::proxy_config::InterfaceName;
use ferrolb_api::view::Protocol;
use ipnet::IpNet;

mod statement;

pub(crate) use statement::{FORWARD_HOP_4, FORWARD_HOP_6, NEXT_HOP, ct};
pub use statement::{HASH_SEED, IPV4_TTL, Selector, Slot, Statement};

/// Type of one part of a (concatenated) nftables set key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    /// `ipv4_addr` or `ipv6_addr`.
    Addr(Family),
    /// `inet_proto`.
    Proto,
    /// `inet_service`.
    Port,
    /// `ifname`.
    Interface,
    /// `mark`. Other numbers of 32 bits have this type too, because some versions of `nft` abort on a key with a plain integer.
    Mark,
    /// `classid`, the type of [`Selector::Priority`].
    Class,
    /// The type of an endpoint's index in a DNAT map, as a [`Slot`] computes it. In a key, it follows an address, a protocol and a port.
    Slot,
    /// `iface_index`.
    InterfaceIndex,
    /// `ether_addr`.
    Mac,
    /// A TTL or hop limit.
    Ttl,
}

/// The value type of a map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// An nftables verdict, as in a `vmap`.
    Verdict,
    /// A packet mark.
    Mark,
    /// A `classid`.
    Class,
    /// The index of an interface, as a [`Value::Mark`].
    InterfaceIndex,
    /// An address, and a port if the map's keys have one.
    Endpoint(Family),
    /// A MAC address.
    Mac,
    /// A TTL or hop limit.
    Ttl,
}

/// A named set or map of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetDef {
    /// The set's name in nftables.
    pub name: &'static str,
    /// Types of the key's parts.
    pub key: &'static [Field],
    /// `None` for a set, otherwise the type of the map's values.
    pub data: Option<Data>,
    /// Whether keys may be ranges (`flags interval`).
    pub interval: bool,
    /// The size limit, if rules fill the set (`flags dynamic`). Elements of a dynamic map expire; elements of a dynamic set have counters.
    pub learns: Option<u32>,
    /// The default timeout of the set's elements, in seconds. A rule that adds an element may set another timeout.
    pub timeout: Option<u32>,
    /// Comment for people who list the table.
    pub comment: &'static str,
}

impl SetDef {
    /// The kernel's size limit for a dynamic set that declares none. Such a set starts with a small hash table.
    pub(crate) const DEFAULT_SIZE: u32 = 65_535;

    /// The IP family, if this map's values are next-hop IPs without a port. As a [`Value`], each next hop has port 0.
    pub(crate) fn next_hops(&self) -> Option<Family> {
        match self.data {
            Some(Data::Endpoint(family)) if !self.key.contains(&Field::Port) => Some(family),
            _ => None,
        }
    }

    /// A set or map without the `interval` and `dynamic` flags.
    pub(crate) fn plain(
        name: &'static str,
        key: &'static [Field],
        data: Option<Data>,
        comment: &'static str,
    ) -> Self {
        Self {
            name,
            key,
            data,
            interval: false,
            learns: None,
            timeout: None,
            comment,
        }
    }
}

/// One part of a set element's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// One address.
    Addr(IpAddr),
    /// A range of addresses, inclusive (interval sets only).
    Range(IpAddr, IpAddr),
    /// A transport protocol.
    Proto(Protocol),
    /// A TCP, UDP or SCTP port.
    Port(u16),
    /// The interface of this name.
    Interface(InterfaceName),
    /// All interfaces with this name prefix (interval sets only).
    Interfaces(InterfaceName),
    /// A mark, a `classid`, an endpoint index, a hash bucket or the index of an interface.
    Number(u32),
    /// A MAC address.
    Mac([u8; 6]),
    /// A TTL or hop limit.
    Ttl(u8),
}

impl Key {
    /// The addresses from `first` to `last`. A single address is always [`Key::Addr`], so that equal keys are equal values.
    pub fn range(first: IpAddr, last: IpAddr) -> Self {
        if first == last {
            Self::Addr(first)
        } else {
            Self::Range(first, last)
        }
    }

    /// The key that covers all addresses of a CIDR.
    pub fn net(net: &IpNet) -> Self {
        let net = net.trunc();
        Self::range(net.network(), net.broadcast())
    }
}

/// The value of a map's element.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Value {
    /// `goto` or `accept`.
    Verdict(Verdict),
    /// A mark or a `classid`.
    Mark(u32),
    /// An endpoint's IP and port, or a next-hop IP with port 0.
    Endpoint(IpAddr, u16),
    /// A MAC address.
    Mac([u8; 6]),
    /// A TTL or hop limit.
    Ttl(u8),
}

/// The key of an element: its parts, in the order of [`SetDef::key`].
///
/// There are several elements for each address and each virtual server, so the common keys are stored without a heap allocation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ElementKey(Parts);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Parts {
    Address(IpAddr),
    Server(IpAddr, Protocol, u16),
    Numbered(IpAddr, Protocol, u16, u32),
    Numbers(u32, u32),
    Others(Arc<[Key]>),
}

impl ElementKey {
    /// The fields of the concatenated key, in order.
    pub fn parts(&self) -> impl Iterator<Item = Key> + '_ {
        let server = |addr, protocol, port, number| {
            [
                Some(Key::Addr(addr)),
                Some(Key::Proto(protocol)),
                Some(Key::Port(port)),
                number,
            ]
        };
        let (few, others): ([Option<Key>; 4], &[Key]) = match self.0 {
            Parts::Address(addr) => ([Some(Key::Addr(addr)), None, None, None], &[]),
            Parts::Server(addr, protocol, port) => (server(addr, protocol, port, None), &[]),
            Parts::Numbered(addr, protocol, port, number) => {
                (server(addr, protocol, port, Some(Key::Number(number))), &[])
            }
            Parts::Numbers(a, b) => (
                [Some(Key::Number(a)), Some(Key::Number(b)), None, None],
                &[],
            ),
            Parts::Others(ref parts) => ([None; 4], parts),
        };
        few.into_iter().flatten().chain(others.iter().copied())
    }

    /// The key as an IP, protocol and port, if it consists of exactly these fields.
    pub fn server(&self) -> Option<(IpAddr, Protocol, u16)> {
        match self.0 {
            Parts::Server(addr, protocol, port) => Some((addr, protocol, port)),
            _ => None,
        }
    }
}

impl From<&[Key]> for ElementKey {
    fn from(parts: &[Key]) -> Self {
        Self(match *parts {
            [Key::Addr(addr)] => Parts::Address(addr),
            [Key::Addr(addr), Key::Proto(protocol), Key::Port(port)] => {
                Parts::Server(addr, protocol, port)
            }
            [
                Key::Addr(addr),
                Key::Proto(protocol),
                Key::Port(port),
                Key::Number(number),
            ] => Parts::Numbered(addr, protocol, port, number),
            [Key::Number(a), Key::Number(b)] => Parts::Numbers(a, b),
            _ => Parts::Others(parts.into()),
        })
    }
}

impl From<Vec<Key>> for ElementKey {
    fn from(parts: Vec<Key>) -> Self {
        parts.as_slice().into()
    }
}

impl<const N: usize> From<[Key; N]> for ElementKey {
    fn from(parts: [Key; N]) -> Self {
        parts.as_slice().into()
    }
}

impl FromIterator<Key> for ElementKey {
    fn from_iter<I: IntoIterator<Item = Key>>(parts: I) -> Self {
        parts.into_iter().collect::<Vec<Key>>().as_slice().into()
    }
}

/// An element of a set or map, identified by its key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Element {
    /// The element's key.
    pub key: ElementKey,
    /// The value of a map element. `None` in a set.
    pub value: Option<Value>,
}

/// An nftables verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// Ends the base chain; the packet continues.
    Accept,
    /// Drops the packet.
    Drop,
    /// Returns to the calling chain.
    Return,
    /// Calls a chain.
    Jump(&'static str),
    /// Continues in a chain without returning.
    Goto(&'static str),
}

/// A rule: statements from left to right.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The rule's matches and actions, in evaluation order.
    pub statements: Vec<Statement>,
    /// Comment for people who list the rules.
    pub comment: &'static str,
}

/// Where a base chain hooks in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hook {
    /// The netfilter hook.
    pub point: HookPoint,
    /// The hook priority. Chains with lower values run first.
    pub priority: i32,
    /// Whether the chain's type is `nat` rather than `filter`.
    pub nat: bool,
}

/// Netfilter hooks. `Ingress` belongs to the `netdev` family, and the others to `inet`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HookPoint {
    /// `prerouting`.
    Prerouting,
    /// `input`.
    Input,
    /// `forward`.
    Forward,
    /// `output`.
    Output,
    /// `postrouting`.
    Postrouting,
    /// `ingress`, of the family `netdev`.
    Ingress,
}

/// An nftables chain and its rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    /// The chain's name in nftables.
    pub name: &'static str,
    /// The hook of a base chain (policy accept); `None` for other chains.
    pub hook: Option<Hook>,
    /// The interfaces to which the chain attaches, if the hook is [`HookPoint::Ingress`].
    pub devices: BTreeSet<String>,
    /// Rules in order.
    pub rules: Vec<Rule>,
}

/// The definition of an nftables table: its sets, chains and rules, without set elements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// The table's name in nftables.
    pub name: &'static str,
    /// The table's named sets and maps.
    pub sets: Vec<SetDef>,
    /// The table's base and regular chains.
    pub chains: Vec<Chain>,
}

impl Table {
    /// Whether the table's family is `netdev`.
    pub fn is_netdev(&self) -> bool {
        let mut hooks = self.chains.iter().filter_map(|chain| chain.hook);
        hooks.any(|hook| hook.point == HookPoint::Ingress)
    }

    /// The IP family of an `ip` or `ip6` table. Only these table families support `dup` to a next hop.
    pub(crate) fn ip_family(&self) -> Option<Family> {
        self.sets
            .iter()
            .find_map(SetDef::next_hops)
            .filter(|_| !self.is_netdev())
    }

    /// The table's family and name, in `nft` syntax.
    pub fn title(&self) -> String {
        let family = match self.ip_family() {
            Some(Family::V4) => "ip",
            Some(Family::V6) => "ip6",
            None if self.is_netdev() => "netdev",
            None => "inet",
        };
        format!("{family} {}", self.name)
    }

    /// The sets and maps whose elements the proxy writes.
    pub fn programmed(&self) -> impl Iterator<Item = &SetDef> {
        self.sets.iter().filter(|set| set.learns.is_none())
    }
}
