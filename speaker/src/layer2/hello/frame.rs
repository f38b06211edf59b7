//! The hello frame: an Ethernet header, two octets of length, and a payload encrypted by [`seal`](crate::ownership::wire::seal).
//!
//! The encrypted payload uses the empty receiver name, which no member has, so a hello cannot be passed off as a UDP message, or the
//! reverse. A receiver ignores unknown kinds, and octets after the last field.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_host::Mac;

use crate::ownership::message::NodeName;
use crate::ownership::wire::codec::{DecodeError, EncodeError, Reader, Writer};
use crate::ownership::wire::keys::{KeyId, Keys};
use crate::ownership::wire::seal::{Header, Kind as Envelope, sender_id};

/// Local Experimental EtherType 1 (IEEE 802 section 9.2). Authentication distinguishes hello (LAN discovery) frames from other frames that
/// use it.
pub const ETHERTYPE: u16 = 0x88b5;

const REQUEST_TO_ALL: u8 = 1;
const REQUEST: u8 = 2;
const REPLY: u8 = 3;

/// Who a hello (LAN discovery) frame is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A LAN discovery request that every node must answer.
    RequestToAll,
    /// A LAN discovery request that only the named node must answer.
    Request(NodeName),
    /// The reply to a LAN discovery request.
    Reply,
}

/// The content of a hello (LAN discovery) frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// Request or reply.
    pub kind: Kind,
    /// The index of the sender's interface. VLANs may have one MAC address in common.
    pub interface: u32,
    /// The MAC address of the sender's interface.
    pub mac: Mac,
    /// A token that the reply echoes from the request, to prove that it is not a replay.
    pub token: u64,
    /// The VIP whose owner is being checked. The receiver of a request replies only if it announces this VIP, and echoes the VIP.
    pub address: Option<IpAddr>,
    /// The sender's interface for node-to-node UDP traffic has no carrier.
    pub is_isolated: bool,
}

impl Hello {
    /// Encodes the hello (LAN discovery) frame as plaintext, ready for encryption.
    pub fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut w = Writer::default();
        match &self.kind {
            Kind::RequestToAll => w.u8(REQUEST_TO_ALL),
            Kind::Request(member) => {
                w.u8(REQUEST);
                w.name(member)?;
            }
            Kind::Reply => w.u8(REPLY),
        }
        w.u32(self.interface);
        w.bytes(&self.mac.0);
        w.u64(self.token);
        w.u8(self.address.is_some().into());
        self.address.iter().for_each(|address| w.address(address));
        if self.is_isolated {
            w.u8(1);
        }
        Ok(w.finish())
    }

    /// Decodes a decrypted hello (LAN discovery) frame.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::read(&mut Reader::new(bytes))
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            kind: match r.u8()? {
                REQUEST_TO_ALL => Kind::RequestToAll,
                REQUEST => Kind::Request(r.name()?),
                REPLY => Kind::Reply,
                _ => return Err(DecodeError::Kind),
            },
            interface: r.u32()?,
            mac: read_mac(r)?,
            token: r.u64()?,
            address: r.bool()?.then(|| r.address()).transpose()?,
            is_isolated: r.bool().unwrap_or_default(),
        })
    }
}

/// Whether a frame may be a hello (LAN discovery) frame.
pub fn has_ethertype(frame: &[u8]) -> bool {
    frame.get(12..14) == Some(&ETHERTYPE.to_be_bytes())
}

pub(super) fn read_mac(r: &mut Reader<'_>) -> Result<Mac, DecodeError> {
    let mac = Mac(r.take(6)?.try_into().map_err(|_| DecodeError::Short)?);
    let wrong = DecodeError::Bounds("an Ethernet address");
    mac.is_unicast().then_some(mac).ok_or(wrong)
}

/// Encrypts this node's hello (LAN discovery) frames, and authenticates and decrypts the hellos of all members.
#[derive(Debug)]
pub struct Sealer {
    me: NodeName,
    header: Header,
    names: BTreeMap<u64, NodeName>,
    /// Opaque bytes that are appended, with a length prefix, to each hello (LAN discovery) frame.
    payload: Vec<u8>,
}

impl Sealer {
    /// Creates the encryption state for hello (LAN discovery) frames. `boot` identifies this process, and must be random and never reused.
    pub fn new(me: NodeName, boot: u64) -> Self {
        let sender = sender_id(&me);
        Self {
            header: Header {
                kind: Envelope::Data,
                sender,
                boot,
                counter: 0,
            },
            names: [(sender, me.clone())].into(),
            me,
            payload: Vec::new(),
        }
    }

    pub(super) fn set_payload(&mut self, payload: &[u8]) {
        payload.clone_into(&mut self.payload);
    }

    /// Sets the members whose hello (LAN discovery) frames are accepted, including this node.
    pub fn set_members<'a>(&mut self, members: impl Iterator<Item = &'a NodeName>) {
        self.names = members.map(|n| (sender_id(n), n.clone())).collect();
    }

    /// Builds an encrypted hello (LAN discovery) frame. `None` if the key is unknown or a name is too long.
    pub fn seal(&mut self, keys: &Keys, key: KeyId, to: Mac, hello: &Hello) -> Option<Vec<u8>> {
        self.header.counter += 1;
        let mut plain = hello.encode().ok()?;
        if !self.payload.is_empty() {
            // `encode` omits a false `is_isolated` flag. Write the flag here, because the decoder expects it before the payload.
            if !hello.is_isolated {
                plain.push(0);
            }
            plain.push(self.payload.len().try_into().ok()?);
            plain.extend(&self.payload);
        }
        let envelope = keys.seal(key, &self.header, &self.me, &"".into(), &plain)?;
        let mut w = Writer::default();
        w.bytes(&to.0);
        w.bytes(&hello.mac.0);
        w.u16(ETHERTYPE);
        w.count(envelope.len()).ok()?;
        w.bytes(&envelope);
        Some(w.finish())
    }

    /// Decrypts a hello (LAN discovery) frame and returns its sender, key and content. `None` if the frame is not a member's hello.
    pub fn open(&self, keys: &Keys, frame: &[u8]) -> Option<(NodeName, KeyId, Hello)> {
        let (from, key, hello, _) = self.open_with_payload(keys, frame)?;
        Some((from, key, hello))
    }

    pub(super) fn open_with_payload(
        &self,
        keys: &Keys,
        frame: &[u8],
    ) -> Option<(NodeName, KeyId, Hello, Vec<u8>)> {
        let mut r = Reader::new(frame.get(14..).filter(|_| has_ethertype(frame))?);
        let length = r.u16().ok()?;
        let envelope = r.take(length.into()).ok()?;
        let header = Header::read(envelope)?;
        let from = self.names.get(&header.sender)?;
        let (key, plain) = keys.open(&header, from, &"".into(), envelope)?;
        let mut r = Reader::new(&plain);
        let hello = Hello::read(&mut r).ok()?;
        let payload = r.u8().and_then(|length| r.take(length.into()));
        Some((from.clone(), key, hello, payload.unwrap_or_default().into()))
    }
}
