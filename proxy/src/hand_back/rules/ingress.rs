//! The `netdev` hand-back tables, for a kernel without nftables `dup`. They use `fwd`, which also lowers the TTL by one.
//!
//! The ingress hook runs before conntrack, so these tables keep their own records of this node's TCP connections.

use super::{
    ADDRESSES, FIN_OR_RST, IS_TCP, OWN, SYN, UNKNOWN, headers, learned, search, sets, unknown,
};
use crate::datapath::direct::rules::MAX_RECORDS;
use crate::datapath::direct::rules::headers::{DESTINATION_MAC, Headers, TCP_FLAGS};
use crate::linux::nft::build::{ACCEPT, base, go, jump, regular, rule};
use crate::linux::nft::rule::Selector::InputInterface;
use crate::linux::nft::rule::Statement::{Delete, HasAny, InSet, Masked, Update};
use crate::linux::nft::rule::{
    Chain, FORWARD_HOP_4, FORWARD_HOP_6, Family, HookPoint, SetDef, Table,
};

const OPEN: &str = "open";
const CLOSING: &str = "closing";
const SEGMENT: &str = "segment";
const KNOWN: &str = "known";

/// The priority of the ingress hook, which runs after the direct forwarding (DSR) chain at priority 100.
const PRIORITY: i32 = 110;
/// How long a TCP connection stays in the set `open` after its first segment, in seconds.
const FIRST_TIMEOUT: u32 = 60;
/// How long an idle TCP connection stays in the set `open`, in seconds: longer than TCP's default keepalive time. Also applies after a
/// reset by the endpoint, which the ingress hook does not see.
const IDLE_TIMEOUT: u32 = 3 * 3600;
/// How long a TCP connection stays in the set `closing`, in seconds. Short, or the element would capture a new connection from the same
/// client port whose SYN another node took.
const CLOSING_TIMEOUT: u32 = 10;

/// The `netdev` hand-back table of one IP family, not yet attached to interfaces.
pub(crate) fn table(family: Family) -> Table {
    let (name, next_hop) = match family {
        Family::V4 => ("ferrolb_hand_back4", FORWARD_HOP_4),
        Family::V6 => ("ferrolb_hand_back6", FORWARD_HOP_6),
    };
    let h = headers(family);
    let mut sets = sets(h);
    sets.extend([OPEN, CLOSING].map(|name| SetDef {
        learns: Some(MAX_RECORDS),
        ..learned(name, h.flow_type, "connections of this node")
    }));
    let chains = vec![
        arrive(h),
        segment(h),
        known(h),
        unknown(h, next_hop),
        search(h, next_hop),
    ];
    Table { name, sets, chains }
}

fn arrive(h: &Headers) -> Chain {
    let is_for_a_vip = InSet(h.address, ADDRESSES, true);
    let is_for_this_node = InSet(&[InputInterface, DESTINATION_MAC], OWN, true);
    let [is_icmp, is_error] = h.is_error;
    let [is_not_open, is_not_closing] = [OPEN, CLOSING].map(|set| InSet(h.quoted_flow, set, false));
    let segment = [
        h.is_family,
        IS_TCP,
        is_for_a_vip,
        is_for_this_node,
        go(SEGMENT),
    ];
    let error = [
        h.is_family,
        is_icmp,
        is_error,
        is_not_open,
        is_not_closing,
        go(UNKNOWN),
    ];
    let rules = vec![
        rule("a probe", &[h.is_family, h.is_probe, go(UNKNOWN)]),
        rule("a segment", &segment),
        rule("an error", &error),
    ];
    base("arrive", HookPoint::Ingress, PRIORITY, false, rules)
}

fn segment(h: &Headers) -> Chain {
    let [is_open, is_closing] = [OPEN, CLOSING].map(|set| InSet(h.flow, set, true));
    let is_not_syn = Masked(TCP_FLAGS, SYN, 0);
    let renew = Update(h.flow, CLOSING, CLOSING_TIMEOUT, None);
    let record = Update(h.flow, OPEN, FIRST_TIMEOUT, None);
    let rules = vec![
        rule("it is open", &[is_not_syn, is_open, go(KNOWN)]),
        rule("it is closing", &[is_not_syn, is_closing, renew, ACCEPT]),
        rule("another node may know it", &[is_not_syn, jump(UNKNOWN)]),
        rule("it belongs to this node", &[record]),
    ];
    regular(SEGMENT, rules)
}

fn known(h: &Headers) -> Chain {
    let close = [
        HasAny(TCP_FLAGS, FIN_OR_RST),
        Delete(h.flow, OPEN, None),
        Update(h.flow, CLOSING, CLOSING_TIMEOUT, None),
        ACCEPT,
    ];
    let renew = Update(h.flow, OPEN, IDLE_TIMEOUT, None);
    regular(
        KNOWN,
        vec![
            rule("the client closes", &close),
            rule("it stays open", &[renew]),
        ],
    )
}
