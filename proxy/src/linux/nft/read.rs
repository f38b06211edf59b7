//! Reads a table's sets, chains, rule fingerprints and set elements from the kernel.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use netlink_packet_netfilter::nftables::{ChainMessage, GenMessage, NfTablesMessage};
use tokio::sync::RwLock;

use super::super::netlink::{Block, Channel, Socket, refused};
use super::super::{KernelError, StrictChain};
use super::decode::{self, DumpedElement, DumpedRule};
use super::element::{self, elements};
use super::present::{LoadedRuleset, counters};
use super::rule::{Element, ElementKey, HookPoint, SetDef};
use super::table_id::{TableId, TableRef, query_all};

/// The maximum number of attempts to dump a set while the kernel resizes it.
const MAX_SET_DUMP_TRIES: u32 = 8;
/// The initial backoff before a set dump is retried. The backoff doubles with each attempt.
const FIRST_RESIZE_WAIT: Duration = Duration::from_millis(10);

/// Any nftables transaction interrupts a dump. So long dumps hold this lock for reading, and a thread with many
/// transactions takes it for writing.
pub(super) static DUMPS: RwLock<()> = RwLock::const_new(());

/// Generation of the namespace's ruleset. Every transaction changes it, no matter whose.
pub(super) async fn generation<S: Socket>(
    channel: &mut Channel<S>,
) -> Result<Option<u32>, KernelError> {
    let request = query_all(NfTablesMessage::GetGen(GenMessage { attributes: vec![] }));
    channel
        .get(request, |_, payload| decode::generation(payload))
        .await?
        .map_err(|e| refused("read the generation of nf_tables", e))
}

/// Whether `table` exists but is dormant, and so sees no packets.
pub(super) async fn is_dormant<S: Socket>(
    channel: &mut Channel<S>,
    table: TableId,
) -> Result<bool, KernelError> {
    let request = table.query(NfTablesMessage::GetTable(table.table()));
    let answer = channel.get(request, |_, payload| decode::is_dormant(payload));
    match answer.await? {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(false),
        answer => answer.map_err(|e| refused(format!("look for table {}", table.name), e)),
    }
}

/// How many references a chain has: its own rules and the jumps to it. `None`: there is no such chain or table, or its
/// policy is to drop.
pub(super) async fn uses<S: Socket>(
    channel: &mut Channel<S>,
    table: TableId,
    chain: &str,
) -> Result<Option<u32>, KernelError> {
    let request = table.query(NfTablesMessage::GetChain(table.chain(Some(chain))));
    let answer = channel.get(request, |_, payload| decode::chain(payload, table));
    match answer.await? {
        Ok(chain) => Ok(chain.filter(|c| !c.drops).and_then(|c| c.uses)),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(refused(format!("look for chain {chain}"), e)),
    }
}

/// Reads the sets, chains and rules of `table`. Objects of other tables, which the kernel may send too, are omitted.
pub(super) async fn present<S: Socket>(
    channel: &mut Channel<S>,
    table: TableId,
) -> Result<LoadedRuleset, KernelError> {
    let request = table.query(NfTablesMessage::GetSet(table.set(None)));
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
            return Ok(LoadedRuleset::default());
        }
        sets => sets?,
    };
    let request = table.query(NfTablesMessage::GetChain(table.chain(None)));
    let chains = channel.dump(request, BTreeMap::new, |out, kind, payload| {
        if kind == decode::NEW_CHAIN {
            let chain = decode::chain(payload, table)?;
            out.extend(chain.map(|c| (c.name, (c.hook.filter(|_| !c.drops), c.devices))));
        }
        Ok(())
    });
    let chains = chains.await?;
    let is_dormant = is_dormant(channel, table).await?;
    let rules = rules(channel, table, None).await?;
    Ok(LoadedRuleset::new(is_dormant, sets, chains, rules))
}

/// The sum of the packet counters in a chain.
pub(super) async fn counted<S: Socket>(
    channel: &mut Channel<S>,
    table: TableId,
    chain: &str,
) -> Result<u64, KernelError> {
    let rules = rules(channel, table, Some(chain)).await?;
    Ok(counters(&rules, chain).sum())
}

/// Reads the rules of `table`, or of one of its chains, with their packet counts.
pub(super) async fn rules<S: Socket>(
    channel: &mut Channel<S>,
    table: TableId,
    chain: Option<&str>,
) -> Result<Vec<DumpedRule>, KernelError> {
    let _dumping = DUMPS.read().await;
    let request = table.query(NfTablesMessage::GetRule(table.rules(chain)));
    let rules = channel.dump(request, Vec::new, |out, kind, payload| {
        if kind == decode::NEW_RULE {
            out.extend(decode::rule(payload, table)?);
        }
        Ok(())
    });
    rules.await
}

