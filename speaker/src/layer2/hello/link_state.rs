//! The interface states that a member sends to all others, as the payload of [`Message::LinkStates`].
//!
//! [`Message::LinkStates`]: crate::ownership::message::Message::LinkStates

use ferrolb_api::forwarding::{Buckets, Forwarding, KeptFlows};
use ferrolb_api::hand_back::Report;
use ferrolb_host::Mac;
use ipnet::IpNet;

use super::frame::read_mac;
use crate::member_report::MemberReport;
use crate::ownership::message::MAX_OPAQUE;
use crate::ownership::wire::codec::{DecodeError, Reader, Writer};

/// The size of the header that precedes the list of interfaces in a node's encoded interface report.
const HEADER_BYTES: usize = 18;
/// The size of the fixed fields after the interface list in a node's report: the adjacency count, [`Steering`] and the forwarding method.
const TRAILER_BYTES: usize = 3;
/// The version of the direct server return protocol in which nodes also report the existing flows that they still serve ([`KeptFlows`]).
const KEPT_FLOWS: u8 = 2;
/// The maximum size of the optional fields in a node's interface report: the direct forwarding version, the three fields of [`KeptFlows`],
/// and the bit mask of BGP routers.
const MAX_REPORT_BYTES: usize = 1 + 8 + 18 + 128 + 8;
/// The wire tags of a [`Report`] on hand-back (forwarding TCP connections to a VIP's previous owner). Only `KEEPS_SOME` is followed by a
/// bitmap of flow hash buckets.
const ABSENT: u8 = 0;
const STARTING: u8 = 1;
const KEEPS_NONE: u8 = 2;
const KEEPS_ALL: u8 = 3;
const KEEPS_SOME: u8 = 4;
const ADJACENCY_BYTES: usize = 14;
/// The maximum number of subnets per interface reported to other members.
pub(super) const MAX_SUBNETS: usize = 8;

/// Who replies to LAN discovery on an interface, ordered from worst (interface down) to best (other cluster nodes).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reachability {
    /// The interface is down, or has no socket.
    Down,
    /// No other node or LAN host replies on the interface.
    Nobody,
    /// A host in the interface's subnets replies, but no member does.
    Hosts,
    /// A member that is expected on this LAN replies.
    Members,
}

/// Whether a member accepts packets that other nodes send to it by direct forwarding (DSR).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Steering {
    /// The member does not accept packets sent by direct forwarding.
    #[default]
    Unsupported,
    /// The node's proxy is starting. Until it has synced, the kernel handles direct forwarding as the previous agent configured it.
    Starting,
    /// The member accepts packets sent by direct forwarding.
    Ready,
}

/// One interface of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkState {
    /// The interface index.
    pub index: u32,
    /// The interface name.
    pub name: String,
    /// The interface's MAC address.
    pub mac: Mac,
    /// One IP with prefix length for each of the interface's subnets.
    pub addresses: Vec<IpNet>,
    /// Whether members, only other hosts, or nobody replies on the interface.
    pub reachability: Reachability,
    /// Whether the interface counts as cut off from its LAN, because another node has had better reachability there for some time.
    pub cut_off: bool,
}

/// A pair of interfaces on two nodes that have exchanged hello (LAN discovery) frames. One node reports the pair to the other, so that a
/// restarted agent relearns its neighbours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adjacency {
    /// The index of the sender's interface.
    pub on: u32,
    /// The index of the receiver's interface.
    pub index: u32,
    /// The MAC address of the receiver's interface. After a reboot, another interface may have the index.
    pub mac: Mac,
}

/// One node's versioned report of its interfaces and forwarding state, sent to each other node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// The version of the sender's interface reports. Begins at a random number and rises with each change.
    pub version: u64,
    /// Acknowledges the latest version of the receiver's interface report that the sender has received.
    pub ack: u64,
    /// Asks the receiver to acknowledge this interface report by replying with its own.
    pub wants_ack: bool,
    /// The sender's interfaces. Any that do not fit in a datagram are omitted.
    pub links: Vec<LinkState>,
    /// The pairs of sender and receiver interfaces that have exchanged hello (LAN discovery) frames. Any that do not fit in the datagram
    /// are omitted.
    pub adjacencies: Vec<Adjacency>,
    /// Whether the sender accepts packets sent by direct forwarding.
    pub steering: Steering,
    /// The sender's `--forwarding`. It is `Nat` if the sender does not support direct forwarding.
    pub forwarding: Forwarding,
    /// The direct server return flows that the sender still serves although their hash buckets now map to other nodes. Requires version 2
    /// of the direct forwarding rules.
    pub kept: Option<KeptFlows>,
    /// A bit mask of the routers with which the sender has a BGP session, as in [`ferrolb_api::bgp::OtherNode`].
    pub routers: u64,
}

