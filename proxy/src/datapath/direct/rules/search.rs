//! The chains that choose a node for a packet whose flow this node does not know. Each returns if the packet is to stay here.

use super::common::{IS_SERVING, IS_TCP, IS_UDP, SEND, SYN, lower_ttl, when};
use super::headers::{DESTINATION_MAC, GROUP, Hashed, Headers, SOURCE_MAC, TCP_FLAGS};
use super::{SEARCH_TIMEOUT, SECOND_CHANCE_TTL, name, ttl};
use crate::linux::nft::build::{DROP, RETURN, go, jump, regular, rule};
use crate::linux::nft::rule::Statement::{
    self, Above, Assign, Below, FromMap, InSet, Is, Masked, Set, Update, VerdictMap,
};
use crate::linux::nft::rule::{Chain, Rule};

/// The TTL that marks a packet which visits every node in search of its flow (DSR protocol version 1). A SYN uses this TTL plus one, to
/// clear old records of the flow.
const VISIT_TTL: u32 = SECOND_CHANCE_TTL as u32;
const IS_STICKY: Statement = InSet(GROUP, name::STICKY, true);
const IS_OF_A_MEMBER: Statement = InSet(&[SOURCE_MAC], name::MEMBERS, true);
const IS_NO_SYN: Statement = Masked(TCP_FLAGS, SYN, 0);

pub(super) fn chains(h: &Headers) -> impl Iterator<Item = Chain> {
    let f = h.family;
    let (segments, all_errors) = (&[IS_TCP, IS_NO_SYN][..], &[][..]);
    let searches = [
        (name::by_port(f), h.by_port, segments),
        (name::by_address(f), h.by_address, segments),
        (name::by_quote(f), h.by_quote, all_errors),
        (name::by_quoted_address(f), h.by_quoted_address, all_errors),
    ];
    let by_affinity = |with, without| {
        vec![
            when("affinity", &[IS_STICKY], go(with)),
            rule("no affinity", &[go(without)]),
        ]
    };
    let mut unknown = vec![skip_search(h)];
    unknown.extend(by_affinity(name::by_address(f), name::by_port(f)));
    let unknown_quote = by_affinity(name::by_quoted_address(f), name::by_quote(f));
    let to_target = rule("from a client to its target", &steer(h, h.by_port));
    let remember = VerdictMap(GROUP, name::TIMEOUTS);
    let affinity = vec![
        rule(
            "a client of this node",
            &[InSet(h.client, name::clients(f), true), remember],
        ),
        rule("any other", &[jump(name::by_address(f))]),
        rule("it stays here", &[remember]),
    ];
    let back = rule(
        "to the node that asks",
        &[
            Assign(DESTINATION_MAC, SOURCE_MAC),
            Set(h.ttl, ttl::RETURNED),
            go(SEND),
        ],
    );
    let others = [
        new_flow(h),
        regular(name::unknown(f), unknown),
        regular(name::unknown_quote(f), unknown_quote),
        regular(name::to_target(f), vec![to_target]),
        regular(name::affinity(f), affinity),
        regular(name::back(f), vec![back]),
    ];
    searches
        .map(|(chain, keys, is_old)| regular(chain, search(h, keys, is_old)))
        .into_iter()
        .chain(others)
}

fn new_flow(h: &Headers) -> Chain {
    let by_port = go(name::by_port(h.family));
    let rules = vec![
        skip_search(h),
        when("affinity", &[IS_STICKY], go(name::affinity(h.family))),
        when("it may be an old flow", &[IS_UDP], by_port),
        when(
            "the sender looks for it",
            &[Below(h.ttl, ttl::LAST_HOP + 1)],
            by_port,
        ),
        when(
            "it visits all nodes",
            &[Is(h.ttl, VISIT_TTL + 1), IS_OF_A_MEMBER],
            by_port,
        ),
        first_hop(h, h.by_port),
        // A peer with outdated DSR targets may send a new flow here although this node has no endpoint. Pass the packet on to the right
        // target: this node would masquerade it, or drop it with `externalTrafficPolicy: Local`.
        last_hop(
            "the sender takes this node for a target",
            &[InSet(GROUP, name::SERVING, false)],
            h,
            h.by_port,
        ),
    ];
    regular(name::new_flow(h.family), rules)
}

/// Matches a packet that no other node has steered yet.
fn is_from_client(h: &Headers) -> [Statement; 2] {
    [
        Above(h.ttl, ttl::LAST_HOP),
        InSet(&[SOURCE_MAC], name::MEMBERS, false),
    ]
}

/// Sends a packet to the target of its hash bucket, unless that target is this node.
fn steer(h: &Headers, keys: Hashed) -> [Statement; 3] {
    let to_target = FromMap(DESTINATION_MAC, keys.bucket, name::BUCKETS);
    [to_target, lower_ttl(h), go(name::STEERED)]
}

