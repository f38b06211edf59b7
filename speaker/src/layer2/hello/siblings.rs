//! An interface's siblings: the other local interfaces from which it has received frames since it got its carrier. Pure.

use std::collections::BTreeMap;

#[derive(Debug, Default)]
struct Sibling {
    /// The LAN discovery interval in which the other local interface's last frame arrived. `None` once expired.
    heard: Option<u64>,
    /// The discovery interval in which the last hello frame from another local interface arrived. `None` once expired.
    hello: Option<u64>,
}

/// The other local interfaces from which frames have arrived, by index.
#[derive(Debug, Default)]
pub(super) struct Siblings(BTreeMap<u32, Sibling>);

impl Siblings {
    /// Records a frame from the local interface `index`. Returns true if that interface was unknown or expired.
    pub(super) fn heard(&mut self, index: u32, is_hello: bool, round: u64) -> bool {
        let sibling = self.0.entry(index).or_default();
        sibling.hello = is_hello.then_some(round).or(sibling.hello);
        sibling.heard.replace(round).is_none()
    }

    /// Forgets the frames from other local interfaces that arrived before discovery interval `oldest`.
    pub(super) fn age(&mut self, oldest: u64) {
        for sibling in self.0.values_mut() {
            sibling.heard.take_if(|at| *at < oldest);
            sibling.hello.take_if(|at| *at < oldest);
        }
    }

    pub(super) fn retain(&mut self, exists: impl Fn(u32) -> bool) {
        self.0.retain(|index, _| exists(*index));
    }

    pub(super) fn was_seen(&self, index: u32) -> bool {
        self.0.contains_key(&index)
    }

    pub(super) fn receives_from(&self, index: u32) -> bool {
        self.0.get(&index).is_some_and(|s| s.heard.is_some())
    }

    pub(super) fn sends_hellos(&self, index: u32) -> bool {
        self.0.get(&index).is_some_and(|s| s.hello.is_some())
    }
}