impl LinkState {
    /// Whether the two interfaces have a subnet in common.
    pub(super) fn shares_subnet(&self, other: &Self) -> bool {
        let has = |net: &IpNet| other.addresses.iter().any(|o| o.trunc() == net.trunc());
        self.addresses.iter().any(has)
    }

    fn encode(&self) -> Option<Vec<u8>> {
        let mut w = Writer::default();
        w.u32(self.index);
        w.u8(self.name.len().try_into().ok()?);
        w.bytes(self.name.as_bytes());
        w.bytes(&self.mac.0);
        w.u8(self.reachability as u8);
        w.u8(self.cut_off.into());
        w.count(self.addresses.len()).ok()?;
        for net in &self.addresses {
            w.address(&net.addr());
            w.u8(net.prefix_len());
        }
        Some(w.finish())
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (index, length) = (r.u32()?, r.u8()?);
        let name = str::from_utf8(r.take(length.into())?);
        let net = |r: &mut Reader<'_>| {
            IpNet::new(r.address()?, r.u8()?).map_err(|_| DecodeError::Bounds("a prefix"))
        };
        Ok(Self {
            index,
            name: name.map_err(|_| DecodeError::Unknown("a name"))?.to_owned(),
            mac: read_mac(r)?,
            reachability: match r.u8()? {
                0 => Reachability::Down,
                1 => Reachability::Nobody,
                2 => Reachability::Hosts,
                3 => Reachability::Members,
                _ => return Err(DecodeError::Unknown("a reachability")),
            },
            cut_off: r.bool()?,
            addresses: r.list(6, net)?,
        })
    }
}

impl Update {
    /// Encodes the interface report in at most [`MAX_OPAQUE`] octets.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with(Report::Absent, None)
    }

    /// Encodes the interface report, followed by the sender's connection hand-back state and its [`MemberReport`].
    pub(super) fn encode_with(&self, hand_back: Report, member: Option<&MemberReport>) -> Vec<u8> {
        let member = member.map(MemberReport::encode).unwrap_or_default();
        let hands_back = hand_back != Report::Absent || !member.is_empty();
        let reports = self.kept.is_some() || self.routers != 0 || hands_back;
        let trailer = TRAILER_BYTES
            + usize::from(reports) * MAX_REPORT_BYTES
            + usize::from(hands_back)
            + member.len();
        let (mut links, mut count) = (Vec::new(), 0_u8);
        for link in self.links.iter().filter_map(LinkState::encode) {
            if HEADER_BYTES + links.len() + link.len() + trailer <= MAX_OPAQUE {
                links.extend(link);
                count += 1;
            }
        }
        let mut w = Writer::default();
        w.u64(self.version);
        w.u64(self.ack);
        w.u8(self.wants_ack.into());
        w.u8(count);
        w.bytes(&links);
        let room = MAX_OPAQUE.saturating_sub(w.as_slice().len() + trailer) / ADJACENCY_BYTES;
        let fitting = self.adjacencies.iter().take(room);
        let has_more = self.steering != Steering::Unsupported || reports;
        if fitting.len() > 0 || has_more {
            w.u8(fitting.len() as u8);
        }
        for adjacency in fitting {
            w.u32(adjacency.on);
            w.u32(adjacency.index);
            w.bytes(&adjacency.mac.0);
        }
        if has_more {
            w.u8(self.steering as u8);
            w.u8((self.forwarding == Forwarding::Direct).into());
        }
        if reports {
            w.u8(self.kept.map_or(0, |_| KEPT_FLOWS));
            if let Some(kept) = self.kept {
                w.u64(kept.servers);
                w.u8(kept.unanswerable.is_some().into());
                if let Some(client) = &kept.unanswerable {
                    w.address(client);
                }
                if kept.servers != 0 {
                    for word in kept.buckets.0 {
                        w.u64(word);
                    }
                }
            }
            w.u64(self.routers);
        }
        if hands_back {
            write_hand_back(&mut w, hand_back, member.len());
            w.bytes(&member);
        }
        w.finish()
    }

    /// Decodes a node's interface report. All fields after the list of interfaces are optional, and trailing octets are ignored.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Ok(Self::decode_with(bytes)?.0)
    }

    /// Decodes a node's interface report, and the connection hand-back state and `MemberReport` that follow it.
    pub(super) fn decode_with(
        bytes: &[u8],
    ) -> Result<(Self, Report, Option<MemberReport>), DecodeError> {
        let mut r = Reader::new(bytes);
        let mut update = Self {
            version: r.u64()?,
            ack: r.u64()?,
            wants_ack: r.bool()?,
            links: (0..r.u8()?)
                .map(|_| LinkState::decode(&mut r))
                .collect::<Result<_, _>>()?,
            adjacencies: read_adjacencies(&mut r).unwrap_or_default(),
            steering: match r.u8() {
                Ok(1) => Steering::Starting,
                Ok(2) => Steering::Ready,
                _ => Steering::Unsupported,
            },
            forwarding: Forwarding::Nat,
            kept: None,
            routers: 0,
        };
        if matches!(r.u8(), Ok(1)) && update.steering != Steering::Unsupported {
            update.forwarding = Forwarding::Direct;
        }
        if matches!(r.u8(), Ok(KEPT_FLOWS)) {
            update.kept = read_kept(&mut r).ok();
        }
        update.routers = r.u64().unwrap_or(0);
        let hand_back = read_hand_back(&mut r).unwrap_or_default();
        Ok((update, hand_back, MemberReport::decode(&mut r).ok()))
    }
}

