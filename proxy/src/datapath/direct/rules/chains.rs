//! The DSR nftables chains that recognise and record this node's flows. [`super::search`] has the chains for all other packets.

use super::common::{ACK, FIN, IS_SERVING, IS_TCP, IS_UDP, RST, SEND, SYN, lower_ttl, when};
use super::headers::{DESTINATION_MAC, GROUP, HEADERS, Headers, SOURCE_MAC, TCP_FLAGS};
use super::{
    FRAGMENT_TIMEOUT, NO_GROUP, TCP_OPEN_OR_CLOSE_TIMEOUT, TCP_RESET_TIMEOUT,
    TCP_UNCONFIRMED_TIMEOUT, UDP_STREAM_TIMEOUT, UDP_TIMEOUT, name, search, ttl,
};
use crate::linux::nft::build::{ACCEPT, DROP, RETURN, base, go, jump, regular, rule};
use crate::linux::nft::rule::Selector::{Hash, InputIndex, PacketType, Priority};
use crate::linux::nft::rule::Statement::{
    self, Above, Below, Count, CountBy, Delete, Forward, FromMap, HasAny, InSet, Is, Masked, Set,
    Update,
};
use crate::linux::nft::rule::{Chain, HookPoint, Rule};
use crate::linux::nft::timeouts::TIMEOUTS;

/// The ingress hook priority: after third-party filters, which use 0.
const PRIORITY: i32 = 100;
const TAKE: &str = "take";

/// Matches `PACKET_HOST`, which excludes flooded frames and frames for a macvlan.
const IS_FOR_THIS_NODE: Statement = Is(PacketType, 0);
/// Matches a frame for this node on a bridge port by its destination MAC address, because the packet type is not set there yet.
const IS_FOR_THE_BRIDGE: Statement = InSet(&[InputIndex, DESTINATION_MAC], name::BRIDGED, true);

fn take() -> Rule {
    rule("it stays here", &[go(TAKE)])
}

pub(super) fn feature_test() -> Chain {
    let rules = vec![rule("modules", &[Is(Hash(GROUP, 2), 0), Forward(None)])];
    Chain {
        devices: ["lo".to_owned()].into(),
        ..base("arrive", HookPoint::Ingress, PRIORITY, false, rules)
    }
}

pub(super) fn chains() -> impl Iterator<Item = Chain> {
    let by_family = HEADERS.iter().flat_map(|h| {
        let others = [frame(h), packet(h), fragment(h), datagram(h), error(h)];
        others.into_iter().chain(tcp(h)).chain(search::chains(h))
    });
    shared().into_iter().chain(by_family).chain(remember())
}

fn by_family(of: impl Fn(&Headers) -> Rule) -> Vec<Rule> {
    HEADERS.iter().map(of).collect()
}

fn shared() -> [Chain; 5] {
    let mut arrive = by_family(|h| {
        let ours = InSet(h.address, name::addresses(h.family), true);
        when(
            "direct forwarding",
            &[h.is_family, ours],
            go(name::frame(h.family)),
        )
    });
    arrive.extend(by_family(|h| {
        when(
            "a member asks",
            &[Is(h.ttl, ttl::ASKED), h.is_family],
            go(name::frame(h.family)),
        )
    }));
    let mut take = by_family(|h| {
        rule(
            "no mark",
            &[
                Below(h.ttl, ttl::LAST_HOP + 1),
                h.is_family,
                Set(h.ttl, ttl::RESTORED),
            ],
        )
    });
    take.push(when("on to the datapath", &[Set(Priority, 0)], ACCEPT));
    let mut send = by_family(|h| {
        let note = Update(
            h.datagram,
            name::fragments(h.family),
            FRAGMENT_TIMEOUT,
            Some(DESTINATION_MAC),
        );
        rule(
            "the other fragments follow",
            &[h.is_family, h.is_fragment, note],
        )
    });
    let from_here = FromMap(SOURCE_MAC, &[InputIndex], name::OWN);
    send.push(rule(
        "over the same LAN",
        &[Set(Priority, 0), from_here, Forward(Some(name::OUTPUT))],
    ));
    let counted = |name| regular(name, vec![rule("metrics", &[Count, go(SEND)])]);
    [
        base("arrive", HookPoint::Ingress, PRIORITY, false, arrive),
        regular(TAKE, take),
        regular(SEND, send),
        counted(name::STEERED),
        counted(name::SECOND_CHANCE),
    ]
}

