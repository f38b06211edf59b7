//! The static part of `ip ferrolb_hand_back` and `ip6 ferrolb_hand_back`; the family `inet` has no `dup`. docs/design/hand-back.md has the rules in
//! words.
//!
//! A node offers a segment that conntrack does not know to its neighbours in turn. The TTL tracks the search: each slot has an
//! even TTL, and each `dup` decrements it. So an odd TTL marks an offered segment, and an even TTL marks a returned one.

pub(crate) mod ingress;

use crate::datapath::direct::rules::headers::{
    DESTINATION_MAC, HEADERS, Headers, SOURCE_MAC, TCP_FLAGS,
};
use crate::datapath::direct::rules::ttl::{LAST_HOP, RESTORED};
use crate::datapath::rules::common::ETHERNET;
use crate::linux::nft::build::{ACCEPT, DROP, RETURN, base, go, regular, rule};
use crate::linux::nft::rule::Field::{self, Class, Interface, Mac, Port};
use crate::linux::nft::rule::Selector::{
    self, CtState, Hash, InputInterface, InputType, L4Proto, Network, Priority, Sport, Transport,
};
use crate::linux::nft::rule::Statement::{
    self, Above, Assign, Below, Count, CountBy, FromMap, HasAny, InSet, Is, Masked, Set, Update,
};
use crate::linux::nft::rule::{Chain, Data, Family, HookPoint, NEXT_HOP, Rule, SetDef, Table, ct};

pub(crate) const TABLE: &str = "ferrolb_hand_back";
/// The names of the nftables maps from a VIP to a node that may have its older connections, in the order in which the nodes are tried.
pub(crate) const ADDRESS_SLOTS: [&str; 8] = [
    "ask1", "ask2", "ask3", "ask4", "ask5", "ask6", "ask7", "ask8",
];
/// The names of the nftables maps from a LAN interface to a node that may have older connections to any VIP. These nodes are tried after
/// the per-VIP nodes in `ADDRESS_SLOTS`.
pub(crate) const LAN_SLOTS: [&str; 3] = ["lan1", "lan2", "lan3"];
pub(crate) const ADDRESSES: &str = "addresses";
pub(crate) const OWN: &str = "own";
pub(crate) const MEMBERS: &str = "members";
pub(crate) const BACK: &str = "back";
pub(crate) const RETURNED: &str = "returned";
pub(crate) const SEARCH: &str = "search";
/// The name of the nftables set of VIPs with a previous owner node that returns no path probes, probably because of a firewall.
pub(crate) const BLOCKED: &str = "blocked";
const SEEN: &str = "seen";
const RECENT: &str = "recent";
const UNKNOWN: &str = "unknown";

/// The timeout in seconds of the nftables set [`OWN`], which has this node's interfaces and MACs. Without an agent to renew the elements,
/// forwarding to previous VIP owners stops instead of using stale data.
pub(crate) const OWN_TIMEOUT: u32 = 900;
/// A TCP segment that was forwarded to a VIP's previous owner counts as stuck if the client retransmits it after this many seconds.
const RECENT_TIMEOUT: u32 = 3;
/// A TCP segment that was forwarded to a VIP's previous owner is forgotten after this many seconds, so that keepalives, which commonly
/// repeat after 15 s or more, do not count as stuck.
const SEEN_TIMEOUT: u32 = 14;
/// The TTL that marks a probe of the path to a previous VIP owner. The probe is addressed to that node's own IP, so only ferrolb's nftables
/// rules send it back, and ordinary routing does not.
pub(crate) const PROBE_TTL: u8 = 3;
/// The TTL set on a TCP segment that conntrack does not know, when it is forwarded to the first of a VIP's previous owners. Each node tried
/// lowers the TTL, and this value leaves enough to reach a pod after the last node.
const FIRST_TTL: u32 = 32;
/// The hook priority: after conntrack (-200), and before the mangle (-150) and NAT chains.
const PRIORITY: i32 = -190;
/// The TCP header up to its checksum.
const TCP_HEADER: Selector = Transport(0, 16);
const IPV4_LENGTH: Selector = Network(2, 2);
const IPV6_LENGTH: Selector = Network(4, 2);
const SYN: u32 = 0x02;
const FIN_OR_RST: u32 = 0x05;
const IS_TCP: Statement = Is(L4Proto, 6);
const IS_INVALID: Statement = HasAny(CtState, ct::INVALID);
const IS_ETHERNET: Statement = Is(InputType, ETHERNET);

/// The hand-back table of one IP family. `is_loose`: conntrack picks up connections mid-stream (`nf_conntrack_tcp_loose`).
pub(crate) fn table(family: Family, is_loose: bool) -> Table {
    let h = headers(family);
    Table {
        name: TABLE,
        sets: sets(h),
        chains: vec![
            prerouting(h, is_loose),
            unknown(h, NEXT_HOP),
            search(h, NEXT_HOP),
        ],
    }
}

