//! Encodes and decodes elements of sets and maps.
//!
//! A set with a single interval field is a tree of bounds. One element opens a range, and another one with the flag "interval
//! end" closes it just after its last address. A set with several fields holds the first and the last key of each element
//! instead.
//!
//! One address becomes [`Key::Addr`] and several become [`Key::Range`], however they were written. Elements are read back in this
//! form.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::proxy_config::InterfaceName;
use ferrolb_api::view::Protocol;
use netlink_packet_core::NLM_F_CREATE;
use netlink_packet_netfilter::nftables::{
    NfTablesMessage, SetElementFlags, SetElementList, SetElementMessage,
};
use smallvec::SmallVec;

use super::super::netlink::Block;
use super::super::netlink::attr::address;
use super::atom::verdict_attributes;
use super::decode::{
    DATA_VALUE, DATA_VERDICT, DumpedElement, ELEM_DATA, ELEM_FLAGS, ELEM_KEY, ELEM_KEY_END,
    LIST_ELEMENTS,
};
use super::encode::{Message, key_type};
use super::rule::{Data, Element, ElementKey, Family, Field, Key, SetDef, Value};
use super::table_id::TableId;

/// `NFTA_LIST_ELEM`.
const LIST_ELEM: u16 = 1;

/// An encoded set element key.
type Bytes = SmallVec<[u8; 64]>;

/// Appends the netlink list entries that add or delete an element. A range in a single-field interval set takes two entries. `None` if the
/// element does not match the set's type.
pub(super) fn entries(list: &mut Block, set: &SetDef, element: &Element, add: bool) -> Option<()> {
    let (first, last) = bounds(set.key, &element.key)?;
    if first != last && !set.interval {
        return None;
    }
    let value = match (set.data, element.value) {
        _ if !add => None,
        (Some(Data::Verdict), Some(Value::Verdict(_)))
        | (Some(Data::Mark | Data::Class | Data::InterfaceIndex), Some(Value::Mark(_)))
        | (Some(Data::Mac), Some(Value::Mac(_)))
        | (Some(Data::Ttl), Some(Value::Ttl(_)))
        | (None, None) => element.value,
        (Some(Data::Endpoint(f)), Some(Value::Endpoint(addr, _))) if Family::of(addr) == f => {
            element.value
        }
        _ => return None,
    };
    let data = |entry: &mut Block, kind, bytes: &[u8]| {
        entry.nest(kind, |data| data.put(DATA_VALUE, bytes));
    };
    list.nest(LIST_ELEM, |entry| {
        data(entry, ELEM_KEY, &first);
        if set.interval && set.key.len() > 1 {
            data(entry, ELEM_KEY_END, &last);
        }
        match value {
            Some(Value::Verdict(verdict)) => entry.nest(ELEM_DATA, |data| {
                data.nest(DATA_VERDICT, |out| out.add(&verdict_attributes(verdict)));
            }),
            Some(Value::Mark(mark)) => data(entry, ELEM_DATA, &mark.to_ne_bytes()),
            Some(Value::Mac(mac)) => data(entry, ELEM_DATA, &mac),
            Some(Value::Ttl(ttl)) => data(entry, ELEM_DATA, &[ttl]),
            Some(Value::Endpoint(addr, _)) if set.next_hops().is_some() => {
                data(entry, ELEM_DATA, &octets(addr))
            }
            Some(Value::Endpoint(addr, port)) => {
                let parts: [&[u8]; 3] = [&octets(addr), &port.to_be_bytes(), &[0; 2]];
                data(entry, ELEM_DATA, &parts.concat());
            }
            None => {}
        }
    });
    // A range that extends to the highest address has no end element.
    if set.interval
        && set.key.len() == 1
        && let Some(end) = plus_or_minus_one(&last, u8::overflowing_add)
    {
        list.nest(LIST_ELEM, |entry| {
            entry.put(
                ELEM_FLAGS,
                &SetElementFlags::IntervalEnd.bits().to_be_bytes(),
            );
            data(entry, ELEM_KEY, &end);
        });
    }
    Some(())
}

/// The message that adds the encoded elements to `set` if `add`, and deletes them otherwise.
pub(super) fn message(table: TableId, set: &SetDef, entries: Block, add: bool) -> Message {
    let message = list(table, set, entries);
    if add {
        table.message(NLM_F_CREATE, NfTablesMessage::NewSetElement(message))
    } else {
        table.message(0, NfTablesMessage::DeleteSetElement(message))
    }
}

/// Builds the body of a set element message from encoded entries.
pub(super) fn list(table: TableId, set: &SetDef, entries: Block) -> SetElementMessage {
    SetElementMessage {
        attributes: vec![
            SetElementList::Table(table.name.to_owned()),
            SetElementList::Set(set.name.to_owned()),
            SetElementList::Other(entries.nested(LIST_ELEMENTS)),
        ],
    }
}

