//! Names the firewall chains that Service traffic passes, each with a rule that would accept the traffic. Pure.
//!
//! A chain with the policy DROP also drops requests to Service IPs (INPUT, before IPVS), packets to endpoints (OUTPUT, after IPVS) and
//! their replies (FORWARD), unless a rule accepts them. With the nftables datapath, requests pass FORWARD instead, and already have the
//! endpoint as their destination. Foreign rules cannot be evaluated, so only counted losses show that a chain drops anything.

use ferrolb_api::Family;
use ipnet::IpNet;

use super::is_total_loss;
use crate::config::{Kind, NODE_PORTS};
use crate::linux::StrictChain;
use crate::linux::nft::rule::HookPoint;

/// A class of Service traffic that one firewall rule would accept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Packets {
    /// Requests to Service IPs.
    Requests,
    /// Requests to NodePorts (kubernetes#97225).
    NodePorts,
    /// Replies of endpoints.
    Replies,
}

impl Packets {
    /// Whether `lost` consecutive losses point to a firewall. Clients retransmit a dropped request, so lost requests count half.
    pub(crate) fn are_blocked(self, lost: u64) -> bool {
        is_total_loss(
            if self == Self::Replies {
                lost
            } else {
                lost / 2
            },
            0,
        )
    }
}

/// This node's firewall, for one IP family.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Firewall<'a> {
    pub(crate) datapath: Kind,
    pub(crate) family: Family,
    /// The chains with the policy DROP, of all families.
    pub(crate) chains: &'a [StrictChain],
}

impl Firewall<'_> {
    fn chains(&self) -> impl Iterator<Item = &StrictChain> {
        self.chains.iter().filter(|chain| {
            matches!(
                (chain.family, self.family),
                ("inet", _) | ("ip", Family::V4) | ("ip6", Family::V6)
            )
        })
    }

    /// The default-drop chains that every request of an external client passes.
    pub(crate) fn request_chains(&self) -> Vec<StrictChain> {
        let hook = match self.datapath {
            Kind::Ipvs => HookPoint::Input,
            Kind::Nftables => HookPoint::Forward,
        };
        self.chains().filter(|c| c.hook == hook).cloned().collect()
    }

    /// Describes the default-drop chains that `packets` pass. The proposed rules accept the ranges `services` and `pods`.
    pub(crate) fn advice(
        &self,
        packets: Packets,
        services: &[IpNet],
        pods: &[IpNet],
    ) -> Option<String> {
        use HookPoint::{Forward, Input, Output};
        let rule = |hook| match (packets, self.datapath, hook) {
            (Packets::Replies, _, Forward) | (_, Kind::Ipvs, Output) => Some(To::Ranges(pods)),
            (Packets::Requests, Kind::Ipvs, Input) => Some(To::Ranges(services)),
            // After DNAT, requests pass FORWARD, or INPUT if the endpoint is on this node's host network.
            (Packets::Requests, Kind::Nftables, Forward | Input) => Some(To::Translated),
            (Packets::NodePorts, _, Input) => Some(To::NodePorts),
            _ => None,
        };
        let all = Vec::from_iter(
            self.chains()
                .filter_map(|c| Some(chain_advice(c, rule(c.hook)?))),
        );
        (!all.is_empty()).then(|| all.join(". "))
    }

    /// The problem text to report when all traffic of the class `packets` is lost. `None` if no firewall chain is to blame.
    pub(crate) fn problem(
        &self,
        packets: Packets,
        services: &[IpNet],
        pods: &[IpNet],
    ) -> Option<String> {
        let advice = match self.advice(packets, services, pods) {
            Some(advice) => advice,
            None if (packets, self.datapath) == (Packets::Requests, Kind::Ipvs) => {
                "Check which INPUT rules drop this traffic (`nft list ruleset`), and allow traffic to the Service IPs on kube-ipvs0".to_owned()
            }
            // Without a default-drop chain, blame no firewall: a rule that drops NodePorts is deliberate, and a drop
            // after DNAT may be a NetworkPolicy.
            None => return None,
        };
        let family = self.family;
        let dropped = "but this node drops every attempt, probably in a packet filter";
        Some(match packets {
            Packets::Requests => {
                format!("clients try to connect to {family} Service IPs, {dropped}. {advice}")
            }
            Packets::NodePorts => {
                format!("clients try to connect to {family} node ports, {dropped}. {advice}")
            }
            Packets::Replies => format!(
                "this node sends {family} connections to endpoints, but connections to most Services get no answer, probably because of a \
                 packet filter. {advice}"
            ),
        })
    }
}

/// The warning about default-drop firewall chains that no client is known to have passed.
pub fn suspicion(chains: &[StrictChain], services: &[IpNet]) -> String {
    let to = if chains.iter().any(|c| c.hook == HookPoint::Forward) {
        To::Translated
    } else {
        To::Ranges(services)
    };
    format!(
        "no client has passed this node's firewall recently. If clients get no answer, the firewall may be the cause. {}",
        Vec::from_iter(chains.iter().map(|c| chain_advice(c, to))).join(". ")
    )
}

/// A warning about the chains with the policy DROP that a datapath's traffic would pass, for checks before the datapath runs. Internal.
#[doc(hidden)]
pub fn in_the_way_of(datapath: Kind, chains: &[StrictChain]) -> Option<String> {
    let advice = |chain: &StrictChain| match (datapath, chain.hook) {
        (Kind::Nftables, HookPoint::Forward) => Some(chain_advice(chain, To::Translated)),
        (Kind::Nftables, _) => None,
        (Kind::Ipvs, HookPoint::Forward) => Some(chain_advice(chain, To::Ranges(&[]))),
        (Kind::Ipvs, _) => Some(format!(
            "Chain {} of table {} {} drops everything that its rules do not accept; with IPVS, allow traffic to Service and pod IPs in \
             that chain",
            chain.chain, chain.family, chain.table
        )),
    };
    let all = Vec::from_iter(chains.iter().filter_map(advice));
    (!all.is_empty()).then(|| all.join(". "))
}

/// The destinations that a suggested firewall rule accepts.
#[derive(Debug, Clone, Copy)]
enum To<'a> {
    Ranges(&'a [IpNet]),
    NodePorts,
    /// Any DNATed destination.
    Translated,
}

/// The maximum number of CIDRs in a suggested firewall rule.
const MAX_RANGES_PER_RULE: usize = 8;

fn chain_advice(c: &StrictChain, to: To<'_>) -> String {
    let StrictChain {
        family,
        table,
        chain,
        ..
    } = c;
    let owner = if c.legacy {
        "iptables-legacy".to_owned()
    } else {
        format!("table {family} {table}")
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
        "Chain {chain} of {owner} drops everything that its rules do not accept; allow Service traffic, for example with `{}`{rest}",
        remedy(c, to)
    )
}

/// A command that adds the missing accept rule. Uses iptables for iptables' own tables, because iptables cannot parse every nft rule.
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
    // With IPVS, only replies pass FORWARD, so the accept rule suggested for that chain does not match on the request's destination.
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
