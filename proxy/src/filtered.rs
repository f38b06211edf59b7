//! Whether packet filters of others drop what is for Services. Pure.
//!
//! A firewall whose chains end with a policy of DROP also drops requests to service addresses (INPUT, before IPVS), packets to
//! endpoints (OUTPUT, after IPVS) and their answers (FORWARD), unless a rule accepts them. Its rules cannot be judged from outside,
//! so the verdict follows from what was counted: many connections were tried, and nothing came through.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;

use crate::config::NODE_PORTS;
use crate::kernel::rule::HookPoint;
use crate::kernel::{Arrivals, StrictChain, VirtualServerId};
use crate::traffic::Traffic;

/// How many attempts without a single success are no coincidence. A client that is blocked on purpose also makes several, because it
/// repeats its question.
const REQUESTS: u64 = 10;
/// The same for connections that were sent to endpoints. Repeated questions do not count there.
const ANSWERS: u64 = 5;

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
    last: Option<Counts>,
    /// New connections that reached this node since the last one that passed the filters.
    requests: u64,
    /// The same for node ports.
    node_ports: u64,
    /// TCP connections to endpoints since the last answer of one.
    answers: u64,
}

/// What had been counted at one moment.
#[derive(Debug, Clone, Copy)]
struct Counts {
    arrivals: Arrivals,
    /// TCP connections that IPVS has made, and packets that their endpoints have answered.
    connections: u64,
    answers: u64,
}

impl Filtered {
    /// Nothing was tried yet.
    pub fn new(family: Family) -> Self {
        Self {
            family,
            last: None,
            requests: 0,
            node_ports: 0,
            answers: 0,
        }
    }

    /// The family of the addresses.
    pub fn family(&self) -> Family {
        self.family
    }

    /// Takes in what has been counted until now.
    pub fn count(&mut self, arrivals: Arrivals, traffic: &BTreeMap<VirtualServerId, Traffic>) {
        let tcp = |id: &VirtualServerId| match id {
            VirtualServerId::Address { addr, protocol, .. } => {
                *protocol == Protocol::Tcp && Family::of(*addr) == self.family
            }
            VirtualServerId::Fwmark { .. } => false,
        };
        let tcp = traffic.iter().filter(|(id, _)| tcp(id));
        let tcp = tcp.fold(Traffic::default(), |sum, (_, one)| sum.and(*one));
        let now = Counts {
            arrivals,
            connections: tcp.connections,
            answers: tcp.packets_out,
        };
        let Some(last) = self.last.replace(now) else {
            return;
        };
        for (lost, now, last) in [
            (
                &mut self.requests,
                arrivals.addresses,
                last.arrivals.addresses,
            ),
            (
                &mut self.node_ports,
                arrivals.node_ports,
                last.arrivals.node_ports,
            ),
        ] {
            let tried = now.reached.checked_sub(last.reached);
            judge(lost, tried, now.passed.checked_sub(last.passed));
        }
        judge(
            &mut self.answers,
            now.connections.checked_sub(last.connections),
            now.answers.checked_sub(last.answers),
        );
    }

    /// Whether something seems to be dropped, so that it is worth looking for the filters.
    pub fn is_suspicious(&self) -> bool {
        self.requests.max(self.node_ports) >= REQUESTS || self.answers >= ANSWERS
    }

