//! Whether packet filters of others drop what is for Services. Pure.
//!
//! A firewall whose chains end with a policy of DROP also drops requests to service addresses (INPUT, before IPVS), packets to
//! endpoints (OUTPUT, after IPVS) and their answers (FORWARD), unless a rule accepts them. Its rules cannot be judged from outside,
//! so `losses` judges what was counted, and this module names the chains and the rules to add. With the nftables datapath,
//! requests pass FORWARD instead, and already have the endpoint as their destination.

use std::collections::BTreeMap;

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;
use ipnet::IpNet;

use crate::config::{Kind, NODE_PORTS};
use crate::datapath::kernel::{Arrivals, Attempts};
use crate::linux::ipvs::VirtualServerId;
use crate::linux::nft::rule::HookPoint;
use crate::linux::{StrictChain, Traffic};
use crate::losses::is_total_loss;

/// Whether enough requests were lost to suspect a filter. Clients retransmit, so two requests count as one connection.
fn are_dropped(requests: u64) -> bool {
    is_total_loss(requests / 2, 0)
}

/// What a packet filter seems to drop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dropped {
    /// Requests of clients.
    Requests(Family),
    /// Requests of clients to node ports (kubernetes#97225).
    NodePorts(Family),
    /// Packets to endpoints, or their answers.
    Answers(Family),
}

/// What was tried without success so far, with addresses of one family.
#[derive(Debug, Clone)]
pub struct Filtered {
    family: Family,
    datapath: Kind,
    /// What [`Filtered::count`] was given last.
    last: Option<(Arrivals, Attempts)>,
    /// How many requests to addresses have passed.
    passed: u64,
    /// New connections that reached this node since the last one that passed the filters.
    requests: u64,
    /// The same for node ports.
    node_ports: u64,
    /// TCP connections whose answer was lost, since the last one that was completed.
    answers: u64,
    /// The chains with a policy of DROP that requests pass, and how many connections had passed when they were first seen.
    request_filters: (Vec<StrictChain>, u64),
}

impl Filtered {
    /// Nothing was tried yet.
    pub fn new(family: Family) -> Self {
        Self::of(Kind::Ipvs, family)
    }

    /// The same for any datapath.
    pub fn of(datapath: Kind, family: Family) -> Self {
        Self {
            family,
            datapath,
            last: None,
            passed: 0,
            requests: 0,
            node_ports: 0,
            answers: 0,
            request_filters: (Vec::new(), 0),
        }
    }

    /// The family of the addresses.
    pub fn family(&self) -> Family {
        self.family
    }

    /// Adds the attempts since the last reading. In `answers`, `reached` counts the handshakes that stayed half open, and `passed` the
    /// completed ones.
    pub(crate) fn add(&mut self, arrivals: Arrivals, answers: Attempts) {
        self.passed = self.passed.saturating_add(arrivals.addresses.passed);
        for (lost, new) in [
            (&mut self.requests, arrivals.addresses),
            (&mut self.node_ports, arrivals.node_ports),
            (&mut self.answers, answers),
        ] {
            *lost = match new.passed {
                0 => lost.saturating_add(new.reached),
                _ => 0,
            };
        }
    }

    /// Adds what these running totals have gained since the last call. A counter that went backwards was reset, and is ignored.
    pub fn count(&mut self, arrivals: Arrivals, traffic: &BTreeMap<VirtualServerId, Traffic>) {
        let mut answers = Attempts::default();
        for (id, one) in traffic.iter().filter(|(id, _)| id.family() == self.family) {
            if matches!(
                id,
                VirtualServerId::Address {
                    protocol: Protocol::Tcp,
                    ..
                }
            ) {
                answers += Attempts {
                    reached: one.connections,
                    passed: one.packets_out,
                };
            }
        }
        let since = |now: Attempts, last: Attempts| {
            let new = now
                .reached
                .checked_sub(last.reached)
                .zip(now.passed.checked_sub(last.passed));
            new.map(|(reached, passed)| Attempts { reached, passed })
                .unwrap_or_default()
        };
        if let Some((last, last_answers)) = self.last.replace((arrivals, answers)) {
            let arrivals = Arrivals {
                addresses: since(arrivals.addresses, last.addresses),
                node_ports: since(arrivals.node_ports, last.node_ports),
            };
            self.add(arrivals, since(answers, last_answers));
        }
    }

    /// Whether something seems to be dropped, so that it is worth looking for the filters.
    pub fn is_suspicious(&self) -> bool {
        are_dropped(self.requests.max(self.node_ports)) || is_total_loss(self.answers, 0)
    }

