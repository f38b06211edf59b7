//! Tracks a watch's resourceVersion, to detect that etcd was restored from a backup. Does no I/O.
//!
//! A restore resets etcd's revision, but new writes can overtake the watch's resourceVersion before the watch reconnects. So a position
//! also has a witness: the object that changed last. A restore that undoes any change of the watched objects undoes that change too.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The result of checking whether etcd was restored from a backup since a watch's last event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum History {
    /// etcd's state is consistent with the watch events received so far.
    Same,
    /// etcd's history was rewritten, as by a restore from backup.
    Diverged,
    /// The watch cannot tell whether etcd was restored: the object that it reread as a check may have changed normally since the last
    /// event. Only a read at the watch's exact resourceVersion can decide.
    Unknown,
}

/// The resourceVersion from which a watch resumes, and the last changed object (the witness), which is reread to detect an etcd restore.
#[derive(Debug, Default)]
pub(super) struct Position {
    version: String,
    /// A field selector for the watch's most recently changed object, which is reread to detect an etcd restore. `None` before any object.
    witness: Option<String>,
    /// The resourceVersion of the last changed object. `None` if that change was a deletion.
    witness_version: Option<u64>,
}

impl Position {
    pub(super) fn version(&self) -> &str {
        &self.version
    }

    /// Advances the watch to the resourceVersion of a list or a bookmark.
    pub(super) fn advance(&mut self, version: String) {
        self.version = version;
    }

    /// Remembers the listed object with the highest resourceVersion, which is later reread to detect an etcd restore.
    pub(super) fn record_listed(&mut self, object: &ObjectMeta) {
        if version_of(object) > self.witness_version {
            self.set_witness(object, true);
        }
    }

    /// Advances to a watch event's resourceVersion. `exists` is false for a deletion.
    pub(super) fn record_event(&mut self, object: &ObjectMeta, exists: bool) {
        if let Some(version) = &object.resource_version {
            self.version.clone_from(version);
            self.set_witness(object, exists);
        }
    }

    fn set_witness(&mut self, object: &ObjectMeta, exists: bool) {
        let name = object.name.as_deref().unwrap_or_default();
        self.witness = Some(match object.namespace.as_deref().unwrap_or_default() {
            "" => format!("metadata.name={name}"),
            namespace => format!("metadata.name={name},metadata.namespace={namespace}"),
        });
        self.witness_version = version_of(object).filter(|_| exists);
    }

    /// The field selector for rereading the most recently changed object in an etcd restore check. Includes the watch's own selector, so
    /// that the watch's RBAC permissions cover the request.
    pub(super) fn selector(&self, of_watch: Option<&str>) -> Option<String> {
        let terms: Vec<&str> = self
            .witness
            .as_deref()
            .into_iter()
            .chain(of_watch)
            .collect();
        (!terms.is_empty()).then(|| terms.join(","))
    }

    /// Detects an etcd restore by comparing the watch's most recently changed object with a fresh read of it. `revision` is the read's
    /// resourceVersion, and `found` is the object, if it exists.
    pub(super) fn compare(&self, revision: Option<&str>, found: Option<&ObjectMeta>) -> History {
        let (Some(own), Some(revision)) = (number(&self.version), revision.and_then(number)) else {
            return History::Unknown;
        };
        let found = found.and_then(version_of);
        if revision < own {
            History::Diverged
        } else if found == self.witness_version {
            History::Same
        } else if found.unwrap_or(revision) <= own {
            // The object changed at a revision that the watch has passed, yet the watch received no event.
            History::Diverged
        } else {
            History::Unknown
        }
    }
}

fn version_of(object: &ObjectMeta) -> Option<u64> {
    number(object.resource_version.as_deref()?)
}

/// Parses a resourceVersion as an integer. KEP-5504 makes these integers comparable within one resource.
fn number(version: &str) -> Option<u64> {
    version.parse().ok()
}