    /// The problems, with a rule to add for each filter. `vip` is an address of a Service, `pod` is one of an endpoint.
    pub fn problems(
        &self,
        chains: &[StrictChain],
        vip: IpAddr,
        pod: IpAddr,
    ) -> Vec<(Dropped, String)> {
        let family = match self.family {
            Family::V4 => "ip",
            Family::V6 => "ip6",
        };
        let at = |hooks: &[HookPoint]| {
            let applies = |c: &&StrictChain| {
                hooks.contains(&c.hook) && (c.family == "inet" || c.family == family)
            };
            chains.iter().filter(applies).collect::<Vec<_>>()
        };
        let family = self.family;
        let mut problems = Vec::new();
        if self.requests >= REQUESTS {
            let filters = at(&[HookPoint::Input]);
            let why = match filters.as_slice() {
                [] => "Check which rules for INPUT drop this traffic (`nft list ruleset`, `iptables-legacy -S`), and allow traffic to the \
                       addresses on kube-ipvs0"
                    .to_owned(),
                filters => described(filters, To::Address(vip)),
            };
            let text = format!(
                "clients try to connect to {family} addresses of Services, but this node drops every attempt, probably in a packet filter. \
                 {why}"
            );
            problems.push((Dropped::Requests(family), text));
        }
        // A rule that names node ports is there on purpose; a policy may catch them by mistake.
        let filters = at(&[HookPoint::Input]);
        if self.node_ports >= REQUESTS && !filters.is_empty() {
            let text = format!(
                "clients try to connect to {family} node ports, but this node drops every attempt, probably in a packet filter. {}",
                described(&filters, To::NodePorts)
            );
            problems.push((Dropped::NodePorts(family), text));
        }
        let filters = at(&[HookPoint::Output, HookPoint::Forward]);
        if self.answers >= ANSWERS && !filters.is_empty() {
            let text = format!(
                "this node sends {family} connections to endpoints, but no endpoint answers, probably because of a packet filter. {}",
                described(&filters, To::Address(pod))
            );
            problems.push((Dropped::Answers(family), text));
        }
        problems
    }
}

/// Adds what was tried, unless something passed. A counter that went backwards began anew and says nothing.
fn judge(lost: &mut u64, tried: Option<u64>, passed: Option<u64>) {
    match (tried, passed) {
        (Some(_), Some(1..)) => *lost = 0,
        (Some(tried), Some(0)) => *lost = lost.saturating_add(tried),
        _ => {}
    }
}

/// What a proposed rule lets packets reach.
#[derive(Debug, Clone, Copy)]
enum To {
    Address(IpAddr),
    NodePorts,
}

fn described(filters: &[&StrictChain], to: To) -> String {
    let described = filters.iter().map(|c| {
        let StrictChain {
            family,
            table,
            chain,
            ..
        } = c;
        format!(
            "Chain {chain} of table {family} {table} drops everything that its rules do not accept; allow the traffic of Services, for example with `{}`",
            remedy(c, to)
        )
    });
    described.collect::<Vec<_>>().join(". ")
}

