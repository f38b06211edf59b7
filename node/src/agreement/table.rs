//! The table of IP assignments with its version, and the state that a member keeps on disk.

use std::fmt;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_controller::assignment::{Assignment, Assignments, moved};
use serde::{Deserialize, Serialize};

use super::rows::{self, Row};

/// The name of a member, which is the name of its Node.
pub type Name = Arc<str>;

/// The limit on the size of an encoded assignment table: about 50,000 Services.
pub const MAX_TABLE_BYTES: usize = 8 << 20;
#[doc(hidden)]
pub use crate::compat::MAX_TABLE;

/// The exclusive upper bound of Paxos rounds and proposal numbers, so that incrementing a valid one cannot overflow.
pub const MAX_ROUND: u64 = 1 << 62;

/// A Paxos ballot, which entitles one member to propose assignment tables. A ballot is never reused after a restart.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The Paxos round number. A higher round supersedes a lower one.
    pub round: u64,
    /// The member that owns the Paxos ballot.
    pub proposer: Name,
    /// The proposer's boot ID, which differs at every start, even if its disk was lost.
    pub boot: u64,
}

impl Default for Ballot {
    fn default() -> Self {
        Self {
            round: 0,
            proposer: Arc::from(""),
            boot: 0,
        }
    }
}

/// The version of an assignment table: the Paxos ballot under which it was proposed, and its number within that ballot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Version {
    /// The Paxos ballot under which the assignment table was proposed.
    pub ballot: Ballot,
    /// The proposal number within the Paxos ballot, counted from 1. The initial empty assignment table has 0.
    pub number: u64,
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ballot {
            round, proposer, ..
        } = &self.ballot;
        write!(f, "{round}.{}@{proposer}", self.number)
    }
}

/// The IP assignments of all Services.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Table {
    /// The version that uniquely identifies this assignment table.
    pub version: Version,
    /// IP assignments by Service.
    #[serde(with = "entries")]
    pub assignments: Assignments,
}

impl Table {
    /// Encodes the assignments; the version is sent separately.
    pub fn encode(&self) -> Vec<u8> {
        encode(rows::all(&self.assignments))
    }

    /// An upper bound on the length of [`Table::encode`], computed without encoding.
    pub fn size(&self) -> usize {
        self.assignments
            .iter()
            .map(|(k, a)| rows::size(k, a))
            .sum::<usize>()
            + 2
    }

    /// The size bound for a table with `assignments`, given this table's `size`. Visits only the rows that differ.
    pub fn size_with(&self, size: usize, assignments: &Assignments) -> usize {
        let differs = moved(&self.assignments, assignments);
        let rows = |table: &Assignments| -> usize {
            let given = differs
                .iter()
                .filter_map(|key| Some((key, table.get(key)?)));
            given.map(|(key, a)| rows::size(key, a)).sum()
        };
        (size + rows(assignments)).saturating_sub(rows(&self.assignments))
    }

    /// Decodes the bytes of [`Table::encode`]. The error says what is wrong with them.
    pub fn decode(version: Version, bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() > MAX_TABLE_BYTES {
            return Err(format!("a table of {} bytes is too large", bytes.len()));
        }
        Self::default().changed(version, bytes)
    }

    /// Encodes the delta from `base` to this table. A removed assignment is encoded as null.
    pub fn difference(&self, base: &Self) -> Vec<u8> {
        let moved = moved(&base.assignments, &self.assignments);
        encode(moved.iter().flat_map(|key| {
            let [old, new] =
                [base, self].map(|table| table.assignments.get(key).map(AsRef::as_ref));
            rows::between(key, old, new)
        }))
    }

    /// Applies a delta from [`Table::difference`] to a copy of this assignment table.
    pub fn changed(&self, version: Version, bytes: &[u8]) -> Result<Self, String> {
        let list: Vec<(String, String, Option<Assignment>)> =
            serde_json::from_slice(bytes).map_err(|e| e.to_string())?;
        let mut assignments = self.assignments.clone();
        for (namespace, name, assignment) in list {
            let key = ObjectKey::new(namespace, name);
            assignment
                .iter()
                .try_for_each(|given| validate_assignment(&key, given))?;
            rows::apply(&mut assignments, key, assignment)?;
        }
        Ok(Self {
            version,
            assignments,
        })
    }
}

fn encode<'a>(rows: impl Iterator<Item = Row<'a>>) -> Vec<u8> {
    let rows: Vec<Row<'_>> = rows.collect();
    let list = rows.iter().map(|(key, a)| (key.namespace(), key.name(), a));
    // Writing strings and numbers to memory cannot fail.
    serde_json::to_vec(&list.collect::<Vec<_>>()).unwrap_or_default()
}

/// Rejects an assignment with more than two ClusterIPs or VIPs, which no allocator produces.
fn validate_assignment(key: &ObjectKey, assignment: &Assignment) -> Result<(), String> {
    if assignment.cluster_ips.len() > 2 || assignment.addresses.len() > 2 {
        return Err(format!(
            "{key} has more than two ClusterIPs or more than two load-balancer IPs"
        ));
    }
    Ok(())
}

/// The agreement state that a member persists on disk.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Saved {
    /// The highest Paxos ballot promised: no proposal with a lower ballot is accepted.
    pub promised: Ballot,
    /// The newest assignment table accepted, agreed or not.
    pub held: Arc<Table>,
    /// The newest assignment table known to be agreed, which is the one in effect.
    pub agreed: Arc<Table>,
}

impl Saved {
    /// The accepted or the agreed assignment table, if either has `version`.
    pub(super) fn table(&self, version: &Version) -> Option<&Arc<Table>> {
        [&self.held, &self.agreed]
            .into_iter()
            .find(|table| table.version == *version)
    }

    /// The highest Paxos round or proposal number, if it has reached `MAX_ROUND`.
    pub fn exhausted(&self) -> Option<u64> {
        let (held, agreed) = (&self.held.version, &self.agreed.version);
        let rounds = [&self.promised, &held.ballot, &agreed.ballot].map(|b| b.round);
        let counters = rounds.into_iter().chain([held.number, agreed.number]);
        counters.max().filter(|n| *n >= MAX_ROUND)
    }
}

/// Assignments as a list, because the keys of a JSON object must be strings.
mod entries {
    use std::borrow::Cow;

    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Assignment, Assignments, ObjectKey, rows};

    #[derive(Serialize, Deserialize)]
    struct Entry<'a> {
        service: ObjectKey,
        #[serde(flatten)]
        assignment: Cow<'a, Assignment>,
    }

    pub(super) fn serialize<S: Serializer>(map: &Assignments, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(rows::all(map).filter_map(|(service, assignment)| {
            Some(Entry {
                service,
                assignment: assignment?,
            })
        }))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Assignments, D::Error> {
        let mut map = Assignments::new();
        for entry in Vec::<Entry<'_>>::deserialize(from)? {
            let row = Some(entry.assignment.into_owned());
            rows::apply(&mut map, entry.service, row).map_err(D::Error::custom)?;
        }
        Ok(map)
    }
}