/// Encodes the state of hand-back (forwarding TCP connections to a VIP's previous owner). If the bitmap of flow hash buckets does not fit,
/// all buckets are reported as in use.
fn write_hand_back(w: &mut Writer, report: Report, following_bytes: usize) {
    let has_room = w.as_slice().len() + size_of::<Buckets>() + following_bytes < MAX_OPAQUE;
    match report {
        Report::Starting => w.u8(STARTING),
        Report::Kept(buckets) if buckets == Buckets::default() => w.u8(KEEPS_NONE),
        Report::Kept(buckets) if has_room => {
            w.u8(KEEPS_SOME);
            buckets.0.iter().for_each(|word| w.u64(*word));
        }
        Report::Kept(_) => w.u8(KEEPS_ALL),
        _ => w.u8(ABSENT),
    }
}

fn read_hand_back(r: &mut Reader<'_>) -> Result<Report, DecodeError> {
    let mut buckets = Buckets::default();
    match r.u8()? {
        STARTING => return Ok(Report::Starting),
        KEEPS_NONE => {}
        KEEPS_ALL => buckets = Buckets::ALL,
        KEEPS_SOME => {
            for word in &mut buckets.0 {
                *word = r.u64()?;
            }
        }
        _ => return Ok(Report::Absent),
    }
    Ok(Report::Kept(buckets))
}

fn read_kept(r: &mut Reader<'_>) -> Result<KeptFlows, DecodeError> {
    let mut kept = KeptFlows {
        servers: r.u64()?,
        unanswerable: r.bool()?.then(|| r.address()).transpose()?,
        ..KeptFlows::default()
    };
    if kept.servers != 0 {
        for word in &mut kept.buckets.0 {
            *word = r.u64()?;
        }
    }
    Ok(kept)
}

fn read_adjacencies(r: &mut Reader<'_>) -> Result<Vec<Adjacency>, DecodeError> {
    let count = r.u8()?;
    let read = |_| {
        let (on, index, mac) = (r.u32()?, r.u32()?, read_mac(r)?);
        Ok(Adjacency { on, index, mac })
    };
    (0..count).map(read).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::member_report::{Cordon, PodReport};

    #[test]
    fn the_reports_follow_all_that_older_members_read() {
        let mut update = Update::decode(&[0; HEADER_BYTES]).unwrap();
        let some = Report::Kept(Buckets([5; 16]));
        let member = MemberReport {
            routers: (0..16).map(|n| [n; 16].into()).collect(),
            unserved: Buckets([3; 16]),
            pods: PodReport {
                missed: 9,
                reached: 6,
                misses_own: true,
            },
            cordon: Some(Cordon {
                can_hand_back: true,
            }),
            boot: Some(7),
        };
        let bytes = update.encode_with(some, Some(&member));
        let (_, _, older) = Update::decode_with(&bytes[..bytes.len() - 18]).unwrap();
        assert_eq!(
            older.map(|r| (r.unserved, r.pods.missed, r.pods.reached, r.boot)),
            Some((member.unserved, 9, 0, None))
        );
        for report in [
            Report::Absent,
            Report::Starting,
            Report::Kept(Buckets::default()),
            some,
        ] {
            let bytes = update.encode_with(report, None);
            assert!(bytes.starts_with(&update.encode()));
            assert_eq!(
                Update::decode_with(&bytes).unwrap(),
                (update.clone(), report, None)
            );
            let longer = update.encode_with(report, Some(&member));
            assert!(longer.starts_with(&bytes));
            assert_eq!(
                Update::decode_with(&longer).unwrap(),
                (update.clone(), report, Some(member.clone()))
            );
        }
        update.kept = Some(KeptFlows::ALL);
        update.adjacencies = vec![
            Adjacency {
                on: 1,
                index: 1,
                mac: Mac([2; 6])
            };
            100
        ];
        let full = update.encode_with(some, Some(&member));
        assert_eq!(Update::decode_with(&full).unwrap().2, Some(member));
        assert!(full.len() <= MAX_OPAQUE);
        assert_eq!(
            Update::decode_with(&full).unwrap().1,
            Report::Kept(Buckets::ALL)
        );
    }
}
