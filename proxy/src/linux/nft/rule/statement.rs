//! The packet selectors, matches and actions from which all of ferrolb's nftables rules are built.

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;

use super::Verdict;

/// A header field or a piece of a packet's metadata that a statement reads. Some can be written too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    /// Source address; implies the packet's family.
    Saddr(Family),
    /// Destination address; implies the packet's family.
    Daddr(Family),
    /// `meta l4proto`.
    L4Proto,
    /// `th sport`.
    Sport,
    /// `th dport`.
    Dport,
    /// Octets of the Ethernet header: offset and length.
    Link(u32, u32),
    /// Octets of the IP header: offset and length.
    Network(u32, u32),
    /// Octets of IPv6's fragment header: offset and length. A packet without that header does not match the rule.
    Fragment(u32, u32),
    /// Octets from the start of the transport header: offset and length.
    Transport(u32, u32),
    /// `ct original ip daddr`.
    OriginalDaddr(Family),
    /// `ct original proto-dst`.
    OriginalDport,
    /// `ct state`.
    CtState,
    /// `ct status`.
    CtStatus,
    /// `ct direction`.
    CtDirection,
    /// `ct protocol`.
    CtProtocol,
    /// `ct mark`.
    CtMark,
    /// `iifname`; empty for locally generated packets (`nft_meta.c`).
    InputInterface,
    /// `meta iif`; 0 for locally generated packets.
    InputIndex,
    /// `meta iiftype`.
    InputType,
    /// `oifname`.
    OutputInterface,
    /// `meta random`.
    Random,
    /// `meta pkttype`.
    PacketType,
    /// `meta mark`.
    Mark,
    /// `meta priority`.
    Priority,
    /// `jhash ... mod N`.
    Hash(&'static [Selector], u32),
}

/// The TTL of IPv4. Writing it corrects the checksum of the header.
pub const IPV4_TTL: Selector = Selector::Network(8, 1);

/// A pseudo-selector for the next hop. Writing an IP to this selector sends that neighbour a copy of the packet (`dup to`).
pub(crate) const NEXT_HOP: Selector = Selector::Link(0, 0);

/// The next hop in a `netdev` table. Writing an IPv4 address to it forwards the packet (`fwd ip to ... device iif`).
pub(crate) const FORWARD_HOP_4: Selector = Selector::Link(4, 0);
/// [`FORWARD_HOP_4`] for IPv6.
pub(crate) const FORWARD_HOP_6: Selector = Selector::Link(6, 0);

/// The seed of every `jhash`. It is the same on all nodes, so that they map a client to the same endpoint index.
pub const HASH_SEED: u32 = 1;

/// The bits of [`Selector::CtState`] and [`Selector::CtStatus`], from `nf_conntrack_common.h`.
pub(crate) mod ct {
    pub(crate) const INVALID: u32 = 1;
    pub(crate) const ESTABLISHED: u32 = 2;
    pub(crate) const RELATED: u32 = 4;
    pub(crate) const NEW: u32 = 8;
    pub(crate) const UNTRACKED: u32 = 64;

    pub(crate) const CONFIRMED: u32 = 8;
    pub(crate) const DST_NAT: u32 = 32;
}

/// How a rule computes a connection's slot: the index under which a DNAT map stores the endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Slot {
    /// `numgen random mod N`.
    Random(u32),
    /// `jhash ip saddr mod N`.
    ByAddress(u32),
    /// `jhash ip saddr . th sport mod N`.
    ByAddressAndPort(u32),
    /// The endpoint index is read from `meta priority`.
    Priority,
}

