//! Determines who the members are. The speaker, the agreement on addresses and the status all use this one answer, which is kept
//! up to date while the node runs.
//!
//! A member is a node on which an agent runs or is meant to run. The number of members is the denominator of every majority. If
//! the members are listed by hand, the list is the answer. Otherwise the Node objects name the nodes. The EndpointSlices of a
//! headless Service over the agents' pods (`publishNotReadyAddresses: true`) name the nodes with an agent:
//!
//! - The slices count once they name this node, because only then are they known to be about these agents. Until then, every Node
//!   counts.
//! - A node that once had an agent stays a member until its Node object is deleted. So nobody is forgotten when a rollout
//!   replaces a pod or when a slice is empty for a moment. Agents are remembered over restarts (`agents`).
//! - If the slices name this node but do not name another one for an hour, no agent is meant to run there any more, and it is no member. A
//!   node that is down stays in the slices.
//! - A member listens on the first InternalIP of its Node, IPv4 before IPv6. If IPv6 is the only family that all members have, it
//!   comes first. If a Node has no InternalIP, the member listens on the address of its agent's pod.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::view::{EndpointSlice, Node};
use ferrolb_api::{Family, ObjectKey};

#[cfg(test)]
mod tests;

/// How long a node must be missing from the agents' EndpointSlices before it stops being a member.
const AGENT_ABSENCE_TIMEOUT: Duration = Duration::from_secs(3600);

/// A node from the static member list or from a Node object. Not necessarily a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KnownNode {
    /// The IP on which the node's agent listens, if known.
    pub address: Option<IpAddr>,
    /// An agent runs or is meant to run on the node, so the node is a member.
    pub agent: bool,
}

#[doc(hidden)]
pub use crate::compat::Known;

/// The names and addresses of the members.
pub type Members = BTreeMap<String, Option<IpAddr>>;

/// Tracks the known nodes, and which of them are members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    me: String,
    /// This node's IP, used if no object supplies one.
    own: Option<IpAddr>,
    roster: Roster,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Roster {
    Listed(BTreeMap<String, IpAddr>),
    Followed(Box<Followed>),
}

/// The membership as discovered from Nodes and the agents' EndpointSlices.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Followed {
    /// The headless Service over the agents' pods.
    service: Option<ObjectKey>,
    nodes: BTreeMap<String, Vec<IpAddr>>,
    /// The node names and agent IPs in each EndpointSlice.
    slices: BTreeMap<ObjectKey, Vec<(String, IpAddr)>>,
    /// Nodes that have or had an agent, with the agent's last known IP.
    agents: BTreeMap<String, IpAddr>,
    /// Whether the agents' EndpointSlices have listed this node, which shows that they describe these agents.
    trusted: bool,
    /// Known agents that are missing from the EndpointSlices, and since when.
    absent: BTreeMap<String, Instant>,
    /// Whether an object has changed, so that the `absent` agents must be recomputed.
    moved: bool,
}

impl Membership {
    /// Creates a membership from a static list (`--member`).
    pub fn listed(me: &str, members: BTreeMap<String, IpAddr>) -> Self {
        Self {
            me: me.to_owned(),
            own: None,
            roster: Roster::Listed(members),
        }
    }

    /// Creates a membership that follows Nodes and EndpointSlices. `agents` is the headless Service over the agents' pods, if there may be
    /// one.
    pub fn followed(me: &str, own: Option<IpAddr>, agents: Option<ObjectKey>) -> Self {
        Self {
            me: me.to_owned(),
            own,
            roster: Roster::Followed(Box::new(Followed {
                service: agents,
                ..Followed::default()
            })),
        }
    }

    /// Restores the agents known before a restart. Call this after the first full list, because agents without a Node are dropped.
    pub fn remember(&mut self, agents: BTreeMap<String, IpAddr>) {
        if let Roster::Followed(roster) = &mut self.roster {
            roster.moved = true;
            roster.trusted |= agents.contains_key(&self.me);
            for (name, address) in agents {
                if roster.nodes.contains_key(&name) {
                    roster.agents.entry(name).or_insert(address);
                }
            }
        }
    }

    /// The nodes that have or had an agent. `None` with a static member list.
    pub fn agents(&self) -> Option<&BTreeMap<String, IpAddr>> {
        match &self.roster {
            Roster::Followed(roster) => Some(&roster.agents),
            Roster::Listed(_) => None,
        }
    }

    /// Forgets the nodes on which no agent is meant to run any more. Returns whether there were any.
    pub fn retire(&mut self, now: Instant) -> bool {
        match &mut self.roster {
            Roster::Followed(roster) => roster.retire(&self.me, now),
            Roster::Listed(_) => false,
        }
    }