/// The default-deny base chains, in all tables.
pub(super) async fn strict_chains<S: Socket>(
    channel: &mut Channel<S>,
) -> Result<Vec<StrictChain>, KernelError> {
    let all = ChainMessage { attributes: vec![] };
    let request = query_all(NfTablesMessage::GetChain(all));
    let chains = channel.dump(request, Vec::new, |out, kind, payload| {
        if kind == decode::NEW_CHAIN {
            out.extend(decode::filter_chain(payload)?);
        }
        Ok(())
    });
    let mut strict = Vec::new();
    for (chain, family, mut denies) in chains.await? {
        if !denies && chain.hook == HookPoint::Input {
            let name = &chain.table;
            let table = TableRef { family, name };
            let request = table.query(NfTablesMessage::GetRule(table.rules(Some(&chain.chain))));
            let rules = channel.dump(request, bool::default, |denies, _, payload| {
                *denies |= decode::denies_all(payload)?;
                Ok(())
            });
            denies = rules.await?;
        }
        strict.extend(denies.then_some(chain));
    }
    Ok(strict)
}

/// Reads the elements of a set. `chains` lists the chain names that verdicts may have.
///
/// The kernel resizes a hash table some time after its elements are added or removed. That changes their order, and a dump that is under
/// way resumes by position without `NLM_F_DUMP_INTR` (`nft_rhash_walk`). For each element that it then misses, it returns another one
/// twice.
pub(super) async fn elements_of<S: Socket>(
    channel: &mut Channel<S>,
    table: TableId,
    set: &SetDef,
    chains: &[&'static str],
) -> Result<BTreeSet<Element>, KernelError> {
    for tried in 0..MAX_SET_DUMP_TRIES {
        let dumped = dump_set(channel, table, set.name, chains, usize::MAX).await?;
        let keys: HashSet<_> = dumped.iter().map(|e| (&e.key, &e.key_end, e.end)).collect();
        if keys.len() == dumped.len() {
            return Ok(elements(set, dumped));
        }
        tokio::time::sleep(FIRST_RESIZE_WAIT * (1 << tried)).await;
    }
    let what = format!("read {}, which the kernel keeps resizing", set.name);
    Err(refused(what, std::io::ErrorKind::Interrupted.into()))
}

/// Reads a dynamic set's keys and packet counts. Concurrent changes may cause missing or duplicate elements. The dump stops once it has
/// `enough` elements.
pub(super) async fn learned<S: Socket>(
    channel: &mut Channel<S>,
    table: TableId,
    set: &SetDef,
    enough: usize,
) -> Result<Vec<(ElementKey, u64)>, KernelError> {
    let dumped = dump_set(channel, table, set.name, &[], enough).await?;
    let key = |e: &DumpedElement| element::key(set.key, &e.key, &e.key);
    let counted = |e: &DumpedElement| Some((key(e)?, e.packets.unwrap_or(0)));
    Ok(dumped.iter().filter_map(counted).collect())
}

/// Whether a set without intervals has an element with this key.
pub(super) async fn has_element<S: Socket>(
    channel: &mut Channel<S>,
    table: TableId,
    set: &SetDef,
    element: &Element,
) -> Result<bool, KernelError> {
    let mut entries = Block::default();
    if element::entries(&mut entries, set, element, false).is_none() {
        return Ok(false);
    }
    let request = table.query(NfTablesMessage::GetSetElement(element::list(
        table, set, entries,
    )));
    match channel.get(request, |_, _| Ok(true)).await? {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(false),
        answer => answer.map_err(|e| refused(format!("look into {}", set.name), e)),
    }
}

async fn dump_set<S: Socket>(
    channel: &mut Channel<S>,
    table: TableId,
    set: &str,
    chains: &[&'static str],
    enough: usize,
) -> Result<Vec<DumpedElement>, KernelError> {
    let _dumping = DUMPS.read().await;
    let request = table.query(NfTablesMessage::GetSetElement(table.elements(set)));
    let is_enough = |out: &Vec<DumpedElement>| out.len() >= enough;
    let dumped = channel.dump_until(request, is_enough, Vec::new, |out, kind, payload| {
        if kind == decode::NEW_ELEMENT {
            out.extend(decode::element_list(payload, table, chains)?);
        }
        Ok(())
    });
    dumped.await
}