/// A command that adds the missing rule. Tables of iptables are changed with iptables, which cannot read every rule of nft.
fn remedy(c: &StrictChain, to: To) -> String {
    let StrictChain {
        family,
        table,
        chain,
        hook,
    } = c;
    let iptables = match *family {
        "ip6" => Some("ip6tables"),
        "ip" => Some("iptables"),
        _ => None,
    };
    let iptables = iptables.filter(|_| table == "filter" && chain.chars().all(char::is_uppercase));
    // Only answers pass FORWARD.
    let to = Some(to).filter(|_| *hook != HookPoint::Forward);
    let (first, last) = (NODE_PORTS.start, NODE_PORTS.end - 1);
    match (iptables, to) {
        (Some(iptables), Some(To::Address(to))) => {
            format!("{iptables} -I {chain} -d {to} -j ACCEPT")
        }
        (Some(iptables), Some(To::NodePorts)) => {
            format!("{iptables} -I {chain} -p tcp --dport {first}:{last} -j ACCEPT")
        }
        (None, Some(To::NodePorts)) => {
            format!("nft insert rule {family} {table} {chain} tcp dport {first}-{last} accept")
        }
        (Some(iptables), None) => {
            format!("{iptables} -I {chain} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT")
        }
        (None, Some(To::Address(to))) => {
            let ip = if to.is_ipv4() { "ip" } else { "ip6" };
            format!("nft insert rule {family} {table} {chain} {ip} daddr {to} accept")
        }
        (None, None) => {
            format!("nft insert rule {family} {table} {chain} ct state established,related accept")
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;
    use crate::kernel::Attempts;

    const VIP: &str = "192.0.2.1";
    const POD: &str = "10.244.1.7";

    fn strict(family: &'static str, table: &str, chain: &str, hook: HookPoint) -> StrictChain {
        let (table, chain) = (table.to_owned(), chain.to_owned());
        StrictChain {
            family,
            table,
            chain,
            hook,
        }
    }

    /// After each of these counts in turn: reached, passed; TCP connections, packets of endpoints.
    fn after(counts: &[[u64; 4]]) -> Filtered {
        let mut filtered = Filtered::new(Family::V4);
        for [reached, passed, connections, packets_out] in counts.iter().copied() {
            let id = VirtualServerId::Address {
                addr: VIP.parse().unwrap(),
                port: 80,
                protocol: Protocol::Tcp,
            };
            let traffic = Traffic {
                connections,
                packets_out,
                ..Traffic::default()
            };
            let arrivals = Arrivals {
                addresses: Attempts { reached, passed },
                ..Arrivals::default()
            };
            filtered.count(arrivals, &[(id, traffic)].into());
        }
        filtered
    }

    fn problems(filtered: &Filtered, chains: &[StrictChain]) -> Vec<String> {
        let problems = filtered.problems(chains, VIP.parse().unwrap(), POD.parse().unwrap());
        problems.into_iter().map(|(_, text)| text).collect()
    }

    #[test]
    fn many_attempts_without_a_success_are_suspicious_until_one_succeeds() {
        for (counts, expected) in [
            // What was counted before the start says nothing.
            (&[[9, 0, 9, 0]][..], false),
            (&[[0; 4], [9, 0, 4, 0]], false),
            (&[[0; 4], [9, 0, 0, 0], [10, 0, 0, 0]], true),
            (&[[0; 4], [10, 0, 0, 0]], true),
            (&[[0; 4], [0, 0, 5, 0]], true),
            (&[[0; 4], [10, 1, 5, 1]], false),
            // A quiet time changes no verdict; a success does.
            (&[[0; 4], [10, 0, 0, 0], [10, 0, 0, 0]], true),
            (&[[0; 4], [10, 0, 0, 0], [19, 1, 0, 0]], false),
            // The rules were loaded again, or virtual servers were deleted.
            (&[[20, 20, 20, 20], [15, 0, 15, 0]], false),
        ] {
            assert_eq!(after(counts).is_suspicious(), expected, "{counts:?}");
        }
    }

    #[test]
    fn each_filter_is_named_with_the_rule_to_add() {
        let input = after(&[[0; 4], [10, 0, 0, 0]]);
        let answers = after(&[[0; 4], [0, 0, 5, 0]]);
        for (filtered, chain, wanted) in [
            (
                &input,
                strict("ip", "filter", "INPUT", HookPoint::Input),
                "Chain INPUT of table ip filter drops everything that its rules do not accept; allow the traffic of Services, for example with \
                 `iptables -I INPUT -d 192.0.2.1 -j ACCEPT`",
            ),
            (
                &input,
                strict("inet", "host", "in", HookPoint::Input),
                "`nft insert rule inet host in ip daddr 192.0.2.1 accept`",
            ),
            (
                &answers,
                strict("ip", "filter", "FORWARD", HookPoint::Forward),
                "`iptables -I FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT`",
            ),
            (
                &answers,
                strict("inet", "host", "out", HookPoint::Output),
                "`nft insert rule inet host out ip daddr 10.244.1.7 accept`",
            ),
        ] {
            let said = problems(filtered, &[chain]);
            assert!(said.len() == 1 && said[0].ends_with(wanted), "{said:#?}");
        }
    }

    #[test]
    fn endpoints_that_do_not_answer_are_no_problem_of_a_filter_if_there_is_none() {
        let answers = after(&[[0; 4], [0, 0, 5, 0]]);
        let other = strict("ip6", "filter", "FORWARD", HookPoint::Forward);
        assert_eq!(problems(&answers, &[other]), Vec::<String>::new());
        // A request that never arrives was dropped by something, whatever its name is.
        let input = after(&[[0; 4], [10, 0, 0, 0]]);
        assert!(problems(&input, &[])[0].contains("iptables-legacy"));
    }
}