/// Every nftables table that hand-back (forwarding existing connections to a VIP's previous owner) may have created.
pub(crate) fn all_tables() -> impl Iterator<Item = Table> {
    Family::ALL
        .into_iter()
        .flat_map(|family| [table(family, true), ingress::table(family)])
}

fn headers(family: Family) -> &'static Headers {
    match family {
        Family::V4 => &HEADERS[0],
        Family::V6 => &HEADERS[1],
    }
}

/// A dynamic set, which rules fill from the packet path.
fn learned(name: &'static str, key: &'static [Field], comment: &'static str) -> SetDef {
    SetDef {
        learns: Some(SetDef::DEFAULT_SIZE),
        timeout: Some(OWN_TIMEOUT),
        ..SetDef::plain(name, key, None, comment)
    }
}

fn sets(h: &Headers) -> Vec<SetDef> {
    let (def, next_hop) = (SetDef::plain, Some(Data::Endpoint(h.family)));
    let segments = |name, comment| learned(name, &[Port, Class], comment);
    let mut sets = vec![
        def(ADDRESSES, h.address_type, None, "announced on layer 2"),
        def(MEMBERS, &[Mac], None, "the neighbours"),
        def(BACK, &[Interface, Mac], next_hop, "their addresses"),
        SetDef {
            timeout: Some(OWN_TIMEOUT),
            ..def(OWN, &[Interface, Mac], None, "this node on its LANs")
        },
        learned(RETURNED, h.address_type, "probes that have come back"),
        def(BLOCKED, h.address_type, None, "probes are lost"),
        segments(SEEN, "segments for blocked VIPs"),
        segments(RECENT, "the same, if not yet overdue"),
    ];
    sets.extend(ADDRESS_SLOTS.map(|name| def(name, h.address_type, next_hop, "an owner")));
    sets.extend(LAN_SLOTS.map(|name| def(name, &[Interface], next_hop, "any neighbour")));
    sets
}

fn prerouting(h: &Headers, is_loose: bool) -> Chain {
    let mut rules = vec![rule(
        "it is known",
        &[Masked(CtState, ct::NEW | ct::INVALID, 0), ACCEPT],
    )];
    if is_loose {
        // With `nf_conntrack_tcp_loose`, a segment without SYN, FIN or RST is invalid only if this node tracks its connection, so accept
        // it. If it were returned to the VIP's new owner, that node would pass it to another endpoint, which would reset the connection.
        let is_plain = Masked(TCP_FLAGS, SYN | FIN_OR_RST, 0);
        rules.push(rule(
            "known, but outside the window",
            &[IS_INVALID, IS_TCP, is_plain, ACCEPT],
        ));
    }
    let [is_icmp, is_error] = h.is_error;
    rules.extend([
        rule("no SYN", &[IS_TCP, Masked(TCP_FLAGS, SYN, 0), go(UNKNOWN)]),
        rule("an error", &[IS_INVALID, is_icmp, is_error, go(UNKNOWN)]),
        rule("a probe", &[h.is_probe, go(UNKNOWN)]),
    ]);
    base("prerouting", HookPoint::Prerouting, PRIORITY, false, rules)
}

fn unknown(h: &Headers, next_hop: Selector) -> Chain {
    let is_for_another = InSet(&[InputInterface, DESTINATION_MAC], OWN, false);
    let to_sender = FromMap(next_hop, &[InputInterface, SOURCE_MAC], BACK);
    let (is_marked, is_odd) = (Below(h.ttl, FIRST_TTL), HasAny(h.ttl, 1));
    // Do not return packets with the lowest TTLs to the sending node, because direct forwarding (DSR) uses those TTLs as signals. Returning
    // a packet would turn TTL 1 ("I do not have this flow") into TTL 0 ("do you have this flow?").
    let is_not_steered = Above(h.ttl, LAST_HOP);
    let is_of_a_member = InSet(&[SOURCE_MAC], MEMBERS, true);
    let rules = vec![
        rule(
            "not from a LAN to this node",
            &[IS_ETHERNET, is_for_another, ACCEPT],
        ),
        rule(
            "a probe of a neighbour",
            &[
                h.is_probe,
                is_odd,
                is_not_steered,
                IS_ETHERNET,
                to_sender,
                DROP,
            ],
        ),
        rule(
            "a probe of this node",
            &[h.is_probe, CountBy(h.address, RETURNED), DROP],
        ),
        // Ignore packets that are not for a VIP. A low TTL marks a segment that a VIP's new owner forwarded, but the TTL stays low after
        // DNAT, so the pod's node would otherwise send the segment back.
        rule(
            "for no announced address",
            &[InSet(h.address, ADDRESSES, false), ACCEPT],
        ),
        rule(
            "a neighbour asks",
            &[
                is_marked,
                is_odd,
                is_not_steered,
                IS_ETHERNET,
                to_sender,
                DROP,
            ],
        ),
        rule(
            "direct forwarding has searched",
            &[Is(h.ttl, RESTORED), ACCEPT],
        ),
        rule(
            "or has steered it here",
            &[Above(h.ttl, FIRST_TTL), IS_ETHERNET, is_of_a_member, ACCEPT],
        ),
        rule("another node may know it", &[IS_ETHERNET, go(SEARCH)]),
    ];
    regular(UNKNOWN, rules)
}

