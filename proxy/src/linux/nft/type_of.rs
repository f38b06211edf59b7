//! Encodes the `typeof` declaration of endpoint (DNAT) and TTL maps in `nft`'s user data.
//!
//! Their key type has no name or length, so without `typeof`, `nft` can neither list the elements nor reload its own output. The numbers
//! used here are stable, because `nft` reads them from rulesets that its other versions wrote.

use ferrolb_api::Family;

/// `NFTNL_UDATA_SET_KEY_TYPEOF`, `NFTNL_UDATA_SET_DATA_TYPEOF`.
const KEY: u8 = 3;
const DATA: u8 = 4;
/// `enum expr_types`.
const PAYLOAD: u32 = 7;
const META: u32 = 9;
const CONCAT: u32 = 13;
const NUMGEN: u32 = 23;

/// `typeof ip daddr . meta l4proto . th dport . numgen random mod 4 : ip daddr . th dport`.
pub(super) fn typeof_slots(family: Family) -> Vec<u8> {
    // A payload is a protocol (`enum proto_desc_id`) and the number of a field of its header.
    let daddr = match family {
        Family::V4 => simple(PAYLOAD, &[12, 12]),
        Family::V6 => simple(PAYLOAD, &[13, 9]),
    };
    let dport = simple(PAYLOAD, &[11, 2]);
    let (l4proto, slot) = (simple(META, &[16]), simple(NUMGEN, &[1, 4, 0]));
    let key = expression(CONCAT, [&daddr, &l4proto, &dport, &slot]);
    let data = expression(CONCAT, [&daddr, &dport]);
    [entry(KEY, &key), entry(DATA, &data)].concat()
}

/// `typeof ip ttl : ip ttl`.
pub(super) fn typeof_ttls() -> Vec<u8> {
    [KEY, DATA]
        .map(|kind| entry(kind, &simple(PAYLOAD, &[12, 8])))
        .concat()
}

fn simple(kind: u32, numbers: &[u32]) -> Vec<u8> {
    expression(kind, numbers.iter().map(|number| number.to_ne_bytes()))
}

fn expression(kind: u32, parts: impl IntoIterator<Item: AsRef<[u8]>>) -> Vec<u8> {
    let parts = (0..)
        .zip(parts)
        .flat_map(|(i, part)| entry(i, part.as_ref()));
    [
        entry(0, &kind.to_ne_bytes()),
        entry(1, &Vec::from_iter(parts)),
    ]
    .concat()
}

fn entry(kind: u8, value: &[u8]) -> Vec<u8> {
    [&[kind, value.len() as u8], value].concat()
}