    /// Applies a Node or EndpointSlice change.
    pub fn apply(&mut self, change: &Change) {
        let Roster::Followed(roster) = &mut self.roster else {
            return;
        };
        roster.moved = true;
        match change {
            Change::Upsert(Object::Node(node)) => roster.node(node),
            Change::Remove(Kind::Node, key) => {
                roster.nodes.remove(key.name());
                roster.agents.remove(key.name());
            }
            Change::Upsert(Object::EndpointSlice(slice)) => roster.slice(slice, &self.me),
            Change::Remove(Kind::EndpointSlice, key) => {
                roster.slices.remove(key);
            }
            _ => {}
        }
    }

    /// Every known node, including this one.
    pub fn known(&self) -> BTreeMap<String, KnownNode> {
        let mut known: BTreeMap<String, KnownNode> = match &self.roster {
            Roster::Listed(list) => list
                .iter()
                .map(|(name, ip)| {
                    let known = KnownNode {
                        address: Some(*ip),
                        agent: true,
                    };
                    (name.clone(), known)
                })
                .collect(),
            Roster::Followed(roster) => roster.known(),
        };
        let me = known.entry(self.me.clone()).or_insert(KnownNode {
            address: None,
            agent: true,
        });
        me.agent = true;
        me.address = me.address.or(self.own);
        known
    }

    /// The members, including this node.
    pub fn members(&self) -> Members {
        let known = self.known().into_iter();
        known
            .filter(|(_, k)| k.agent)
            .map(|(name, k)| (name, k.address))
            .collect()
    }
}

impl Followed {
    fn retire(&mut self, me: &str, now: Instant) -> bool {
        if std::mem::take(&mut self.moved) {
            let named = self.slices.values().flatten();
            let named: BTreeSet<&str> = named.map(|(name, _)| name.as_str()).collect();
            // EndpointSlices that omit this node are incomplete, so they prove no absence.
            let missing = |name: &&String| named.contains(me) && !named.contains(name.as_str());
            let missing = self.agents.keys().filter(missing);
            let since = |name| self.absent.get(name).copied().unwrap_or(now);
            self.absent = missing.map(|name| (name.clone(), since(name))).collect();
        }
        let (gone, absent): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(&mut self.absent)
            .into_iter()
            .partition(|(_, since)| now.saturating_duration_since(*since) >= AGENT_ABSENCE_TIMEOUT);
        self.absent = absent;
        self.agents.retain(|name, _| !gone.contains_key(name));
        !gone.is_empty()
    }

    fn node(&mut self, node: &Node) {
        let ips = node.internal_ips.clone();
        if self.nodes.insert(node.name.clone(), ips).is_none() {
            // The EndpointSlice with the node's agent may have arrived before the Node object, or stayed when the Node object was deleted.
            let mut named = self.slices.values().flatten();
            let agent = named.rfind(|(name, _)| *name == node.name);
            self.agents.extend(agent.cloned());
        }
    }

    fn slice(&mut self, slice: &EndpointSlice, me: &str) {
        if self.service.as_ref() != Some(&slice.service) {
            // Forget an EndpointSlice of another Service: before its label changed, it may have belonged to the agents' headless Service.
            self.slices.remove(&slice.key);
            return;
        }
        let endpoints = slice.endpoints.iter();
        let named: Vec<(String, IpAddr)> = endpoints
            .filter_map(|e| Some((e.node.as_deref()?.to_owned(), e.address)))
            .collect();
        self.trusted |= named.iter().any(|(name, _)| name == me);
        self.agents.extend(named.iter().cloned());
        self.slices.insert(slice.key.clone(), named);
    }

    fn known(&self) -> BTreeMap<String, KnownNode> {
        let is_member = |name| !self.trusted || self.agents.contains_key(name);
        let all_have = |family| {
            let mut members = self.nodes.iter().filter(|(name, _)| is_member(*name));
            members.all(|(_, ips)| ips.is_empty() || ips.iter().any(|ip| Family::of(*ip) == family))
        };
        let family = Family::ALL.into_iter().find(|family| all_have(*family));
        // An agent whose Node is gone is not a member, even if a slice still names it.
        let nodes = self.nodes.iter().map(|(name, ips)| {
            let agent = self.agents.get(name);
            let known = KnownNode {
                address: listening(ips, family.unwrap_or(Family::V4)).or(agent.copied()),
                agent: is_member(name),
            };
            (name.clone(), known)
        });
        nodes.collect()
    }
}

/// The InternalIP on which a node's agent listens: the first of `family`, or else the first.
fn listening(ips: &[IpAddr], family: Family) -> Option<IpAddr> {
    let preferred = ips.iter().find(|ip| Family::of(**ip) == family);
    preferred.or(ips.first()).copied()
}
