//! Chains and tables of kube-proxy in nf_tables, which is where iptables keeps its rules too.

use std::collections::BTreeSet;

use netlink_packet_netfilter::NetfilterProtoFamily;
use netlink_packet_netfilter::nftables::NfTablesMessage::{DeleteRule, GetChain, GetRule};
use netlink_packet_netfilter::nftables::{ChainMessage, RuleAttribute, RuleMessage};

use super::{Leftovers, Place, names};
use crate::linux::KernelError;
use crate::linux::netlink::attr::{Attributes, Malformed, attributes};
use crate::linux::netlink::{Channel, Socket, refused};
use crate::linux::nft::decode::{
    CHAIN_HOOK, CHAIN_NAME, RULE_CHAIN, RULE_EXPRESSIONS, TABLE, VERDICT_CHAIN, VERDICT_CODE,
    object,
};
use crate::linux::nft::{self, TableRef, query_all};

/// `NFTA_RULE_HANDLE`.
const RULE_HANDLE: u16 = 3;
/// `NFTA_EXPR_DATA`, `NFTA_IMMEDIATE_DATA`, `NFTA_DATA_VERDICT`: nested in each other, down to `NFTA_VERDICT_CHAIN`.
const TO_VERDICT: [u16; 3] = [2, 2, 2];

/// A chain in the kernel, and whether it is a base chain.
pub(super) type Chain = (Place, bool);

/// A rule that jumps to one of kube-proxy's chains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Jump {
    pub(super) from: Place,
    pub(super) handle: u64,
    pub(super) to: String,
}

fn table_of(place: &Place) -> TableRef<'_> {
    TableRef {
        family: place.family.into(),
        name: &place.table,
    }
}

/// Finds kube-proxy's leftovers in nf_tables. Dumps rules only if kube-proxy has chains and the chain list differs from `before`.
pub(super) async fn find<S: Socket>(
    channel: &mut Channel<S>,
    before: &mut Option<(Vec<Chain>, Leftovers)>,
) -> Result<Leftovers, KernelError> {
    let request = query_all(GetChain(ChainMessage { attributes: vec![] }));
    let chains = channel.dump(request, Vec::new, |out, _, payload| {
        out.extend(chain(payload)?);
        Ok(())
    });
    let chains = match chains.await.map_err(nft::unsupported) {
        // Without nf_tables, kube-proxy uses iptables-legacy.
        Err(KernelError::Missing { .. }) => Vec::new(),
        chains => chains?,
    };
    if !chains
        .iter()
        .any(|(place, _)| names::is_chain(&place.chain))
    {
        *before = None;
        return Ok(sorted(&chains, &[]));
    }
    if let Some((same, found)) = before.as_ref()
        && *same == chains
    {
        return Ok(found.clone());
    }
    let request = query_all(GetRule(RuleMessage { attributes: vec![] }));
    let jumps = channel.dump(request, Vec::new, |out, _, payload| {
        out.extend(jump(payload)?);
        Ok(())
    });
    let found = sorted(&chains, &jumps.await?);
    *before = Some((chains, found.clone()));
    Ok(found)
}

/// The handles of kube-proxy's masquerade rules. These rules are few, and every mode rewrites them at startup.
pub(super) async fn rewritten<S: Socket>(
    channel: &mut Channel<S>,
    found: &Leftovers,
) -> Result<BTreeSet<(Place, u64)>, KernelError> {
    let of_tables = found.tables.iter().map(|table| Place {
        chain: names::MASQUERADE_IN_TABLE.to_owned(),
        ..table.clone()
    });
    let of_iptables = found.chains.iter().filter(|p| p.chain == names::MASQUERADE);
    let mut rules = BTreeSet::new();
    for place in of_tables.chain(of_iptables.cloned()).collect::<Vec<_>>() {
        let table = table_of(&place);
        let request = table.query(GetRule(table.rules(Some(&place.chain))));
        let handles = channel.dump(request, Vec::new, |out, _, payload| {
            out.extend(object(payload)?.be64(RULE_HANDLE));
            Ok(())
        });
        let handles = handles.await?;
        rules.extend(handles.into_iter().map(|handle| (place.clone(), handle)));
    }
    Ok(rules)
}

