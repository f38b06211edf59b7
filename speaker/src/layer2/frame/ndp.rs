//! Neighbour discovery for IPv6 over Ethernet (RFC 4861): solicitations and advertisements, as whole frames.
//!
//! Accepts what RFC 4861 section 7.1 calls valid, in untagged frames without extension headers. Everything else that a socket
//! delivers is `None`.

use std::net::Ipv6Addr;

use pnet::packet::ip::IpNextHeaderProtocols::Icmpv6;
use pnet::packet::util::ipv6_checksum;

use super::arp::Mac;

/// Octets of the longest frame that is sent.
pub const FRAME: usize = 86;

const IP_OFFSET: usize = 14;
/// Where the ICMPv6 message begins.
const MESSAGE_OFFSET: usize = IP_OFFSET + 40;
/// The offset of the NDP options in the frame.
const OPTIONS_OFFSET: usize = MESSAGE_OFFSET + 24;
const ETHERTYPE: [u8; 2] = [0x86, 0xdd];
const ICMPV6: u8 = 58;
/// The hop limit of NDP messages. A smaller value shows that a router forwarded the message, which is invalid (RFC 4861 section 7.1).
const HOP_LIMIT: u8 = 255;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// Source and target link-layer address (RFC 4861 section 4.6.1).
const SOURCE_MAC: u8 = 1;
const TARGET_MAC: u8 = 2;
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;

/// All nodes on the link.
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// The NDP message type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A neighbour solicitation.
    Solicitation,
    /// A neighbour advertisement.
    Advertisement {
        /// The Solicited flag: the advertisement answers a solicitation.
        solicited: bool,
        /// The Override flag: the advertisement replaces a neighbour's cache entry.
        overrides: bool,
    },
}

/// A frame with a neighbour discovery message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ndp {
    /// Ethernet source.
    pub source: Mac,
    /// Ethernet destination.
    pub destination: Mac,
    /// Source address; unspecified if the sender has none yet (RFC 4862 section 5.4.2).
    pub from: Ipv6Addr,
    /// Destination address.
    pub to: Ipv6Addr,
    /// Solicitation or advertisement.
    pub kind: Kind,
    /// The IP being resolved or advertised.
    pub target: Ipv6Addr,
    /// The link-layer address in the option: of the sender of a solicitation, of the target of an advertisement.
    pub mac: Option<Mac>,
}

/// The solicited-node multicast group of `address` (RFC 4291 section 2.7.1).
pub fn solicited_node(address: Ipv6Addr) -> Ipv6Addr {
    let [.., a, b, c] = address.octets();
    Ipv6Addr::new(
        0xff02,
        0,
        0,
        0,
        0,
        1,
        0xff00 | u16::from(a),
        u16::from_be_bytes([b, c]),
    )
}

/// The MAC address of an IPv6 multicast group (RFC 2464 section 7).
fn group_mac(group: Ipv6Addr) -> Mac {
    let [.., a, b, c, d] = group.octets();
    Mac([0x33, 0x33, a, b, c, d])
}

