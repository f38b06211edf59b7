//! Lowers statements to the expressions of `nf_tables`, register by register.
//!
//! The order and the registers are those that `nft` itself would choose, so `nft list` can print the rules in its own syntax. The
//! numbers are from `linux/netfilter/nf_tables.h`. Concatenated keys fill 32-bit registers from the first one on.

use ferrolb_api::proxy_config::InterfaceName;
use netlink_packet_netfilter::nftables::MetaKey;
use netlink_packet_netfilter::nftables::Operator::{self, Equal, GreaterThan, LessThan, NotEqual};

use super::atom::{
    DELETE, Expression, REG32, UPDATE, be32, bitwise, compare, count_in, dynset, immediate, lookup,
    meta, other, random, register, reject, value,
};
use super::encode::{TYPE_ICMP, TYPE_ICMPV6};
use super::rule::{FORWARD_HOP_4, FORWARD_HOP_6, Family, Selector, Slot, Statement};
use super::selector::{bytes, hash, load, store};

const NFPROTO_IPV4: u8 = 2;
const NFPROTO_IPV6: u8 = 10;
const IPPROTO_ICMP: u32 = 1;
const IPPROTO_ICMPV6: u32 = 58;
/// `NF_NAT_RANGE_PROTO_SPECIFIED` and `NF_NAT_RANGE_PROTO_RANDOM_FULLY`.
const PORTS_SPECIFIED: u32 = 1 << 1;
const PORTS_FULLY_RANDOM: u32 = 1 << 4;
/// `NFTA_FIB_F_*`.
const FIB_SADDR: u32 = 1;
const FIB_DADDR: u32 = 2;
/// `RTN_LOCAL`.
const RTN_LOCAL: u32 = 2;

/// A set inside one rule (`icmp type { ... }`).
pub(super) struct AnonymousSet {
    /// The set's ID within the transaction.
    pub(super) id: u32,
    /// `nft`'s type number for the set's keys.
    pub(super) key_type: u32,
    /// The set's elements, one byte each.
    pub(super) keys: &'static [u8],
}

/// A rule in the kernel's form.
pub(super) struct Lowered {
    pub(super) expressions: Vec<Expression>,
    pub(super) sets: Vec<AnonymousSet>,
}

/// Compiles a rule's statements to nftables expressions. The rule's anonymous sets are numbered from `id` on.
pub(super) fn lower(statements: &[Statement], id: u32) -> Lowered {
    let (mut out, mut sets) = (Vec::new(), Vec::new());
    // An IP family that was matched once need not be matched again in the same rule.
    let mut known = None;
    for statement in statements {
        if let Some(family) = implied(statement)
            && known != Some(family)
        {
            known = Some(family);
            out.extend([
                meta(MetaKey::Nfproto, REG32),
                compare(Equal, vec![nfproto(family)]),
            ]);
        }
        let id = id.wrapping_add(sets.len() as u32);
        sets.extend(lower_one(*statement, id, &mut out));
    }
    Lowered {
        expressions: out,
        sets,
    }
}