/// Encodes the first and last key of a set element's range. `None` if `key` does not match `fields`.
fn bounds(fields: &[Field], key: &ElementKey) -> Option<(Bytes, Bytes)> {
    if fields.len() != key.parts().count() {
        return None;
    }
    let (mut first, mut last) = (Bytes::new(), Bytes::new());
    for (field, part) in fields.iter().zip(key.parts()) {
        match (field, part) {
            (Field::Addr(f), Key::Addr(a)) if Family::of(a) == *f => {
                first.extend(octets(a));
                last.extend(octets(a));
            }
            (Field::Addr(f), Key::Range(a, b))
                if Family::of(a) == *f && Family::of(b) == *f && a <= b =>
            {
                first.extend(octets(a));
                last.extend(octets(b));
            }
            (Field::Proto, Key::Proto(p)) => {
                first.push(p.number());
                last.push(p.number());
            }
            (Field::Port, Key::Port(p)) => {
                first.extend(p.to_be_bytes());
                last.extend(p.to_be_bytes());
            }
            (
                Field::Mark | Field::Class | Field::Slot | Field::InterfaceIndex,
                Key::Number(number),
            ) => {
                first.extend(number.to_ne_bytes());
                last.extend(number.to_ne_bytes());
            }
            (Field::Mac, Key::Mac(mac)) => {
                first.extend(mac);
                last.extend(mac);
            }
            (Field::Ttl, Key::Ttl(ttl)) => {
                first.push(ttl);
                last.push(ttl);
            }
            (Field::Interface, Key::Interface(name)) => {
                first.extend(name.bytes());
                last.extend(name.bytes());
            }
            (Field::Interface, Key::Interfaces(prefix)) => {
                first.extend(prefix.bytes());
                last.extend(filled(prefix));
            }
            _ => return None,
        }
        if fields.len() > 1 {
            first.resize(first.len().next_multiple_of(4), 0);
            last.resize(last.len().next_multiple_of(4), 0);
        }
    }
    Some((first, last))
}

/// The highest interface name with this prefix: the prefix padded with 0xff.
fn filled(prefix: InterfaceName) -> [u8; InterfaceName::SIZE] {
    prefix.bytes().map(|b| if b == 0 { u8::MAX } else { b })
}

fn octets(addr: IpAddr) -> SmallVec<[u8; 16]> {
    match addr {
        IpAddr::V4(a) => SmallVec::from_slice(&a.octets()),
        IpAddr::V6(a) => a.octets().into(),
    }
}

/// A big-endian number plus or minus one, with the same length. `None` if it overflows.
fn plus_or_minus_one(bytes: &[u8], operation: fn(u8, u8) -> (u8, bool)) -> Option<Vec<u8>> {
    let mut next = bytes.to_vec();
    for byte in next.iter_mut().rev() {
        let (sum, carry) = operation(*byte, 1);
        *byte = sum;
        if !carry {
            return Some(next);
        }
    }
    None
}

/// The elements of a set from a dump. Anything that cannot be ours (a protocol that no Service has) is omitted.
pub(super) fn elements(set: &SetDef, mut dumped: Vec<DumpedElement>) -> BTreeSet<Element> {
    if !(set.interval && set.key.len() == 1) {
        return dumped
            .into_iter()
            .filter_map(|r| {
                let last = r.key_end.as_deref().unwrap_or(&r.key);
                Some(Element {
                    key: key(set.key, &r.key, last)?,
                    value: match r.value {
                        // A map value of four bytes is decoded as a mark, because dumps carry no types. In a next-hop
                        // map it is an IPv4 address.
                        Some(Value::Mark(raw)) if set.next_hops().is_some() => {
                            Some(Value::Endpoint(raw.to_ne_bytes().into(), 0))
                        }
                        value => value,
                    },
                })
            })
            .collect();
    }
    // At the same key, an interval's end sorts before a start.
    dumped.sort_by(|a, b| a.key.cmp(&b.key).then(b.end.cmp(&a.end)));
    let mut out = BTreeSet::new();
    let mut open: Option<DumpedElement> = None;
    for r in dumped {
        if !r.end {
            open = Some(r);
            continue;
        }
        if let (Some(first), Some(last)) =
            (open.take(), plus_or_minus_one(&r.key, u8::overflowing_sub))
        {
            out.extend(key(set.key, &first.key, &last).map(|key| Element {
                key,
                value: first.value,
            }));
        }
    }
    if let Some(first) = open {
        let last = vec![0xff; first.key.len()];
        out.extend(key(set.key, &first.key, &last).map(|key| Element {
            key,
            value: first.value,
        }));
    }
    out
}

pub(super) fn key(fields: &[Field], first: &[u8], last: &[u8]) -> Option<ElementKey> {
    let mut at = 0;
    fields
        .iter()
        .map(|field| {
            let len = key_type(&[*field]).1 as usize;
            let (a, b) = (first.get(at..at + len)?, last.get(at..at + len)?);
            at = (at + len).next_multiple_of(4);
            match field {
                Field::Addr(_) if a == b => address(a).map(Key::Addr),
                Field::Addr(_) => Some(Key::Range(address(a)?, address(b)?)),
                Field::Proto => [Protocol::Tcp, Protocol::Udp, Protocol::Sctp]
                    .into_iter()
                    .find(|p| [p.number()] == *a)
                    .map(Key::Proto),
                Field::Port => Some(Key::Port(u16::from_be_bytes(a.try_into().ok()?))),
                Field::Mark | Field::Class | Field::Slot | Field::InterfaceIndex => {
                    Some(Key::Number(u32::from_ne_bytes(a.try_into().ok()?)))
                }
                Field::Mac => a.try_into().ok().map(Key::Mac),
                Field::Ttl => a.first().copied().map(Key::Ttl),
                Field::Interface if a == b => InterfaceName::from_bytes(a).map(Key::Interface),
                Field::Interface => {
                    let prefix = InterfaceName::from_bytes(a).filter(|p| filled(*p) == b);
                    prefix.map(Key::Interfaces)
                }
            }
        })
        .collect()
}
