//! Replay protection: a datagram is accepted only once, and only if its sender has answered this process's challenge.
//!
//! Each receiver sends each sender a random *token* in a challenge. Every message carries the token from its receiver. Within
//! that token, a window over the sender's counter rejects repetitions. A datagram with another token or from another boot is
//! answered with a challenge. So datagrams from before the receiver's start, or from an earlier process of the sender, are
//! worthless. This needs no clocks and no state that survives a restart.
//!
//! A challenge names the datagram that caused it. A sender accepts it only for a datagram that it sent itself a moment ago, and
//! that is later than the previous one. So challenges can't be replayed: an old token, put back in force, would cut the sender
//! off.
//!
//! A datagram triggers at most one challenge, and only if it is the newest so far from its boot. A flood of replays therefore cannot
//! use up the challenge that the member needs: its live datagrams are newer than every replay.
//!
//! During key rotation (`keys`), a member names the key that it wants in a separate datagram. That datagram must pass the replay
//! window, so a replay cannot move a member back to an old key.
//!
//! Messages before the first challenge wait for it (the last [`MAX_PENDING_MESSAGES`] of them) and are sent after it. A start costs one round
//! trip. Pure: the table holds known members only.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::codec::{DecodeError, Reader, Writer};
use super::key::Key;
use super::keys::{KeyId, Keys};
use super::message::{decode, encode};
use super::seal::{Header, Kind, sender_id};
use crate::ownership::message::{Message, NodeName};
pub use crate::problem::Rejected;

/// How many outgoing messages are queued for a member until its anti-replay challenge arrives.
pub const MAX_PENDING_MESSAGES: usize = 8;
#[doc(hidden)]
pub use crate::compat::PENDING;
/// How many of a member's boot IDs are remembered, each with the last datagram that caused an anti-replay challenge.
const MAX_REMEMBERED_BOOTS: usize = 16;
/// An anti-replay challenge must refer to one of this many most recently sent datagrams.
const CHALLENGE_WINDOW: u64 = 4096;

/// The first octet of a key rotation notice, which names the sender's new key. No other message begins with this octet.
const KEY_NOTICE: u8 = 0xff;

/// The result of decrypting and checking a datagram.
#[derive(Debug, Default)]
pub struct Opened {
    /// The datagram's sender and message, or the reason for rejecting it. `None` if there is nothing to deliver, as for an anti-replay
    /// challenge.
    pub message: Option<Result<(NodeName, Message), Rejected>>,
    /// Datagrams to send back at once: an anti-replay challenge, or the messages that waited for one.
    pub replies: Option<(NodeName, Vec<Vec<u8>>)>,
}

/// The anti-replay window: which of the last 64 datagram counters were received.
#[derive(Clone, Copy, Debug)]
struct Window {
    highest: u64,
    seen: u64,
}

impl Window {
    /// Returns true if this counter is new.
    fn accept(&mut self, counter: u64) -> bool {
        if counter > self.highest {
            let by = counter - self.highest;
            self.seen = if by < 64 { self.seen << by | 1 } else { 1 };
            self.highest = counter;
            return true;
        }
        let back = self.highest - counter;
        let bit = 1u64
            .checked_shl(u32::try_from(back).unwrap_or(u32::MAX))
            .unwrap_or(0);
        let fresh = bit != 0 && self.seen & bit == 0;
        self.seen |= bit;
        fresh
    }
}

#[derive(Debug, Default)]
struct Peer {
    /// The anti-replay token from this member, for the messages that we send it.
    token: Option<u64>,
    /// The key that the member wants to rotate to.
    wants: Option<KeyId>,
    /// The key that the member currently uses.
    uses: Option<KeyId>,
    /// The counter of this node's datagram to which the member's last anti-replay challenge referred.
    proved: u64,
    pending: VecDeque<Vec<u8>>,
    /// The anti-replay state for the node's datagrams: its random process ID, the token that this node issued to it, and the replay window.
    session: Option<(u64, u64, Window)>,
    /// An anti-replay token that we sent and the member has not used yet.
    offered: Option<u64>,
    /// For each of the sender's process IDs, the highest datagram counter that triggered an anti-replay challenge. Most recently used last.
    challenged: VecDeque<(u64, u64)>,
}

impl Peer {
    /// Whether a datagram triggers an anti-replay challenge: its counter must exceed all that were challenged for the same sender process.
    fn deserves_challenge(&mut self, boot: u64, counter: u64) -> bool {
        let known = self.challenged.iter().position(|(b, _)| *b == boot);
        let before = known.and_then(|at| self.challenged.remove(at));
        let before = before.map(|(_, latest)| latest);
        if self.challenged.len() == MAX_REMEMBERED_BOOTS {
            self.challenged.pop_front();
        }
        let latest = before.map_or(counter, |latest| latest.max(counter));
        self.challenged.push_back((boot, latest));
        before.is_none_or(|latest| latest < counter)
    }
}

