//! Single expressions and attributes of `nf_tables`, with the numbers of `linux/netfilter/nf_tables.h`.

use std::ops::Range;

use netlink_packet_core::DefaultNla;
use netlink_packet_netfilter::nftables::{
    Bitwise, Cmp, DataAttribute, ExpressionAttribute, Expressions, Immediate, ListAttribute,
    Lookup, Meta, MetaKey, Operator, Payload, Register, Verdict as VerdictCode, VerdictAttribute,
};

pub(super) use super::super::netlink::{be32, nested, string};
use super::rule::{HASH_SEED, Verdict};

/// One expression of a rule.
pub(super) type Expression = ListAttribute<ExpressionAttribute>;

/// First 32-bit register.
pub(super) const REG32: u32 = 8;
pub(super) const NF_DROP: u32 = 0;
const NF_ACCEPT: u32 = 1;
/// `NFT_DYNSET_OP_*`.
pub(super) const UPDATE: u32 = 1;
pub(super) const DELETE: u32 = 2;

/// Converts the 32-bit register number `at` to the number that `nft` would use: that of the 128-bit register starting there, if any.
pub(super) fn register(at: u32) -> u32 {
    let word = at - REG32;
    if word.is_multiple_of(4) {
        word / 4 + 1
    } else {
        at
    }
}

pub(super) fn other(name: &str, attributes: Vec<DefaultNla>) -> Expression {
    Expression::from(Expressions::Other {
        expression_type: name.to_owned(),
        attributes,
    })
}

pub(super) fn meta(key: MetaKey, at: u32) -> Expression {
    Expression::from(Expressions::Meta(vec![
        Meta::Key(key),
        Meta::DestinationRegister(register(at).into()),
    ]))
}

/// Sets the packet's meta field `key` from the first register.
pub(super) fn set_meta(key: MetaKey) -> Expression {
    Expression::from(Expressions::Meta(vec![
        Meta::Key(key),
        Meta::SourceRegister(register(REG32).into()),
    ]))
}

pub(super) fn payload(base: u32, offset: u32, len: u32, at: u32) -> Expression {
    Expression::from(Expressions::Payload(vec![
        Payload::DestinationRegister(register(at).into()),
        Payload::Base(base),
        Payload::Offset(offset),
        Payload::Len(len),
    ]))
}

pub(super) fn ct(key: u32, at: u32, original: bool) -> Expression {
    let mut attributes = vec![be32(2, key), be32(1, register(at))];
    if original {
        // IP_CT_DIR_ORIGINAL
        attributes.push(DefaultNla::new(3, vec![0]));
    }
    other("ct", attributes)
}

/// Sets the conntrack field `key` from the first register.
pub(super) fn set_ct(key: u32) -> Expression {
    other("ct", vec![be32(2, key), be32(4, register(REG32))])
}

/// Changes a set or map by the key in the first registers (`NFTA_DYNSET_*`). `data`: the register of the value.
pub(super) fn dynset(map: &str, op: u32, data: Option<u32>, seconds: Option<u32>) -> Expression {
    let mut attributes = vec![string(1, map), be32(3, op), be32(4, register(REG32))];
    attributes.extend(data.map(|at| be32(5, register(at))));
    let milliseconds = seconds.map(|seconds| u64::from(seconds) * 1000);
    attributes.extend(milliseconds.map(|ms| DefaultNla::new(6, ms.to_be_bytes().to_vec())));
    other("dynset", attributes)
}

/// The expression that adds or refreshes an element of `set`, and increments the element's counter (`NFTA_DYNSET_EXPR`).
pub(super) fn count_in(set: &str) -> Expression {
    let counter = nested(7, &[string(1, "counter")]);
    let attributes = vec![
        string(1, set),
        be32(3, UPDATE),
        be32(4, register(REG32)),
        counter,
    ];
    other("dynset", attributes)
}

/// A random number below `modulus` (`NFTA_NG_*`).
pub(super) fn random(modulus: u32, at: u32) -> Expression {
    other(
        "numgen",
        vec![be32(1, register(at)), be32(2, modulus), be32(3, 1)],
    )
}