/// The DSR fast path: without session affinity or flows on former target nodes, a packet goes straight to the node that its hash selects.
fn skip_search(h: &Headers) -> Rule {
    let is_settled = [InSet(GROUP, name::SETTLED, true)];
    let condition = [&is_from_client(h)[..], &is_settled].concat();
    when(
        "no search needed",
        &condition,
        go(name::to_target(h.family)),
    )
}

fn first_hop(h: &Headers, keys: Hashed) -> Rule {
    let statements = [&is_from_client(h)[..], &steer(h, keys)].concat();
    rule("from a client to its target", &statements)
}

fn last_hop(comment: &'static str, condition: &[Statement], h: &Headers, keys: Hashed) -> Rule {
    let hop = [
        FromMap(DESTINATION_MAC, keys.bucket, name::BUCKETS),
        Set(h.ttl, ttl::LAST_HOP),
    ];
    when(comment, &[condition, &hop].concat(), go(SEND))
}

/// The rules that search for the node that has a packet's flow. `is_old` matches the packets that cannot begin a flow.
fn search(h: &Headers, keys: Hashed, is_old: &[Statement]) -> Vec<Rule> {
    let is_returned = Is(h.ttl, ttl::RETURNED);
    let ask = |condition: &[Statement], key, chain| {
        let to = |map| [FromMap(DESTINATION_MAC, key, map), Set(h.ttl, ttl::ASKED)];
        [
            when(
                "another node may know it",
                &[condition, &to(name::ASK)].concat(),
                go(chain),
            ),
            when(
                "a reset cannot be taken back",
                &[condition, is_old, &to(name::ASK_FAILED)].concat(),
                go(chain),
            ),
        ]
    };
    let to = |map| FromMap(DESTINATION_MAC, GROUP, map);
    let silent = [
        IS_TCP,
        IS_NO_SYN,
        to(name::SILENT),
        Set(h.ttl, VISIT_TTL - 1),
    ];
    let above = |least| {
        [
            Below(h.ttl, VISIT_TTL + 2),
            Above(h.ttl, least),
            IS_OF_A_MEMBER,
        ]
    };
    let (visits, is_unmarked) = (above(VISIT_TTL - 1), [Above(h.ttl, VISIT_TTL + 1)]);
    let begin_visits = [is_unmarked[0], to(name::FIRST), Set(h.ttl, VISIT_TTL)];
    let mut rules = vec![when(
        "it is not known here",
        &[Is(h.ttl, ttl::ASKED)],
        go(name::back(h.family)),
    )];
    rules.extend(ask(&[is_returned], keys.after_source, SEND));
    let searched = name::searched(h.family);
    rules.extend([
        // Break a loop: drop a DSR packet if peers have sent it back as unknown for a second full round. A target node without the VIP
        // routes the packet back here, and routing decrements the TTL from `LAST_HOP` ("serve this") to `RETURNED` ("not my flow").
        when(
            "it goes in a circle",
            &[is_returned, InSet(h.packet, searched, true)],
            DROP,
        ),
        rule(
            "its search ends",
            &[
                is_returned,
                Update(h.packet, searched, SEARCH_TIMEOUT, None),
            ],
        ),
        last_hop("no node knows it", &[is_returned], h, keys),
        when(
            "that was its last hop",
            &[Below(h.ttl, ttl::LAST_HOP + 1)],
            RETURN,
        ),
        when(
            "steering 1: it goes on",
            &[&visits[..], &[to(name::NEXT)]].concat(),
            go(SEND),
        ),
        when(
            "steering 1: to a silent node",
            &[&visits[..], &silent].concat(),
            go(SEND),
        ),
        last_hop("steering 1: no node knows it", &visits, h, keys),
        when(
            "steering 1: that was its last hop",
            &above(VISIT_TTL - 3),
            RETURN,
        ),
        when(
            "steering 1: its target begins the visits",
            &[&[IS_OF_A_MEMBER], &begin_visits[..]].concat(),
            go(name::SECOND_CHANCE),
        ),
        // Serve a new flow that a peer sent here. The peer has already searched all nodes that may have the flow, and this node's own map
        // of hash buckets to nodes may be outdated.
        when(
            "a new flow for this target",
            &[IS_UDP, IS_OF_A_MEMBER, IS_SERVING],
            RETURN,
        ),
        when(
            "a new client for this target",
            &[
                IS_TCP,
                Masked(TCP_FLAGS, SYN, SYN),
                IS_OF_A_MEMBER,
                IS_SERVING,
            ],
            RETURN,
        ),
    ]);
    rules.extend(ask(&[], keys.after_destination, name::SECOND_CHANCE));
    rules.extend([
        first_hop(h, keys),
        when(
            "steering 1: it visits all nodes",
            &begin_visits,
            go(name::SECOND_CHANCE),
        ),
        when(
            "steering 1: or only a silent one",
            &[&is_unmarked[..], &silent].concat(),
            go(SEND),
        ),
        last_hop("the sender takes this node for its target", &[], h, keys),
    ]);
    rules
}
