//! The chains and their rules. A chain that steers returns if the packet is to stay on this node.

use super::super::affinity::TIMEOUTS;
use super::super::build::{ACCEPT, RETURN, base, go, jump, regular, rule};
use super::headers::{DESTINATION_MAC, HEADERS, Headers, SOURCE_MAC, TCP_FLAGS};
use super::{
    FRAGMENT_TIMEOUT, SECOND_CHANCE_TTL, TCP_OPEN_OR_CLOSE_TIMEOUT, TCP_TIMEOUT,
    UDP_STREAM_TIMEOUT, UDP_TIMEOUT, name,
};
use crate::kernel::rule::Selector::{self, Hash, InputIndex, L4Proto, PacketType, Priority};
use crate::kernel::rule::Statement::{
    self, Above, Count, Delete, Forward, FromMap, HasAny, InSet, Is, Masked, Set, Update,
    VerdictMap,
};
use crate::kernel::rule::{Chain, HookPoint, Rule};

/// After the filters of others at this hook (0).
const PRIORITY: i32 = 100;
const TAKE: &str = "take";
const SEND: &str = "send";

const TTL: u32 = SECOND_CHANCE_TTL as u32;
/// The TTL of a SYN that visits all nodes, so that they forget an earlier connection from its port.
const PURGE_TTL: u32 = TTL + 1;
const GROUP: &[Selector] = &[Priority];
/// `PACKET_HOST`: the frame is not just flooded, or for a macvlan.
const IS_FOR_THIS_NODE: Statement = Is(PacketType, 0);
/// The same at the port of a bridge, where the type is not known yet.
const IS_FOR_THE_BRIDGE: Statement = InSet(&[InputIndex, DESTINATION_MAC], name::BRIDGED, true);
const IS_TCP: Statement = Is(L4Proto, 6);
const IS_UDP: Statement = Is(L4Proto, 17);
const IS_SERVING: Statement = InSet(GROUP, name::SERVING, true);
const IS_STICKY: Statement = InSet(GROUP, name::STICKY, true);
const FIN: u32 = 0x01;
const SYN: u32 = 0x02;
const RST: u32 = 0x04;
const ACK: u32 = 0x10;

fn when(comment: &'static str, statements: &[Statement], verdict: Statement) -> Rule {
    rule(comment, &[statements, &[verdict]].concat())
}

fn take() -> Rule {
    rule("it stays here", &[go(TAKE)])
}

fn to(map: &'static str) -> Statement {
    FromMap(DESTINATION_MAC, GROUP, map)
}

fn lower_ttl(h: &Headers) -> Statement {
    FromMap(h.ttl, h.ttl_key, name::LOWER_TTL)
}

pub(super) fn probe() -> Chain {
    let rules = vec![rule("modules", &[Is(Hash(GROUP, 2), 0), Forward(None)])];
    Chain {
        devices: ["lo".to_owned()].into(),
        ..base("arrive", HookPoint::Ingress, PRIORITY, false, rules)
    }
}

pub(super) fn chains() -> impl Iterator<Item = Chain> {
    let by_family = HEADERS.iter().flat_map(|h| {
        let others = [frame(h), packet(h), fragment(h), datagram(h), error(h)];
        others
            .into_iter()
            .chain(tcp(h))
            .chain(choice(h))
            .chain(steering(h))
    });
    shared().into_iter().chain(by_family).chain(remember())
}

fn by_family(of: impl Fn(&Headers) -> Rule) -> Vec<Rule> {
    HEADERS.iter().map(of).collect()
}

fn shared() -> [Chain; 5] {
    let arrive = by_family(|h| {
        let ours = InSet(h.address, name::addresses(h.family), true);
        when(
            "direct forwarding",
            &[h.is_family, ours],
            go(name::frame(h.family)),
        )
    });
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
        regular(
            TAKE,
            vec![when("on to the datapath", &[Set(Priority, 0)], ACCEPT)],
        ),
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
    let rules = vec![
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
    ];
    regular(name::packet(f), rules)
}

