//! Answers the requests of members that fetch an assignment table.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::message::{Message, PART_BYTES, WINDOW, parts};
use super::table::{Saved, Version};

/// A cache of the encoded assignment tables and deltas that other members are fetching, by version and base version.
#[derive(Debug, Default)]
pub(super) struct TableServer(BTreeMap<(Version, Option<Version>), Arc<[u8]>>);

impl TableServer {
    /// The table chunks that a [`Message::Fetch`] asks for; none if this member does not have the table.
    pub(super) fn parts(
        &mut self,
        saved: &Saved,
        (version, have): (Version, Version),
        transfer: u16,
        (first, count): (u32, u32),
    ) -> Vec<Message> {
        let Some((bytes, difference)) = self.encoded(saved, &version, have) else {
            return Vec::new();
        };
        let Ok(total) = u32::try_from(bytes.len()) else {
            return Vec::new();
        };
        let end = parts(bytes.len()).min(first.saturating_add(count.min(WINDOW)));
        let part = |index| {
            let piece = usize::try_from(index)
                .ok()
                .and_then(|at| bytes.chunks(PART_BYTES).nth(at));
            Message::Part {
                version: version.clone(),
                transfer,
                difference,
                total,
                index,
                bytes: piece.unwrap_or_default().to_vec(),
            }
        };
        (first..end).map(part).collect()
    }

    /// The encoded assignment table `version`, and whether it is a delta against the table `have`.
    fn encoded(
        &mut self,
        saved: &Saved,
        version: &Version,
        have: Version,
    ) -> Option<(Arc<[u8]>, bool)> {
        let table = saved.table(version)?;
        // Evict stale encodings, or assignment tables that were proposed but never agreed on would accumulate.
        self.0.retain(|(kept, _), _| saved.table(kept).is_some());
        let base = saved.table(&have);
        let key = (version.clone(), Some(have));
        // Serve a cached delta even if its base assignment table is gone, because a download cannot switch to the full table midway.
        if let Some(bytes) = self.0.get(&key) {
            return Some((Arc::clone(bytes), true));
        }
        let bytes = match base {
            Some(base) => self
                .0
                .entry(key)
                .or_insert_with(|| table.difference(base).into()),
            None => self
                .0
                .entry((key.0, None))
                .or_insert_with(|| table.encode().into()),
        };
        Some((Arc::clone(bytes), base.is_some()))
    }
}
