//! The member keys that are currently accepted. Usually there is one.
//!
//! When the key is rotated, the members get the new one at different times. Until the last one has it, the previous key is accepted too.
//! Each member uses the new key towards those that are known to have it, and the key that they use themselves towards the others.

use super::key::Key;
use super::seal::{Cipher, Header};
use crate::ownership::message::NodeName;

/// The maximum number of keys accepted at one time.
const MAX_KEYS: usize = 4;

/// Identifies a key without revealing it.
pub type KeyId = u64;

/// The shared keys that are accepted for node-to-node messages, newest last.
#[derive(Clone, Debug)]
pub struct Keys {
    known: Vec<(KeyId, Cipher)>,
    wanted: KeyId,
}

impl Keys {
    /// Creates a key set with a single key.
    pub fn new(key: &Key) -> Self {
        Self {
            known: vec![(key.id(), Cipher::new(key))],
            wanted: key.id(),
        }
    }

    /// The ID of the key that replaces all others when the rotation ends.
    pub fn wanted(&self) -> KeyId {
        self.wanted
    }

    /// Starts a rotation to `key`.
    pub fn want(&mut self, key: &Key) {
        self.wanted = key.id();
        if !self.has(self.wanted) {
            self.known.truncate(MAX_KEYS - 1);
            self.known.push((key.id(), Cipher::new(key)));
        }
    }

    /// The IDs of all accepted keys.
    pub fn ids(&self) -> impl Iterator<Item = KeyId> {
        self.known.iter().map(|(id, _)| *id)
    }

    /// Whether a rotation is in progress, so that previous keys are still accepted.
    pub fn are_changing(&self) -> bool {
        self.known.len() > 1
    }

    /// Ends a key rotation by dropping all keys but the new one.
    pub fn settle(&mut self) {
        let wanted = self.wanted;
        self.known.retain(|(id, _)| *id == wanted);
    }

    fn has(&self, id: KeyId) -> bool {
        self.known.iter().any(|(known, _)| *known == id)
    }

    /// Chooses the key for a member from the keys that it `accepts` and `uses`. Defaults to the oldest key, which may be the only one
    /// that the member has.
    pub fn choose(&self, accepts: Option<KeyId>, uses: Option<KeyId>) -> KeyId {
        let first = self.known.first().map_or(self.wanted, |(id, _)| *id);
        match accepts {
            Some(id) if id == self.wanted => id,
            _ => uses.filter(|id| self.has(*id)).unwrap_or(first),
        }
    }

    /// Encrypts a datagram with key `id`. `None` if the key is unknown or the datagram too large. See [`Cipher::seal`].
    pub fn seal(
        &self,
        id: KeyId,
        header: &Header,
        from: &NodeName,
        to: &NodeName,
        plain: &[u8],
    ) -> Option<Vec<u8>> {
        let (_, cipher) = self.known.iter().find(|(known, _)| *known == id)?;
        cipher.seal(header, from, to, plain)
    }

    /// Decrypts a datagram with any accepted key. Returns that key's ID and the plaintext. See [`Cipher::open`].
    pub fn open(
        &self,
        header: &Header,
        from: &NodeName,
        to: &NodeName,
        datagram: &[u8],
    ) -> Option<(KeyId, Vec<u8>)> {
        let mut latest_first = self.known.iter().rev();
        latest_first.find_map(|(id, c)| Some((*id, c.open(header, from, to, datagram)?)))
    }
}