    /// Takes in the chains that there are now. Returns those that no client is known to pass: none has since they appeared, or the last
    /// ones did not. That is no problem yet, because nobody may have tried.
    pub fn untried(&mut self, chains: &[StrictChain]) -> &[StrictChain] {
        let hook = match self.datapath {
            Kind::Ipvs => HookPoint::Input,
            Kind::Nftables => HookPoint::Forward,
        };
        let is_request_filter = |c: &&StrictChain| c.hook == hook && self.is_filtered_by(c);
        let request_filters: Vec<StrictChain> =
            chains.iter().filter(is_request_filter).cloned().collect();
        let passed = self.passed;
        if request_filters != self.request_filters.0 {
            self.request_filters = (request_filters, passed);
        }
        match passed == self.request_filters.1 || self.requests > 0 {
            true => &self.request_filters.0,
            false => &[],
        }
    }

    fn is_filtered_by(&self, chain: &StrictChain) -> bool {
        matches!(
            (chain.family, self.family),
            ("inet", _) | ("ip", Family::V4) | ("ip6", Family::V6)
        )
    }

    /// The problems, with a rule to add for each filter. `services` has the addresses of Services, `pods` those of endpoints.
    pub fn problems(
        &self,
        chains: &[StrictChain],
        services: &[IpNet],
        pods: &[IpNet],
    ) -> Vec<(Dropped, String)> {
        let family = self.family;
        let filters = |dropped| self.filters(dropped, chains, services, pods);
        let mut problems = Vec::new();
        // After the translation, a rule that drops may well be a NetworkPolicy.
        let unnamed = (self.datapath == Kind::Ipvs).then(|| {
            "Check which rules for INPUT drop this traffic (`nft list ruleset`), and allow traffic to the addresses on kube-ipvs0".to_owned()
        });
        if are_dropped(self.requests)
            && let Some(why) = filters(Dropped::Requests(family)).or(unnamed)
        {
            let text = format!(
                "clients try to connect to {family} addresses of Services, but this node drops every attempt, probably in a packet filter. \
                 {why}"
            );
            problems.push((Dropped::Requests(family), text));
        }
        // A rule that names node ports is there on purpose; a policy may catch them by mistake.
        if are_dropped(self.node_ports)
            && let Some(why) = filters(Dropped::NodePorts(family))
        {
            let text = format!(
                "clients try to connect to {family} node ports, but this node drops every attempt, probably in a packet filter. {why}"
            );
            problems.push((Dropped::NodePorts(family), text));
        }
        if is_total_loss(self.answers, 0)
            && let Some(why) = filters(Dropped::Answers(family))
        {
            let text = format!(
                "this node sends {family} connections to endpoints, but those of most Services get no answer, probably because of a packet filter. {why}"
            );
            problems.push((Dropped::Answers(family), text));
        }
        problems
    }

    /// Describes the chains with the policy DROP that the `dropped` traffic passes, each with a rule that would accept it.
    pub(crate) fn filters(
        &self,
        dropped: Dropped,
        chains: &[StrictChain],
        services: &[IpNet],
        pods: &[IpNet],
    ) -> Option<String> {
        use HookPoint::{Forward, Input, Output};
        let rule = |hook| match (dropped, self.datapath, hook) {
            (Dropped::Answers(_), _, Forward) | (_, Kind::Ipvs, Output) => Some(To::Ranges(pods)),
            (Dropped::Requests(_), Kind::Ipvs, Input) => Some(To::Ranges(services)),
            // INPUT is for an endpoint in the network of this host.
            (Dropped::Requests(_), Kind::Nftables, Forward | Input) => Some(To::Translated),
            (Dropped::NodePorts(_), _, Input) => Some(To::NodePorts),
            _ => None,
        };
        let own = chains.iter().filter(|c| self.is_filtered_by(c));
        let all = Vec::from_iter(own.filter_map(|c| Some(described(c, rule(c.hook)?))));
        (!all.is_empty()).then(|| all.join(". "))
    }
}

/// What to say about chains that are [untried](Filtered::untried).
pub fn suspicion(chains: &[StrictChain], services: &[IpNet]) -> String {
    let to = match chains.iter().any(|c| c.hook == HookPoint::Forward) {
        true => To::Translated,
        false => To::Ranges(services),
    };
    format!(
        "no client has passed the firewall of this node lately. If clients get no answer, it may be the cause. {}",
        Vec::from_iter(chains.iter().map(|c| described(c, to))).join(". ")
    )
}

