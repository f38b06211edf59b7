//! Manages one nftables table. Its static part (sets, chains and rules) takes one transaction, and set elements take one transaction per
//! batch.
//!
//! Rules are replaced without touching elements, and only if they differ from the desired ones. Nothing is ever flushed. A
//! transaction fails as a whole, and the kernel names the messages at fault. These messages are removed (or replaced, if an element exists
//! with another value), and the rest is sent again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use netlink_sys::protocols::NETLINK_NETFILTER;

mod atom;
pub(crate) mod build;
mod commit;
pub(crate) mod decode;
mod element;
mod encode;
mod expr;
#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod on_demand;
mod present;
mod read;
pub(crate) mod rule;
mod rules;
mod selector;
mod table_id;
#[cfg(test)]
mod tests;
pub(crate) mod timeouts;
mod type_of;

use super::netlink::{Channel, NetlinkSocket, Socket, refused};
use super::{KernelError, Op, StrictChain};
pub(crate) use commit::transaction;
use encode::{Message, begin};
pub(crate) use encode::{delete_chain, delete_table, flush_chain};
use nix::errno::Errno;
use on_demand::{OnDemand, OnDemandChains};
use present::LoadedRuleset;
use rule::{Chain, Element, ElementKey, Table, Value, Verdict};
use table_id::TableId;
pub(crate) use table_id::{TableRef, query_all};

/// The elements of an nftables table's sets, by set name.
pub(crate) type Elements = BTreeMap<&'static str, BTreeSet<Element>>;

/// The maximum number of attempts to write the table's sets, chains and rules if the kernel does not answer.
const MAX_PREPARE_TRIES: usize = 2;

/// A netlink client for one nftables table in one network namespace.
#[derive(Debug)]
pub(crate) struct Nft<S> {
    channel: Channel<S>,
    id: TableId,
    table: Table,
    chains: Vec<&'static str>,
    /// The base chains that belong to `table` only while one of their sets has elements.
    on_demand: OnDemandChains,
    /// Generation of the ruleset in which the table was last found intact.
    intact: Option<u32>,
    /// The ruleset generation in which the table's set elements were last verified.
    verified: Option<u32>,
    /// How many packets each chain had counted when it was last read.
    last_counts: BTreeMap<&'static str, u64>,
}

impl Nft<NetlinkSocket> {
    pub(crate) fn open(table: Table) -> Result<Self, KernelError> {
        let channel = Channel::open(NETLINK_NETFILTER, "nf_tables", true)?;
        Ok(Self::over(channel, table))
    }
}

impl<S: Socket> Nft<S> {
    /// Creates the client for the nftables table `table` on an existing netlink channel.
    pub(crate) fn over(channel: Channel<S>, table: Table) -> Self {
        let chains = table.chains.iter().map(|c| c.name).collect();
        Self {
            channel,
            id: TableId::of(&table),
            table,
            chains,
            on_demand: OnDemandChains::default(),
            intact: None,
            verified: None,
            last_counts: BTreeMap::new(),
        }
    }

    /// Omits each of the base `chains` from the nftables table until one of that chain's sets has an element.
    pub(crate) fn with_on_demand(mut self, chains: &[OnDemand]) -> Self {
        self.on_demand = OnDemandChains::take_from(&mut self.table, chains);
        self
    }

    /// Adds the optional base chains that `is_needed` selects to the desired nftables table, and returns them. The next
    /// check expects them in the kernel.
    fn require_chains(&mut self, is_needed: impl Fn(&str, &[&str]) -> bool) -> Vec<Chain> {
        let added = self.on_demand.add_to(&mut self.table, is_needed);
        if !added.is_empty() {
            self.intact = None;
        }
        added
    }

