//! Compares a table's sets, chains and rules in the kernel with the desired table. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::decode::{BaseHook, DumpedRule, SetKind};
use super::encode::{self, Message, data_type, hook_of, is_key_type, set_flags};
use super::rule::{Chain, SetDef, Table};
use super::rules::{self, fingerprint};
use super::table_id::TableId;

/// The first ID for anonymous sets within an nftables transaction. Named sets have lower IDs.
const FIRST_ANONYMOUS_SET_ID: u32 = 1000;

/// A table's sets, chains and rules as read from the kernel, without set elements.
#[derive(Debug, Default)]
pub(super) struct LoadedRuleset {
    is_dormant: bool,
    /// Each set's flags, key type and data type, by set name.
    sets: BTreeMap<String, SetKind>,
    /// Chains by name, each with its hook and interfaces. The hook is set only for a base chain with the policy accept.
    chains: BTreeMap<String, (Option<BaseHook>, BTreeSet<String>)>,
    /// The table's rules, in order within each chain.
    rules: Vec<DumpedRule>,
}

impl LoadedRuleset {
    pub(super) fn new(
        is_dormant: bool,
        sets: BTreeMap<String, SetKind>,
        chains: BTreeMap<String, (Option<BaseHook>, BTreeSet<String>)>,
        rules: Vec<DumpedRule>,
    ) -> Self {
        Self {
            is_dormant,
            sets,
            chains,
            rules,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sets.is_empty() && self.chains.is_empty()
    }

    pub(super) fn chain_names(&self) -> impl Iterator<Item = &String> {
        self.chains.keys()
    }

    /// Whether the table has the `dormant` flag, and so sees no packets.
    pub(super) fn is_dormant(&self) -> bool {
        self.is_dormant
    }

    /// Whether the kernel has the set, with the desired flags and types.
    pub(super) fn has_set(&self, set: &SetDef) -> bool {
        self.sets.get(set.name).is_some_and(|(flags, key, data)| {
            *flags == set_flags(set)
                && is_key_type(*key, set.key)
                && *data == set.data.map(|d| data_type(set, d).0)
        })
    }

    /// Whether the chain exists with its hook, whatever its rules.
    fn has_chain(&self, chain: &Chain) -> bool {
        self.chains.get(chain.name).is_some_and(|(hook, devices)| {
            hook.as_ref().map(|(n, p, t)| (*n, *p, t.as_str())) == hook_of(chain)
                && *devices == chain.devices
        })
    }

    /// Whether the chain's rules are the desired ones.
    fn has_rules(&self, chain: &Chain) -> bool {
        let expected = chain
            .rules
            .iter()
            .map(|rule| Some(fingerprint(chain.name, rule)));
        let present = self.rules.iter().filter(|rule| rule.chain == chain.name);
        expected.eq(present.map(|rule| rule.fingerprint))
    }

    /// Whether the kernel's table is active and has all sets, chains and rules of `table`, unchanged.
    pub(super) fn is(&self, table: &Table) -> bool {
        !self.is_dormant
            && table.sets.iter().all(|s| self.has_set(s))
            && table
                .chains
                .iter()
                .all(|c| self.has_chain(c) && self.has_rules(c))
    }

    /// The messages that turn the kernel's table into the desired table.
    pub(super) fn difference(&self, table: &Table) -> Vec<Message> {
        let name = TableId::of(table);
        let mut out = vec![encode::new_table(name)];
        let stale = |set: &&SetDef| self.sets.contains_key(set.name) && !self.has_set(set);
        let stale_sets: Vec<&SetDef> = table.sets.iter().filter(stale).collect();
        // A set in use cannot be deleted. If one is replaced, all rules are rewritten.
        let rewrite =
            |c: &&Chain| !stale_sets.is_empty() || !self.has_chain(c) || !self.has_rules(c);
        let chains: Vec<_> = table.chains.iter().filter(rewrite).collect();
        let there = |c: &str| self.chains.contains_key(c);
        out.extend(
            chains
                .iter()
                .filter(|c| there(c.name))
                .map(|c| encode::flush_chain(name, c.name)),
        );
        // Flush obsolete chains, to release the sets and chains that their rules reference.
        out.extend(
            self.chains
                .keys()
                .filter(|c| !has_chain_named(table, c))
                .map(|c| encode::flush_chain(name, c)),
        );
        out.extend(
            chains
                .iter()
                .filter(|c| there(c.name) && !self.has_chain(c))
                .map(|c| encode::delete_chain(name, c.name)),
        );
        out.extend(stale_sets.iter().map(|s| encode::delete_set(name, s.name)));
        out.extend(
            (1..)
                .zip(&table.sets)
                .filter(|(_, s)| !self.has_set(s))
                .map(|(id, s)| encode::new_set(name, s, id)),
        );
        out.extend(
            chains
                .iter()
                .filter(|c| !self.has_chain(c))
                .map(|c| encode::new_chain(name, c)),
        );
        let mut id = FIRST_ANONYMOUS_SET_ID;
        for chain in chains {
            for rule in &chain.rules {
                id = rules::new_rule(name, chain.name, rule, id, &mut out);
            }
        }
        out
    }

    /// The messages that delete the sets and chains which are in the kernel but not in the desired `table`.
    pub(super) fn obsolete(&self, table: &Table) -> Vec<Message> {
        let name = TableId::of(table);
        let chains = self
            .chains
            .keys()
            .filter(|c| !has_chain_named(table, c))
            .map(|c| encode::delete_chain(name, c));
        let known = |s: &str| table.sets.iter().any(|d| d.name == s);
        let sets = self
            .sets
            .keys()
            .filter(|s| !known(s) && !s.starts_with("__"))
            .map(|s| encode::delete_set(name, s));
        sets.chain(chains).collect()
    }
}

fn has_chain_named(table: &Table, name: &str) -> bool {
    table.chains.iter().any(|chain| chain.name == name)
}

/// The packet counts of a chain's counters, in rule order.
pub(super) fn counters(rules: &[DumpedRule], chain: &str) -> impl Iterator<Item = u64> {
    let of_chain = rules.iter().filter(move |rule| rule.chain == chain);
    of_chain.filter_map(|rule| rule.packets)
}
