//! A hash for each Node, and the digest of them all. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use sha2::{Digest as _, Sha256};

use crate::cluster::merge::WatchEvent;
use crate::decode::Decoded;

/// The Lease annotation in which the controller publishes its digest of all Nodes.
pub(super) const ANNOTATION: &str = "ferrolb.io/node-digest";
/// The maximum number of recently changed Nodes that the controller names alongside its checksum of all Nodes.
pub(super) const MAX_NAMED_NODES: usize = 32;
/// The hash of a Node that does not exist.
const GONE: u64 = 0;

/// The XOR of all Node hashes, and the most recently changed Nodes. The text format is `SUM,NAME=HASH,NAME=HASH`, in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Digest {
    sum: u64,
    named: Vec<(String, u64)>,
}

impl Digest {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let number = |text| u64::from_str_radix(text, 16).ok();
        let mut parts = text.split(',');
        let sum = number(parts.next()?)?;
        let named = parts.take(MAX_NAMED_NODES).map(|part| {
            let (name, hash) = part.split_once('=')?;
            Some((name.to_owned(), number(hash)?))
        });
        let named = named.collect::<Option<_>>()?;
        Some(Self { sum, named })
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.sum)?;
        let mut named = self.named.iter();
        named.try_for_each(|(name, hash)| write!(f, ",{name}={hash:x}"))
    }
}

/// The hashes of the Nodes that a watch has delivered.
#[derive(Debug, Default)]
pub(super) struct Hashes {
    known: BTreeMap<String, u64>,
    sum: u64,
    /// The Node hashes received so far in the current list or relist.
    list: Option<BTreeMap<String, u64>>,
    failing: bool,
}

impl Hashes {
    /// Applies a watch event. Returns the names of the Nodes whose hash changed.
    pub(super) fn apply_event(&mut self, news: &WatchEvent) -> Vec<String> {
        self.failing = matches!(news, WatchEvent::Failed(_) | WatchEvent::Unknown(_));
        match news {
            WatchEvent::ListBegins => self.list = Some(BTreeMap::new()),
            WatchEvent::Listed(key, node) => {
                let list = self.list.get_or_insert_default();
                list.insert(key.name().to_owned(), hash(key.name(), node));
            }
            WatchEvent::ListEnds => {
                let list = self.list.take().unwrap_or_default();
                let names: BTreeSet<_> = self.known.keys().chain(list.keys()).cloned().collect();
                let set = |name: String| self.set(&name, list.get(&name).copied());
                return names.into_iter().filter_map(set).collect();
            }
            WatchEvent::Applied(key, node) => {
                return Vec::from_iter(self.set(key.name(), Some(hash(key.name(), node))));
            }
            WatchEvent::Deleted(key) => return Vec::from_iter(self.set(key.name(), None)),
            WatchEvent::Failed(_) | WatchEvent::Unknown(_) | WatchEvent::Recovered => {}
        }
        Vec::new()
    }

    fn set(&mut self, name: &str, hash: Option<u64>) -> Option<String> {
        let old = match hash {
            Some(hash) => self.known.insert(name.to_owned(), hash),
            None => self.known.remove(name),
        };
        self.sum ^= old.unwrap_or(GONE) ^ hash.unwrap_or(GONE);
        (old != hash).then(|| name.to_owned())
    }

    fn of(&self, name: &str) -> u64 {
        self.known.get(name).copied().unwrap_or(GONE)
    }

    /// The number of Nodes.
    pub(super) fn len(&self) -> usize {
        self.known.len()
    }

    /// Whether the Node watch is healthy, and is not in the middle of a list.
    pub(super) fn are_current(&self) -> bool {
        self.list.is_none() && !self.failing
    }

    /// Builds the digest of all Nodes, listing `names` as recently changed.
    pub(super) fn digest(&self, names: &[String]) -> Digest {
        let named = names.iter().map(|name| (name.clone(), self.of(name)));
        Digest {
            sum: self.sum,
            named: named.collect(),
        }
    }

    /// Whether the controller's checksum of all Nodes, `digest`, matches the locally cached Nodes.
    pub(super) fn match_with(&self, digest: &Digest) -> bool {
        self.sum == digest.sum
    }

    /// The Nodes whose hash in `digest` differs from the local hash.
    pub(super) fn outdated(&self, digest: &Digest) -> Vec<String> {
        let named = digest.named.iter();
        let outdated = named.filter(|(name, hash)| self.of(name) != *hash);
        outdated.map(|(name, _)| name.clone()).collect()
    }
}

/// Hashes a Node's `Debug` output, which covers every decoded field and is the same on every CPU architecture. If the output differs
/// between ferrolb versions, an agent's hashes mismatch the controller's, and the agent falls back to watching all Nodes.
fn hash(name: &str, node: &Decoded) -> u64 {
    let hash = Sha256::digest(format!("{name} {node:?}"));
    let bytes = hash.iter().take(8);
    bytes.fold(0, |number, byte| (number << 8) | u64::from(*byte))
}