    /// Deletes the optional base chains that none of the programmed `elements` needs.
    pub(crate) async fn remove_unused_chains(
        &mut self,
        elements: &Elements,
    ) -> Result<(), KernelError> {
        for Chain { name, .. } in self.on_demand.remove_from(&mut self.table, elements) {
            let messages = [flush_chain(self.id, name), delete_chain(self.id, name)];
            if let Some((_, error)) = self.transaction(&messages).await? {
                return Err(refused(format!("delete the unused chain {name}"), error));
            }
        }
        Ok(())
    }

    pub(crate) fn is_netdev(&self) -> bool {
        self.table.is_netdev()
    }

    /// Sets the interfaces to which the base chains attach, for the next [`Nft::prepare`]. Only a `netdev` table has any.
    pub(crate) fn set_devices(&mut self, devices: &BTreeSet<String>) {
        if !self.table.is_netdev() {
            return;
        }
        for chain in self.table.chains.iter_mut().filter(|c| c.hook.is_some()) {
            chain.devices.clone_from(devices);
        }
    }

    /// Reads the table's sets, chains and rules. Adopts into the desired table an earlier agent's optional base chains
    /// and session affinity timeout chains.
    async fn present(&mut self) -> Result<LoadedRuleset, KernelError> {
        let present = read::present(&mut self.channel, self.id).await?;
        for name in present.chain_names() {
            if let Some(chain) = timeouts::missing_chain(&self.table, name) {
                self.chains.push(chain.name);
                self.table.chains.push(chain);
            }
        }
        self.require_chains(|name, _| present.chain_names().any(|loaded| loaded == name));
        Ok(present)
    }

    /// Adds the nftables chain for a session affinity timeout, if missing. Errors are ignored: adding the map element that refers to the
    /// chain then fails too, which triggers a repair.
    async fn add_timeout_chain(&mut self, name: &'static str) {
        let Some(chain) = timeouts::missing_chain(&self.table, name) else {
            return;
        };
        self.create_chain(&chain).await;
        self.chains.push(name);
        self.table.chains.push(chain);
    }

    /// Adds a chain of the desired table to the kernel. The next check or audit repairs a failure.
    async fn create_chain(&mut self, chain: &Chain) {
        let mut messages = vec![encode::new_chain(self.id, chain)];
        for rule in &chain.rules {
            rules::new_rule(self.id, chain.name, rule, 0, &mut messages);
        }
        let _ = self.transaction(&messages).await;
    }