/// The netfilter family of a message, if it is one that iptables uses (IPv4 or IPv6).
fn family(payload: &[u8]) -> Option<u8> {
    let families = [NetfilterProtoFamily::IPv4, NetfilterProtoFamily::IPv6];
    let family = payload.first().copied()?;
    families.map(u8::from).contains(&family).then_some(family)
}

/// The table and chain of an nftables object. `chain` is the attribute with the chain's name.
fn place_of(family: u8, object: &Attributes<'_>, chain: u16) -> Place {
    Place {
        family,
        table: object.text(TABLE).unwrap_or_default().to_owned(),
        chain: object.text(chain).unwrap_or_default().to_owned(),
        legacy: false,
    }
}

fn chain(payload: &[u8]) -> Result<Option<Chain>, Malformed> {
    let Some(family) = family(payload) else {
        return Ok(None);
    };
    let chain = object(payload)?;
    let is_base = chain.get(CHAIN_HOOK).is_some();
    Ok(Some((place_of(family, &chain, CHAIN_NAME), is_base)))
}

fn jump(payload: &[u8]) -> Result<Option<Jump>, Malformed> {
    let Some(family) = family(payload) else {
        return Ok(None);
    };
    let rule = object(payload)?;
    let mut expressions = rule.nested(RULE_EXPRESSIONS).checked()?.flatten();
    let to = expressions.find_map(|(_, expression)| target(expression));
    Ok(to.filter(|to| names::is_chain(to)).map(|to| Jump {
        from: place_of(family, &rule, RULE_CHAIN),
        handle: rule.be64(RULE_HANDLE).unwrap_or(0),
        to: to.to_owned(),
    }))
}

/// The chain to which an nftables expression jumps, if any. Other expressions reuse the same attribute numbers, so both the verdict code
/// and the chain name must be present and well-formed.
fn target(expression: &[u8]) -> Option<&str> {
    let verdict = TO_VERDICT
        .into_iter()
        .fold(attributes(expression), |outer, kind| outer.nested(kind));
    verdict.be32(VERDICT_CODE).and(verdict.text(VERDICT_CHAIN))
}

/// Classifies kube-proxy's chains as removable or shared. A chain is shared if another program's chain uses it, directly or indirectly.
pub(super) fn sorted(chains: &[Chain], jumps: &[Jump]) -> Leftovers {
    let is_ours = |place: &Place| names::is_chain(&place.chain);
    let base: BTreeSet<&Place> = chains.iter().filter(|c| c.1).map(|c| &c.0).collect();
    let target = |jump: &Jump| Place {
        chain: jump.to.clone(),
        ..jump.from.clone()
    };
    let mut shared: BTreeSet<Place> = jumps
        .iter()
        .filter(|jump| !is_ours(&jump.from) && !base.contains(&jump.from))
        .map(target)
        .collect();
    // `KUBE-POSTROUTING` masquerades the packets that `KUBE-MARK-MASQ` marks, so both must stay.
    let marks = shared.iter().filter(|place| place.chain == names::MARK);
    let masquerades: Vec<Place> = marks
        .map(|place| Place {
            chain: names::MASQUERADE.to_owned(),
            ..place.clone()
        })
        .filter(|place| chains.iter().any(|(chain, _)| chain == place))
        .collect();
    shared.extend(masquerades);
    loop {
        let used = jumps.iter().filter(|jump| shared.contains(&jump.from));
        let more: Vec<Place> = used.map(target).filter(|p| !shared.contains(p)).collect();
        if more.is_empty() {
            break;
        }
        shared.extend(more);
    }
    let tables = chains.iter().filter(|(p, _)| p.table == names::TABLE);
    let tables: BTreeSet<Place> = tables
        .map(|(place, _)| Place {
            chain: String::new(),
            ..place.clone()
        })
        .collect();
    Leftovers {
        tables: tables.into_iter().collect(),
        jumps: jumps
            .iter()
            .filter(|jump| base.contains(&jump.from) && !shared.contains(&target(jump)))
            .map(|jump| (jump.from.clone(), jump.handle))
            .collect(),
        chains: chains
            .iter()
            .map(|(place, _)| place)
            .filter(|place| is_ours(place) && !shared.contains(place))
            .cloned()
            .collect(),
        shared: shared.into_iter().collect(),
        ..Leftovers::default()
    }
}

