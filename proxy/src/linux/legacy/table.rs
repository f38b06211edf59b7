//! A table of x_tables: one block of entries (`struct ipt_entry`, `struct ip6t_entry`), each with matches and a target. Pure.
//!
//! A built-in chain begins at the offset of its hook and ends with its policy. Any other chain begins with an entry whose target `ERROR`
//! holds its name. A jump is the offset of the entry behind that one. Matches and other targets are copied without being understood.

use std::ops::Range;

use ferrolb_api::Family;

/// `NF_INET_NUMHOOKS`.
pub(super) const HOOKS: usize = 5;
const BUILT_IN: [&str; HOOKS] = ["PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING"];
/// The length of `struct xt_entry_target`.
const TARGET: usize = 32;
const TARGET_NAME: Range<usize> = 2..31;
/// The x_tables encoding of DROP, `-NF_DROP - 1`. In a standard target, a negative value is a verdict, and any other is a jump offset.
const DROP: i32 = -1;

/// For each hook that the table has: the offsets of its first rule and of its policy.
pub(super) type Hooks = [Option<[usize; 2]>; HOOKS];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Chain {
    pub(crate) name: String,
    /// Whether the chain is attached to a netfilter hook, like INPUT.
    pub(crate) is_built_in: bool,
}

#[derive(Debug)]
struct Entry {
    bytes: Range<usize>,
    /// The index of the entry's chain in `Table::chains`.
    chain: usize,
    /// The byte offset and value of the verdict, if the entry has the standard target.
    verdict: Option<(usize, i32)>,
    /// Whether the entry drops or rejects every packet.
    denies_all: bool,
}

/// An `iptables-legacy` table, as read from the kernel.
#[derive(Debug)]
pub(crate) struct Table {
    family: Family,
    name: String,
    chains: Vec<Chain>,
    hooks: Hooks,
    entries: Vec<Entry>,
    bytes: Vec<u8>,
}

/// An `iptables-legacy` table after the removal of some chains and rules.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PrunedTable {
    pub(super) hooks: Hooks,
    pub(super) bytes: Vec<u8>,
    /// Whether each entry of the original table was kept.
    pub(super) stays: Vec<bool>,
}

