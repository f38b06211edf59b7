//! Simulates the nftables rules for one packet.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::proxy_config::InterfaceName;
use ferrolb_api::view::Protocol;

use crate::datapath::kernel::Observed;
use crate::linux::nft::rule::{
    Family, Hook, HookPoint, Key, Selector, Statement, Table, Value, Verdict, ct,
};

/// A packet's layer 4 protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Payload {
    /// A transport protocol with ports.
    Ports(Protocol),
    /// ICMP or ICMPv6 with this type.
    Icmp(u8),
}

impl Payload {
    /// The transport protocol, if it has ports.
    pub fn protocol(self) -> Option<Protocol> {
        match self {
            Self::Ports(protocol) => Some(protocol),
            Self::Icmp(_) => None,
        }
    }
}

/// The packet fields and metadata that rules can read or set.
#[derive(Debug, Clone)]
pub(super) struct View {
    pub(super) src: IpAddr,
    pub(super) dst: IpAddr,
    pub(super) dport: u16,
    pub(super) payload: Payload,
    /// Destination of the flow's first packet.
    pub(super) original: (IpAddr, u16),
    pub(super) new: bool,
    pub(super) source_is_local: bool,
    /// The input interface, or `None` for a packet from the node itself.
    pub(super) input: Option<InterfaceName>,
    pub(super) output: Option<&'static str>,
    pub(super) mark: u32,
    pub(super) ct_mark: u32,
    pub(super) priority: u32,
}

/// The elements that rules have added, by set and key: the value, and the second in which it expires.
pub(super) type Learned = BTreeMap<(&'static str, Vec<Key>), (Value, u32)>;

/// The result of a base chain, or of all chains of a hook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Accept,
    Drop,
    Reset,
    Unreachable,
    Masquerade,
    Kept,
}

enum RuleOutcome {
    Next,
    Return,
    End(End),
}

pub(super) struct Filter<'a> {
    table: &'a Table,
    held: &'a Observed,
    learned: &'a mut Learned,
    now: u32,
}

impl<'a> Filter<'a> {
    pub(super) fn new(
        table: &'a Table,
        held: &'a Observed,
        learned: &'a mut Learned,
        now: u32,
    ) -> Self {
        Self {
            table,
            held,
            learned,
            now,
        }
    }

    /// Runs the chains of a hook whose priority is in `priorities`, in priority order.
    pub(super) fn hook(
        &mut self,
        point: HookPoint,
        nat: bool,
        priorities: std::ops::RangeInclusive<i32>,
        view: &mut View,
    ) -> End {
        let here = |h: &Hook| h.point == point && h.nat == nat && priorities.contains(&h.priority);
        let mut chains: Vec<_> = self
            .table
            .chains
            .iter()
            .filter_map(|c| c.hook.filter(here).map(|h| (h.priority, c.name)))
            .collect();
        chains.sort_unstable();
        for (_, name) in chains {
            match self.chain(name, view, 0) {
                RuleOutcome::Next | RuleOutcome::Return | RuleOutcome::End(End::Accept) => {}
                RuleOutcome::End(end) => return end,
            }
        }
        End::Accept
    }

    fn chain(&mut self, name: &str, view: &mut View, depth: usize) -> RuleOutcome {
        // The kernel allows 16 levels of jumps and never loads a loop.
        let Some(chain) = self
            .table
            .chains
            .iter()
            .find(|c| c.name == name && depth < 16)
        else {
            return RuleOutcome::End(End::Drop);
        };
        if !self.held.rules_loaded {
            return RuleOutcome::Next;
        }
        for rule in &chain.rules {
            match self.rule(&rule.statements, view, depth) {
                RuleOutcome::Next => {}
                RuleOutcome::Return => return RuleOutcome::Next,
                end => return end,
            }
        }
        RuleOutcome::Next
    }