fn remember() -> [Chain; TIMEOUTS.len()] {
    TIMEOUTS.map(|(seconds, chain)| {
        let note = |h: &Headers| Update(h.client, name::clients(h.family), seconds, None);
        regular(
            chain,
            by_family(|h| rule("from now on", &[h.is_family, note(h)])),
        )
    })
}

fn frame(h: &Headers) -> Chain {
    let rules = [IS_FOR_THIS_NODE, IS_FOR_THE_BRIDGE]
        .map(|is_ours| when("for this node", &[is_ours], go(name::packet(h.family))));
    regular(name::frame(h.family), rules.into())
}

fn packet(h: &Headers) -> Chain {
    let f = h.family;
    let group = |key| FromMap(Priority, key, name::servers(f));
    let [is_icmp, is_error] = h.is_error;
    let is_asked = Is(h.ttl, ttl::ASKED);
    let known = |set| {
        when(
            "its server is still to come",
            &[is_asked, InSet(h.flow, set, true)],
            go(TAKE),
        )
    };
    let rules = vec![
        when(
            "a probe of a member",
            &[h.is_probe, is_asked],
            go(name::back(f)),
        ),
        when(
            "one of this node",
            &[
                h.is_probe,
                CountBy(&[InputIndex, SOURCE_MAC], name::RETURNED),
            ],
            DROP,
        ),
        when(
            "only the first has ports",
            &[h.is_fragment],
            jump(name::fragment(f)),
        ),
        when("a virtual server", &[group(h.server)], go(name::server(f))),
        when(
            "a lookup may miss an element that is being replaced",
            &[group(h.server)],
            go(name::server(f)),
        ),
        when(
            "about one of its replies",
            &[is_icmp, is_error, group(h.quoted_server)],
            go(name::error(f)),
        ),
        known(name::tcp(f)),
        known(name::udp(f)),
        when(
            "only the sender has this server",
            &[is_asked],
            go(name::back(f)),
        ),
    ];
    regular(name::packet(f), rules)
}

/// The DSR chain for IP fragments. Later fragments have no ports, so they go to the node to which this node last sent the first fragment.
fn fragment(h: &Headers) -> Chain {
    let [sent, begun, overtaken] =
        [name::fragments, name::begun, name::overtaken].map(|name| name(h.family));
    let (is_first, key) = (h.has_no_offset, h.datagram);
    let note = |set| Update(key, set, FRAGMENT_TIMEOUT, None);
    let rules = vec![
        when(
            "another one has overtaken it",
            &[is_first, InSet(key, overtaken, true)],
            go(TAKE),
        ),
        when(
            "the first one is steered",
            &[
                is_first,
                note(begun),
                Delete(key, sent, Some(DESTINATION_MAC)),
            ],
            RETURN,
        ),
        when(
            "the others follow",
            &[
                Above(h.ttl, ttl::LAST_HOP),
                FromMap(DESTINATION_MAC, key, sent),
                lower_ttl(h),
            ],
            go(SEND),
        ),
        rule(
            "or wait for it",
            &[InSet(key, begun, false), note(overtaken)],
        ),
        rule("for reassembly", &[ACCEPT]),
    ];
    regular(name::fragment(h.family), rules)
}

