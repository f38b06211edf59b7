//! Splits a `State` into parts that each fit a datagram.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use crate::ownership::member::table::Members;
use crate::ownership::message::{
    ELIGIBLE_NODES, Eligible, NodeName, STATE_BUDGET, State, name_size,
};

/// The most distinct node names in one `State` datagram, because the encoding refers to each by one octet.
const MAX_NAMES: usize = 255;

/// Splits the entries of `state` into datagram-sized parts, at least one. Each part copies the other fields of `state`.
pub(super) fn split(mut state: State) -> Vec<State> {
    let (members, claims) = (take(&mut state.members), take(&mut state.claims));
    let (eligible, changes) = (take(&mut state.eligible), take(&mut state.changes));
    let mut parts = Splitter::new(state);
    for e in members {
        parts.room(e.size(), [&e.node]).members.push(e);
    }
    for e in eligible {
        let names = e.nodes.iter().map(|n| &n.0);
        parts.room(e.size(), names).eligible.push(e);
    }
    for e in changes {
        parts.room(e.size(), [&e.node]).changes.push(e);
    }
    for e in claims {
        parts.room(e.size(), [&e.node]).claims.push(e);
    }
    parts.finish()
}

/// Packs entries into consecutive `State` messages that each fit a datagram.
struct Splitter {
    base: State,
    done: Vec<State>,
    open: State,
    names: BTreeSet<NodeName>,
    size: usize,
}

impl Splitter {
    fn new(base: State) -> Self {
        Self {
            open: base.clone(),
            base,
            done: Vec::new(),
            names: BTreeSet::new(),
            size: State::EMPTY,
        }
    }

    /// Returns the `State` part with room for an entry of this size and these node names, starting a new part if needed.
    fn room<'a>(
        &mut self,
        size: usize,
        names: impl IntoIterator<Item = &'a NodeName, IntoIter: Clone>,
    ) -> &mut State {
        let names = names.into_iter();
        let new = |have: &BTreeSet<NodeName>| -> (usize, usize) {
            let fresh = names.clone().filter(|n| !have.contains(*n));
            fresh.fold((0, 0), |(count, bytes), n| {
                (count + 1, bytes + name_size(n))
            })
        };
        let (count, bytes) = new(&self.names);
        let fits =
            self.size + size + bytes <= STATE_BUDGET && self.names.len() + count <= MAX_NAMES;
        if !fits && self.size > State::EMPTY {
            let full = std::mem::replace(&mut self.open, self.base.clone());
            self.done.push(full);
            self.names.clear();
            self.size = State::EMPTY;
        }
        let (_, bytes) = new(&self.names);
        self.size += size + bytes;
        self.names.extend(names.cloned());
        &mut self.open
    }

    fn finish(mut self) -> Vec<State> {
        self.done.push(self.open);
        let parts = u16::try_from(self.done.len()).unwrap_or(u16::MAX);
        for (i, state) in self.done.iter_mut().enumerate() {
            state.part = u16::try_from(i).unwrap_or(u16::MAX);
            state.parts = parts;
        }
        self.done
    }
}

/// These nodes' lists of announceable VIPs as message entries. Nodes with equal lists share entries.
pub(super) fn eligible_entries<'a>(
    members: &Members,
    nodes: impl IntoIterator<Item = &'a NodeName>,
) -> Vec<Eligible> {
    let mut groups: BTreeMap<(usize, u64), Vec<&NodeName>> = BTreeMap::new();
    for node in nodes {
        let member = members.get(node);
        if let Some(m) = member.filter(|m| m.live() && m.eligible.version() > 0) {
            groups.entry(m.eligible.content()).or_default().push(node);
        }
    }
    let version = |n: &NodeName| members.get(n).map_or(0, |m| m.eligible.version());
    let mut entries = Vec::new();
    for nodes in groups.values().flat_map(|group| chunks(group)) {
        let Some(first) = nodes.first().and_then(|n| members.get(n)) else {
            continue;
        };
        let lists = first.eligible.parts();
        let parts = u16::try_from(lists.len()).unwrap_or(u16::MAX);
        let nodes: Vec<_> = nodes.iter().map(|n| ((*n).clone(), version(n))).collect();
        for (part, addresses) in (0..parts).zip(lists) {
            entries.push(Eligible {
                nodes: nodes.clone(),
                part,
                parts,
                addresses,
            });
        }
    }
    entries
}

/// Splits nodes that share a list of announceable VIPs into chunks whose names fit a datagram together with one part of the list.
fn chunks<'a>(group: &[&'a NodeName]) -> Vec<Vec<&'a NodeName>> {
    let room = STATE_BUDGET - State::EMPTY - 800;
    let mut chunks: Vec<Vec<&NodeName>> = Vec::new();
    let mut used = 0;
    for node in group {
        let size = name_size(node) + 9;
        match chunks
            .last_mut()
            .filter(|s| s.len() < ELIGIBLE_NODES && used + size <= room)
        {
            Some(open) => {
                open.push(node);
                used += size;
            }
            None => {
                chunks.push(vec![node]);
                used = size;
            }
        }
    }
    chunks
}
