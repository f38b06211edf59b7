//! Computes the ordered operations that bring the kernel to the desired IPVS state. The list is empty if nothing differs.
//!
//! The order ensures that every packet takes the old or the new path, or is refused cleanly. No packet reaches a host socket, or
//! an endpoint that does not fit its masquerade class:
//!
//! 1. add hairpin elements of endpoints that may come, then servers behind marks that packets are about to get;
//! 2. add real servers to virtual servers already in use;
//! 3. remove virtual servers, then their addresses: from here on the guard refuses, because the address is still in `vip`;
//! 4. apply one transaction of elements;
//! 5. add new virtual servers: until now the guard refused;
//! 6. remove real servers, and servers behind marks that no packet gets any more;
//! 7. add new addresses, and remove hairpin elements of endpoints that are gone.
//!
//! If a virtual server changes from masquerading all clients to preserving the client source IP, its remote real servers are removed before
//! the elements change (step 4). In the opposite case they are added after that.
//!
//! A policy that no longer uses an endpoint does not end its connections: the real server gets weight 0 ([`Wanted::stay`]).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;

use ipnet::IpNet;

use crate::config::NODE_PORTS;
use crate::datapath::ipvs::lower::ipvs::Wanted;
use crate::datapath::ipvs::lower::{Lowered, Touched};
use crate::datapath::kernel::Observed;
use crate::datapath::rules::{class, set};
use crate::linux::Op;
use crate::linux::ipvs::{RealServer, VirtualServer, VirtualServerId};
use crate::linux::nft::rule::{Element, Family, Key, Value, Verdict};
use crate::state::State;

#[cfg(test)]
mod tests;

/// Hairpin elements are added before their endpoint can be chosen, and removed after it is gone.
const HAIRPINS: [&str; 2] = [set::hairpin(Family::V4), set::hairpin(Family::V6)];

/// The objects that a full sync compares: all desired objects, and all objects in the kernel that ferrolb owns.
///
/// ferrolb owns all addresses on `kube-ipvs0`, no matter who put them there. `excludeCIDRs` are left alone.
pub fn full(
    held: &Observed,
    desired: &impl AsRef<Lowered>,
    state: &State,
    marks: &Range<u32>,
) -> Touched {
    let desired = desired.as_ref();
    let mut all = desired.everything();
    let excluded = &state.proxy().exclude_cidrs;
    let free = |addr| !excluded.iter().any(|net: &IpNet| net.contains(&addr));
    let addresses = held.addresses.union(&held.astray).copied();
    all.addresses
        .extend(addresses.filter(|a| free(*a) || held.is_service_ip(*a)));
    all.servers
        .extend(unwanted_servers(held, desired, state, marks));
    for (set, elements) in &held.elements {
        for element in elements {
            all.element(set, element);
        }
    }
    all
}

/// The virtual servers that ferrolb owns and that no Service needs.
///
/// ferrolb owns the virtual servers on the addresses of `kube-ipvs0`, in the NodePort range on this node's IPs, with a key in our nftables
/// map, or behind our firewall marks.
pub fn unwanted_servers(
    held: &Observed,
    desired: &Lowered,
    state: &State,
    marks: &Range<u32>,
) -> Vec<VirtualServerId> {
    let own: BTreeSet<IpAddr> = state
        .own_addresses()
        .chain(state.node_port_addresses())
        .collect();
    let node_port = |addr, port: u16| NODE_PORTS.contains(&port) && own.contains(&addr);
    let excluded = &state.proxy().exclude_cidrs;
    let unwanted = held.servers.keys().filter(|id| desired.owner(id).is_none());
    let ours = unwanted.filter(|id| held.owns(id, excluded, marks, node_port));
    ours.copied().collect()
}

/// The operations that bring everything in `touched` into the desired state.
pub fn diff(held: &Observed, desired: &impl AsRef<Lowered>, touched: &Touched) -> Vec<Op> {
    let desired = desired.as_ref();
    let mut phases = Phases::default();
    for id in &touched.servers {
        phases.server(*id, held, desired);
    }
    for addr in &touched.addresses {
        let (local, misrouted) = (held.addresses.contains(addr), held.astray.contains(addr));
        match desired.has_address(*addr) {
            true if misrouted || !local => phases.addresses.push(Op::AddAddress(*addr)),
            false if misrouted || local => phases.gone.push(Op::DelAddress(*addr)),
            _ => {}
        }
    }
    for (set, keys) in &touched.elements {
        for key in keys {
            let have = held.element(set, key);
            let want = desired.element(set, key);
            let want = want.as_deref();
            if have != want {
                let del = have.map(|e| Op::DelElement(set, e.clone()));
                let add = want.map(|e| Op::AddElement(set, e.clone()));
                if HAIRPINS.contains(set) {
                    phases.old_hairpins.extend(del);
                    phases.new_hairpins.extend(add);
                } else {
                    phases.del_elements.extend(del);
                    phases.add_elements.extend(add);
                }
            }
        }
    }
    phases.in_order()
}

