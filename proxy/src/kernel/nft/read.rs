//! Reads what the kernel holds of our table: sets, chains, fingerprints of rules, elements.

use std::collections::{BTreeMap, BTreeSet};

use netlink_packet_netfilter::nftables::{
    ChainAttribute, ChainMessage, GenMessage, InetHookNumber, NfTablesMessage, RuleAttribute,
    RuleMessage, SetAttribute, SetElementList, SetElementMessage, SetFlags, SetMessage,
    TableAttribute, TableMessage,
};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterProtoFamily};

use super::super::netlink::{Channel, Socket, refused};
use super::super::rule::{Chain, Element, SetDef, Table};
use super::super::table::count;
use super::super::{Arrivals, Attempts, KernelError, StrictChain};
use super::decode;
use super::element::elements;
use super::encode::{data_type, hook_of, key_type, set_flags};
use super::rules::fingerprint;

/// A base chain's hook, priority and type.
pub(super) type BaseHook = (InetHookNumber, i32, String);

/// A set's flags, key type and data type.
pub(super) type SetKind = (SetFlags, u32, Option<u32>);

/// The static part as found in the kernel.
#[derive(Debug, Default)]
pub(super) struct Present {
    /// The table sees no packets.
    pub(super) is_dormant: bool,
    /// Sets by name.
    pub(super) sets: BTreeMap<String, SetKind>,
    /// Chains by name, with the hook if it is a base chain that accepts what no rule decides.
    pub(super) chains: BTreeMap<String, Option<BaseHook>>,
    /// Fingerprints of the rules of each chain, in order. `None` for a rule that is not ours.
    pub(super) rules: BTreeMap<String, Vec<Option<u64>>>,
    /// What each counter of a chain says, in the order of its rules.
    pub(super) counted: BTreeMap<String, Vec<u64>>,
}

impl Present {
    /// Whether the set exists as desired.
    pub(super) fn has_set(&self, set: &SetDef) -> bool {
        self.sets.get(set.name)
            == Some(&(
                set_flags(set),
                key_type(set.key).0,
                set.data.map(|d| data_type(d).0),
            ))
    }

    /// Whether the chain exists with its hook, whatever its rules.
    pub(super) fn has_chain(&self, chain: &Chain) -> bool {
        self.chains.get(chain.name).is_some_and(|hook| {
            hook.as_ref().map(|(n, p, t)| (*n, *p, t.as_str())) == hook_of(chain)
        })
    }

    /// Whether the chain's rules are the desired ones.
    pub(super) fn has_rules(&self, chain: &Chain) -> bool {
        let expected = chain
            .rules
            .iter()
            .map(|rule| Some(fingerprint(chain.name, rule)));
        let empty = Vec::new();
        let present = self.rules.get(chain.name).unwrap_or(&empty);
        expected.eq(present.iter().copied())
    }

    /// What the rules have counted.
    pub(super) fn arrivals(&self) -> [Arrivals; 2] {
        let counted = |chain, rule: usize| {
            let counted = self.counted.get(chain);
            counted.and_then(|c| c.get(rule)).copied().unwrap_or(0)
        };
        let attempts = |rule| Attempts {
            reached: counted(count::REACHED, rule),
            passed: counted(count::PASSED, rule),
        };
        // The rules for addresses come first, and both kinds stand in the order of the families.
        [0, 1].map(|family| Arrivals {
            addresses: attempts(family),
            node_ports: attempts(2 + family),
        })
    }

    /// Whether the static part is complete and unchanged.
    pub(super) fn is(&self, table: &Table) -> bool {
        !self.is_dormant
            && table.sets.iter().all(|s| self.has_set(s))
            && table
                .chains
                .iter()
                .all(|c| self.has_chain(c) && self.has_rules(c))
    }
}

fn message(inner: NfTablesMessage) -> NetfilterMessage {
    NetfilterMessage::new(
        NetfilterHeader::new(NetfilterProtoFamily::Inet, 0, 0),
        inner,
    )
}

/// Generation of the namespace's ruleset. Every transaction changes it, no matter whose.
pub(super) async fn generation<S: Socket>(
    channel: &mut Channel<S>,
) -> Result<Option<u32>, KernelError> {
    let request = message(NfTablesMessage::GetGen(GenMessage { attributes: vec![] }));
    channel
        .get(request, |_, payload| decode::generation(payload))
        .await?
        .map_err(|e| refused("read the generation of nf_tables", e))
}

/// Whether `table` exists, but has been taken off its hooks.
pub(super) async fn is_dormant<S: Socket>(
    channel: &mut Channel<S>,
    table: &str,
) -> Result<bool, KernelError> {
    let attributes = vec![TableAttribute::Name(table.to_owned())];
    let request = message(NfTablesMessage::GetTable(TableMessage { attributes }));
    let answer = channel.get(request, |_, payload| decode::is_dormant(payload));
    match answer.await? {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(false),
        answer => answer.map_err(|e| refused(format!("look for table {table}"), e)),
    }
}

