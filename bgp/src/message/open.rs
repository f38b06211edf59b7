//! OPEN (RFC 4271, section 4.2) with its capabilities (RFC 5492).

use std::net::Ipv4Addr;

use ferrolb_api::Family;

use super::{Notification, OPEN, UNICAST, afi, family, frame, short_asn};

const VERSION: u8 = 4;
const CAPABILITIES: u8 = 2;
/// As the type of the first optional parameter, this value says that lengths have two bytes (RFC 9072).
const EXTENDED_PARAMETERS: u8 = 255;

/// Capability codes (RFC 4760, 2918, 4724 and 6793).
const MULTIPROTOCOL: u8 = 1;
const ROUTE_REFRESH: u8 = 2;
const GRACEFUL_RESTART: u8 = 64;
const FOUR_BYTE_ASN: u8 = 65;

const RESTART_TIME_MASK: u16 = 0x0fff;
const RESTART_STATE: u16 = 0x8000;
const FORWARDING_STATE: u8 = 0x80;

/// An OPEN message, with the capabilities that this speaker uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Open {
    pub(crate) asn: u32,
    pub(crate) hold_time: u16,
    pub(crate) id: Ipv4Addr,
    pub(crate) families: Vec<Family>,
    pub(crate) has_four_byte_asn: bool,
    /// The Restart State bit, if the sender offers graceful restart.
    pub(crate) graceful_restart: Option<bool>,
    /// For how many seconds the receiver is to keep the sender's routes during a graceful restart.
    pub(crate) restart_time: u16,
}

fn tlv(kind: u8, value: &[u8]) -> Vec<u8> {
    [&[kind, u8::try_from(value.len()).unwrap_or(u8::MAX)], value].concat()
}

/// Splits a block of TLVs into types and values. Each length field has `width` bytes.
fn split(mut block: &[u8], width: usize) -> Option<Vec<(u8, &[u8])>> {
    let mut all = Vec::new();
    while let Some((kind, rest)) = block.split_first() {
        let (length, rest) = rest.split_at_checked(width)?;
        let (value, rest) = rest.split_at_checked(
            length
                .iter()
                .fold(0, |sum, byte| sum << 8 | usize::from(*byte)),
        )?;
        all.push((*kind, value));
        block = rest;
    }
    Some(all)
}

impl Open {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut capabilities = Vec::new();
        for family in &self.families {
            capabilities.extend(tlv(MULTIPROTOCOL, &[afi(*family), [0, UNICAST]].concat()));
        }
        capabilities.extend(tlv(ROUTE_REFRESH, &[]));
        if let Some(has_restarted) = self.graceful_restart {
            let mut value = Vec::from(
                (self.restart_time | if has_restarted { RESTART_STATE } else { 0 }).to_be_bytes(),
            );
            // Always set graceful restart's Forwarding State bit: this node connects only once its datapath is programmed, so the router
            // can keep using the stale routes until End-of-RIB.
            value.extend(
                self.families
                    .iter()
                    .flat_map(|f| [afi(*f), [UNICAST, FORWARDING_STATE]].concat()),
            );
            capabilities.extend(tlv(GRACEFUL_RESTART, &value));
        }
        if self.has_four_byte_asn {
            capabilities.extend(tlv(FOUR_BYTE_ASN, &self.asn.to_be_bytes()));
        }
        let parameters = tlv(0, &tlv(CAPABILITIES, &capabilities));
        let (asn, hold_time) = (short_asn(self.asn), self.hold_time.to_be_bytes());
        frame(
            OPEN,
            &[
                &[VERSION],
                &asn,
                &hold_time,
                &self.id.octets(),
                parameters.get(1..).unwrap_or_default(),
            ],
            out,
        );
    }

    pub(super) fn decode(body: &[u8]) -> Result<Self, Notification> {
        let [
            VERSION,
            asn_1,
            asn_2,
            hold_1,
            hold_2,
            a,
            b,
            c,
            d,
            ref rest @ ..,
        ] = *body
        else {
            return Err(Notification::BAD_VERSION.with(&[0, VERSION]));
        };
        let parameters = match *rest {
            [1..=u8::MAX, EXTENDED_PARAMETERS, high, low, ref all @ ..] => {
                split(all, 2).filter(|_| all.len() == usize::from(u16::from_be_bytes([high, low])))
            }
            [length, ref all @ ..] => split(all, 1).filter(|_| all.len() == usize::from(length)),
            [] => None,
        };
        let mut open = Self {
            asn: u16::from_be_bytes([asn_1, asn_2]).into(),
            hold_time: u16::from_be_bytes([hold_1, hold_2]),
            id: [a, b, c, d].into(),
            families: Vec::new(),
            has_four_byte_asn: false,
            graceful_restart: None,
            restart_time: 0,
        };
        let mut is_multiprotocol = false;
        for (kind, value) in parameters.ok_or(Notification::MALFORMED_OPEN)? {
            if kind != CAPABILITIES {
                return Err(Notification::BAD_PARAMETER);
            }
            for (kind, value) in split(value, 1).ok_or(Notification::MALFORMED_OPEN)? {
                match (kind, value) {
                    (MULTIPROTOCOL, _) => {
                        is_multiprotocol = true;
                        open.families.extend(family(value));
                    }
                    (GRACEFUL_RESTART, &[high, low, ..]) => {
                        let word = u16::from_be_bytes([high, low]);
                        open.graceful_restart = Some(word & RESTART_STATE != 0);
                        open.restart_time = word & RESTART_TIME_MASK;
                    }
                    (FOUR_BYTE_ASN, &[a, b, c, d]) => {
                        open.asn = u32::from_be_bytes([a, b, c, d]);
                        open.has_four_byte_asn = true;
                    }
                    _ => {}
                }
            }
        }
        // A peer without the multiprotocol capability speaks only IPv4 (RFC 4760, section 8).
        if !is_multiprotocol {
            open.families.push(Family::V4);
        }
        Ok(open)
    }
}
