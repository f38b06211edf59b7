//! Computes the increase of the new-connection counters between two readings.

use std::collections::BTreeMap;

use crate::datapath::kernel::Attempts;
use crate::plan::FrontKey;

/// The last reading of each virtual server's pre-firewall and post-firewall connection counters. The `u64` counts connections seen only
/// post-firewall, because they began between the two reads; the next reading credits them as passed.
#[derive(Debug, Default)]
pub(crate) struct Counters(Option<BTreeMap<FrontKey, (Attempts, u64)>>);

impl Counters {
    /// Returns each connection counter's increase. The first reading returns nothing, because its counts predate this agent's start.
    pub(crate) fn added(
        &mut self,
        now: BTreeMap<FrontKey, Attempts>,
    ) -> BTreeMap<FrontKey, Attempts> {
        let (mut added, mut next) = (BTreeMap::new(), BTreeMap::new());
        for (server, now) in now {
            let (before, ahead) = match &self.0 {
                None => (now, 0),
                // A counter that decreased has expired and restarted from zero.
                Some(all) => (all.get(&server).copied())
                    .filter(|(before, _)| before.reached <= now.reached)
                    .unwrap_or_default(),
            };
            // Report no loss if the counter after the firewall has vanished, because a set dump may miss an element while the set changes.
            // If the counter has really expired, the next reading shows the loss.
            if now.passed == 0 && before.passed > 0 {
                next.insert(server, (now, 0));
                continue;
            }
            let reached = now.reached - before.reached;
            let passed = now.passed.checked_sub(before.passed).unwrap_or(now.passed);
            next.insert(server, (now, passed.saturating_sub(reached)));
            let passed = passed.saturating_add(ahead).min(reached);
            if reached > 0 {
                added.insert(server, Attempts { reached, passed });
            }
        }
        self.0 = Some(next);
        added
    }
}