fn lower_one(statement: Statement, id: u32, out: &mut Vec<Expression>) -> Option<AnonymousSet> {
    use Statement as S;
    match statement {
        S::Family(_) => {}
        S::Is(of, number) | S::Masked(of, u32::MAX, number) => test(of, None, Equal, number, out),
        S::IsNot(of, number) => test(of, None, NotEqual, number, out),
        S::Below(of, number) => test(of, None, LessThan, number, out),
        S::Above(of, number) => test(of, None, GreaterThan, number, out),
        S::Masked(of, mask, number) => test(of, Some(mask), Equal, number, out),
        S::HasAny(of, mask) => test(of, Some(mask), NotEqual, 0, out),
        S::InSet(key, set, is) => {
            load(REG32, key, out);
            out.push(lookup(set, None, None, !is));
        }
        S::L4Proto(protocol) => test(
            Selector::L4Proto,
            None,
            Equal,
            protocol.number().into(),
            out,
        ),
        S::SourceIsLocal(is) => is_local(FIB_SADDR, is, out),
        S::DestinationIsLocal(is) => is_local(FIB_DADDR, is, out),
        S::OutputInterface(name) => has_name(MetaKey::Oifname, name, out),
        S::InputKind(name) => has_name(MetaKey::Iifkind, name, out),
        S::Icmp(keys) | S::Icmpv6(keys) => {
            let (protocol, key_type) = match statement {
                S::Icmp(_) => (IPPROTO_ICMP, TYPE_ICMP),
                _ => (IPPROTO_ICMPV6, TYPE_ICMPV6),
            };
            test(Selector::L4Proto, None, Equal, protocol, out);
            load(REG32, &[Selector::Transport(0, 1)], out);
            out.push(lookup("__set%d", Some(id), None, false));
            return Some(AnonymousSet { id, key_type, keys });
        }
        S::Set(to, number) => {
            out.push(value(bytes(to, number), REG32));
            out.extend(store(to));
        }
        S::SetBits(of, bits) => change(of, !bits, bits, out),
        S::KeepBits(of, bits) => change(of, bits, 0, out),
        S::Assign(to, from) => {
            load(REG32, &[from], out);
            out.extend(store(to));
        }
        S::FromMap(to, key, map) => {
            load(REG32, key, out);
            out.push(lookup(map, None, Some(register(REG32)), false));
            match to {
                FORWARD_HOP_4 => forward_to_next_hop(Family::V4, out),
                FORWARD_HOP_6 => forward_to_next_hop(Family::V6, out),
                _ => out.extend(store(to)),
            }
        }
        S::Update(key, set, seconds, data) => {
            let data = load_element(key, data, out);
            out.push(dynset(set, UPDATE, data, Some(seconds)));
        }
        S::Delete(key, set, data) => {
            let data = load_element(key, data, out);
            out.push(dynset(set, DELETE, data, None));
        }
        S::Count => out.push(other("counter", Vec::new())),
        S::CountBy(key, set) => {
            load(REG32, key, out);
            out.push(count_in(set));
        }
        S::Verdict(verdict) => out.push(immediate(verdict)),
        S::VerdictMap(key, map) => {
            load(REG32, key, out);
            out.push(lookup(map, None, Some(0), false));
        }
        S::RejectTcpReset => out.push(reject(1, 0)),
        S::Reject => out.push(reject(2, 1)),
        S::Masquerade(first, last) => masquerade([first, last], out),
        S::Dnat(family, slot, map) => dnat_by_slot(family, slot, map, out),
        S::DnatToSelf(family) => {
            load(REG32, &[Selector::Daddr(family)], out);
            out.push(dnat(family, None));
        }
        S::Forward(map) => {
            load(REG32, &[Selector::InputIndex], out);
            out.extend(map.map(|map| lookup(map, None, Some(register(REG32)), false)));
            out.push(other("fwd", vec![be32(1, register(REG32))]));
        }
    }
    None
}

/// Forwards the packet through its input interface, to the neighbour whose IP is in the first register.
fn forward_to_next_hop(family: Family, out: &mut Vec<Expression>) {
    let device = REG32 + 4;
    load(device, &[Selector::InputIndex], out);
    // NFTA_FWD_*
    out.push(other(
        "fwd",
        vec![
            be32(1, register(device)),
            be32(2, register(REG32)),
            be32(3, nfproto(family).into()),
        ],
    ));
}

fn test(
    of: Selector,
    mask: Option<u32>,
    operator: Operator,
    number: u32,
    out: &mut Vec<Expression>,
) {
    load(REG32, &[of], out);
    out.extend(mask.map(|mask| bitwise(bytes(of, mask), bytes(of, 0))));
    out.push(compare(operator, bytes(of, number)));
}

fn is_local(address: u32, is: bool, out: &mut Vec<Expression>) {
    // NFT_FIB_RESULT_ADDRTYPE
    let kind = other(
        "fib",
        vec![be32(1, register(REG32)), be32(2, 3), be32(3, address)],
    );
    let operator = if is { Equal } else { NotEqual };
    out.extend([kind, compare(operator, RTN_LOCAL.to_ne_bytes().into())]);
}