/// The encryption and anti-replay state for all members.
#[derive(Debug)]
pub struct Sessions {
    me: NodeName,
    id: u64,
    keys: Keys,
    boot: u64,
    counter: u64,
    /// The secret seed from which unpredictable anti-replay tokens are derived.
    seed: [u8; 32],
    drawn: u64,
    peers: BTreeMap<NodeName, Peer>,
    names: BTreeMap<u64, NodeName>,
}

impl Sessions {
    /// Creates the session table. `seed` is 32 random octets that were never used before.
    pub fn new(me: NodeName, keys: Keys, seed: [u8; 32]) -> Self {
        let id = sender_id(&me);
        let mut sessions = Self {
            me,
            id,
            keys,
            boot: 0,
            counter: 0,
            seed,
            drawn: 0,
            peers: BTreeMap::new(),
            names: BTreeMap::new(),
        };
        sessions.boot = sessions.random_token();
        sessions
    }

    /// Sets the members whose datagrams are accepted. The set may include this node.
    pub fn set_members(&mut self, members: &BTreeSet<NodeName>) {
        self.peers.retain(|name, _| members.contains(name));
        for name in members.iter().filter(|n| **n != self.me) {
            self.peers.entry(name.clone()).or_default();
        }
        self.names = self
            .peers
            .keys()
            .map(|n| (sender_id(n), n.clone()))
            .collect();
    }

    /// The keys that are currently accepted.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Starts a rotation to `key`.
    pub fn want(&mut self, key: &Key) {
        self.keys.want(key);
    }

    /// Ends the key rotation.
    pub fn settle(&mut self) {
        self.keys.settle();
    }

    /// The members that do not use this node's newest key yet.
    pub fn behind(&self) -> impl Iterator<Item = &NodeName> {
        let wanted = Some(self.keys.wanted());
        let behind = self.peers.iter().filter(move |(_, p)| p.uses != wanted);
        behind.map(|(name, _)| name)
    }

    /// Datagrams that name this node's newest key, for the members that do not use it yet.
    pub fn notices(&mut self) -> Vec<(NodeName, Vec<u8>)> {
        let mut notice = Writer::default();
        notice.u8(KEY_NOTICE);
        notice.u64(self.keys.wanted());
        let behind: Vec<NodeName> = self.behind().cloned().collect();
        let mut notices = Vec::new();
        for to in behind {
            let token = self.peers.get(&to).and_then(|peer| peer.token);
            let datagram = token.and_then(|token| self.data(&to, token, notice.as_slice()));
            notices.extend(datagram.map(|datagram| (to, datagram)));
        }
        notices
    }

    /// Encrypts a message for a member. Until the member's anti-replay challenge arrives, queues the message and returns an empty datagram
    /// that prompts the challenge. `None` if the message is too large or the member is unknown.
    pub fn seal(&mut self, to: &NodeName, message: &Message) -> Option<Vec<u8>> {
        let encoded = match encode(message) {
            Ok(encoded) => encoded,
            Err(e) => {
                tracing::error!(%to, "a message was not sent: {e}");
                return None;
            }
        };
        let peer = self.peers.get_mut(to)?;
        match peer.token {
            Some(token) => self.data(to, token, &encoded),
            None => {
                if peer.pending.len() == MAX_PENDING_MESSAGES {
                    peer.pending.pop_front();
                }
                peer.pending.push_back(encoded);
                // Send an empty datagram without an anti-replay token, which prompts the receiver to issue a token.
                self.data(to, 0, &[])
            }
        }
    }

    /// Handles a datagram from the network.
    pub fn open(&mut self, datagram: &[u8]) -> Opened {
        let rejected = |why| Opened {
            message: Some(Err(why)),
            replies: None,
        };
        let Some(header) = Header::read(datagram) else {
            return rejected(Rejected::Malformed);
        };
        if header.sender == self.id {
            return rejected(Rejected::Own);
        }
        let Some(from) = self.names.get(&header.sender).cloned() else {
            return rejected(Rejected::Stranger);
        };
        let Some((key, plain)) = self.keys.open(&header, &from, &self.me, datagram) else {
            return rejected(Rejected::Forged);
        };
        match header.kind {
            Kind::Challenge => self.challenged(from, key, &plain),
            Kind::Data => self.received(from, key, &header, &plain),
        }
    }