fn tcp(h: &Headers) -> [Chain; 5] {
    let f = h.family;
    let (open, closing) = (name::tcp(f), name::closing(f));
    let forget = |set| Delete(h.flow, set, None);
    let note = |set, seconds| Update(h.flow, set, seconds, None);
    let stays = rule("it stays here", &[go(name::opened(f))]);
    let server = vec![
        when("UDP", &[IS_UDP], go(name::datagram(f))),
        when(
            "a new connection",
            &[IS_TCP, Masked(TCP_FLAGS, SYN | ACK, SYN)],
            go(name::syn(f)),
        ),
        when(
            "one of this node",
            &[InSet(h.flow, open, true)],
            go(name::established(f)),
        ),
        when(
            "one that is closing",
            &[InSet(h.flow, closing, true)],
            go(name::closed(f)),
        ),
        rule("any other", &[jump(name::unknown(f))]),
        // Without a group of DSR target nodes, no peer was searched for this flow. Accept the packet without recording the flow: a record
        // could pin another node's connection to this node permanently.
        when("no node was asked", &[Is(Priority, NO_GROUP)], go(TAKE)),
        stays.clone(),
    ];
    let syn = vec![
        rule(
            "the client uses its port again",
            &[forget(open), forget(closing)],
        ),
        when(
            "choose its node",
            &[InSet(h.server, name::retired(f), false)],
            jump(name::new_flow(f)),
        ),
        stays,
    ];
    let opened = vec![
        rule(
            "until its next packet",
            &[note(open, TCP_OPEN_OR_CLOSE_TIMEOUT)],
        ),
        take(),
    ];
    let established = vec![
        when(
            "the client closes",
            &[IS_TCP, HasAny(TCP_FLAGS, FIN | RST), forget(open)],
            go(name::closed(f)),
        ),
        rule("it goes on", &[note(open, TCP_UNCONFIRMED_TIMEOUT)]),
        take(),
    ];
    let closed = vec![
        when(
            "the client resets it",
            &[
                IS_TCP,
                HasAny(TCP_FLAGS, RST),
                note(closing, TCP_RESET_TIMEOUT),
            ],
            go(TAKE),
        ),
        rule(
            "it may still receive",
            &[note(closing, TCP_OPEN_OR_CLOSE_TIMEOUT)],
        ),
        take(),
    ];
    [
        regular(name::server(f), server),
        regular(name::syn(f), syn),
        regular(name::opened(f), opened),
        regular(name::established(f), established),
        regular(name::closed(f), closed),
    ]
}

fn datagram(h: &Headers) -> Chain {
    let (f, flows) = (h.family, name::udp(h.family));
    let note = |seconds| Update(h.flow, flows, seconds, None);
    let rules = vec![
        when(
            "a flow of this node",
            &[
                InSet(h.flow, flows, true),
                IS_SERVING,
                note(UDP_STREAM_TIMEOUT),
            ],
            go(TAKE),
        ),
        rule("any other", &[jump(name::new_flow(f))]),
        rule("until its next datagram", &[IS_SERVING, note(UDP_TIMEOUT)]),
        take(),
    ];
    regular(name::datagram(f), rules)
}

fn error(h: &Headers) -> Chain {
    let f = h.family;
    let known = |set| {
        when(
            "a flow of this node",
            &[InSet(h.quoted_flow, set, true)],
            go(TAKE),
        )
    };
    let mut rules = Vec::from([name::tcp(f), name::closing(f), name::udp(f)].map(known));
    rules.extend([rule("any other", &[jump(name::unknown_quote(f))]), take()]);
    regular(name::error(f), rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the premises of "No packet loops" in docs/design/steering.md. `datapath::direct` tests the premises about elements.
    #[test]
    fn a_rule_that_chooses_another_node_lowers_the_ttl_or_follows_a_list() {
        let mut hops = 0;
        for rule in chains().flat_map(|chain| chain.rules) {
            let has = |statement| rule.statements.contains(&statement);
            let Some(map) = rule.statements.iter().find_map(|s| match s {
                FromMap(DESTINATION_MAC, _, map) => Some(*map),
                _ => None,
            }) else {
                continue;
            };
            hops += 1;
            let progresses = |h: &Headers| match map {
                name::ASK | name::ASK_FAILED => has(Set(h.ttl, ttl::ASKED)),
                name::NEXT => !rule.statements.iter().any(|s| matches!(s, Set(..))),
                name::BUCKETS if has(Set(h.ttl, ttl::LAST_HOP)) => true,
                // The map of lower TTLs has no element for a TTL mark, so such a packet is not sent.
                _ if has(lower_ttl(h)) => true,
                _ => (2..255).any(|least| {
                    has(Above(h.ttl, least)) && (0..=least).any(|lower| has(Set(h.ttl, lower)))
                }),
            };
            assert!(HEADERS.iter().any(progresses), "{rule:?}");
        }
        assert!(hops > 0);
    }
}