    fn rule(&mut self, statements: &[Statement], view: &mut View, depth: usize) -> RuleOutcome {
        for statement in statements {
            let matched = match *statement {
                Statement::Family(family) => Family::of(view.dst) == family,
                Statement::L4Proto(protocol) => view.payload.protocol() == Some(protocol),
                Statement::Is(of, number) => load(view, of) == Some(number),
                Statement::IsNot(of, number) => load(view, of).is_some_and(|n| n != number),
                Statement::Below(of, number) => load(view, of).is_some_and(|n| n < number),
                Statement::Above(of, number) => load(view, of).is_some_and(|n| n > number),
                Statement::HasAny(of, mask) => load(view, of).is_some_and(|n| n & mask != 0),
                Statement::Masked(of, mask, bits) => {
                    load(view, of).is_some_and(|n| n & mask == bits)
                }
                // The simulated kernel does not implement these statements: it models only the hooks around IPVS, and no bridge.
                Statement::Dnat(..)
                | Statement::DestinationIsLocal(_)
                | Statement::InputKind(_)
                | Statement::Forward(_) => false,
                Statement::InSet([Selector::InputInterface], set, wanted) => {
                    let key = view.input.map(|name| [Key::Interface(name)]);
                    let found = key.is_some_and(|key| self.lookup(set, &key).is_some());
                    found == wanted
                }
                Statement::InSet(selectors, set, wanted) => match key(selectors, view) {
                    Some(key) => self.lookup(set, &key).is_some() == wanted,
                    None => false,
                },
                Statement::SourceIsLocal(local) => view.source_is_local == local,
                Statement::OutputInterface(name) => view.output == Some(name),
                Statement::Icmp(types) => icmp(view, Family::V4, types),
                Statement::Icmpv6(types) => icmp(view, Family::V6, types),
                Statement::VerdictMap(selectors, map) => {
                    let found = key(selectors, view).and_then(|key| self.lookup(map, &key));
                    match found.flatten() {
                        Some(Value::Verdict(verdict)) => match self.verdict(verdict, view, depth) {
                            RuleOutcome::Next => true,
                            end => return end,
                        },
                        _ => false,
                    }
                }
                Statement::Set(to, number) => store(view, to, Some(number)),
                Statement::SetBits(of, bits) => store(view, of, load(view, of).map(|n| n | bits)),
                Statement::KeepBits(of, bits) => store(view, of, load(view, of).map(|n| n & bits)),
                // The in-memory kernel has no counters.
                Statement::Count | Statement::CountBy(..) => true,
                Statement::FromMap(variable, selectors, map) => {
                    let found = key(selectors, view).and_then(|key| self.lookup(map, &key));
                    match found.flatten() {
                        Some(Value::Mark(value)) => store(view, variable, Some(value)),
                        _ => false,
                    }
                }
                Statement::Assign(to, from) => store(view, to, load(view, from)),
                Statement::Update(selectors, set, seconds, data) => {
                    let value = data.and_then(|of| load(view, of)).map(Value::Mark);
                    key(selectors, view).zip(value).is_some_and(|(key, value)| {
                        self.learned.entry((set, key)).or_insert((value, 0)).1 = self.now + seconds;
                        true
                    })
                }
                Statement::Delete(selectors, map, _) => key(selectors, view).is_some_and(|key| {
                    self.learned.remove(&(map, key));
                    true
                }),
                Statement::Verdict(verdict) => match self.verdict(verdict, view, depth) {
                    RuleOutcome::Next => true,
                    end => return end,
                },
                Statement::RejectTcpReset => return RuleOutcome::End(End::Reset),
                Statement::Reject => return RuleOutcome::End(End::Unreachable),
                Statement::Masquerade(..) => return RuleOutcome::End(End::Masquerade),
                Statement::DnatToSelf(family) => {
                    if Family::of(view.dst) == family {
                        return RuleOutcome::End(End::Kept);
                    }
                    false
                }
            };
            if !matched {
                break;
            }
        }
        RuleOutcome::Next
    }

    fn verdict(&mut self, verdict: Verdict, view: &mut View, depth: usize) -> RuleOutcome {
        match verdict {
            Verdict::Accept => RuleOutcome::End(End::Accept),
            Verdict::Drop => RuleOutcome::End(End::Drop),
            Verdict::Return => RuleOutcome::Return,
            Verdict::Jump(chain) => self.chain(chain, view, depth + 1),
            // The rest of the calling chain is skipped.
            Verdict::Goto(chain) => match self.chain(chain, view, depth + 1) {
                RuleOutcome::Next => RuleOutcome::Return,
                end => end,
            },
        }
    }

    /// Looks up `key` in an nftables set or map. Returns `None` if absent, and `Some(None)` for an element without a value.
    fn lookup(&self, set: &'static str, key: &[Key]) -> Option<Option<Value>> {
        let Some(elements) = self.held.elements.get(set) else {
            return Some(Some(self.learned.get(&(set, key.to_vec()))?.0));
        };
        let found = elements.iter().find(|element| {
            element.key.parts().count() == key.len()
                && element
                    .key
                    .parts()
                    .zip(key)
                    .all(|(have, want)| match (&have, want) {
                        (Key::Range(first, last), Key::Addr(addr)) => first <= addr && addr <= last,
                        (Key::Interfaces(prefix), Key::Interface(name)) => {
                            name.as_str().starts_with(prefix.as_str())
                        }
                        _ => have == *want,
                    })
        });
        Some(found?.value)
    }
}

/// Reads a packet field. `None` if it is not modelled: simulated clients use no privileged ports, and send only requests.
fn load(view: &View, selector: Selector) -> Option<u32> {
    Some(match selector {
        Selector::Mark => view.mark,
        Selector::CtMark => view.ct_mark,
        Selector::Priority => view.priority,
        Selector::CtState if view.new => ct::NEW,
        Selector::CtState => ct::ESTABLISHED,
        Selector::CtStatus if view.new => 0,
        Selector::CtStatus => ct::CONFIRMED,
        _ => return None,
    })
}

/// Writes a packet's mark, conntrack mark or priority. Returns false, which ends the rule, for another selector or no `value`.
fn store(view: &mut View, selector: Selector, value: Option<u32>) -> bool {
    let place = match selector {
        Selector::Mark => &mut view.mark,
        Selector::CtMark => &mut view.ct_mark,
        Selector::Priority => &mut view.priority,
        _ => return false,
    };
    let Some(value) = value else {
        return false;
    };
    *place = value;
    true
}

fn icmp(view: &View, family: Family, types: &[u8]) -> bool {
    matches!(view.payload, Payload::Icmp(kind) if Family::of(view.dst) == family && types.contains(&kind))
}

/// The lookup key that `selectors` form. `None` if the packet has no such field (another family, no transport protocol with ports).
fn key(selectors: &[Selector], view: &View) -> Option<Vec<Key>> {
    let address = |addr: IpAddr, family| (Family::of(addr) == family).then_some(Key::Addr(addr));
    selectors
        .iter()
        .map(|selector| match *selector {
            Selector::Saddr(family) => address(view.src, family),
            Selector::Daddr(family) => address(view.dst, family),
            Selector::OriginalDaddr(family) => address(view.original.0, family),
            Selector::L4Proto | Selector::CtProtocol => view.payload.protocol().map(Key::Proto),
            Selector::Dport => view.payload.protocol().map(|_| Key::Port(view.dport)),
            Selector::InputInterface => view.input.map(Key::Interface),
            Selector::OriginalDport => view.payload.protocol().map(|_| Key::Port(view.original.1)),
            other => load(view, other).map(Key::Number),
        })
        .collect()
}