/// One statement of a rule: an action, or a match that must hold before the next statement runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Statement {
    /// `meta nfproto`.
    Family(Family),
    /// `selector == number`.
    Is(Selector, u32),
    /// `selector != number`.
    IsNot(Selector, u32),
    /// `selector < number`, for a field of a header.
    Below(Selector, u32),
    /// `selector > number`, for a field of a header.
    Above(Selector, u32),
    /// `selector & mask == number`.
    Masked(Selector, u32, u32),
    /// `selector & mask != 0`.
    HasAny(Selector, u32),
    /// `key @set` (true) or `key != @set` (false).
    InSet(&'static [Selector], &'static str, bool),
    /// `meta l4proto`.
    L4Proto(Protocol),
    /// `fib saddr type local` (true) or `fib saddr type != local` (false).
    SourceIsLocal(bool),
    /// `fib daddr type local` (true) or `fib daddr type != local` (false).
    DestinationIsLocal(bool),
    /// `oifname`.
    OutputInterface(&'static str),
    /// `meta iifkind`.
    InputKind(&'static str),
    /// `icmp type {...}`.
    Icmp(&'static [u8]),
    /// `icmpv6 type {...}`.
    Icmpv6(&'static [u8]),

    /// `selector set number`.
    Set(Selector, u32),
    /// `selector set selector | bits`.
    SetBits(Selector, u32),
    /// `selector set selector & bits`.
    KeepBits(Selector, u32),
    /// Copies the second selector's value into the first (`first set second`).
    Assign(Selector, Selector),
    /// `selector set key map @map`. The rule ends here if the map lacks the key.
    FromMap(Selector, &'static [Selector], &'static str),
    /// `update @set { key timeout SECONDS }`, with a value if the set is a map. An element that exists keeps its value.
    /// The rule ends here if the set is full.
    Update(&'static [Selector], &'static str, u32, Option<Selector>),
    /// `delete @set { key }`. For a map the kernel wants a value, and ignores it.
    Delete(&'static [Selector], &'static str, Option<Selector>),
    /// `counter`.
    Count,
    /// `update @set { key counter }`. The rule ends here if the set is full.
    CountBy(&'static [Selector], &'static str),

    /// A verdict, such as `accept`, `drop` or `goto`.
    Verdict(Verdict),
    /// `key vmap @map`.
    VerdictMap(&'static [Selector], &'static str),
    /// `reject with tcp reset`.
    RejectTcpReset,
    /// `reject with icmpx port-unreachable`.
    Reject,
    /// `masquerade to :FIRST-LAST fully-random`. `nft` parses this statement only after a match of the protocol, [`Statement::L4Proto`].
    Masquerade(u16, u16),
    /// `dnat to ip daddr . meta l4proto . th dport . SLOT map @map`. The rule ends here if the map has no such key.
    Dnat(Family, Slot, &'static str),
    /// `dnat ip to ip daddr`: pins a flow's NAT binding without changing its destination.
    DnatToSelf(Family),
    /// `fwd to iif`, or `fwd to iif map @map`.
    Forward(Option<&'static str>),
}

impl Statement {
    /// The key and the name of the set or map that this statement accesses, if any.
    pub fn lookup(&self) -> Option<(&'static [Selector], &'static str)> {
        match *self {
            Self::InSet(key, set, _)
            | Self::VerdictMap(key, set)
            | Self::FromMap(_, key, set)
            | Self::Update(key, set, ..)
            | Self::CountBy(key, set)
            | Self::Delete(key, set, _) => Some((key, set)),
            _ => None,
        }
    }
}

// Deprecated selectors and statements, for programs that still build rules with them. ferrolb uses nothing below.

#[doc(hidden)]
#[allow(non_snake_case)]
impl Selector {
    #[deprecated(note = "use the inner selector")]
    pub const fn Of(variable: Self) -> Self {
        variable
    }
}

#[doc(hidden)]
#[allow(non_snake_case, non_upper_case_globals)]
impl Statement {
    #[deprecated(note = "use `Below(Sport, 1024)`")]
    pub const PrivilegedSource: Self = Self::Below(Selector::Sport, 1024);
    #[deprecated(note = "use `HasAny(CtState, 1 | 8 | 64)`")]
    pub const Unestablished: Self =
        Self::HasAny(Selector::CtState, ct::INVALID | ct::NEW | ct::UNTRACKED);
    #[deprecated(note = "use `Masked(CtStatus, 8, 0)`")]
    pub const First: Self = Self::Masked(Selector::CtStatus, ct::CONFIRMED, 0);
    #[deprecated(note = "use `HasAny(CtStatus, 8)`")]
    pub const Confirmed: Self = Self::HasAny(Selector::CtStatus, ct::CONFIRMED);
    #[deprecated(note = "use `Is(CtDirection, 1)`")]
    pub const Answer: Self = Self::Is(Selector::CtDirection, 1);
    #[deprecated(note = "use `HasAny(CtStatus, 32)`")]
    pub const Translated: Self = Self::HasAny(Selector::CtStatus, ct::DST_NAT);
    #[deprecated(note = "use `HasAny(CtState, 64)`")]
    pub const Untracked: Self = Self::HasAny(Selector::CtState, ct::UNTRACKED);
    #[deprecated(note = "use `IsNot(InputIndex, 0)`")]
    pub const Arrived: Self = Self::IsNot(Selector::InputIndex, 0);
    #[deprecated(note = "use `Is(InputIndex, 1)`")]
    pub const FromLoopback: Self = Self::Is(Selector::InputIndex, 1);

    #[deprecated(note = "use `HasAny(CtState, 8)` or `IsNot(CtState, 8)`")]
    pub const fn StateNew(is_new: bool) -> Self {
        if is_new {
            Self::HasAny(Selector::CtState, ct::NEW)
        } else {
            Self::IsNot(Selector::CtState, ct::NEW)
        }
    }

    #[deprecated(note = "use `SetBits(Mark, bit)`")]
    pub const fn SetMarkBit(bit: u32) -> Self {
        Self::SetBits(Selector::Mark, bit)
    }

    #[deprecated(note = "use `SetBits(Priority, bit)`")]
    pub const fn SetPriorityBit(bit: u32) -> Self {
        Self::SetBits(Selector::Priority, bit)
    }

    #[deprecated(note = "use `KeepBits(Mark, bits)`")]
    pub const fn KeepMarkBits(bits: u32) -> Self {
        Self::KeepBits(Selector::Mark, bits)
    }

    #[deprecated(note = "use `HasAny(Mark, bit)`")]
    pub const fn HasMarkBit(bit: u32) -> Self {
        Self::HasAny(Selector::Mark, bit)
    }

    #[deprecated(note = "use `Set(variable, 0)`")]
    pub const fn Clear(variable: Selector) -> Self {
        Self::Set(variable, 0)
    }

    #[deprecated(note = "use `Update(key, map, seconds, Some(Mark))`")]
    pub const fn Learn(key: &'static [Selector], map: &'static str, seconds: u32) -> Self {
        Self::Update(key, map, seconds, Some(Selector::Mark))
    }

    #[deprecated(note = "use `Delete(key, map, Some(Mark))`")]
    pub const fn Forget(key: &'static [Selector], map: &'static str) -> Self {
        Self::Delete(key, map, Some(Selector::Mark))
    }

    #[deprecated(note = "use `Update` with a `Selector::Hash` as its value")]
    pub const fn LearnEndpoint(family: Family, map: &'static str, seconds: u32) -> Self {
        let endpoint = match family {
            Family::V4 => &[Selector::Daddr(Family::V4), Selector::Dport],
            Family::V6 => &[Selector::Daddr(Family::V6), Selector::Dport],
        };
        let hash = Selector::Hash(endpoint, u32::MAX);
        Self::Update(Self::client_key(family), map, seconds, Some(hash))
    }

    #[deprecated(note = "use `Delete(&[Priority, Saddr(family)], map, Some(Priority))`")]
    pub const fn ForgetEndpoint(family: Family, map: &'static str) -> Self {
        Self::Delete(Self::client_key(family), map, Some(Selector::Priority))
    }

    #[deprecated(note = "use `CountBy(key, set)`")]
    pub const fn CountIn(key: &'static [Selector], set: &'static str) -> Self {
        Self::CountBy(key, set)
    }

    #[deprecated(note = "use the inner statement")]
    pub const fn Nat(statement: Self) -> Self {
        statement
    }

    #[deprecated(note = "use the inner statement")]
    pub const fn Ingress(statement: Self) -> Self {
        statement
    }

    const fn client_key(family: Family) -> &'static [Selector] {
        match family {
            Family::V4 => &[Selector::Priority, Selector::Saddr(Family::V4)],
            Family::V6 => &[Selector::Priority, Selector::Saddr(Family::V6)],
        }
    }
}