/// The chain that forwards a TCP segment unknown to conntrack to the VIP's previous owner nodes in turn. If none of them has the
/// connection, the segment continues to this node's proxy.
fn search(h: &Headers, next_hop: Selector) -> Chain {
    let by_address = ADDRESS_SLOTS.map(|map| FromMap(next_hop, h.address, map));
    let by_lan = LAN_SLOTS.map(|map| FromMap(next_hop, &[InputInterface], map));
    let mut rules = vec![rule("the agent probes while this rises", &[Count])];
    rules.extend(give_up_if_stuck(h));
    for (slot, ask) in (0..).zip(by_address.into_iter().chain(by_lan)) {
        let ttl = FIRST_TTL - 2 * slot;
        rules.push(rule(
            "ask the next one",
            &[Above(h.ttl, ttl - 1), Set(h.ttl, ttl), ask, DROP],
        ));
    }
    regular(SEARCH, rules)
}

/// The rules that stop offering a TCP segment to a VIP's previous owners if probes to them are lost and the client keeps retransmitting.
/// Lost probes alone are not enough, because a firewall may drop probes and still pass connections.
fn give_up_if_stuck(h: &Headers) -> [Rule; 3] {
    // `nft` cannot reload a set of plain integers, so a retransmitted TCP segment is recognised by a hash of its header, passed through
    // `meta priority`. A second hash guards against collisions.
    const KEY: &[Selector] = &[Sport, Priority];
    let inputs: [&[Selector]; 2] = match h.family {
        Family::V4 => [&[TCP_HEADER, IPV4_LENGTH], &[IPV4_LENGTH, TCP_HEADER]],
        Family::V6 => [&[TCP_HEADER, IPV6_LENGTH], &[IPV6_LENGTH, TCP_HEADER]],
    };
    let [hash, second_hash] = inputs.map(|of| Assign(Priority, Hash(of, u32::MAX)));
    let (is_blocked, clear) = (InSet(h.address, BLOCKED, true), Set(Priority, 0));
    let [is_seen, is_new] = [true, false].map(|is| InSet(KEY, SEEN, is));
    let is_overdue = InSet(KEY, RECENT, false);
    let start = Update(KEY, RECENT, RECENT_TIMEOUT, None);
    let remember = Update(KEY, SEEN, SEEN_TIMEOUT, None);
    let first = [
        is_blocked,
        hash,
        is_new,
        start,
        remember,
        second_hash,
        remember,
    ];
    let stuck = [
        is_blocked,
        hash,
        is_seen,
        is_overdue,
        second_hash,
        is_seen,
        clear,
        RETURN,
    ];
    [
        rule("a first transmission", &first),
        rule("the client gets no answer", &stuck),
        rule("remove the hash", &[is_blocked, clear]),
    ]
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The premises of "No packet loops" in docs/design/hand-back.md.
    #[test]
    fn no_rule_raises_the_ttl_and_none_sends_a_packet_twice_or_with_a_mark_of_direct_forwarding() {
        let mut hops = 0;
        for table in all_tables() {
            let h = headers(table.sets.iter().find_map(SetDef::next_hops).unwrap());
            for rule in table.chains.iter().flat_map(|c| &c.rules) {
                let mut least_ttl = 0;
                for statement in &rule.statements {
                    match *statement {
                        Above(of, ttl) if of == h.ttl => least_ttl = ttl + 1,
                        Set(of, ttl) if of == h.ttl => {
                            assert!((1..=least_ttl).contains(&ttl), "{rule:?}")
                        }
                        FromMap(..) => {
                            assert!(
                                least_ttl > LAST_HOP && rule.statements.ends_with(&[DROP]),
                                "{rule:?}"
                            );
                            hops += 1;
                        }
                        _ => {}
                    }
                }
            }
        }
        assert_eq!(hops, 4 * (ADDRESS_SLOTS.len() + LAN_SLOTS.len() + 2));
    }
}
