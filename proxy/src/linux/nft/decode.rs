//! Objects of nf_tables from a dump (`linux/netfilter/nf_tables.h`), only the parts that are used.
//!
//! Nothing inside an object is read until its table is known to be ours: other tables may hold anything. Reading no more than
//! needed also keeps large sets fast.

use std::collections::BTreeSet;

use netlink_packet_netfilter::NetfilterProtoFamily;
use netlink_packet_netfilter::nftables::{InetHookNumber, SetElementFlags, SetFlags, TableFlags};

use super::super::netlink::attr::{Malformed, address, attributes, be32_of, behind, find, text};
use super::atom::{NF_DROP, verdict_from};
use super::encode::HOOK_DEVICES;
use super::rule::{HookPoint, Value};
use super::rules::fingerprint_in;
use crate::linux::StrictChain;

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_NEW...`.
pub(super) const NEW_CHAIN: u16 = 0x0a03;
pub(super) const NEW_RULE: u16 = 0x0a06;
pub(super) const NEW_SET: u16 = 0x0a09;
pub(super) const NEW_ELEMENT: u16 = 0x0a0c;
/// Length of `struct nfgenmsg`.
pub(super) const HEADER: usize = 4;
/// `NFTA_*_TABLE`: the same in all objects.
pub(super) const TABLE: u16 = 1;
/// `NFTA_TABLE_FLAGS`.
const TABLE_FLAGS: u16 = 2;
/// `NFTA_SET_*`.
pub(super) const SET_NAME: u16 = 2;
const SET_FLAGS: u16 = 3;
const SET_KEY_TYPE: u16 = 4;
const SET_DATA_TYPE: u16 = 6;
/// `NFTA_CHAIN_*`, `NFTA_HOOK_*`.
pub(super) const CHAIN_NAME: u16 = 3;
const CHAIN_HOOK: u16 = 4;
const CHAIN_POLICY: u16 = 5;
pub(super) const CHAIN_USE: u16 = 6;
const CHAIN_TYPE: u16 = 7;
const HOOK_NUMBER: u16 = 1;
const HOOK_PRIORITY: u16 = 2;
/// `NFTA_RULE_*`.
pub(super) const RULE_CHAIN: u16 = 2;
const RULE_EXPRESSIONS: u16 = 4;
pub(super) const RULE_USERDATA: u16 = 7;
/// `NFTA_EXPR_*`, `NFTA_COUNTER_*`.
const EXPR_NAME: u16 = 1;
const EXPR_DATA: u16 = 2;
const COUNTER_PACKETS: u16 = 2;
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
const VERDICT_CODE: u16 = 1;
const VERDICT_CHAIN: u16 = 2;

/// A base chain's hook, priority and type.
pub(super) type BaseHook = (InetHookNumber, i32, String);

/// A set's flags, key type and data type.
pub(super) type SetKind = (SetFlags, u32, Option<u32>);

/// An element from a dump.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DumpedElement {
    pub(super) key: Vec<u8>,
    pub(super) key_end: Option<Vec<u8>>,
    /// What its counter says, if it has one.
    pub(super) packets: Option<u64>,
    /// Whether it is the end of an interval.
    pub(super) end: bool,
    pub(super) value: Option<Value>,
}

/// A chain in the kernel.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DumpedChain {
    pub(super) name: String,
    /// The hook, for a base chain.
    pub(super) hook: Option<BaseHook>,
    /// The interfaces of that hook.
    pub(super) devices: BTreeSet<String>,
    /// How many references it has.
    pub(super) uses: Option<u32>,
    /// Its policy is to drop. None of ours has that.
    pub(super) drops: bool,
}

/// The attributes of an object after its header, if it is in our table; otherwise `None`.
fn ours<'a>(payload: &'a [u8], table: &str) -> Result<Option<&'a [u8]>, Malformed> {
    let families = match table {
        crate::hand_back::rules::TABLE => [NetfilterProtoFamily::IPv4, NetfilterProtoFamily::IPv6],
        _ => [NetfilterProtoFamily::Inet, NetfilterProtoFamily::NetDev],
    };
    let block = behind(payload, HEADER)?;
    let name = find(block, TABLE)?.and_then(text);
    Ok((payload
        .first()
        .is_some_and(|family| families.map(u8::from).contains(family))
        && name == Some(table))
    .then_some(block))
}

fn owned(value: &[u8]) -> Option<String> {
    text(value).map(str::to_owned)
}

/// The generation of the ruleset.
pub(super) fn generation(payload: &[u8]) -> Result<Option<u32>, Malformed> {
    let mut id = None;
    for attribute in attributes(behind(payload, HEADER)?) {
        let (kind, value) = attribute?;
        if kind == GEN_ID {
            id = be32_of(value);
        }
    }
    Ok(id)
}

/// Whether a table has been taken off its hooks.
pub(super) fn is_dormant(payload: &[u8]) -> Result<bool, Malformed> {
    let flags = find(behind(payload, HEADER)?, TABLE_FLAGS)?.and_then(be32_of);
    Ok(TableFlags::from_bits_retain(flags.unwrap_or(0)).contains(TableFlags::Dormant))
}

/// A set of `table`.
pub(super) fn set(payload: &[u8], table: &str) -> Result<Option<(String, SetKind)>, Malformed> {
    let Some(block) = ours(payload, table)? else {
        return Ok(None);
    };
    let (mut name, mut flags, mut key, mut data) = (None, SetFlags::empty(), 0, None);
    for attribute in attributes(block) {
        let (kind, value) = attribute?;
        match kind {
            SET_NAME => name = owned(value),
            SET_FLAGS => flags = SetFlags::from_bits_retain(be32_of(value).unwrap_or(0)),
            SET_KEY_TYPE => key = be32_of(value).unwrap_or(0),
            SET_DATA_TYPE => data = be32_of(value),
            _ => {}
        }
    }
    Ok(name.map(|n| (n, (flags, key, data))))
}

/// A chain of `table`.
pub(super) fn chain(payload: &[u8], table: &str) -> Result<Option<DumpedChain>, Malformed> {
    let Some(block) = ours(payload, table)? else {
        return Ok(None);
    };
    let (mut name, mut number, mut priority, mut uses) = (None, None, 0, None);
    let (mut type_name, mut drops, mut devices) = (String::new(), false, BTreeSet::new());
    for attribute in attributes(block) {
        let (kind, value) = attribute?;
        match kind {
            CHAIN_NAME => name = owned(value),
            CHAIN_TYPE => type_name = owned(value).unwrap_or_default(),
            CHAIN_USE => uses = be32_of(value),
            CHAIN_POLICY => drops = be32_of(value) == Some(NF_DROP),
            CHAIN_HOOK => {
                for inner in attributes(value) {
                    let (kind, value) = inner?;
                    match kind {
                        HOOK_NUMBER => number = be32_of(value).map(InetHookNumber::from),
                        HOOK_PRIORITY => priority = be32_of(value).unwrap_or(0).cast_signed(),
                        HOOK_DEVICES => {
                            for device in attributes(value) {
                                devices.extend(owned(device?.1));
                            }
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    Ok(name.map(|name| DumpedChain {
        name,
        hook: number.map(|n| (n, priority, type_name)),
        devices,
        uses,
        drops,
    }))
}

/// A base chain of any table that drops what none of its rules accepts, if it filters what IPVS handles.
pub(super) fn strict_chain(payload: &[u8]) -> Result<Option<StrictChain>, Malformed> {
    let family = match payload.first().copied().map(NetfilterProtoFamily::from) {
        Some(NetfilterProtoFamily::Inet) => "inet",
        Some(NetfilterProtoFamily::IPv4) => "ip",
        Some(NetfilterProtoFamily::IPv6) => "ip6",
        _ => return Ok(None),
    };
    let (mut table, mut chain, mut hook, mut drops) = (None, None, None, false);
    for attribute in attributes(behind(payload, HEADER)?) {
        let (kind, value) = attribute?;
        match kind {
            TABLE => table = owned(value),
            CHAIN_NAME => chain = owned(value),
            CHAIN_POLICY => drops = be32_of(value) == Some(NF_DROP),
            CHAIN_HOOK => {
                for inner in attributes(value) {
                    let (kind, value) = inner?;
                    if kind == HOOK_NUMBER {
                        hook = match be32_of(value).map(InetHookNumber::from) {
                            Some(InetHookNumber::LocalIn) => Some(HookPoint::Input),
                            Some(InetHookNumber::Forward) => Some(HookPoint::Forward),
                            Some(InetHookNumber::LocalOut) => Some(HookPoint::Output),
                            _ => None,
                        };
                    }
                }
            }
            _ => {}
        }
    }
    Ok(match (table, chain, hook) {
        (Some(table), Some(chain), Some(hook)) if drops => Some(StrictChain {
            family,
            table,
            chain,
            hook,
            legacy: false,
        }),
        _ => None,
    })
}

/// A rule in the kernel.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DumpedRule {
    pub(super) chain: String,
    /// If it is one of ours.
    pub(super) fingerprint: Option<u64>,
    /// What its counter says, if it has one.
    pub(super) packets: Option<u64>,
}

/// A rule of `table`.
pub(super) fn rule(payload: &[u8], table: &str) -> Result<Option<DumpedRule>, Malformed> {
    let Some(block) = ours(payload, table)? else {
        return Ok(None);
    };
    let (mut chain, mut fingerprint, mut packets) = (None, None, None);
    for attribute in attributes(block) {
        let (kind, value) = attribute?;
        match kind {
            RULE_CHAIN => chain = owned(value),
            RULE_USERDATA => fingerprint = fingerprint_in(value),
            RULE_EXPRESSIONS => {
                for expression in attributes(value) {
                    packets = packets.or(counted(expression?.1)?);
                }
            }
            _ => {}
        }
    }
    Ok(chain.map(|chain| DumpedRule {
        chain,
        fingerprint,
        packets,
    }))
}

/// The packets that an expression has counted, if it is a counter.
fn counted(expression: &[u8]) -> Result<Option<u64>, Malformed> {
    let mut counter = false;
    for attribute in attributes(expression) {
        let (kind, value) = attribute?;
        match kind {
            EXPR_NAME => counter = text(value) == Some("counter"),
            EXPR_DATA if counter => {
                let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
                return Ok(find(value, COUNTER_PACKETS)?.and_then(number));
            }
            _ => {}
        }
    }
    Ok(None)
}

/// The elements in one message of a dump. `chains` lists the chain names that verdicts may have.
pub(super) fn element_list(
    payload: &[u8],
    table: &str,
    chains: &[&'static str],
) -> Result<Vec<DumpedElement>, Malformed> {
    let mut out = Vec::new();
    let Some(block) = ours(payload, table)? else {
        return Ok(out);
    };
    for attribute in attributes(block) {
        let (kind, value) = attribute?;
        if kind == LIST_ELEMENTS {
            for element in attributes(value) {
                out.push(dumped_element(element?.1, chains)?);
            }
        }
    }
    Ok(out)
}

fn dumped_element(bytes: &[u8], chains: &[&'static str]) -> Result<DumpedElement, Malformed> {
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
    let (mut code, mut chain) = (None, None);
    for attribute in attributes(bytes) {
        let (kind, value) = attribute?;
        match kind {
            VERDICT_CODE => code = be32_of(value),
            VERDICT_CHAIN => chain = text(value),
            _ => {}
        }
    }
    let chain = chain.and_then(|name| chains.iter().copied().find(|c| *c == name));
    let verdict = code.and_then(|code| verdict_from(code, chain));
    Ok(verdict.map(Value::Verdict))
}
