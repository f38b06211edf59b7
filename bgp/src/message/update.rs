//! UPDATE (RFC 4271, section 4.3). IPv4 routes use the message's own fields, and IPv6 routes the multiprotocol attributes (RFC 4760).

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::crd::bgp::{BgpAdvertisement, Community};
use ferrolb_api::internal::ip_octets;
use ipnet::IpNet;

use super::{HEADER_BYTES, MAX_MESSAGE_BYTES, UNICAST, UPDATE, afi, frame, length, short_asn};

/// Path attribute flags.
const WELL_KNOWN: u8 = 0x40;
const OPTIONAL: u8 = 0x80;
const OPTIONAL_TRANSITIVE: u8 = 0xc0;
const EXTENDED_LENGTH: u8 = 0x10;

const ORIGIN: u8 = 1;
const AS_PATH: u8 = 2;
const NEXT_HOP: u8 = 3;
const LOCAL_PREF: u8 = 5;
const COMMUNITIES: u8 = 8;
const MP_REACH_NLRI: u8 = 14;
const MP_UNREACH_NLRI: u8 = 15;
const EXTENDED_COMMUNITIES: u8 = 16;
const AS4_PATH: u8 = 17;
const LARGE_COMMUNITIES: u8 = 32;

const IGP: u8 = 0;
const AS_SEQUENCE: u8 = 2;
/// The type and subtype of the link bandwidth community, in the transitive form that routers understand.
const LINK_BANDWIDTH: [u8; 2] = [0x00, 0x04];
/// The bandwidth that each endpoint adds to a route's BGP link bandwidth community, in bytes per second: 1 Mbit/s.
const BANDWIDTH_PER_SHARE: f32 = 125_000.0;
const DEFAULT_LOCAL_PREF: u32 = 100;
/// The maximum size of an UPDATE without its attributes and prefixes: the header, two length fields, and the start of MP_REACH_NLRI.
const OVERHEAD_BYTES: usize = HEADER_BYTES + 4 + 25;

/// The path attributes of a route that come from its advertisements.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(crate) struct Attributes {
    pub(crate) local_pref: Option<u32>,
    /// How many extra times the node's AS number is prepended to the AS path.
    pub(crate) prepend: u8,
    pub(crate) communities: BTreeSet<Community>,
    /// This node's share of the traffic, for the link bandwidth extended community.
    pub(crate) share: Option<u32>,
}

/// The path attributes that come from the session, for the routes of one family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Path {
    pub(crate) asn: u32,
    pub(crate) is_internal: bool,
    pub(crate) has_four_byte_asn: bool,
    pub(crate) next_hop: IpAddr,
}

fn attribute(flags: u8, kind: u8, parts: &[&[u8]], out: &mut Vec<u8>) {
    let value = parts.concat();
    match u8::try_from(value.len()) {
        Ok(bytes) => out.extend([flags, kind, bytes]),
        Err(_) => out.extend([[flags | EXTENDED_LENGTH, kind], length(value.len())].concat()),
    }
    out.extend(value);
}

/// Encodes the prefixes as NLRI, in blocks of at most `room` bytes.
fn blocks(prefixes: &[IpNet], room: usize) -> Vec<Vec<u8>> {
    let mut blocks = Vec::<Vec<u8>>::new();
    for prefix in prefixes {
        let mut bytes = ip_octets(prefix.network());
        bytes.truncate(usize::from(prefix.prefix_len().div_ceil(8)));
        bytes.insert(0, prefix.prefix_len());
        match blocks
            .last_mut()
            .filter(|block| block.len() + bytes.len() <= room)
        {
            Some(block) => block.extend(bytes),
            None => blocks.push(bytes),
        }
    }
    blocks
}

fn update(withdrawn: &[u8], attributes: &[u8], announced: &[u8], out: &mut Vec<u8>) {
    frame(
        UPDATE,
        &[
            &length(withdrawn.len()),
            withdrawn,
            &length(attributes.len()),
            attributes,
            announced,
        ],
        out,
    );
}