/// The first fragment may pass a node twice. The others follow its last departure, which leads to where it stayed.
fn fragment(h: &Headers) -> Chain {
    let [sent, begun, overtaken] =
        [name::fragments, name::begun, name::overtaken].map(|name| name(h.family));
    let (is_first, key) = (h.has_no_offset, h.datagram);
    let note = |set| Update(key, set, FRAGMENT_TIMEOUT, None);
    let rules = vec![
        when(
            "another one has overtaken it",
            &[is_first, InSet(key, overtaken, true)],
            ACCEPT,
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
                Above(h.ttl, TTL),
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
        stays.clone(),
    ];
    let syn = vec![
        rule(
            "the client uses its port again",
            &[forget(open), forget(closing)],
        ),
        when(
            "the other nodes must forget it too",
            &[
                InSet(h.server, name::changed(f), true),
                Above(h.ttl, PURGE_TTL),
                to(name::FIRST),
                Set(h.ttl, PURGE_TTL),
            ],
            go(name::STEERED),
        ),
        when(
            "one after the other",
            &[Is(h.ttl, PURGE_TTL), to(name::NEXT)],
            go(SEND),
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
        rule("it goes on", &[note(open, TCP_TIMEOUT)]),
        take(),
    ];
    let closed = vec![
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
    rules.extend([rule("any other", &[jump(name::by_quote(f))]), take()]);
    regular(name::error(f), rules)
}

/// Which hash steers a packet.
fn choice(h: &Headers) -> [Chain; 3] {
    let f = h.family;
    let new_flow = vec![
        when("affinity", &[IS_STICKY], go(name::affinity(f))),
        when("it may be an old flow", &[IS_UDP], go(name::by_port(f))),
        first_hop(h, h.bucket_by_port),
        when(
            "it has visited all nodes",
            &[
                Is(h.ttl, PURGE_TTL),
                FromMap(DESTINATION_MAC, h.bucket_by_port, name::BUCKETS),
                Set(h.ttl, TTL - 1),
            ],
            go(SEND),
        ),
        pass_on(h, h.bucket_by_port),
    ];
    let unknown = vec![
        when("affinity", &[IS_STICKY], go(name::by_address(f))),
        rule("no affinity", &[go(name::by_port(f))]),
    ];
    let remember = VerdictMap(GROUP, name::TIMEOUTS);
    let affinity = vec![
        rule(
            "a client of this node",
            &[InSet(h.client, name::clients(f), true), remember],
        ),
        rule("any other", &[jump(name::by_address(f))]),
        rule("it stays here", &[remember]),
    ];
    [
        regular(name::new_flow(f), new_flow),
        regular(name::unknown(f), unknown),
        regular(name::affinity(f), affinity),
    ]
}

fn first_hop(h: &Headers, bucket: &'static [Selector]) -> Rule {
    let is_of_a_client = InSet(&[SOURCE_MAC], name::MEMBERS, false);
    let to_target = FromMap(DESTINATION_MAC, bucket, name::BUCKETS);
    when(
        "from a client to its target",
        &[Above(h.ttl, TTL), is_of_a_client, to_target, lower_ttl(h)],
        go(name::STEERED),
    )
}

/// Nodes learn of a change at different times. One that is no target would masquerade the packet, or drop it under Local.
fn pass_on(h: &Headers, bucket: &'static [Selector]) -> Rule {
    let to_target = FromMap(DESTINATION_MAC, bucket, name::BUCKETS);
    when(
        "the sender takes this node for a target",
        &[
            InSet(GROUP, name::SERVING, false),
            Above(h.ttl, TTL - 2),
            to_target,
            Set(h.ttl, TTL - 2),
        ],
        go(SEND),
    )
}

/// The first hop, the second chance, and the last hop.
fn steering(h: &Headers) -> [Chain; 4] {
    let (f, may_hop, last_hop) = (h.family, Above(h.ttl, TTL - 1), Set(h.ttl, TTL - 1));
    let steer = |chain, bucket| {
        let to_target = FromMap(DESTINATION_MAC, bucket, name::BUCKETS);
        let rules = vec![
            first_hop(h, bucket),
            rule("another node may know it", &[jump(name::search(f))]),
            when("none does", &[may_hop, to_target, last_hop], go(SEND)),
            pass_on(h, bucket),
        ];
        regular(chain, rules)
    };
    let search = vec![
        when(
            "a second chance begins",
            &[Above(h.ttl, TTL), to(name::FIRST), Set(h.ttl, TTL)],
            go(name::SECOND_CHANCE),
        ),
        when("it goes on", &[Is(h.ttl, TTL), to(name::NEXT)], go(SEND)),
        when(
            "a reset cannot be taken back",
            &[
                may_hop,
                IS_TCP,
                Masked(TCP_FLAGS, SYN, 0),
                to(name::SILENT),
                last_hop,
            ],
            go(SEND),
        ),
    ];
    [
        steer(name::by_port(f), h.bucket_by_port),
        steer(name::by_address(f), h.bucket_by_address),
        steer(name::by_quote(f), h.bucket_by_quote),
        regular(name::search(f), search),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The premises of "No packet loops" in docs/direct-forwarding.md. `datapath::direct` shows those about the elements.
    #[test]
    fn a_rule_that_chooses_another_node_lowers_the_ttl_or_goes_to_the_next_name() {
        let mut hops = 0;
        for rule in chains().flat_map(|chain| chain.rules) {
            let has = |statement| rule.statements.contains(&statement);
            if !rule
                .statements
                .iter()
                .any(|s| matches!(s, FromMap(DESTINATION_MAC, ..)))
            {
                continue;
            }
            hops += 1;
            let progresses = |h: &Headers| {
                (1..=255).any(|ttl| {
                    let sets_lower = (0..ttl).any(|lower| has(Set(h.ttl, lower)));
                    has(Above(h.ttl, ttl - 1)) && (sets_lower || has(lower_ttl(h)))
                        || has(Is(h.ttl, ttl)) && (sets_lower || has(to(name::NEXT)))
                })
            };
            assert!(HEADERS.iter().any(progresses), "{rule:?}");
        }
        assert!(hops > 0);
    }
}