    /// Creates or updates the table's sets, chains and rules.
    pub(crate) async fn prepare(&mut self) -> Result<(), KernelError> {
        let mut tries = 1..=MAX_PREPARE_TRIES;
        loop {
            tries.next();
            let present = self.present().await.map_err(unsupported)?;
            if present.is(&self.table) {
                return Ok(());
            }
            match self.update(&present).await {
                Ok(()) => return self.sweep(&present).await,
                // An unanswered transaction may have been applied, and resending it would add the rules twice. Read the
                // table again instead.
                Err(error) if error.is_unanswered() && !tries.is_empty() => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Checks that the kernel would accept the whole table. The transaction is never committed, as with `nft --check`.
    pub(crate) async fn check(&mut self) -> Result<(), KernelError> {
        self.exists().await?;
        // Use another table name for the dry run, because a running agent may have a table with the real name.
        let mut table = self.table.clone();
        table.name = "ferrolb_check";
        let mut all = vec![begin()];
        all.extend(LoadedRuleset::default().difference(&table));
        let errors = self.channel.batch(&all, all.len() - 1).await?;
        let first = errors.into_iter().min_by_key(|(index, _)| *index);
        first.map_or(Ok(()), |(index, error)| {
            Err(rule_refused(all.get(index), error))
        })
    }

    /// Whether the kernel has an nftables table with this name, even one with outdated rules.
    pub(crate) async fn exists(&mut self) -> Result<bool, KernelError> {
        let present = self.present().await;
        Ok(!present.map_err(unsupported)?.is_empty())
    }

    /// Updates the kernel's table from the state `present` to the desired state.
    async fn update(&mut self, present: &LoadedRuleset) -> Result<(), KernelError> {
        // The kernel does not let one transaction change both the flags of a table and its base chains.
        if present.is_dormant()
            && let Some((_, error)) = self.transaction(&[encode::wake_table(self.id)]).await?
        {
            return Err(refused("wake the dormant nftables table", error));
        }
        let messages = present.difference(&self.table);
        match self.transaction(&messages).await? {
            None => Ok(()),
            Some((_, error)) if error.raw_os_error() == Some(Errno::EPERM as i32) => {
                Err(refused("change nf_tables", error))
            }
            Some((index, error)) if present.is_empty() => {
                Err(rule_refused(messages.get(index), error))
            }
            Some((index, error)) => {
                // The table was changed in a way that cannot be repaired in place, e.g. a chain of ours got a hook.
                let name = self.id.name;
                tracing::warn!(
                    table = name,
                    %error,
                    "cannot update the nftables table in place; recreating it"
                );
                tracing::debug!(at = ?messages.get(index).map(|m| &m.message), "the kernel rejected this netlink message");
                let mut whole = vec![encode::new_table(self.id), encode::delete_table(self.id)];
                whole.extend(LoadedRuleset::default().difference(&self.table));
                match self.transaction(&whole).await? {
                    None => Ok(()),
                    Some((index, error)) => Err(rule_refused(whole.get(index), error)),
                }
            }
        }
    }

    /// Deletes chains and sets that an older version left in the table, unless an element still refers to them.
    async fn sweep(&mut self, present: &LoadedRuleset) -> Result<(), KernelError> {
        for message in present.obsolete(&self.table) {
            if let Some((_, error)) = self.transaction(&[message]).await? {
                tracing::debug!(%error, "cannot remove an obsolete object from the nftables table");
            }
        }
        Ok(())
    }

    /// Reads the elements of the sets that the proxy programs. Also returns whether the table's sets, chains and rules are as desired.
    pub(crate) async fn read(&mut self) -> Result<(Elements, bool), KernelError> {
        let present = self.present().await.map_err(unsupported)?;
        let mut out = BTreeMap::new();
        for set in self.table.programmed() {
            if present.has_set(set) {
                let elements =
                    read::elements_of(&mut self.channel, self.id, set, &self.chains).await?;
                out.insert(set.name, elements);
            }
        }
        self.require_chains(|_, sets| on_demand::is_used(sets, &out));
        Ok((out, present.is(&self.table)))
    }

    /// Whether the table has its sets, chains and rules, and exactly the set elements in `held`. The elements are read only if a ruleset of
    /// the network namespace has changed since they were last verified.
    pub(crate) async fn verify(&mut self, held: &Elements) -> Result<bool, KernelError> {
        // Read the nftables generation ID before the table, so that the next call notices a change made during this one.
        let now = read::generation(&mut self.channel).await?;
        let present = self.present().await?;
        if !present.is(&self.table) {
            return Ok(false);
        }
        if now.is_none() || now != self.verified {
            for set in self.table.programmed() {
                let read = read::elements_of(&mut self.channel, self.id, set, &self.chains);
                if held.get(set.name) != Some(&read.await?) {
                    return Ok(false);
                }
            }
        }
        self.verified = now;
        Ok(true)
    }

    /// The sum of the packet counters in a chain.
    pub(crate) async fn counted(&mut self, chain: &str) -> Result<u64, KernelError> {
        read::counted(&mut self.channel, self.id, chain).await
    }

    /// Reads a dynamic set's keys and packet counts. Concurrent changes may cause missing or duplicate elements.
    pub(crate) async fn learned(
        &mut self,
        set: &str,
    ) -> Result<Vec<(ElementKey, u64)>, KernelError> {
        self.some_learned(set, usize::MAX).await
    }

    /// Reads a dynamic set's keys and packet counts, and stops once it has `enough` elements.
    pub(crate) async fn some_learned(
        &mut self,
        set: &str,
        enough: usize,
    ) -> Result<Vec<(ElementKey, u64)>, KernelError> {
        match self.table.sets.iter().find(|def| def.name == set) {
            Some(set) => read::learned(&mut self.channel, self.id, set, enough).await,
            None => Ok(Vec::new()),
        }
    }

    /// Whether a set without intervals has an element with this key.
    pub(crate) async fn has_element(
        &mut self,
        set: &str,
        element: &Element,
    ) -> Result<bool, KernelError> {
        match self.table.sets.iter().find(|def| def.name == set) {
            Some(set) => read::has_element(&mut self.channel, self.id, set, element).await,
            None => Ok(false),
        }
    }

    /// Whether the rules of a chain have counted packets since the last call. The first call returns false.
    pub(crate) async fn has_counted_more(
        &mut self,
        chain: &'static str,
    ) -> Result<bool, KernelError> {
        let now = self.counted(chain).await?;
        let before = self.last_counts.insert(chain, now);
        Ok(before.is_some_and(|before| now > before))
    }

    /// Flushes the table's dynamic maps. `purpose` names the operation in an error.
    pub(crate) async fn flush_learned_maps(&mut self, purpose: &str) -> Result<(), KernelError> {
        let learned = self
            .table
            .sets
            .iter()
            .filter(|set| set.learns.is_some() && set.data.is_some());
        let flush: Vec<_> = learned
            .map(|set| encode::flush_set(self.id, set.name))
            .collect();
        match self.transaction(&flush).await? {
            None => Ok(()),
            Some((_, error)) => Err(refused(purpose, error)),
        }
    }

    /// The default-deny base chains, in all tables.
    pub(crate) async fn strict_chains(&mut self) -> Result<Vec<StrictChain>, KernelError> {
        read::strict_chains(&mut self.channel).await
    }

    /// Whether the table's base chains are active, have the right number of rules, and were not reloaded from a saved ruleset. Takes one
    /// netlink request if the ruleset is unchanged, and otherwise about one more per base chain. Reads no set elements.
    pub(crate) async fn intact(&mut self) -> Result<bool, KernelError> {
        // Read the nftables generation ID before the chains, so that the next call notices a change made during this one.
        let now = read::generation(&mut self.channel).await?;
        if now.is_some() && now == self.intact {
            return Ok(true);
        }
        self.intact = None;
        if read::is_dormant(&mut self.channel, self.id).await? {
            return Ok(false);
        }
        let base_chains = || self.table.chains.iter().filter(|c| c.hook.is_some());
        for chain in base_chains() {
            // Nothing can jump to a base chain, so its only references are its rules.
            let rules = read::uses(&mut self.channel, self.id, chain.name).await?;
            if rules != u32::try_from(chain.rules.len()).ok() {
                return Ok(false);
            }
        }
        // Detect a table that was reloaded from a saved ruleset: its rules have lost ferrolb's fingerprints, which `nft list` omits.
        // Comparing table handles would miss a reload after `flush table`.
        let with_rules = base_chains().filter(|chain| !chain.rules.is_empty());
        if let Some(chain) = with_rules.min_by_key(|chain| chain.rules.len()) {
            let rules = read::rules(&mut self.channel, self.id, Some(chain.name)).await?;
            if rules.iter().any(|rule| rule.fingerprint.is_none()) {
                return Ok(false);
            }
        }
        self.intact = now;
        Ok(true)
    }

    /// Applies the set element operations in one transaction and skips all others. Returns the index and error of each failed operation.
    pub(crate) async fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        for op in ops {
            if let Op::AddElement(_, element) = op
                && let Some(Value::Verdict(Verdict::Goto(chain) | Verdict::Jump(chain))) =
                    element.value
            {
                self.add_timeout_chain(chain).await;
            }
        }
        let adds_to = |sets: &[&str]| {
            ops.iter()
                .any(|op| matches!(op, Op::AddElement(set, _) if sets.contains(set)))
        };
        for chain in self.require_chains(|_, sets| adds_to(sets)) {
            self.create_chain(&chain).await;
        }
        commit::apply(&mut self.channel, &self.table, ops).await
    }

    /// Like `apply`, but lets the next [`Nft::verify`] skip reading the elements if no other transaction has changed the ruleset.
    pub(crate) async fn apply_verified(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        let Some(before) = self.verified.take() else {
            return self.apply(ops).await;
        };
        let was_right = self.is_generation(before).await;
        let (errors, after) = (self.apply(ops).await, before.wrapping_add(1));
        if was_right && errors.is_empty() && self.is_generation(after).await {
            self.verified = Some(after);
        }
        errors
    }

    /// Applies set element operations like `apply_verified`, but returns only the first error.
    pub(crate) async fn apply_all(&mut self, ops: &[Op]) -> Result<(), KernelError> {
        if ops.is_empty() {
            return Ok(());
        }
        let mut errors = self.apply_verified(ops).await.into_iter();
        errors.next().map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Applies set element operations from a worker thread. Waits for running nftables dumps, because each transaction would restart them.
    pub(crate) async fn apply_between_dumps(&mut self, ops: &[Op]) -> Result<(), KernelError> {
        let _no_dumps = read::DUMPS.write().await;
        self.apply_all(ops).await
    }

    async fn is_generation(&mut self, expected: u32) -> bool {
        read::generation(&mut self.channel)
            .await
            .is_ok_and(|now| now == Some(expected))
    }

    async fn transaction(
        &mut self,
        messages: &[Message],
    ) -> Result<Option<(usize, io::Error)>, KernelError> {
        commit::transaction(&mut self.channel, messages).await
    }

    /// Deletes the table if it exists. It checks first, because a failed transaction makes the kernel pause.
    pub(crate) async fn delete_if_present(&mut self) -> Result<(), KernelError> {
        if self.exists().await? {
            self.delete().await
        } else {
            Ok(())
        }
    }

    /// Deletes the table and its content.
    pub(crate) async fn delete(&mut self) -> Result<(), KernelError> {
        let messages = [encode::delete_table(self.id)];
        let result = match self.transaction(&messages).await {
            Err(error) if error.is_unanswered() => self.transaction(&messages).await?,
            result => result?,
        };
        match result {
            Some((_, error)) if error.raw_os_error() != Some(Errno::ENOENT as i32) => Err(refused(
                format!("delete table {}", self.table.title()),
                error,
            )),
            _ => Ok(()),
        }
    }
}

/// Converts EINVAL and EOPNOTSUPP to a missing-feature error, because a kernel without nf_tables answers every request with one of them.
pub(crate) fn unsupported(error: KernelError) -> KernelError {
    match error {
        KernelError::Refused { source, .. }
            if matches!(
                source.raw_os_error().map(Errno::from_raw),
                Some(Errno::EINVAL | Errno::EOPNOTSUPP)
            ) =>
        {
            KernelError::Missing {
                what: "nf_tables".to_owned(),
                hint: "keep kube-proxy and let ferrolb only announce, with the Helm value proxy=none (--proxy none). Both datapaths need \
                       the module nf_tables (CONFIG_NF_TABLES and CONFIG_NF_TABLES_INET)".to_owned(),
            }
        }
        other => other,
    }
}

/// Builds the error for a refused rule or chain. ENOENT means that the kernel is missing an expression or the chain type.
fn rule_refused(message: Option<&Message>, error: io::Error) -> KernelError {
    if error.raw_os_error() == Some(Errno::ENOENT as i32) {
        return KernelError::Missing {
            what: "expression that the nftables rules need".to_owned(),
            hint: "load the modules nft_ct, nft_fib_inet, nft_reject_inet, nft_masq, nft_nat, nft_chain_nat, for --proxy nftables \
                   nft_numgen and nft_hash, and before Linux 5.17 nft_counter, or keep kube-proxy (Helm: proxy=none)"
                .to_owned(),
        };
    }
    refused(
        format!(
            "write the nftables rules ({:?})",
            message.map(|m| &m.message)
        ),
        error,
    )
}