/// The hash of some registers, scaled to a number below `modulus` (`NFTA_HASH_*`).
pub(super) fn jhash(of: Range<u32>, modulus: u32, at: u32) -> Expression {
    let values = [
        register(of.start),
        register(at),
        (of.end - of.start) * 4,
        modulus,
        HASH_SEED,
    ];
    other(
        "hash",
        (1..)
            .zip(values)
            .map(|(kind, value)| be32(kind, value))
            .collect(),
    )
}

/// `register = register & mask ^ xor`.
pub(super) fn bitwise(mask: Vec<u8>, xor: Vec<u8>) -> Expression {
    let first: Register = register(REG32).into();
    Expression::from(Expressions::Bitwise(vec![
        Bitwise::SourceRegister(first),
        Bitwise::DestinationRegister(first),
        Bitwise::Length(mask.len() as u32),
        Bitwise::Mask(DataAttribute::Value(mask)),
        Bitwise::Xor(DataAttribute::Value(xor)),
    ]))
}

pub(super) fn compare(operator: Operator, value: Vec<u8>) -> Expression {
    Expression::from(Expressions::Cmp(vec![
        Cmp::SourceRegister(register(REG32).into()),
        Cmp::Op(operator),
        Cmp::Data(DataAttribute::Value(value)),
    ]))
}

/// Looks up the first register in a set or map. `into` is the destination register for a map's value, or 0 for a verdict.
pub(super) fn lookup(set: &str, id: Option<u32>, into: Option<u32>, inverted: bool) -> Expression {
    let mut attributes = vec![
        Lookup::Set(set.to_owned()),
        Lookup::SourceRegister(register(REG32).into()),
    ];
    attributes.extend(id.map(Lookup::SetId));
    attributes.extend(into.map(|r| Lookup::DestinationRegister(r.into())));
    if inverted {
        attributes.push(Lookup::Flags(1));
    }
    Expression::from(Expressions::Lookup(attributes))
}

pub(super) fn reject(kind: u32, code: u8) -> Expression {
    other(
        "reject",
        vec![be32(1, kind), DefaultNla::new(2, vec![code])],
    )
}

/// Puts a value into a register.
pub(super) fn value(value: Vec<u8>, at: u32) -> Expression {
    Expression::from(Expressions::Immediate(vec![
        Immediate::DestinationRegister(register(at).into()),
        Immediate::Data(DataAttribute::Value(value)),
    ]))
}

pub(super) fn immediate(verdict: Verdict) -> Expression {
    Expression::from(Expressions::Immediate(vec![
        Immediate::DestinationRegister(Register::Verdict),
        Immediate::Data(DataAttribute::Verdict(verdict_attributes(verdict))),
    ]))
}

/// Encodes a verdict for a rule or a map element.
pub(super) fn verdict_attributes(verdict: Verdict) -> Vec<VerdictAttribute> {
    let (code, chain) = match verdict {
        Verdict::Accept => (VerdictCode::Other(NF_ACCEPT), None),
        Verdict::Drop => (VerdictCode::Other(NF_DROP), None),
        Verdict::Return => (VerdictCode::Return, None),
        Verdict::Jump(chain) => (VerdictCode::Jump, Some(chain)),
        Verdict::Goto(chain) => (VerdictCode::Goto, Some(chain)),
    };
    let mut attributes = vec![VerdictAttribute::Code(code)];
    attributes.extend(chain.map(|c| VerdictAttribute::Chain(c.to_owned())));
    attributes
}

/// A verdict read from the kernel: its code, and its target chain.
pub(super) fn verdict_from(code: u32, chain: Option<&'static str>) -> Option<Verdict> {
    match VerdictCode::from(code) {
        VerdictCode::Other(NF_ACCEPT) => Some(Verdict::Accept),
        VerdictCode::Other(NF_DROP) => Some(Verdict::Drop),
        VerdictCode::Return => Some(Verdict::Return),
        VerdictCode::Jump => chain.map(Verdict::Jump),
        VerdictCode::Goto => chain.map(Verdict::Goto),
        _ => None,
    }
}
