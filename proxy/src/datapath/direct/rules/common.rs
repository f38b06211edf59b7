//! The statements that [`super::chains`] and [`super::search`] share.

use super::headers::{GROUP, Headers};
use super::name;
use crate::linux::nft::build::rule;
use crate::linux::nft::rule::Rule;
use crate::linux::nft::rule::Selector::L4Proto;
use crate::linux::nft::rule::Statement::{self, FromMap, InSet, Is};

/// The chain that sends a frame to the node that a rule has chosen.
pub(super) const SEND: &str = "send";

pub(super) const IS_TCP: Statement = Is(L4Proto, 6);
pub(super) const IS_UDP: Statement = Is(L4Proto, 17);
pub(super) const IS_SERVING: Statement = InSet(GROUP, name::SERVING, true);

/// The flags of TCP.
pub(super) const FIN: u32 = 0x01;
pub(super) const SYN: u32 = 0x02;
pub(super) const RST: u32 = 0x04;
pub(super) const ACK: u32 = 0x10;

/// Builds a rule from `statements`, followed by `verdict`.
pub(super) fn when(comment: &'static str, statements: &[Statement], verdict: Statement) -> Rule {
    rule(comment, &[statements, &[verdict]].concat())
}

pub(super) fn lower_ttl(h: &Headers) -> Statement {
    FromMap(h.ttl, h.ttl_key, name::LOWER_TTL)
}