    fn received(&mut self, from: NodeName, key: KeyId, header: &Header, plain: &[u8]) -> Opened {
        let rejected = |why| Opened {
            message: Some(Err(why)),
            replies: None,
        };
        let mut r = Reader::new(plain);
        let (Ok(token), Some(peer)) = (r.u64(), self.peers.get_mut(&from)) else {
            return rejected(Rejected::Malformed);
        };
        let counter = header.counter;
        match &mut peer.session {
            Some((boot, given, window)) if *boot == header.boot && *given == token => {
                if !window.accept(counter) {
                    return rejected(Rejected::Replayed);
                }
            }
            session if peer.offered == Some(token) => {
                *session = Some((
                    header.boot,
                    token,
                    Window {
                        highest: counter,
                        seen: 1,
                    },
                ));
                peer.offered = None;
            }
            _ => return self.challenge(from, key, header),
        }
        peer.uses = Some(key);
        if let Some((&KEY_NOTICE, id)) = r.rest().split_first() {
            peer.wants = Reader::new(id).u64().ok();
            return Opened::default();
        }
        let message = match decode(r.rest()) {
            Ok(message) => Ok((from, message)),
            // Silently ignore a message kind from a newer ferrolb release, so that mixed versions work together.
            Err(DecodeError::Kind) => return Opened::default(),
            Err(_) => Err(Rejected::Malformed),
        };
        Opened {
            message: Some(message),
            replies: None,
        }
    }

    /// Rejects a datagram without a valid anti-replay token, and sends its sender a challenge with a token.
    fn challenge(&mut self, from: NodeName, key: KeyId, header: &Header) -> Opened {
        let fresh = self.random_token();
        let mut opened = Opened {
            message: Some(Err(Rejected::Unproven)),
            replies: None,
        };
        let Some(peer) = self.peers.get_mut(&from) else {
            return opened;
        };
        if !peer.deserves_challenge(header.boot, header.counter) {
            return opened;
        }
        let mut w = Writer::default();
        w.u64(*peer.offered.get_or_insert(fresh));
        w.u64(header.boot);
        w.u64(header.counter);
        if let Some(datagram) = self.datagram(Kind::Challenge, &from, key, w.as_slice()) {
            opened.replies = Some((from, vec![datagram]));
        }
        opened
    }

    /// Stores the token from a member's anti-replay challenge, and releases the messages that waited for it.
    fn challenged(&mut self, from: NodeName, key: KeyId, plain: &[u8]) -> Opened {
        let rejected = |why| Opened {
            message: Some(Err(why)),
            replies: None,
        };
        let mut r = Reader::new(plain);
        let (Ok(token), Ok(boot), Ok(counter), Ok(())) = (r.u64(), r.u64(), r.u64(), r.end())
        else {
            return rejected(Rejected::Malformed);
        };
        let recent = counter <= self.counter && self.counter - counter < CHALLENGE_WINDOW;
        if boot != self.boot || !recent {
            return rejected(Rejected::Replayed);
        }
        let Some(peer) = self.peers.get_mut(&from) else {
            return rejected(Rejected::Stranger);
        };
        if counter <= peer.proved {
            return rejected(Rejected::Replayed);
        }
        peer.proved = counter;
        peer.uses = Some(key);
        peer.token = Some(token);
        let pending = std::mem::take(&mut peer.pending);
        let datagrams: Vec<_> = pending
            .iter()
            .filter_map(|encoded| self.data(&from, token, encoded))
            .collect();
        Opened {
            message: None,
            replies: (!datagrams.is_empty()).then_some((from, datagrams)),
        }
    }

    fn data(&mut self, to: &NodeName, token: u64, encoded: &[u8]) -> Option<Vec<u8>> {
        let mut w = Writer::with_capacity(8 + encoded.len());
        w.u64(token);
        w.bytes(encoded);
        let peer = self.peers.get(to)?;
        let key = self.keys.choose(peer.wants, peer.uses);
        self.datagram(Kind::Data, to, key, w.as_slice())
    }

    fn datagram(&mut self, kind: Kind, to: &NodeName, key: KeyId, plain: &[u8]) -> Option<Vec<u8>> {
        self.counter += 1;
        let header = Header {
            kind,
            sender: self.id,
            boot: self.boot,
            counter: self.counter,
        };
        self.keys.seal(key, &header, &self.me, to, plain)
    }

    /// Generates an unpredictable anti-replay token. Never 0, which stands for "no token".
    fn random_token(&mut self) -> u64 {
        use sha2::{Digest, Sha256};
        self.drawn += 1;
        let hash: [u8; 32] = Sha256::new()
            .chain_update(self.seed)
            .chain_update(self.drawn.to_be_bytes())
            .finalize()
            .into();
        let [a, b, c, d, e, f, g, h, ..] = hash;
        u64::from_be_bytes([a, b, c, d, e, f, g, h]).max(1)
    }
}