/// A warning about the chains with the policy DROP that a datapath's traffic would pass, for checks before it runs. Internal.
#[doc(hidden)]
pub fn in_the_way_of(datapath: Kind, chains: &[StrictChain]) -> Option<String> {
    let advice = |chain: &StrictChain| match (datapath, chain.hook) {
        (Kind::Nftables, HookPoint::Forward) => Some(described(chain, To::Translated)),
        (Kind::Nftables, _) => None,
        (Kind::Ipvs, HookPoint::Forward) => Some(described(chain, To::Ranges(&[]))),
        (Kind::Ipvs, _) => Some(format!(
            "Chain {} of table {} {} drops everything that its rules do not accept; with IPVS, allow traffic to the addresses of Services \
             and pods there",
            chain.chain, chain.family, chain.table
        )),
    };
    let all = Vec::from_iter(chains.iter().filter_map(advice));
    (!all.is_empty()).then(|| all.join(". "))
}

/// What a proposed rule lets packets reach.
#[derive(Debug, Clone, Copy)]
enum To<'a> {
    Ranges(&'a [IpNet]),
    NodePorts,
    /// Whatever a destination was translated to.
    Translated,
}

/// The most ranges in a proposed rule.
const MAX_RANGES_PER_RULE: usize = 8;

fn described(c: &StrictChain, to: To<'_>) -> String {
    let StrictChain {
        family,
        table,
        chain,
        ..
    } = c;
    let owner = match c.legacy {
        true => "iptables-legacy".to_owned(),
        false => format!("table {family} {table}"),
    };
    let rest = match to {
        To::Ranges(all) if all.len() > MAX_RANGES_PER_RULE && c.hook != HookPoint::Forward => {
            format!(
                ", and the same for {} more ranges",
                all.len() - MAX_RANGES_PER_RULE
            )
        }
        _ => String::new(),
    };
    format!(
        "Chain {chain} of {owner} drops everything that its rules do not accept; allow the traffic of Services, for example with \
             `{}`{rest}",
        remedy(c, to)
    )
}

/// A command that adds the missing rule. Tables of iptables are changed with iptables, which cannot read every rule of nft.
fn remedy(c: &StrictChain, to: To<'_>) -> String {
    let StrictChain {
        family,
        table,
        chain,
        hook,
        legacy,
    } = c;
    let iptables = match (*family, legacy) {
        ("ip6", false) => Some("ip6tables"),
        ("ip6", true) => Some("ip6tables-legacy"),
        ("ip", false) => Some("iptables"),
        ("ip", true) => Some("iptables-legacy"),
        _ => None,
    };
    let iptables = iptables.filter(|_| table == "filter" && chain.chars().all(char::is_uppercase));
    // With IPVS, only answers pass FORWARD.
    let to = Some(to).filter(|to| *hook != HookPoint::Forward || matches!(to, To::Translated));
    let (first, last) = (NODE_PORTS.start, NODE_PORTS.end - 1);
    let list = |ranges: &[IpNet]| {
        let shown: Vec<String> = ranges
            .iter()
            .take(MAX_RANGES_PER_RULE)
            .map(IpNet::to_string)
            .collect();
        shown.join(",")
    };
    match (iptables, to) {
        (Some(iptables), Some(To::Translated)) => {
            format!("{iptables} -I {chain} -m conntrack --ctstate DNAT -j ACCEPT")
        }
        (None, Some(To::Translated)) => {
            format!("nft insert rule {family} {table} {chain} ct status dnat accept")
        }
        (Some(iptables), Some(To::Ranges(to))) => {
            format!("{iptables} -I {chain} -d {} -j ACCEPT", list(to))
        }
        (Some(iptables), Some(To::NodePorts)) => {
            let rule = |protocol| {
                format!("{iptables} -I {chain} -p {protocol} --dport {first}:{last} -j ACCEPT")
            };
            ["tcp", "udp"].map(rule).join(" && ")
        }
        (None, Some(To::NodePorts)) => {
            let ports = format!("meta l4proto {{ tcp, udp }} th dport {first}-{last}");
            format!("nft insert rule {family} {table} {chain} {ports} accept")
        }
        (Some(iptables), None) => {
            format!("{iptables} -I {chain} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT")
        }
        (None, Some(To::Ranges(to))) => {
            let is_v4 = matches!(to.first(), Some(IpNet::V4(_)));
            let (ip, to) = (if is_v4 { "ip" } else { "ip6" }, list(to));
            format!("nft insert rule {family} {table} {chain} {ip} daddr {{ {to} }} accept")
        }
        (None, None) => {
            format!("nft insert rule {family} {table} {chain} ct state established,related accept")
        }
    }
}

#[cfg(test)]
mod tests;