/// Moves the changes of set elements to the end, for a takeover from kube-proxy. kube-proxy's rules handle packets until ferrolb's elements
/// exist, so no connection needs to be refused meanwhile.
pub(super) fn elements_last(ops: &mut [Op]) {
    ops.sort_by_key(|op| matches!(op, Op::AddElement(..) | Op::DelElement(..)));
}

#[derive(Debug, Default)]
struct Phases {
    new_hairpins: Vec<Op>,
    marked: Vec<Op>,
    coming: Vec<Op>,
    gone: Vec<Op>,
    del_elements: Vec<Op>,
    add_elements: Vec<Op>,
    new: Vec<Op>,
    going: Vec<Op>,
    addresses: Vec<Op>,
    old_hairpins: Vec<Op>,
}

impl Phases {
    fn in_order(self) -> Vec<Op> {
        let parts = [
            self.new_hairpins,
            self.marked,
            self.coming,
            self.gone,
            self.del_elements,
            self.add_elements,
            self.new,
            self.going,
            self.addresses,
            self.old_hairpins,
        ];
        parts.into_iter().flatten().collect()
    }

    fn server(&mut self, id: VirtualServerId, held: &Observed, desired: &Lowered) {
        let marked = matches!(id, VirtualServerId::Fwmark { .. });
        match (held.servers.get(&id), desired.server(&id)) {
            (None, None) => {}
            (Some(_), None) if marked => self.going.push(Op::DelVirtualServer(id)),
            (Some(_), None) => self.gone.push(Op::DelVirtualServer(id)),
            (None, Some(Wanted { server, reals, .. })) => {
                let step = if marked {
                    &mut self.marked
                } else {
                    &mut self.new
                };
                step.push(Op::SetVirtualServer(server.clone()));
                step.extend(reals.values().map(|r| Op::SetRealServer(id, *r)));
            }
            (Some(have), Some(want)) if want.is(have) => {}
            (Some((old, had)), Some(want)) => {
                let reals = &want.reals;
                self.edit(id, old, &want.server);
                let turn = MasqueradeChange::of(&id, held, desired);
                for (addr, real) in reals.iter() {
                    match had.get(addr) {
                        Some(h) if h == real => {}
                        Some(h) if real.weight < h.weight => {
                            self.retire_real_server(turn, Op::SetRealServer(id, *real))
                        }
                        _ => self.add_real_server(turn, id, real),
                    }
                }
                for real in had.values().filter(|r| !reals.contains_key(&r.addr)) {
                    if want.stays(real) {
                        continue;
                    }
                    let op = if want.stay.contains(&real.addr) {
                        Op::SetRealServer(
                            id,
                            RealServer {
                                weight: 0,
                                is_limited: false,
                                ..*real
                            },
                        )
                    } else {
                        Op::DelRealServer(id, real.addr)
                    };
                    self.retire_real_server(turn, op);
                }
            }
        }
    }

    fn edit(&mut self, id: VirtualServerId, old: &VirtualServer, new: &VirtualServer) {
        if old != new {
            let marked = matches!(id, VirtualServerId::Fwmark { .. });
            let step = if marked {
                &mut self.marked
            } else {
                &mut self.coming
            };
            step.push(Op::SetVirtualServer(new.clone()));
        }
    }

    fn add_real_server(&mut self, turn: MasqueradeChange, id: VirtualServerId, real: &RealServer) {
        let step = match turn {
            MasqueradeChange::Widens => &mut self.new,
            _ => &mut self.coming,
        };
        step.push(Op::SetRealServer(id, *real));
    }

    fn retire_real_server(&mut self, turn: MasqueradeChange, op: Op) {
        let step = match turn {
            MasqueradeChange::Narrows => &mut self.gone,
            _ => &mut self.going,
        };
        step.push(op);
    }
}

/// How a virtual server's SNAT behaviour changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MasqueradeChange {
    /// All clients were masqueraded; now the client source IP is preserved.
    Narrows,
    /// The client source IP was preserved; now all clients are masqueraded.
    Widens,
    Stays,
}

impl MasqueradeChange {
    fn of(id: &VirtualServerId, held: &Observed, desired: &Lowered) -> Self {
        let VirtualServerId::Address {
            addr,
            port,
            protocol,
        } = *id
        else {
            return Self::Stays;
        };
        let family = Family::of(addr);
        let key = [Key::Addr(addr), Key::Proto(protocol), Key::Port(port)].into();
        let everybody = |element: Option<&Element>| {
            let goto = Value::Verdict(Verdict::Goto(class::masq_all(family)));
            element.is_some_and(|e| e.value == Some(goto))
        };
        let before = everybody(held.element(set::masq(family), &key));
        let after = everybody(desired.element(set::masq(family), &key).as_deref());
        match (before, after) {
            (true, false) => Self::Narrows,
            (false, true) => Self::Widens,
            _ => Self::Stays,
        }
    }
}
