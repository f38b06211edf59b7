//! Base chains that exist only while a Service needs them, because every hook costs each packet about 350 instructions. Pure.

use super::Elements;
use super::rule::{Chain, Table};

/// The name of a base chain, and the sets whose elements need that chain.
pub(crate) type OnDemand = (&'static str, &'static [&'static str]);

/// Whether any of `sets` has an element.
pub(super) fn is_used(sets: &[&str], elements: &Elements) -> bool {
    let mut all = sets.iter().filter_map(|set| elements.get(set));
    all.any(|elements| !elements.is_empty())
}

/// The definitions of a table's optional base chains, each with the sets whose elements need it.
#[derive(Debug, Default)]
pub(super) struct OnDemandChains(Vec<(Chain, &'static [&'static str])>);

impl OnDemandChains {
    /// Moves the named chains out of `table`.
    pub(super) fn take_from(table: &mut Table, chains: &[OnDemand]) -> Self {
        let mut all = Vec::new();
        for &(name, sets) in chains {
            let found = table.chains.extract_if(.., |chain| chain.name == name);
            all.extend(found.map(|chain| (chain, sets)));
        }
        Self(all)
    }

    /// Adds the missing chains that `is_needed` selects by name or by sets to `table`, and returns them.
    pub(super) fn add_to(
        &self,
        table: &mut Table,
        is_needed: impl Fn(&str, &[&str]) -> bool,
    ) -> Vec<Chain> {
        let mut added = Vec::new();
        for (chain, sets) in &self.0 {
            if is_needed(chain.name, sets) && !table.chains.contains(chain) {
                table.chains.push(chain.clone());
                added.push(chain.clone());
            }
        }
        added
    }

    /// Removes the chains that none of the programmed `elements` needs from `table`, and returns them.
    pub(super) fn remove_from(&self, table: &mut Table, elements: &Elements) -> Vec<Chain> {
        let unused = self.0.iter().filter(|(_, sets)| !is_used(sets, elements));
        let unused = Vec::from_iter(unused.map(|(chain, _)| chain.name));
        let removed = table.chains.extract_if(.., |c| unused.contains(&c.name));
        removed.collect()
    }
}