/// Encodes all path attributes except MP_REACH_NLRI, ordered by type code.
fn encode(attributes: &Attributes, path: &Path) -> Vec<u8> {
    let mut out = Vec::new();
    let (long, short) = (path.asn.to_be_bytes(), short_asn(path.asn));
    let count = attributes.prepend.saturating_add(1);
    let sequence = |asn: &[u8]| [vec![AS_SEQUENCE, count], asn.repeat(count.into())].concat();
    attribute(WELL_KNOWN, ORIGIN, &[&[IGP]], &mut out);
    match (path.is_internal, path.has_four_byte_asn) {
        (true, _) => attribute(WELL_KNOWN, AS_PATH, &[], &mut out),
        (false, true) => attribute(WELL_KNOWN, AS_PATH, &[&sequence(&long)], &mut out),
        (false, false) => attribute(WELL_KNOWN, AS_PATH, &[&sequence(&short)], &mut out),
    }
    if path.next_hop.is_ipv4() {
        attribute(WELL_KNOWN, NEXT_HOP, &[&ip_octets(path.next_hop)], &mut out);
    }
    if path.is_internal {
        let preference = attributes.local_pref.unwrap_or(DEFAULT_LOCAL_PREF);
        attribute(
            WELL_KNOWN,
            LOCAL_PREF,
            &[&preference.to_be_bytes()],
            &mut out,
        );
    }
    let (mut standard, mut large) = (Vec::new(), Vec::new());
    for community in attributes.communities.iter().rev() {
        match community {
            Community::Standard(asn, value) => {
                standard.push([asn.to_be_bytes(), value.to_be_bytes()].concat())
            }
            Community::Large(parts) => large.push(parts.map(u32::to_be_bytes).concat()),
        }
    }
    let bandwidth = attributes.share.map(|share| {
        [
            &LINK_BANDWIDTH[..],
            &short,
            &(share as f32 * BANDWIDTH_PER_SHARE).to_be_bytes(),
        ]
        .concat()
    });
    let needs_long_path =
        !path.is_internal && !path.has_four_byte_asn && u16::try_from(path.asn).is_err();
    let long_path = needs_long_path.then(|| sequence(&long));
    for (kind, values) in [
        (COMMUNITIES, standard),
        (EXTENDED_COMMUNITIES, Vec::from_iter(bandwidth)),
        (AS4_PATH, Vec::from_iter(long_path)),
        (LARGE_COMMUNITIES, large),
    ] {
        // Several advertisements together may have more communities than fit. Keep the highest, which include the well-known ones.
        let values = Vec::from_iter(
            values
                .iter()
                .take(BgpAdvertisement::MAX_COMMUNITIES)
                .rev()
                .map(Vec::as_slice),
        );
        if !values.is_empty() {
            attribute(OPTIONAL_TRANSITIVE, kind, &values, &mut out);
        }
    }
    out
}

/// Encodes UPDATEs that announce `prefixes`, which must be of the next hop's IP family. Returns the number of messages.
pub(crate) fn announce(
    prefixes: &[IpNet],
    attributes: &Attributes,
    path: &Path,
    out: &mut Vec<u8>,
) -> usize {
    let attributes = encode(attributes, path);
    let blocks = blocks(
        prefixes,
        MAX_MESSAGE_BYTES.saturating_sub(OVERHEAD_BYTES + attributes.len()),
    );
    for block in &blocks {
        match path.next_hop {
            IpAddr::V4(_) => update(&[], &attributes, block, out),
            IpAddr::V6(next_hop) => {
                // MP_REACH_NLRI must be the first attribute (RFC 7606, section 5.1).
                let mut all = Vec::new();
                attribute(
                    OPTIONAL,
                    MP_REACH_NLRI,
                    &[
                        &afi(Family::V6),
                        &[UNICAST, 16],
                        &next_hop.octets(),
                        &[0],
                        block,
                    ],
                    &mut all,
                );
                all.extend(&attributes);
                update(&[], &all, &[], out);
            }
        }
    }
    blocks.len()
}

fn unreach(family: Family, block: &[u8], out: &mut Vec<u8>) {
    match family {
        Family::V4 => update(block, &[], &[], out),
        Family::V6 => {
            let mut all = Vec::new();
            attribute(
                OPTIONAL,
                MP_UNREACH_NLRI,
                &[&afi(family), &[UNICAST], block],
                &mut all,
            );
            update(&[], &all, &[], out);
        }
    }
}

/// Encodes UPDATEs that withdraw `prefixes` of one IP family. Returns the number of messages.
pub(crate) fn withdraw(family: Family, prefixes: &[IpNet], out: &mut Vec<u8>) -> usize {
    let blocks = blocks(prefixes, MAX_MESSAGE_BYTES - OVERHEAD_BYTES);
    blocks.iter().for_each(|block| unreach(family, block, out));
    blocks.len()
}

/// Encodes the End-of-RIB marker for a family (RFC 4724, section 2).
pub(crate) fn end_of_rib(family: Family, out: &mut Vec<u8>) {
    unreach(family, &[], out);
}
