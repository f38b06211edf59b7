//! The subset of BGP-4 messages (RFC 4271, section 4) that an announce-only speaker needs.

mod notification;
mod open;
#[cfg(test)]
mod tests;
mod update;

use ferrolb_api::Family;

pub(crate) use notification::Notification;
pub(crate) use open::Open;
pub(crate) use update::{Attributes, Path, announce, end_of_rib, withdraw};

const MARKER: [u8; 16] = [0xff; 16];
const HEADER_BYTES: usize = 19;
const MAX_MESSAGE_BYTES: usize = 4096;

const OPEN: u8 = 1;
const UPDATE: u8 = 2;
const NOTIFICATION: u8 = 3;
const KEEPALIVE: u8 = 4;
const ROUTE_REFRESH: u8 = 5;

/// The placeholder for a four-byte AS number in a field of two bytes (RFC 6793).
const AS_TRANS: u16 = 23456;
const UNICAST: u8 = 1;

/// A BGP message received from a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Message {
    Open(Open),
    /// An UPDATE is not parsed, because this speaker ignores the routes that it receives.
    Update,
    Notification(Notification),
    Keepalive,
    /// ROUTE-REFRESH (RFC 2918). `None`: its family or subtype is not supported.
    RouteRefresh(Option<Family>),
}

fn afi(family: Family) -> [u8; 2] {
    match family {
        Family::V4 => [0, 1],
        Family::V6 => [0, 2],
    }
}

/// Decodes an AFI, a reserved byte and a SAFI. Returns `None` unless they mean IPv4 or IPv6 unicast.
fn family(bytes: &[u8]) -> Option<Family> {
    let is_it = |family: &Family| matches!(*bytes, [a, b, _, UNICAST] if [a, b] == afi(*family));
    Family::ALL.into_iter().find(is_it)
}

fn short_asn(asn: u32) -> [u8; 2] {
    u16::try_from(asn).unwrap_or(AS_TRANS).to_be_bytes()
}

/// Encodes a two-byte length field. No message is long enough to overflow it.
fn length(bytes: usize) -> [u8; 2] {
    u16::try_from(bytes).unwrap_or(u16::MAX).to_be_bytes()
}

fn frame(kind: u8, parts: &[&[u8]], out: &mut Vec<u8>) {
    out.extend(MARKER);
    out.extend(length(
        HEADER_BYTES + parts.iter().map(|part| part.len()).sum::<usize>(),
    ));
    out.push(kind);
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

pub(crate) fn keepalive(out: &mut Vec<u8>) {
    frame(KEEPALIVE, &[], out);
}

/// Decodes the first BGP message, and returns it with its length, or `None` if it is incomplete. The error is the NOTIFICATION to send.
pub(crate) fn decode(bytes: &[u8]) -> Result<Option<(Message, usize)>, Notification> {
    let Some(&[marker @ .., high, low, kind]) = bytes.first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    if marker != MARKER {
        return Err(Notification::NOT_SYNCHRONIZED);
    }
    let length = usize::from(u16::from_be_bytes([high, low]));
    let lengths = match kind {
        OPEN => 29..=MAX_MESSAGE_BYTES,
        UPDATE | ROUTE_REFRESH => 23..=MAX_MESSAGE_BYTES,
        NOTIFICATION => 21..=MAX_MESSAGE_BYTES,
        KEEPALIVE => HEADER_BYTES..=HEADER_BYTES,
        _ => return Err(Notification::BAD_TYPE.with(&[kind])),
    };
    if !lengths.contains(&length) {
        return Err(Notification::BAD_LENGTH.with(&[high, low]));
    }
    let Some(body) = bytes.get(HEADER_BYTES..length) else {
        return Ok(None);
    };
    let message = match kind {
        OPEN => Message::Open(Open::decode(body)?),
        UPDATE => Message::Update,
        NOTIFICATION => Message::Notification(Notification::decode(body)),
        // Only ROUTE-REFRESH subtype 0 is a request. Other subtypes mark where the peer's own routes begin and end (RFC 7313).
        ROUTE_REFRESH => Message::RouteRefresh(
            body.get(..4)
                .filter(|b| b.get(2) == Some(&0))
                .and_then(family),
        ),
        _ => Message::Keepalive,
    };
    Ok(Some((message, length)))
}
