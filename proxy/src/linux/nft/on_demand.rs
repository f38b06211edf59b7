//! Base chains that exist only while a Service needs them, because every hook costs each packet about 350 instructions.

use super::rule::Chain;
use super::{Elements, KernelError, Nft, Socket, encode, refused};

/// The name of a base chain, and the sets whose elements need that chain.
pub(crate) type OnDemand = (&'static str, &'static [&'static str]);

/// Whether any of `sets` has an element.
pub(super) fn is_used(sets: &[&str], elements: &Elements) -> bool {
    let mut all = sets.iter().filter_map(|set| elements.get(set));
    all.any(|elements| !elements.is_empty())
}

impl<S: Socket> Nft<S> {
    /// Omits each of these chains from the table until an element needs it.
    pub(crate) fn with_on_demand(mut self, chains: &[OnDemand]) -> Self {
        for &(name, sets) in chains {
            let found = self.table.chains.extract_if(.., |c| c.name == name);
            self.on_demand.extend(found.map(|chain| (chain, sets)));
        }
        self
    }

    /// Adds the omitted chains that `is_needed` selects to the desired table, and returns them. Does not change the kernel.
    pub(super) fn require_chains(
        &mut self,
        is_needed: impl Fn(&str, &[&str]) -> bool,
    ) -> Vec<Chain> {
        let mut added = Vec::new();
        for (chain, sets) in &self.on_demand {
            if !self.table.chains.contains(chain) && is_needed(chain.name, sets) {
                self.table.chains.push(chain.clone());
                self.intact = None;
                added.push(chain.clone());
            }
        }
        added
    }

    /// Deletes the on-demand chains that none of the programmed `elements` needs.
    pub(crate) async fn remove_unused_chains(
        &mut self,
        elements: &Elements,
    ) -> Result<(), KernelError> {
        let mut messages = Vec::new();
        for (chain, sets) in &self.on_demand {
            if !is_used(sets, elements) && self.table.chains.contains(chain) {
                self.table.chains.retain(|other| other != chain);
                messages.push(encode::flush_chain(self.id, chain.name));
                messages.push(encode::delete_chain(self.id, chain.name));
            }
        }
        if !messages.is_empty()
            && let Some((_, error)) = self.transaction(&messages).await?
        {
            return Err(refused("remove unused nftables chains", error));
        }
        Ok(())
    }
}
