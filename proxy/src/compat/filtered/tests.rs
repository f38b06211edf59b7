#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
use super::*;
use crate::linux::nft::rule::HookPoint;

const VIP: &str = "192.0.2.1";

fn strict(family: &'static str, table: &str, chain: &str, hook: HookPoint) -> StrictChain {
    let (table, chain) = (table.to_owned(), chain.to_owned());
    StrictChain {
        family,
        table,
        chain,
        hook,
        legacy: false,
    }
}

/// A detector after these readings, each with: requests that arrived, requests that passed, TCP connections, reply packets.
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
    let services = ["10.96.0.0/12", "192.0.2.0/28"].map(|net| net.parse().unwrap());
    let problems = filtered.problems(chains, &services, &["10.244.0.0/16".parse().unwrap()]);
    problems.into_iter().map(|(_, text)| text).collect()
}

#[test]
fn many_attempts_without_a_success_are_suspicious_until_one_succeeds() {
    for (counts, expected) in [
        // Totals from before the first reading are ignored.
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
            "Chain INPUT of table ip filter drops everything that its rules do not accept; allow Service traffic, for example with \
             `iptables -I INPUT -d 10.96.0.0/12,192.0.2.0/28 -j ACCEPT`",
        ),
        (
            &input,
            strict("inet", "host", "in", HookPoint::Input),
            "`nft insert rule inet host in ip daddr { 10.96.0.0/12,192.0.2.0/28 } accept`",
        ),
        (
            &answers,
            strict("ip", "filter", "FORWARD", HookPoint::Forward),
            "`iptables -I FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT`",
        ),
        (
            &answers,
            strict("inet", "host", "out", HookPoint::Output),
            "`nft insert rule inet host out ip daddr { 10.244.0.0/16 } accept`",
        ),
        (
            &answers,
            StrictChain {
                legacy: true,
                ..strict("ip", "filter", "OUTPUT", HookPoint::Output)
            },
            "accept; allow Service traffic, for example with `iptables-legacy -I OUTPUT -d 10.244.0.0/16 -j ACCEPT`",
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
    // A lost request is reported even if no DROP-policy chain is known.
    let input = after(&[[0; 4], [10, 0, 0, 0]]);
    assert!(problems(&input, &[])[0].contains("nft list ruleset"));
}