/// How many references a chain has: its own rules and the jumps to it. `None`: there is no such chain or table, or its
/// policy is to drop.
pub(super) async fn uses<S: Socket>(
    channel: &mut Channel<S>,
    table: &str,
    chain: &str,
) -> Result<Option<u32>, KernelError> {
    let request = message(NfTablesMessage::GetChain(ChainMessage {
        attributes: vec![
            ChainAttribute::Table(table.to_owned()),
            ChainAttribute::Name(chain.to_owned()),
        ],
    }));
    let answer = channel.get(request, |_, payload| decode::chain(payload, table));
    match answer.await? {
        Ok(chain) => Ok(chain.filter(|c| !c.drops).and_then(|c| c.uses)),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(refused(format!("look for chain {chain}"), e)),
    }
}

/// Reads the static part of `table`. Objects of other tables, which the kernel may send too, are omitted.
pub(super) async fn present<S: Socket>(
    channel: &mut Channel<S>,
    table: &str,
) -> Result<Present, KernelError> {
    let request = message(NfTablesMessage::GetSet(SetMessage {
        attributes: vec![SetAttribute::Table(table.to_owned())],
    }));
    let sets = channel.dump(request, BTreeMap::new, |out, kind, payload| {
        if kind == decode::NEW_SET {
            out.extend(decode::set(payload, table)?);
        }
        Ok(())
    });
    // There is no such table, so nothing is present.
    let sets = match sets.await {
        Err(KernelError::Refused { source, .. })
            if source.kind() == std::io::ErrorKind::NotFound =>
        {
            return Ok(Present::default());
        }
        sets => sets?,
    };
    let request = message(NfTablesMessage::GetChain(ChainMessage {
        attributes: vec![ChainAttribute::Table(table.to_owned())],
    }));
    let chains = channel.dump(request, BTreeMap::new, |out, kind, payload| {
        if kind == decode::NEW_CHAIN {
            let chain = decode::chain(payload, table)?;
            out.extend(chain.map(|c| (c.name, c.hook.filter(|_| !c.drops))));
        }
        Ok(())
    });
    let chains = chains.await?;
    Ok(Present {
        is_dormant: is_dormant(channel, table).await?,
        sets,
        chains,
        ..rules(channel, table, None).await?
    })
}

/// What the counters of one chain say together.
pub(super) async fn counted<S: Socket>(
    channel: &mut Channel<S>,
    table: &str,
    chain: &str,
) -> Result<u64, KernelError> {
    let present = rules(channel, table, Some(chain)).await?;
    Ok(present.counted.get(chain).into_iter().flatten().sum())
}

/// Reads the rules of `table` alone, or of one of its chains, with what they have counted.
pub(super) async fn rules<S: Socket>(
    channel: &mut Channel<S>,
    table: &str,
    chain: Option<&str>,
) -> Result<Present, KernelError> {
    let mut attributes = vec![RuleAttribute::Table(table.to_owned())];
    attributes.extend(chain.map(|chain| RuleAttribute::Chain(chain.to_owned())));
    let request = message(NfTablesMessage::GetRule(RuleMessage { attributes }));
    let present = Present::default;
    let rules = channel.dump(request, present, |out, kind, payload| {
        if kind == decode::NEW_RULE
            && let Some(rule) = decode::rule(payload, table)?
        {
            if let Some(packets) = rule.packets {
                let counted = out.counted.entry(rule.chain.clone()).or_default();
                counted.push(packets);
            }
            let rules = out.rules.entry(rule.chain).or_default();
            rules.push(rule.fingerprint);
        }
        Ok(())
    });
    rules.await
}

/// The base chains of all tables that drop what none of their rules accepts.
pub(super) async fn strict_chains<S: Socket>(
    channel: &mut Channel<S>,
) -> Result<Vec<StrictChain>, KernelError> {
    let request = NetfilterMessage::new(
        NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, 0),
        NfTablesMessage::GetChain(ChainMessage { attributes: vec![] }),
    );
    let chains = channel.dump(request, Vec::new, |out, kind, payload| {
        if kind == decode::NEW_CHAIN {
            out.extend(decode::strict_chain(payload)?);
        }
        Ok(())
    });
    chains.await
}

/// Reads the elements of a set. `chains` lists the chain names that verdicts may have.
pub(super) async fn elements_of<S: Socket>(
    channel: &mut Channel<S>,
    table: &str,
    set: &SetDef,
    chains: &[&'static str],
) -> Result<BTreeSet<Element>, KernelError> {
    let request = message(NfTablesMessage::GetSetElement(SetElementMessage {
        attributes: vec![
            SetElementList::Table(table.to_owned()),
            SetElementList::Set(set.name.to_owned()),
        ],
    }));
    let raws = channel.dump(request, Vec::new, |out, kind, payload| {
        if kind == decode::NEW_ELEMENT {
            out.extend(decode::element_list(payload, table, chains)?);
        }
        Ok(())
    });
    Ok(elements(set, raws.await?))
}