fn has_name(key: MetaKey, name: &str, out: &mut Vec<Expression>) {
    let mut name = name.as_bytes().to_vec();
    name.resize(InterfaceName::SIZE, 0);
    out.extend([meta(key, REG32), compare(Equal, name)]);
}

/// Emits the expressions for `selector set selector & mask ^ xor`.
fn change(selector: Selector, mask: u32, xor: u32, out: &mut Vec<Expression>) {
    load(REG32, &[selector], out);
    out.push(bitwise(bytes(selector, mask), bytes(selector, xor)));
    out.extend(store(selector));
}

/// Loads a set element's key and value. Returns the value's register, which is the first 128-bit register after the key.
fn load_element(
    key: &[Selector],
    data: Option<Selector>,
    out: &mut Vec<Expression>,
) -> Option<u32> {
    let at = load(REG32, key, out).next_multiple_of(4);
    load(at, data.as_slice(), out);
    data.map(|_| at)
}

fn masquerade(ports: [u16; 2], out: &mut Vec<Expression>) {
    let registers = [REG32, REG32 + 4];
    for (port, at) in ports.into_iter().zip(registers) {
        out.push(value(port.to_be_bytes().into(), at));
    }
    let [first, last] = registers.map(register);
    let flags = PORTS_SPECIFIED | PORTS_FULLY_RANDOM;
    out.push(other(
        "masq",
        vec![be32(1, flags), be32(2, first), be32(3, last)],
    ));
}

fn dnat_by_slot(family: Family, slot: Slot, map: &str, out: &mut Vec<Expression>) {
    use Selector::{Daddr, Dport, L4Proto, Priority, Saddr, Sport};
    let after_address = load(REG32, &[Daddr(family)], out);
    let at = load(after_address, &[L4Proto, Dport], out);
    let number = match slot {
        Slot::Random(modulus) => Some(random(modulus, at)),
        Slot::ByAddress(modulus) => Some(hash(at, &[Saddr(family)], modulus, out)),
        Slot::ByAddressAndPort(modulus) => Some(hash(at, &[Saddr(family), Sport], modulus, out)),
        Slot::Priority => {
            load(at, &[Priority], out);
            None
        }
    };
    out.extend(number);
    out.push(lookup(map, None, Some(register(REG32)), false));
    out.push(dnat(family, Some(after_address)));
}

/// Translates the destination to the address in the first register, and to the port in the register `port`.
fn dnat(family: Family, port: Option<u32>) -> Expression {
    let to = register(REG32);
    // NFT_NAT_DNAT, the family, the lowest and the highest address.
    let mut attributes = vec![
        be32(1, 1),
        be32(2, nfproto(family).into()),
        be32(3, to),
        be32(4, to),
    ];
    attributes.push(match port {
        Some(port) => be32(5, register(port)),
        // NF_NAT_RANGE_MAP_IPS.
        None => be32(7, 1),
    });
    other("nat", attributes)
}

/// The IP family that a rule must match (`meta nfproto`) before `statement`, if any. A conntrack address needs no such match, because it
/// never matches a packet of the other family.
fn implied(statement: &Statement) -> Option<Family> {
    match *statement {
        Statement::Family(f) | Statement::Dnat(f, ..) | Statement::DnatToSelf(f) => Some(f),
        Statement::Icmp(_) => Some(Family::V4),
        Statement::Icmpv6(_) => Some(Family::V6),
        _ => statement
            .lookup()?
            .0
            .iter()
            .find_map(|selector| match selector {
                Selector::Saddr(f) | Selector::Daddr(f) => Some(*f),
                _ => None,
            }),
    }
}

fn nfproto(family: Family) -> u8 {
    match family {
        Family::V4 => NFPROTO_IPV4,
        Family::V6 => NFPROTO_IPV6,
    }
}