impl Ndp {
    /// Parses a frame. `None` if it is no valid solicitation or advertisement.
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let ip = frame.get(IP_OFFSET..MESSAGE_OFFSET)?;
        let length = usize::from(u16::from_be_bytes([*ip.get(4)?, *ip.get(5)?]));
        let message = frame.get(MESSAGE_OFFSET..)?.get(..length)?;
        let is_ndp = frame.get(12..IP_OFFSET)? == ETHERTYPE
            && ip.first()? >> 4 == 6
            && *ip.get(6)? == ICMPV6
            && *ip.get(7)? == HOP_LIMIT;
        let (from, to) = (address(ip, 8)?, address(ip, 24)?);
        let target = address(message, 8)?;
        let valid = is_ndp
            && *message.get(1)? == 0
            && !target.is_multicast()
            && !from.is_multicast()
            && checksum(message, from, to)
                == u16::from_be_bytes([*message.get(2)?, *message.get(3)?]);
        if !valid {
            return None;
        }
        let flags = *message.get(4)?;
        let (kind, wanted) = match *message.first()? {
            SOLICITATION => (Kind::Solicitation, SOURCE_MAC),
            ADVERTISEMENT => {
                let kind = Kind::Advertisement {
                    solicited: flags & SOLICITED != 0,
                    overrides: flags & OVERRIDE != 0,
                };
                (kind, TARGET_MAC)
            }
            _ => return None,
        };
        let mac = option(message.get(24..)?, wanted)?;
        let invalid = match kind {
            Kind::Solicitation => {
                from.is_unspecified() && (mac.is_some() || to != solicited_node(target))
            }
            Kind::Advertisement { solicited, .. } => solicited && to.is_multicast(),
        };
        (!invalid).then_some(Self {
            source: ethernet(frame, 6)?,
            destination: ethernet(frame, 0)?,
            from,
            to,
            kind,
            target,
            mac,
        })
    }

    /// Encodes the Ethernet frame.
    pub fn build(&self) -> Vec<u8> {
        let mut message = vec![0; OPTIONS_OFFSET - MESSAGE_OFFSET];
        let (kind, flags, option) = match self.kind {
            Kind::Solicitation => (SOLICITATION, 0, SOURCE_MAC),
            Kind::Advertisement {
                solicited,
                overrides,
            } => {
                let solicited = if solicited { SOLICITED } else { 0 };
                let overrides = if overrides { OVERRIDE } else { 0 };
                (ADVERTISEMENT, solicited | overrides, TARGET_MAC)
            }
        };
        if let [first, _, _, _, fourth, _, _, _, target @ ..] = message.as_mut_slice() {
            *first = kind;
            *fourth = flags;
            target.copy_from_slice(&self.target.octets());
        }
        if let Some(mac) = self.mac {
            message.extend([option, 1]);
            message.extend(mac.0);
        }
        let sum = checksum(&message, self.from, self.to);
        if let Some(place) = message.get_mut(2..4) {
            place.copy_from_slice(&sum.to_be_bytes());
        }
        let length = u16::try_from(message.len()).unwrap_or(u16::MAX);
        let mut frame = Vec::with_capacity(FRAME);
        frame.extend(self.destination.0);
        frame.extend(self.source.0);
        frame.extend(ETHERTYPE);
        frame.extend([0x60, 0, 0, 0]);
        frame.extend(length.to_be_bytes());
        frame.extend([ICMPV6, HOP_LIMIT]);
        frame.extend(self.from.octets());
        frame.extend(self.to.octets());
        frame.extend(message);
        frame
    }

    /// The advertisement of the host `mac` that answers this solicitation (RFC 4861 section 7.2.4). If the source IP is unspecified, the
    /// reply goes to all nodes. `None` if this is no solicitation.
    pub fn answer(&self, mac: Mac) -> Option<Self> {
        if self.kind != Kind::Solicitation {
            return None;
        }
        let is_probe = self.from.is_unspecified();
        let to = if is_probe { ALL_NODES } else { self.from };
        let asker = self
            .mac
            .filter(|mac| mac.is_unicast())
            .unwrap_or(self.source);
        Some(Self {
            source: mac,
            destination: if is_probe { group_mac(to) } else { asker },
            from: self.target,
            to,
            kind: Kind::Advertisement {
                solicited: !is_probe,
                overrides: true,
            },
            target: self.target,
            mac: Some(mac),
        })
    }

    /// A duplicate address detection probe for `address` (RFC 4862 section 5.4.2). The source IP is unspecified, so no cache is
    /// updated.
    pub fn probe(address: Ipv6Addr, mac: Mac) -> Self {
        let to = solicited_node(address);
        Self {
            source: mac,
            destination: group_mac(to),
            from: Ipv6Addr::UNSPECIFIED,
            to,
            kind: Kind::Solicitation,
            target: address,
            mac: None,
        }
    }

    /// A neighbour solicitation for `address` with source IP `from` (RFC 4861 section 7.2.2).
    pub fn solicitation(address: Ipv6Addr, from: Ipv6Addr, mac: Mac) -> Self {
        Self {
            from,
            mac: Some(mac),
            ..Self::probe(address, mac)
        }
    }

    /// An unsolicited neighbour advertisement that `address` is at `mac` now (RFC 4861 section 7.2.6).
    pub fn unsolicited(address: Ipv6Addr, mac: Mac) -> Self {
        Self {
            source: mac,
            destination: group_mac(ALL_NODES),
            from: address,
            to: ALL_NODES,
            kind: Kind::Advertisement {
                solicited: false,
                overrides: true,
            },
            target: address,
            mac: Some(mac),
        }
    }
}

/// The checksum of an ICMPv6 message, ignoring its current checksum field (RFC 4443 section 2.3).
fn checksum(message: &[u8], from: Ipv6Addr, to: Ipv6Addr) -> u16 {
    let (from, to) = (from.octets().into(), to.octets().into());
    ipv6_checksum(message, 1, &[], &from, &to, Icmpv6)
}

fn address(bytes: &[u8], at: usize) -> Option<Ipv6Addr> {
    let octets: [u8; 16] = bytes.get(at..at + 16)?.try_into().ok()?;
    Some(octets.into())
}

fn ethernet(frame: &[u8], at: usize) -> Option<Mac> {
    let octets: [u8; 6] = frame.get(at..at + 6)?.try_into().ok()?;
    Some(Mac(octets))
}

/// The link-layer address in the option of this type. The outer `None`: an option is malformed, which makes the message invalid.
fn option(mut options: &[u8], wanted: u8) -> Option<Option<Mac>> {
    let mut found = None;
    while let [kind, units, ..] = *options {
        let length = usize::from(units) * 8;
        let value = options.get(2..length).filter(|_| length > 0)?;
        if kind == wanted {
            found = found.or(value.get(..6).and_then(|v| v.try_into().ok()).map(Mac));
        }
        options = options.get(length..)?;
    }
    options.is_empty().then_some(found)
}
