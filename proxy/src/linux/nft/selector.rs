//! The expressions that load a selector into registers, and that write one. The numbers are from `linux/netfilter/nf_tables.h`.

use netlink_packet_core::DefaultNla;
use netlink_packet_netfilter::nftables::MetaKey;

use super::atom::{
    Expression, REG32, be32, ct, jhash, meta, other, payload, register, set_ct, set_meta,
};
use super::rule::{Family, IPV4_TTL, NEXT_HOP, Selector};

/// `NFT_PAYLOAD_*_HEADER`.
const LINK: u32 = 0;
const NETWORK: u32 = 1;
const TRANSPORT: u32 = 2;
/// `NFT_CT_*`.
const CT_STATE: u32 = 0;
const CT_DIRECTION: u32 = 1;
const CT_STATUS: u32 = 2;
const CT_MARK: u32 = 3;
const CT_PROTOCOL: u32 = 10;
const CT_PROTO_DST: u32 = 12;
const CT_DST_IP: u32 = 20;
const CT_DST_IP6: u32 = 22;

const IPPROTO_FRAGMENT: u8 = 44;
const IPV4_CHECKSUM_OFFSET: u32 = 10;

/// The kind of expression that loads a selector.
enum Source {
    /// A packet header (`NFT_PAYLOAD_*_HEADER`), and a byte offset in that header.
    Payload(u32, u32),
    Fragment(u32),
    Meta(MetaKey),
    Conntrack(u32),
    /// A conntrack key of the connection's original direction.
    Original(u32),
    Hash(&'static [Selector], u32),
}

/// The kind of expression that loads a selector, and the selector's length in bytes.
fn source(selector: Selector) -> (Source, u32) {
    use Source::{Conntrack, Meta, Original, Payload};
    match selector {
        Selector::Saddr(Family::V4) => (Payload(NETWORK, 12), 4),
        Selector::Daddr(Family::V4) => (Payload(NETWORK, 16), 4),
        Selector::Saddr(Family::V6) => (Payload(NETWORK, 8), 16),
        Selector::Daddr(Family::V6) => (Payload(NETWORK, 24), 16),
        Selector::L4Proto => (Meta(MetaKey::L4Proto), 1),
        Selector::Sport => (Payload(TRANSPORT, 0), 2),
        Selector::Dport => (Payload(TRANSPORT, 2), 2),
        Selector::Link(offset, len) => (Payload(LINK, offset), len),
        Selector::Network(offset, len) => (Payload(NETWORK, offset), len),
        Selector::Fragment(offset, len) => (Source::Fragment(offset), len),
        Selector::Transport(offset, len) => (Payload(TRANSPORT, offset), len),
        Selector::OriginalDaddr(Family::V4) => (Original(CT_DST_IP), 4),
        Selector::OriginalDaddr(Family::V6) => (Original(CT_DST_IP6), 16),
        Selector::OriginalDport => (Original(CT_PROTO_DST), 2),
        Selector::CtState => (Conntrack(CT_STATE), 4),
        Selector::CtStatus => (Conntrack(CT_STATUS), 4),
        Selector::CtDirection => (Conntrack(CT_DIRECTION), 1),
        Selector::CtProtocol => (Conntrack(CT_PROTOCOL), 1),
        Selector::CtMark => (Conntrack(CT_MARK), 4),
        Selector::InputInterface => (Meta(MetaKey::Iifname), 16),
        Selector::InputIndex => (Meta(MetaKey::Iif), 4),
        Selector::InputType => (Meta(MetaKey::Iftype), 2),
        Selector::OutputInterface => (Meta(MetaKey::Oifname), 16),
        Selector::Random => (Meta(MetaKey::PseudoRandom), 4),
        Selector::PacketType => (Meta(MetaKey::PacketType), 1),
        Selector::Mark => (Meta(MetaKey::Mark), 4),
        Selector::Priority => (Meta(MetaKey::Priority), 4),
        Selector::Hash(of, modulus) => (Source::Hash(of, modulus), 4),
    }
}

/// Encodes a number in the width and byte order of a selector's register. Header fields use network order.
pub(super) fn bytes(selector: Selector, number: u32) -> Vec<u8> {
    match source(selector) {
        (Source::Meta(MetaKey::PseudoRandom), _) => number.to_be_bytes().into(),
        (Source::Meta(_), 2) => (number as u16).to_ne_bytes().into(),
        (Source::Meta(_) | Source::Conntrack(_) | Source::Hash(..), 4) => {
            number.to_ne_bytes().into()
        }
        (_, len) => {
            let unused = 4_usize.saturating_sub(len as usize);
            number.to_be_bytes().into_iter().skip(unused).collect()
        }
    }
}

/// Loads selectors into consecutive 32-bit registers. Returns the next free register.
pub(super) fn load(mut at: u32, selectors: &[Selector], out: &mut Vec<Expression>) -> u32 {
    for selector in selectors {
        let (source, len) = source(*selector);
        let expression = match source {
            Source::Payload(base, offset) => payload(base, offset, len, at),
            Source::Fragment(offset) => {
                // NFTA_EXTHDR_*
                let header = DefaultNla::new(2, vec![IPPROTO_FRAGMENT]);
                let attributes = vec![be32(1, register(at)), header, be32(3, offset), be32(4, len)];
                other("exthdr", attributes)
            }
            Source::Meta(key) => meta(key, at),
            Source::Conntrack(key) => ct(key, at, false),
            Source::Original(key) => ct(key, at, true),
            Source::Hash(of, modulus) => hash(at, of, modulus, out),
        };
        out.push(expression);
        at += len.div_ceil(4);
    }
    at
}

/// Loads selectors into the registers after `at`. Returns the expression that puts their hash into `at`.
pub(super) fn hash(
    at: u32,
    of: &[Selector],
    modulus: u32,
    out: &mut Vec<Expression>,
) -> Expression {
    jhash(at + 1..load(at + 1, of, out), modulus, at)
}

/// Writes the first register to a selector, if it can be written.
pub(super) fn store(selector: Selector) -> Option<Expression> {
    if selector == NEXT_HOP {
        // NFTA_DUP_SREG_ADDR
        return Some(other("dup", vec![be32(1, register(REG32))]));
    }
    let (base, offset, len) = match source(selector) {
        (Source::Meta(key), _) => return Some(set_meta(key)),
        (Source::Conntrack(key), _) => return Some(set_ct(key)),
        (Source::Payload(base, offset), len) => (base, offset, len),
        _ => return None,
    };
    // NFTA_PAYLOAD_*
    let mut attributes = vec![
        be32(5, register(REG32)),
        be32(2, base),
        be32(3, offset),
        be32(4, len),
    ];
    if selector == IPV4_TTL {
        attributes.extend([be32(6, 1), be32(7, IPV4_CHECKSUM_OFFSET)]);
    }
    Some(other("payload", attributes))
}
