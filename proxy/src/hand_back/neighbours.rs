//! The neighbours of one family, and which of them return this node's probes. A returned probe shows that the neighbour's kernel runs and
//! has the table, and that the LAN carries a client's packet both ways. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::hand_back::Neighbour;

/// A neighbour is silent after so many lost probes in a row. They are counted and not timed, so a stall of this node is nobody's silence.
pub(super) const MAX_LOST_PROBES: u32 = 10;
/// A neighbour without an agent has lost its tables after so many.
const MAX_LOST_PROBES_WITHOUT_AGENT: u32 = 2;
/// A silent neighbour gets a probe once in so many rounds.
const SILENT_PROBE_INTERVAL: u32 = 4;

#[derive(Debug, Default)]
struct Entry {
    neighbour: Neighbour,
    /// The speaker knows it. If not, it is from the table of an earlier agent, or has left.
    is_known: bool,
    /// The rounds since the first probe that has not come back.
    unanswered: u32,
    returned: u64,
    /// It has returned a probe, so the LAN carries them.
    has_returned: bool,
}

impl Entry {
    fn is_silent(&self) -> bool {
        self.unanswered > MAX_LOST_PROBES
    }
}

#[derive(Debug, Default)]
pub(super) struct Neighbours(BTreeMap<IpAddr, Entry>);

impl Neighbours {
    /// Takes in a neighbour from the table of an earlier agent.
    pub(super) fn adopt(&mut self, address: IpAddr, interface: &str, mac: [u8; 6]) {
        let neighbour = &mut self.0.entry(address).or_default().neighbour;
        neighbour.mac = mac;
        neighbour.interfaces.push(interface.to_owned());
    }

    /// Sets the neighbours that the speaker knows. Any other stays while it returns probes, because its kernel serves without its agent.
    pub(super) fn set(&mut self, known: BTreeMap<IpAddr, Neighbour>) {
        for (address, entry) in &mut self.0 {
            entry.is_known = known.contains_key(address);
            entry.neighbour.is_alive &= entry.is_known;
        }
        for (address, neighbour) in known {
            let entry = self.0.entry(address).or_default();
            if neighbour.is_alive && !entry.neighbour.is_alive {
                entry.unanswered = 0;
            }
            entry.neighbour = neighbour;
            entry.is_known = true;
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (IpAddr, &Neighbour)> {
        self.0
            .iter()
            .map(|(address, entry)| (*address, &entry.neighbour))
    }

    /// The neighbours that are not silent.
    pub(super) fn answering(&self) -> BTreeMap<IpAddr, &Neighbour> {
        let all = self.0.iter().filter(|(_, entry)| !entry.is_silent());
        all.map(|(address, entry)| (*address, &entry.neighbour))
            .collect()
    }

    /// Whether a neighbour needs probes even without traffic, because its agent is away or a probe is unanswered.
    pub(super) fn any_in_doubt(&self) -> bool {
        self.0
            .values()
            .any(|entry| !entry.neighbour.is_alive || entry.unanswered > 0)
    }

    /// Takes in how many probes each has returned, and sends those of the next round: to the neighbours that are being `asked`, and to
    /// those in doubt. Returns whether one has fallen silent or answers again.
    pub(super) fn probe(
        &mut self,
        returned: &BTreeMap<IpAddr, u64>,
        asked: &BTreeSet<IpAddr>,
        mut send: impl FnMut(IpAddr, &Neighbour),
    ) -> bool {
        let mut has_changed = false;
        for (address, entry) in &mut self.0 {
            let was_silent = entry.is_silent();
            let count = returned.get(address).copied().unwrap_or(0);
            if count > 0 && count != entry.returned {
                entry.has_returned = true;
                entry.unanswered = 0;
            }
            entry.returned = count;
            if asked.contains(address) || !entry.neighbour.is_alive || entry.unanswered > 0 {
                entry.unanswered += 1;
                if !entry.is_silent() || entry.unanswered.is_multiple_of(SILENT_PROBE_INTERVAL) {
                    send(*address, &entry.neighbour);
                }
            }
            has_changed |= entry.is_silent() != was_silent;
        }
        self.0
            .retain(|_, entry| entry.is_known || !entry.is_silent());
        has_changed
    }

    /// The members that have ceased to return probes while no agent can repair their tables.
    pub(super) fn flushed(&self) -> impl Iterator<Item = Arc<str>> {
        let is_flushed = |e: &&Entry| {
            !e.neighbour.is_alive
                && e.has_returned
                && !e.is_silent()
                && e.unanswered > MAX_LOST_PROBES_WITHOUT_AGENT
        };
        self.0
            .values()
            .filter(is_flushed)
            .map(|entry| Arc::clone(&entry.neighbour.member))
    }

    /// The members whose agents are heard, but whose probes are lost.
    pub(super) fn blocked(&self) -> impl Iterator<Item = &str> {
        let all = self
            .0
            .values()
            .filter(|e| e.is_silent() && e.neighbour.is_alive);
        all.map(|entry| &*entry.neighbour.member)
    }
}
