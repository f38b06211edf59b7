//! Objects of nf_tables from a dump (`linux/netfilter/nf_tables.h`), only the parts that are used.
//!
//! Nothing inside an object is read until its table is known to be ours: other tables may hold anything. Reading no more than
//! needed also keeps large sets fast.

use std::collections::BTreeSet;

use netlink_packet_netfilter::NetfilterProtoFamily;
use netlink_packet_netfilter::nftables::{InetHookNumber, SetElementFlags, SetFlags, TableFlags};

use super::super::netlink::attr::{
    Attributes, Malformed, address, attributes, be32_of, behind, find, text,
};
use super::atom::{NF_DROP, verdict_from};
use super::encode::HOOK_DEVICES;
use super::rule::{HookPoint, Value};
use super::rules::fingerprint_in;
use super::table_id::TableId;
use crate::linux::StrictChain;

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_NEW...`.
pub(super) const NEW_CHAIN: u16 = 0x0a03;
pub(super) const NEW_RULE: u16 = 0x0a06;
pub(super) const NEW_SET: u16 = 0x0a09;
pub(super) const NEW_ELEMENT: u16 = 0x0a0c;
/// Length of `struct nfgenmsg`.
pub(super) const HEADER: usize = 4;
/// `NFTA_*_TABLE`: the same in all objects.
pub(crate) const TABLE: u16 = 1;
/// `NFTA_TABLE_FLAGS`.
const TABLE_FLAGS: u16 = 2;
/// `NFTA_SET_*`.
pub(super) const SET_NAME: u16 = 2;
const SET_FLAGS: u16 = 3;
const SET_KEY_TYPE: u16 = 4;
const SET_DATA_TYPE: u16 = 6;
/// `NFTA_CHAIN_*`, `NFTA_HOOK_*`.
pub(crate) const CHAIN_NAME: u16 = 3;
pub(crate) const CHAIN_HOOK: u16 = 4;
const CHAIN_POLICY: u16 = 5;
pub(super) const CHAIN_USE: u16 = 6;
const CHAIN_TYPE: u16 = 7;
const HOOK_NUMBER: u16 = 1;
const HOOK_PRIORITY: u16 = 2;
/// `NFTA_RULE_*`.
pub(crate) const RULE_CHAIN: u16 = 2;
pub(crate) const RULE_EXPRESSIONS: u16 = 4;
pub(super) const RULE_USERDATA: u16 = 7;
/// `NFTA_EXPR_*`, `NFTA_COUNTER_*`.
const EXPR_NAME: u16 = 1;
const EXPR_DATA: u16 = 2;
const COUNTER_PACKETS: u16 = 2;
/// `NFTA_IMMEDIATE_DATA`.
const IMMEDIATE_DATA: u16 = 2;
/// `NFTA_MATCH_NAME` and `NFTA_TARGET_NAME`, in the rules of iptables-nft.
const XT_NAME: u16 = 1;
/// `NFTA_GEN_ID`.
pub(super) const GEN_ID: u16 = 1;
/// `NFTA_SET_ELEM_LIST_ELEMENTS`, `NFTA_SET_ELEM_*`.
pub(super) const LIST_ELEMENTS: u16 = 3;
pub(super) const ELEM_KEY: u16 = 1;
pub(super) const ELEM_DATA: u16 = 2;
pub(super) const ELEM_FLAGS: u16 = 3;
const ELEM_EXPR: u16 = 7;
pub(super) const ELEM_KEY_END: u16 = 10;
/// `NFTA_DATA_*`, `NFTA_VERDICT_*`.
pub(super) const DATA_VALUE: u16 = 1;
pub(super) const DATA_VERDICT: u16 = 2;
pub(crate) const VERDICT_CODE: u16 = 1;
pub(crate) const VERDICT_CHAIN: u16 = 2;

/// A base chain's hook, priority and type.
pub(super) type BaseHook = (InetHookNumber, i32, String);

/// A set's flags, key type and data type.
pub(super) type SetKind = (SetFlags, u32, Option<u32>);

/// An nftables set element from a netlink dump.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DumpedElement {
    pub(super) key: Vec<u8>,
    pub(super) key_end: Option<Vec<u8>>,
    /// The element's packet count, if it has a counter.
    pub(super) packets: Option<u64>,
    /// Whether the element marks the end of an interval.
    pub(super) end: bool,
    pub(super) value: Option<Value>,
}

/// An nftables chain from a netlink dump.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DumpedChain {
    pub(super) name: String,
    /// The hook, for a base chain.
    pub(super) hook: Option<BaseHook>,
    /// The interfaces to which the chain's hook is attached.
    pub(super) devices: BTreeSet<String>,
    /// The chain's reference count: its rules plus the jumps to it.
    pub(super) uses: Option<u32>,
    /// Whether the chain's policy is drop. ferrolb never sets that policy.
    pub(super) drops: bool,
}

/// The attributes of an nftables object after its header, if it is in `table`; otherwise `None`.
fn attributes_in_table(
    payload: &[u8],
    table: TableId,
) -> Result<Option<Attributes<'_>>, Malformed> {
    let name = find(behind(payload, HEADER)?, TABLE)?.and_then(text);
    let is_ours = payload.first() == Some(&table.family.into()) && name == Some(table.name);
    is_ours.then(|| object(payload)).transpose()
}

/// The attributes of an nfnetlink message.
pub(crate) fn object(payload: &[u8]) -> Result<Attributes<'_>, Malformed> {
    attributes(behind(payload, HEADER)?).checked()
}

/// Decodes the generation ID of the nftables ruleset.
pub(super) fn generation(payload: &[u8]) -> Result<Option<u32>, Malformed> {
    Ok(object(payload)?.be32(GEN_ID))
}

/// Whether a table is dormant, which detaches its chains from their hooks.
pub(super) fn is_dormant(payload: &[u8]) -> Result<bool, Malformed> {
    let flags = find(behind(payload, HEADER)?, TABLE_FLAGS)?.and_then(be32_of);
    Ok(TableFlags::from_bits_retain(flags.unwrap_or(0)).contains(TableFlags::Dormant))
}

/// Decodes a set's name and type. `None` if the set is not in `table`.
pub(super) fn set(payload: &[u8], table: TableId) -> Result<Option<(String, SetKind)>, Malformed> {
    let Some(block) = attributes_in_table(payload, table)? else {
        return Ok(None);
    };
    let flags = SetFlags::from_bits_retain(block.be32(SET_FLAGS).unwrap_or(0));
    let key = block.be32(SET_KEY_TYPE).unwrap_or(0);
    let kind = (flags, key, block.be32(SET_DATA_TYPE));
    Ok(block.text(SET_NAME).map(|name| (name.to_owned(), kind)))
}

/// Decodes a chain. `None` if the chain is not in `table`.
pub(super) fn chain(payload: &[u8], table: TableId) -> Result<Option<DumpedChain>, Malformed> {
    attributes_in_table(payload, table)?.map_or(Ok(None), |block| any_chain(&block))
}

fn any_chain(block: &Attributes<'_>) -> Result<Option<DumpedChain>, Malformed> {
    let hook = block.nested(CHAIN_HOOK).checked()?;
    let number = hook.be32(HOOK_NUMBER).map(InetHookNumber::from);
    let priority = hook.be32(HOOK_PRIORITY).unwrap_or(0).cast_signed();
    let type_name = block.text(CHAIN_TYPE).unwrap_or_default();
    let devices = hook.nested(HOOK_DEVICES).checked()?.flatten();
    let devices = devices.filter_map(|(_, name)| text(name));
    Ok(block.text(CHAIN_NAME).map(|name| DumpedChain {
        name: name.to_owned(),
        hook: number.map(|number| (number, priority, type_name.to_owned())),
        devices: devices.map(str::to_owned).collect(),
        uses: block.be32(CHAIN_USE),
        drops: block.be32(CHAIN_POLICY) == Some(NF_DROP),
    }))
}

/// A base chain that sees IP traffic at input, forward or output, its table's family, and whether its policy is drop.
type FilterChain = (StrictChain, NetfilterProtoFamily, bool);

/// Decodes an nftables chain. `None` unless it is an IP base chain at the input, forward or output hook.
pub(super) fn filter_chain(payload: &[u8]) -> Result<Option<FilterChain>, Malformed> {
    let number = NetfilterProtoFamily::from(payload.first().copied().unwrap_or_default());
    let family = match number {
        NetfilterProtoFamily::Inet => "inet",
        NetfilterProtoFamily::IPv4 => "ip",
        NetfilterProtoFamily::IPv6 => "ip6",
        _ => return Ok(None),
    };
    let block = object(payload)?;
    let Some(chain) = any_chain(&block)? else {
        return Ok(None);
    };
    let hook = match chain.hook {
        Some((InetHookNumber::LocalIn, ..)) => HookPoint::Input,
        Some((InetHookNumber::Forward, ..)) => HookPoint::Forward,
        Some((InetHookNumber::LocalOut, ..)) => HookPoint::Output,
        _ => return Ok(None),
    };
    let found = block.text(TABLE).map(|table| StrictChain {
        family,
        table: table.to_owned(),
        chain: chain.name,
        hook,
        legacy: false,
    });
    Ok(found.map(|found| (found, number, chain.drops)))
}

/// Whether a rule of any table drops or rejects every packet, as the last rule of firewalld's INPUT chain does.
pub(super) fn denies_all(payload: &[u8]) -> Result<bool, Malformed> {
    for (_, expression) in object(payload)?.nested(RULE_EXPRESSIONS).flatten() {
        let data = attributes(expression).nested(EXPR_DATA);
        let verdict = data.nested(IMMEDIATE_DATA).nested(DATA_VERDICT);
        match (attributes(expression).text(EXPR_NAME), data.text(XT_NAME)) {
            (Some("counter" | "log"), _) | (Some("match"), Some("comment")) => {}
            (Some("reject"), _) | (Some("target"), Some("REJECT")) => return Ok(true),
            (Some("immediate"), _) => return Ok(verdict.be32(VERDICT_CODE) == Some(NF_DROP)),
            _ => break,
        }
    }
    Ok(false)
}

/// An nftables rule from a netlink dump.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DumpedRule {
    pub(super) chain: String,
    /// The fingerprint in the rule's user data, if ferrolb wrote the rule.
    pub(super) fingerprint: Option<u64>,
    /// The rule's packet count, if it has a counter.
    pub(super) packets: Option<u64>,
}

/// Decodes a rule. `None` if the rule is not in `table`.
pub(super) fn rule(payload: &[u8], table: TableId) -> Result<Option<DumpedRule>, Malformed> {
    let Some(block) = attributes_in_table(payload, table)? else {
        return Ok(None);
    };
    let mut packets = None;
    for expression in block.nested(RULE_EXPRESSIONS) {
        packets = packets.or(counted(expression?.1)?);
    }
    Ok(block.text(RULE_CHAIN).map(|chain| DumpedRule {
        chain: chain.to_owned(),
        fingerprint: block.get(RULE_USERDATA).and_then(fingerprint_in),
        packets,
    }))
}

/// The packets that an expression has counted, if it is a counter.
fn counted(expression: &[u8]) -> Result<Option<u64>, Malformed> {
    let expression = attributes(expression).checked()?;
    if expression.text(EXPR_NAME) != Some("counter") {
        return Ok(None);
    }
    let counter = expression.nested(EXPR_DATA).checked()?;
    Ok(counter.be64(COUNTER_PACKETS))
}

/// Decodes the set elements in one message of a dump. `chains` lists the chain names that verdicts may have.
pub(super) fn element_list(
    payload: &[u8],
    table: TableId,
    chains: &[&'static str],
) -> Result<Vec<DumpedElement>, Malformed> {
    let mut out = Vec::new();
    let Some(block) = attributes_in_table(payload, table)? else {
        return Ok(out);
    };
    for element in block.nested(LIST_ELEMENTS) {
        out.push(dumped_element(element?.1, chains)?);
    }
    Ok(out)
}

pub(super) fn dumped_element(
    bytes: &[u8],
    chains: &[&'static str],
) -> Result<DumpedElement, Malformed> {
    let mut out = DumpedElement::default();
    for attribute in attributes(bytes) {
        let (kind, value) = attribute?;
        match kind {
            ELEM_KEY => out.key = find(value, DATA_VALUE)?.unwrap_or_default().to_vec(),
            ELEM_KEY_END => out.key_end = find(value, DATA_VALUE)?.map(<[u8]>::to_vec),
            ELEM_FLAGS => {
                let flags = SetElementFlags::from_bits_retain(be32_of(value).unwrap_or(0));
                out.end = flags.contains(SetElementFlags::IntervalEnd);
            }
            ELEM_EXPR => out.packets = counted(value)?,
            ELEM_DATA => {
                for inner in attributes(value) {
                    let (kind, value) = inner?;
                    match kind {
                        DATA_VALUE => out.value = data(value),
                        DATA_VERDICT => out.value = verdict(value, chains)?,
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    Ok(out)
}

fn data(bytes: &[u8]) -> Option<Value> {
    Some(match *bytes {
        [ttl] => Value::Ttl(ttl),
        [a, b, c, d] => Value::Mark(u32::from_ne_bytes([a, b, c, d])),
        [a, b, c, d, e, f] => Value::Mac([a, b, c, d, e, f]),
        _ if bytes.len() == 16 => Value::Endpoint(address(bytes)?, 0),
        [ref addr @ .., high, low, _, _] => {
            Value::Endpoint(address(addr)?, u16::from_be_bytes([high, low]))
        }
        _ => return None,
    })
}

fn verdict(bytes: &[u8], chains: &[&'static str]) -> Result<Option<Value>, Malformed> {
    let block = attributes(bytes).checked()?;
    let (code, chain) = (block.be32(VERDICT_CODE), block.text(VERDICT_CHAIN));
    let chain = chain.and_then(|name| chains.iter().copied().find(|c| *c == name));
    let verdict = code.and_then(|code| verdict_from(code, chain));
    Ok(verdict.map(Value::Verdict))
}
