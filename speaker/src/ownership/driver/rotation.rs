//! Tracks a rotation of the members' shared key. Members get the new key at different times, and must keep communicating throughout.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::ownership::message::NodeName;
use crate::problem::Problem;

/// How long the previous key is accepted after the last member has switched: datagrams may be late.
const OLD_KEY_GRACE: Duration = Duration::from_secs(30);
/// After this time, members that still use the previous key are reported. A kubelet renews a mounted Secret within two minutes.
const OLD_KEY_WARNING_DELAY: Duration = Duration::from_secs(180);

/// A rotation of the members' shared key that is in progress.
#[derive(Debug)]
pub(super) struct KeyRotation {
    began: Duration,
    /// Since when every live member uses the new key.
    done: Option<Duration>,
    /// The live members that still use the previous key.
    behind: BTreeSet<NodeName>,
}

impl KeyRotation {
    pub(super) fn begin(now: Duration) -> Self {
        tracing::info!(
            "the shared key has changed; the previous key is accepted until every member has the new one"
        );
        Self {
            began: now,
            done: None,
            behind: BTreeSet::new(),
        }
    }

    /// Records the live members that still use the previous key. Returns true if [`KeyRotation::problem`] changed.
    pub(super) fn update(&mut self, behind: BTreeSet<NodeName>, now: Duration) -> bool {
        let changed = self.is_overdue(now) && self.behind != behind;
        self.done = behind.is_empty().then(|| self.done.unwrap_or(now));
        self.behind = behind;
        changed
    }

    /// Whether the previous key is no longer needed.
    pub(super) fn is_over(&self, now: Duration) -> bool {
        self.done.is_some_and(|since| now >= since + OLD_KEY_GRACE)
    }

    /// An `OldKey` problem if some members are overdue in switching to the new key.
    pub(super) fn problem(&self, me: &NodeName, now: Duration) -> Option<Problem> {
        (self.is_overdue(now) && !self.behind.is_empty()).then(|| Problem::OldKey {
            node: me.to_string(),
            members: self.behind.iter().map(ToString::to_string).collect(),
        })
    }

    fn is_overdue(&self, now: Duration) -> bool {
        now.saturating_sub(self.began) >= OLD_KEY_WARNING_DELAY
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_key_counts_until_every_member_has_used_the_new_one_for_a_while() {
        let (at, me) = (Duration::from_secs, "a".into());
        let mut rotation = KeyRotation::begin(at(0));
        rotation.update([].into(), at(1));
        rotation.update(["b".into()].into(), at(2));
        assert_eq!(rotation.problem(&me, at(179)), None);
        assert!(rotation.problem(&me, at(180)).is_some() && !rotation.is_over(at(180)));
        assert!(rotation.update([].into(), at(200)));
        assert!(!rotation.update([].into(), at(210)));
        assert!(!rotation.is_over(at(229)) && rotation.is_over(at(230)));
    }
}
