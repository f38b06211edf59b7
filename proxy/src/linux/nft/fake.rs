//! A fake nf_tables with one table for tests, at the level of nfnetlink messages. A dump returns what each object was created
//! from.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::{BTreeMap, BTreeSet};

use nix::errno::Errno;

use super::super::netlink::attr::{attributes, behind, text};
use super::super::netlink::faulty::{Message, Peer, Response, nla};
use super::decode::{
    CHAIN_NAME, CHAIN_USE, ELEM_DATA, ELEM_FLAGS, ELEM_KEY, GEN_ID, HEADER, LIST_ELEMENTS,
    NEW_CHAIN, NEW_ELEMENT, NEW_RULE, NEW_SET, RULE_CHAIN, RULE_USERDATA, SET_NAME, TABLE,
    dumped_element, object,
};
use super::element::elements;
use super::rule::{Element, SetDef};

/// `NFNL_MSG_BATCH_BEGIN`, `NFNL_MSG_BATCH_END`.
const BEGIN: u16 = 16;
const END: u16 = 17;
const SUBSYSTEM: u16 = 0x0a00;

/// Elements by key and end flag: the value, and the whole element.
type Elements = BTreeMap<(Vec<u8>, Vec<u8>), (Option<Vec<u8>>, Vec<u8>)>;

/// An in-memory nf_tables with a single table.
#[derive(Debug, Default, Clone)]
pub(crate) struct FakeTables {
    table: Option<Vec<u8>>,
    sets: BTreeMap<String, Vec<u8>>,
    chains: BTreeMap<String, Vec<u8>>,
    rules: Vec<(String, Vec<u8>)>,
    elements: BTreeMap<String, Elements>,
    generation: u32,
    /// The number of upcoming dumps of large sets that a simulated hash table resize corrupts.
    resizes: usize,
}

impl Peer for FakeTables {
    fn answer(&mut self, messages: &[Message]) -> Vec<Response> {
        if messages[0].kind != BEGIN {
            return messages.iter().map(|m| self.one(m)).collect();
        }
        let before = self.clone();
        let said: Vec<Response> = messages.iter().map(|m| self.one(m)).collect();
        if said.iter().any(Result::is_err) {
            *self = before;
        } else {
            self.generation += 1;
        }
        said
    }
}

fn field(block: &[u8], wanted: u16) -> Option<Vec<u8>> {
    let found = attributes(block).map(Result::unwrap);
    found
        .into_iter()
        .find(|(k, _)| *k == wanted)
        .map(|(_, v)| v.to_vec())
}

