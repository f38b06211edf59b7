//! Converts assignments to and from the rows of the stored and transmitted table.
//!
//! A Service's node ports go in a separate row right after its own, in the `pool` field and under a name that no Service can have. A member
//! running commit b544e62 would drop a new field, and so forward a different table under the same version, but it stores and forwards an
//! extra row unchanged. As leader, it removes the row like a deleted Service's, and all members apply that removal.

use std::borrow::Cow;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_controller::assignment::{Assignment, Assignments};

const NODE_PORTS_SUFFIX: &str = ":node-ports";

/// A table row: a Service key and its IP assignment, or `None` for a removal.
pub(super) type Row<'a> = (ObjectKey, Option<Cow<'a, Assignment>>);

/// The rows of a whole assignment table.
pub(super) fn all(assignments: &Assignments) -> impl Iterator<Item = Row<'_>> {
    let assignments = assignments.iter();
    assignments.flat_map(|(key, given)| between(key, None, Some(given)))
}

/// The table rows that change a Service's IP assignment from `old` to `new`.
pub(super) fn between<'a>(
    key: &ObjectKey,
    old: Option<&Assignment>,
    new: Option<&'a Assignment>,
) -> impl Iterator<Item = Row<'a>> + use<'a> {
    let has_ports = |given: &&Assignment| !given.node_ports.is_empty();
    let ports = new.filter(has_ports).map(|given| Assignment {
        // Writing strings and numbers to memory cannot fail.
        pool: serde_json::to_string(&given.node_ports)
            .ok()
            .map(Into::into),
        ..Assignment::default()
    });
    let ports = (ports.is_some() || old.filter(has_ports).is_some()).then(|| {
        let name = format!("{}{NODE_PORTS_SUFFIX}", key.name());
        (ObjectKey::new(key.namespace(), name), ports.map(Cow::Owned))
    });
    std::iter::once((key.clone(), new.map(Cow::Borrowed))).chain(ports)
}

/// Applies a table row to `assignments`. The error says why the row is invalid.
pub(super) fn apply(
    assignments: &mut Assignments,
    key: ObjectKey,
    row: Option<Assignment>,
) -> Result<(), String> {
    if let Some(name) = key.name().strip_suffix(NODE_PORTS_SUFFIX) {
        let text = row.as_ref().and_then(|row| row.pool.as_deref());
        let ports = serde_json::from_str(text.unwrap_or("[]"));
        let ports = ports.map_err(|error| format!("{key}: {error}"))?;
        if let Some(given) = assignments.get_mut(&ObjectKey::new(key.namespace(), name)) {
            Arc::make_mut(given).node_ports = ports;
        }
    } else if let Some(mut given) = row {
        if let Some(old) = assignments.get(&key) {
            given.node_ports.clone_from(&old.node_ports);
        }
        assignments.insert(key, Arc::new(given));
    } else {
        assignments.remove(&key);
    }
    Ok(())
}

/// An upper bound on the encoded size of a Service's rows. An address has up to 39 characters, a fingerprint up to 20 digits; the rest are
/// the names of the fields and punctuation.
pub(super) fn size(key: &ObjectKey, assignment: &Assignment) -> usize {
    let name = key.namespace().len() + key.name().len();
    let addresses = assignment.cluster_ips.len() + assignment.addresses.len();
    // JSON escaping expands a byte to at most 6 bytes in a pool name, and to 7 in a port name, which is JSON-encoded twice.
    let pool = 6 * assignment.pool.as_deref().map_or(0, str::len);
    let ports = match &assignment.node_ports[..] {
        [] => 0,
        ports => name + 40 + ports.iter().map(|p| 80 + 7 * p.name.len()).sum::<usize>(),
    };
    let arrival = assignment.arrival.map_or(0, |_| 21);
    name + arrival + pool + ports + 42 * addresses + 100
}