/// Removes kube-proxy's rules, chains and tables in one nftables transaction.
pub(super) async fn remove<S: Socket>(
    channel: &mut Channel<S>,
    found: &Leftovers,
) -> Result<(), KernelError> {
    let mut messages = Vec::new();
    for (place, handle) in &found.jumps {
        let mut rule = table_of(place).rules(Some(&place.chain));
        rule.attributes.push(RuleAttribute::Handle(*handle));
        messages.push(table_of(place).message(0, DeleteRule(rule)));
    }
    // Flush all chains before deleting any, because a chain cannot be deleted while a rule jumps to it.
    for step in [nft::flush_chain, nft::delete_chain] {
        let chains = found.chains.iter().filter(|place| !place.legacy);
        messages.extend(chains.map(|place| step(table_of(place), &place.chain)));
    }
    messages.extend(found.tables.iter().map(table_of).map(nft::delete_table));
    if messages.is_empty() {
        return Ok(());
    }
    match nft::transaction(channel, &messages).await? {
        None => Ok(()),
        Some((_, error)) => Err(refused("delete kube-proxy's chains", error)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    fn place(text: &str) -> Place {
        let (table, chain) = text.split_once(' ').unwrap();
        Place {
            family: NetfilterProtoFamily::IPv4.into(),
            table: table.to_owned(),
            chain: chain.to_owned(),
            legacy: false,
        }
    }

    fn shown(places: &[Place]) -> Vec<String> {
        places.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn chains_of_others_and_what_they_use_stay() {
        let chains = [
            ("nat PREROUTING", true),
            ("nat KUBE-SERVICES", false),
            ("nat KUBE-SVC-ABC", false),
            ("nat KUBE-MARK-MASQ", false),
            ("nat KUBE-POSTROUTING", false),
            ("nat CNI-HOSTPORT-SETMARK", false),
            ("filter KUBE-FIREWALL", false),
            ("filter KUBE-FORWARD", false),
            ("kube-proxy services", false),
            ("kube-proxy filter-input", true),
        ];
        let jumps = [
            ("nat PREROUTING", 7, "KUBE-SERVICES"),
            ("nat PREROUTING", 11, "KUBE-POSTROUTING"),
            ("nat KUBE-SERVICES", 8, "KUBE-SVC-ABC"),
            ("nat KUBE-SVC-ABC", 9, "KUBE-MARK-MASQ"),
            ("nat CNI-HOSTPORT-SETMARK", 10, "KUBE-MARK-MASQ"),
        ];
        let jump = |(from, handle, to): (&str, u64, &str)| Jump {
            from: place(from),
            handle,
            to: to.to_owned(),
        };
        let found = sorted(
            &chains.map(|(text, base)| (place(text), base)),
            &jumps.map(jump),
        );
        assert_eq!(shown(&found.tables), ["table ip kube-proxy"]);
        assert_eq!(
            shown(&found.chains),
            [
                "chain KUBE-SERVICES of table ip nat",
                "chain KUBE-SVC-ABC of table ip nat",
                "chain KUBE-FORWARD of table ip filter",
            ]
        );
        assert_eq!(found.jumps, [(place("nat PREROUTING"), 7)]);
        assert_eq!(
            shown(&found.shared),
            [
                "chain KUBE-MARK-MASQ of table ip nat",
                "chain KUBE-POSTROUTING of table ip nat",
            ]
        );
    }
}