impl FakeTables {
    pub(crate) fn elements(&self, set: &SetDef, chains: &[&'static str]) -> BTreeSet<Element> {
        let raws = self.lists(set.name).into_iter().flat_map(|(_, payload)| {
            let list = object(&payload).unwrap().nested(LIST_ELEMENTS);
            Vec::from_iter(list.map(|element| dumped_element(element.unwrap().1, chains).unwrap()))
        });
        elements(set, raws.collect())
    }

    /// Simulates a hash table resize: the next `dumps` set dumps repeat their first message instead of sending their last.
    pub(crate) fn resize_during(&mut self, dumps: usize) {
        self.resizes = dumps;
    }

    /// Replaces the table with an earlier copy, as `nft -f` does: the rules lose their user data.
    pub(crate) fn reload(&mut self, saved: &Self) {
        *self = Self {
            generation: self.generation + 1,
            ..saved.clone()
        };
        for (_, payload) in &mut self.rules {
            let (header, block) = payload.split_at(HEADER);
            let kept = attributes(block)
                .map(Result::unwrap)
                .filter(|(kind, _)| *kind != RULE_USERDATA);
            *payload = header
                .iter()
                .copied()
                .chain(kept.flat_map(|(kind, value)| nla(kind, value)))
                .collect();
        }
    }

    /// The number of rules in the table.
    pub(crate) fn rules(&self) -> usize {
        self.rules.len()
    }

    fn lists(&self, set: &str) -> Vec<(u16, Vec<u8>)> {
        let all: Vec<_> = self.elements[set].values().map(|(_, raw)| raw).collect();
        let list = |elements: &[&Vec<u8>]| {
            let elements = elements
                .iter()
                .flat_map(|raw| nla(1, raw))
                .collect::<Vec<_>>();
            let parts = [
                nla(TABLE, self.table.as_ref().unwrap()),
                nla(SET_NAME, set.as_bytes()),
            ];
            let block = [parts.concat(), nla(LIST_ELEMENTS, &elements)].concat();
            (
                NEW_ELEMENT,
                [self.sets[set][..HEADER].to_vec(), block].concat(),
            )
        };
        all.chunks(2).map(list).collect()
    }

    fn one(&mut self, message: &Message) -> Response {
        if matches!(message.kind, BEGIN | END) {
            return Ok(Vec::new());
        }
        let block = behind(&message.payload, HEADER).unwrap();
        let name = |kind| field(block, kind).map(|n| text(&n).unwrap().to_owned());
        let done = || Ok(Vec::new());
        match message.kind - SUBSYSTEM {
            // Tables.
            0 => self.table = field(block, TABLE),
            1 => {
                let name = nla(TABLE, self.table.as_ref().ok_or(Errno::ENOENT)?);
                return Ok(vec![(SUBSYSTEM, [vec![1, 0, 0, 0], name].concat())]);
            }
            2 => {
                self.table.as_ref().ok_or(Errno::ENOENT)?;
                let generation = self.generation;
                *self = Self {
                    generation,
                    ..Self::default()
                };
            }
            // Chains.
            3 => {
                let name = name(CHAIN_NAME).unwrap();
                self.chains.entry(name).or_insert(message.payload.clone());
            }
            4 => {
                let one = name(CHAIN_NAME);
                let all = self.chains.iter();
                let wanted = all.filter(|(n, _)| one.as_ref().is_none_or(|one| one == *n));
                let show = |(name, payload): (&String, &Vec<u8>)| {
                    let rules = self.rules.iter().filter(|(c, _)| c == name).count() as u32;
                    let uses = nla(CHAIN_USE, &rules.to_be_bytes());
                    (NEW_CHAIN, [payload.clone(), uses].concat())
                };
                let found: Vec<_> = wanted.map(show).collect();
                let missing = found.is_empty() && !message.is_dump();
                return if missing {
                    Err(Errno::ENOENT)
                } else {
                    Ok(found)
                };
            }
            5 => {
                let gone = self.chains.remove(&name(CHAIN_NAME).unwrap());
                gone.ok_or(Errno::ENOENT)?;
            }
            // Rules.
            6 => {
                let chain = name(RULE_CHAIN).unwrap();
                self.chains.get(&chain).ok_or(Errno::ENOENT)?;
                self.rules.push((chain, message.payload.clone()));
            }
            7 => {
                let all = self.rules.iter();
                return Ok(all
                    .map(|(_, payload)| (NEW_RULE, payload.clone()))
                    .collect());
            }
            8 => {
                let chain = name(RULE_CHAIN).unwrap();
                self.rules.retain(|(c, _)| *c != chain);
            }
            // Sets. Anonymous sets of rules are not kept.
            9 => {
                let name = name(SET_NAME).unwrap();
                if !name.starts_with("__") {
                    self.elements.entry(name.clone()).or_default();
                    self.sets.entry(name).or_insert(message.payload.clone());
                }
            }
            10 => {
                let all = self.sets.values();
                return Ok(all.map(|payload| (NEW_SET, payload.clone())).collect());
            }
            11 => {
                let name = name(SET_NAME).unwrap();
                self.sets.remove(&name).ok_or(Errno::ENOENT)?;
                self.elements.remove(&name);
            }
            // Elements.
            kind @ (12 | 14) => {
                let set = name(SET_NAME).unwrap();
                if set.starts_with("__") {
                    return done();
                }
                let elements = self.elements.get_mut(&set).ok_or(Errno::ENOENT)?;
                let list = field(block, LIST_ELEMENTS).unwrap();
                for element in attributes(&list) {
                    let (_, raw) = element.unwrap();
                    let end = field(raw, ELEM_FLAGS).unwrap_or_default();
                    let key = (field(raw, ELEM_KEY).unwrap(), end);
                    let value = field(raw, ELEM_DATA);
                    match elements.get(&key) {
                        None if kind == 14 => return Err(Errno::ENOENT),
                        Some((old, _)) if kind == 12 && *old != value => return Err(Errno::EEXIST),
                        Some(_) if kind == 14 => {
                            elements.remove(&key);
                        }
                        _ => {
                            elements.insert(key, (value, raw.to_vec()));
                        }
                    }
                }
            }
            13 => {
                let set = name(SET_NAME).unwrap();
                self.sets.get(&set).ok_or(Errno::ENOENT)?;
                let mut lists = self.lists(&set);
                if let ([first, .., last], 1..) = (&mut lists[..], self.resizes) {
                    last.clone_from(first);
                    self.resizes -= 1;
                }
                return Ok(lists);
            }
            16 => {
                let id = nla(GEN_ID, &self.generation.to_be_bytes());
                return Ok(vec![(SUBSYSTEM + 15, [vec![0; HEADER], id].concat())]);
            }
            other => panic!("message {other}"),
        }
        done()
    }
}