/// Reads a native-endian `u32` at offset `at`.
pub(super) fn number(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn text(bytes: &[u8]) -> String {
    let text = bytes.split(|byte| *byte == 0).next();
    String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
}

/// The position of `target_offset` in an x_tables entry. `next_offset` follows directly.
fn offsets(family: Family) -> usize {
    match family {
        Family::V4 => 88,
        Family::V6 => 140,
    }
}

impl Table {
    /// Parses a table's block of entries. `None` if the block is malformed.
    pub(super) fn parse(family: Family, name: &str, hooks: Hooks, bytes: Vec<u8>) -> Option<Self> {
        let (mut chains, mut entries, mut at) = (Vec::new(), Vec::new(), 0);
        while let Some(rest @ [_, ..]) = bytes.get(at..) {
            let [a, b, c, d] = *rest.get(offsets(family)..)?.first_chunk()?;
            let [start, length] =
                [[a, b], [c, d]].map(|pair| usize::from(u16::from_ne_bytes(pair)));
            let (target, data) = rest.get(start..length)?.split_at_checked(TARGET)?;
            let mut begins = hooks.iter().zip(BUILT_IN);
            let hook = begins.find(|(hook, _)| hook.is_some_and(|[first, _]| first == at));
            let mut begin = |name, is_built_in| chains.push(Chain { name, is_built_in });
            if let Some((_, name)) = hook {
                begin(name.to_owned(), true);
            }
            let mut verdict = None;
            let target = text(target.get(TARGET_NAME)?);
            match target.as_str() {
                "" => verdict = Some((at + start + TARGET, number(data, 0)?.cast_signed())),
                "ERROR" => begin(text(data), false),
                _ => {}
            }
            let denies = target == "REJECT" || matches!(verdict, Some((_, DROP)));
            // In `struct ipt_entry`, the address, interface and protocol selectors end at `nfcache`. Match extensions follow the struct.
            let selectors = rest.get(..offsets(family) - size_of::<u32>())?;
            let header = if family == Family::V4 { 112 } else { 168 };
            entries.push(Entry {
                bytes: at..at + length,
                chain: chains.len().checked_sub(1)?,
                verdict,
                denies_all: denies && start == header && selectors.iter().all(|byte| *byte == 0),
            });
            at += length;
        }
        let name = name.to_owned();
        Some(Self {
            family,
            name,
            chains,
            hooks,
            entries,
            bytes,
        })
    }

    pub(crate) fn family(&self) -> Family {
        self.family
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn chains(&self) -> &[Chain] {
        &self.chains
    }

    /// The index of the entry that begins at an offset.
    fn index(&self, offset: usize) -> Option<usize> {
        self.entries
            .binary_search_by_key(&offset, |entry| entry.bytes.start)
            .ok()
    }

    fn chain(&self, entry: &Entry) -> Option<&Chain> {
        self.chains.get(entry.chain)
    }

    /// The chain to which an entry jumps. `None` for a rule without a target, which points to the next rule in its own chain.
    fn called(&self, entry: &Entry) -> Option<&Chain> {
        let offset = usize::try_from(entry.verdict?.1).ok()?;
        let to = self.entries.get(self.index(offset)?)?;
        self.chain(to).filter(|_| to.chain != entry.chain)
    }

    /// The source and target chain of each jump.
    pub(crate) fn jumps(&self) -> impl Iterator<Item = (&Chain, &Chain)> {
        self.entries
            .iter()
            .filter_map(|entry| self.chain(entry).zip(self.called(entry)))
    }

    /// The chains with a policy of DROP, and INPUT if one of its rules denies every packet.
    pub(super) fn strict(&self) -> impl Iterator<Item = &Chain> {
        self.hooks.iter().flatten().filter_map(|[first, policy]| {
            let entries = self.entries.get(self.index(*first)?..=self.index(*policy)?);
            let (policy, rules) = entries?.split_last()?;
            let chain = self.chain(policy)?;
            let denies = chain.name == "INPUT" && rules.iter().any(|rule| rule.denies_all);
            (denies || matches!(policy.verdict, Some((_, DROP)))).then_some(chain)
        })
    }

    /// Removes the chains that `goes` selects, and the jumps to them from built-in chains. `None` if a remaining user chain jumps to one.
    pub(super) fn without(&self, goes: impl Fn(&Chain) -> bool) -> Option<PrunedTable> {
        let goes = |chain: &Chain| !chain.is_built_in && goes(chain);
        let (mut stays, mut offsets, mut length) = (Vec::new(), Vec::new(), 0);
        for entry in &self.entries {
            let own = self.chain(entry)?;
            let is_cut_off = self.called(entry).is_some_and(goes);
            if is_cut_off && !own.is_built_in && !goes(own) {
                return None;
            }
            let is_kept = !is_cut_off && !goes(own);
            // A jump to a removed entry is redirected to the next remaining entry.
            offsets.push(length);
            stays.push(is_kept);
            length += if is_kept { entry.bytes.len() } else { 0 };
        }
        let moved = |offset: usize| offsets.get(self.index(offset)?).copied();
        let mut bytes = Vec::with_capacity(length);
        for (entry, _) in self.entries.iter().zip(&stays).filter(|(_, stays)| **stays) {
            let back = entry.bytes.start - bytes.len();
            bytes.extend(self.bytes.get(entry.bytes.clone())?);
            if let Some((at, verdict)) = entry.verdict
                && let Ok(to) = usize::try_from(verdict)
            {
                let to = u32::try_from(moved(to)?).ok()?;
                *bytes.get_mut(at - back..)?.first_chunk_mut()? = to.to_ne_bytes();
            }
        }
        let mut hooks = self.hooks;
        for offset in hooks.iter_mut().flatten().flatten() {
            *offset = moved(*offset)?;
        }
        Some(PrunedTable {
            hooks,
            bytes,
            stays,
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    /// All entries of these tests have this length, so a jump is an index.
    const LENGTH: usize = 240;

    /// Entries as words: `:NAME` begins a chain, and a number is a verdict or the index of an entry.
    fn block(family: Family, words: &str) -> Vec<u8> {
        let entry = |word: &str| {
            let (start, mut bytes) = (LENGTH - 2 * TARGET, vec![0; LENGTH]);
            let mut put =
                |at: usize, value: &[u8]| bytes[at..at + value.len()].copy_from_slice(value);
            put(offsets(family), &(start as u16).to_ne_bytes());
            put(offsets(family) + 2, &(LENGTH as u16).to_ne_bytes());
            match (word.strip_prefix(':'), word.parse::<i32>()) {
                (Some(chain), _) => {
                    put(start + 2, b"ERROR");
                    put(start + TARGET, chain.as_bytes());
                }
                (_, Ok(verdict @ ..0)) => put(start + TARGET, &verdict.to_ne_bytes()),
                (_, Ok(index)) => put(start + TARGET, &(index * LENGTH as i32).to_ne_bytes()),
                _ => put(start + 2, word.as_bytes()),
            }
            bytes
        };
        words.split(' ').flat_map(entry).collect()
    }

    fn hooks(input: [usize; 2], forward: [usize; 2]) -> Hooks {
        let at = |hook: [usize; 2]| Some(hook.map(|index| index * LENGTH));
        [None, at(input), at(forward), None, None]
    }

    /// INPUT calls A, only counts, calls A and B, and drops. FORWARD accepts. A calls B.
    const WORDS: &str = "7 2 7 11 -1 -2 :A LOG 11 -5 :B -5 :ERROR";

    fn table(family: Family) -> Table {
        Table::parse(
            family,
            "filter",
            hooks([0, 4], [5, 5]),
            block(family, WORDS),
        )
        .unwrap()
    }

    #[test]
    fn chains_policies_and_jumps_are_read() {
        for table in Family::ALL.map(table) {
            let jumps = table
                .jumps()
                .map(|(from, to)| format!("{}>{}", from.name, to.name));
            assert_eq!(
                Vec::from_iter(jumps),
                ["INPUT>A", "INPUT>A", "INPUT>B", "A>B"]
            );
            assert_eq!(
                Vec::from_iter(table.strict().map(|chain| &chain.name)),
                ["INPUT"]
            );
        }
    }

    #[test]
    fn what_stays_leads_where_it_led() {
        for family in Family::ALL {
            let without = |names: &str| table(family).without(|chain| names.contains(&chain.name));
            for (names, words, hooks) in [
                ("", WORDS, hooks([0, 4], [5, 5])),
                ("A", "1 5 -1 -2 :B -5 :ERROR", hooks([0, 2], [3, 3])),
                ("A B", "1 -1 -2 :ERROR", hooks([0, 1], [2, 2])),
            ] {
                let rest = without(names).unwrap();
                assert!(rest.bytes == block(family, words), "without {names}");
                assert_eq!(rest.hooks, hooks);
            }
            assert_eq!(without("B"), None, "A needs it");
        }
    }

    proptest! {
        #[test]
        fn no_damaged_block_causes_a_panic(damage in prop::collection::vec((0..13 * LENGTH, any::<u8>()), 0..200), end in 0..26 * LENGTH) {
            let mut bytes = block(Family::V4, WORDS);
            damage.into_iter().for_each(|(at, byte)| bytes[at] = byte);
            bytes.truncate(end);
            if let Some(table) = Table::parse(Family::V4, "filter", hooks([0, 4], [5, 5]), bytes) {
                table.without(|chain| chain.name == "A");
            }
        }
    }
}
