//! Lowers the statements for the hook `ingress` to expressions.

use netlink_packet_core::DefaultNla;
use netlink_packet_netfilter::nftables::{MetaKey, Operator};

use super::atom::{
    Expression, REG32, be32, bitwise_bytes, compare, dynset, jhash, lookup, meta, other, payload,
    register, set_meta, value,
};
use super::expr::{DELETE, NETWORK, TRANSPORT, UPDATE};
use crate::kernel::rule::ingress::{IPV4_TTL, IngressStatement, Operand};

/// `NFT_PAYLOAD_LL_HEADER`.
const LINK: u32 = 0;
const IPPROTO_FRAGMENT: u8 = 44;
const IPV4_CHECKSUM_OFFSET: u32 = 10;

pub(super) fn lower(statement: IngressStatement, out: &mut Vec<Expression>) {
    use IngressStatement as S;
    match statement {
        S::Is(operand, number) => test(operand, None, Operator::Equal, number, out),
        S::Below(operand, number) => test(operand, None, Operator::LessThan, number, out),
        S::Above(operand, number) => test(operand, None, Operator::GreaterThan, number, out),
        S::Masked(operand, mask, number) => test(operand, Some(mask), Operator::Equal, number, out),
        S::HasAny(operand, mask) => test(operand, Some(mask), Operator::NotEqual, 0, out),
        S::InSet(key, set, is) => {
            load(REG32, key, out);
            out.push(lookup(set, None, None, !is));
        }
        S::VerdictMap(key, map) => {
            load(REG32, key, out);
            out.push(lookup(map, None, Some(0), false));
        }
        S::Set(operand, number) => {
            out.push(value(octets(operand, number), REG32));
            out.extend(store(operand));
        }
        S::FromMap(operand, key, map) => {
            load(REG32, key, out);
            out.push(lookup(map, None, Some(register(REG32)), false));
            out.extend(store(operand));
        }
        S::Update(key, set, seconds, data) => {
            let data = load_element(key, data, out);
            out.push(dynset(set, UPDATE, data, Some(seconds)));
        }
        S::Delete(key, set, data) => {
            let data = load_element(key, data, out);
            out.push(dynset(set, DELETE, data, None));
        }
        S::Forward(map) => {
            out.push(meta(MetaKey::Iif, REG32));
            out.extend(map.map(|map| lookup(map, None, Some(register(REG32)), false)));
            out.push(other("fwd", vec![be32(1, register(REG32))]));
        }
    }
}

fn test(
    operand: Operand,
    mask: Option<u32>,
    operator: Operator,
    number: u32,
    out: &mut Vec<Expression>,
) {
    load(REG32, &[operand], out);
    out.extend(mask.map(|mask| bitwise_bytes(octets(operand, mask), octets(operand, 0))));
    out.push(compare(operator, octets(operand, number)));
}

fn length(operand: Operand) -> u32 {
    match operand {
        Operand::Link(_, len)
        | Operand::Network(_, len)
        | Operand::Fragment(_, len)
        | Operand::Transport(_, len) => len,
        Operand::PacketType | Operand::L4Proto => 1,
        Operand::InputIndex | Operand::Priority | Operand::Hash(..) => 4,
    }
}

/// A number with the length of an operand.
fn octets(operand: Operand, number: u32) -> Vec<u8> {
    let unused = 4_u32.saturating_sub(length(operand));
    number
        .to_be_bytes()
        .into_iter()
        .skip(unused as usize)
        .collect()
}

/// Returns the register of the value.
fn load_element(key: &[Operand], data: Option<Operand>, out: &mut Vec<Expression>) -> Option<u32> {
    let at = load(REG32, key, out).next_multiple_of(4);
    load(at, data.as_slice(), out);
    data.map(|_| at)
}

/// Loads operands into consecutive registers. Returns the first one after them.
fn load(mut at: u32, operands: &[Operand], out: &mut Vec<Expression>) -> u32 {
    for &operand in operands {
        let expression = match operand {
            Operand::Link(offset, len) => payload(LINK, offset, len, at),
            Operand::Network(offset, len) => payload(NETWORK, offset, len, at),
            Operand::Transport(offset, len) => payload(TRANSPORT, offset, len, at),
            Operand::Fragment(offset, len) => {
                // NFTA_EXTHDR_*
                let header = DefaultNla::new(2, vec![IPPROTO_FRAGMENT]);
                other(
                    "exthdr",
                    vec![be32(1, register(at)), header, be32(3, offset), be32(4, len)],
                )
            }
            Operand::InputIndex => meta(MetaKey::Iif, at),
            Operand::PacketType => meta(MetaKey::PacketType, at),
            Operand::L4Proto => meta(MetaKey::L4Proto, at),
            Operand::Priority => meta(MetaKey::Priority, at),
            Operand::Hash(of, modulus) => jhash(at + 1..load(at + 1, of, out), modulus, at),
        };
        out.push(expression);
        at += length(operand).div_ceil(4);
    }
    at
}

/// Writes the first register to an operand, if it can be written.
fn store(operand: Operand) -> Option<Expression> {
    let (base, offset, len) = match operand {
        Operand::Priority => return Some(set_meta(MetaKey::Priority)),
        Operand::Link(offset, len) => (LINK, offset, len),
        Operand::Network(offset, len) => (NETWORK, offset, len),
        _ => return None,
    };
    // NFTA_PAYLOAD_*
    let mut attributes = vec![
        be32(5, register(REG32)),
        be32(2, base),
        be32(3, offset),
        be32(4, len),
    ];
    if operand == IPV4_TTL {
        attributes.extend([be32(6, 1), be32(7, IPV4_CHECKSUM_OFFSET)]);
    }
    Some(other("payload", attributes))
}
