//! The steps about one client: whether the Service admits it, and whether the announcing node takes its packets.

use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_host::route::rp_filter_drops;
use ferrolb_node::report::view::ServiceStatus;
use ipnet::IpNet;

use super::answer::Answer;
use super::titles::REVERSE_PATH;
use crate::steps::{CheckStep, Mark};

const SOURCE_RANGES_TITLE: &str = "it admits the client";

/// The steps about a client, of which the caller knows the one that is `taken`. Pure.
pub(super) fn steps(service: &ServiceStatus, client: IpAddr, taken: CheckStep) -> Vec<CheckStep> {
    let family = Family::of(client);
    if service.addresses.iter().any(|a| Family::of(a.ip) == family) {
        return vec![admitted(&service.source_ranges, client), taken];
    }
    vec![CheckStep {
        title: SOURCE_RANGES_TITLE,
        mark: Mark::Unknown,
        says: format!("not checked, because the Service has no external {family} address"),
    }]
}

/// Whether the source ranges of a Service admit a client.
fn admitted(ranges: &[IpNet], client: IpAddr) -> CheckStep {
    let of_family = |range: &&IpNet| Family::of(range.addr()) == Family::of(client);
    let ranges: Vec<&IpNet> = ranges.iter().filter(of_family).collect();
    let (mark, says) = match ranges.iter().find(|range| range.contains(&client)) {
        Some(range) => (Mark::Good, format!("{client} is in {range}")),
        None if ranges.is_empty() => (Mark::Good, "no source range limits it".to_owned()),
        None => (
            Mark::Fault,
            format!(
                "{client} is in no range of spec.loadBalancerSourceRanges, so its packets are dropped: add {} there",
                IpNet::from(client)
            ),
        ),
    };
    let title = SOURCE_RANGES_TITLE;
    CheckStep { title, mark, says }
}

/// Asks the kernel of this machine. Only the announcing node knows on which interfaces the packets arrive.
pub(super) async fn taken_here(service: &ServiceStatus, client: IpAddr) -> CheckStep {
    let step = |mark, says| CheckStep {
        title: REVERSE_PATH,
        mark,
        says,
    };
    let IpAddr::V4(client) = client else {
        return step(Mark::Good, "rp_filter does not apply to IPv6".to_owned());
    };
    let mut found = step(
        Mark::Unknown,
        "only that node knows: run this command there".to_owned(),
    );
    for announced in &service.addresses {
        let IpAddr::V4(address) = announced.ip else {
            continue;
        };
        for interface in announced.interfaces.iter() {
            found = match rp_filter_drops(client, address, interface).await {
                // The client is behind one of the interfaces.
                Ok(false) => {
                    return step(Mark::Good, format!("rp_filter lets them in on {interface}"));
                }
                Ok(true) => step(
                    Mark::Fault,
                    format!(
                        "rp_filter drops them on {interface}, because the route back to {client} leads elsewhere. Add a route through \
                         {interface}, or run `sysctl net/ipv4/conf/{interface}/rp_filter=2` if there is any route to it"
                    ),
                ),
                Err(error) => step(
                    Mark::Unknown,
                    format!("the route to {client} is not known: {error}"),
                ),
            };
        }
    }
    found
}

/// The same from the answers of a cluster's nodes. Pure.
pub(super) fn taken_there(answers: &[Answer]) -> CheckStep {
    let mut told = answers.iter().filter_map(|answer| {
        let (mark, says) = answer.client.as_ref()?;
        (*mark != Mark::Unknown).then(|| (*mark, format!("{}: {says}", answer.node)))
    });
    let (mark, says) = told
        .next()
        .unwrap_or((Mark::Unknown, "that node did not say".to_owned()));
    CheckStep {
        title: REVERSE_PATH,
        mark,
        says,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn ranges_limit_the_clients_of_their_own_family() {
        for (ranges, client, mark) in [
            (&[][..], "192.0.2.1", Mark::Good),
            (&["10.0.0.0/8", "192.0.2.0/24"], "192.0.2.1", Mark::Good),
            (&["10.0.0.0/8"], "192.0.2.1", Mark::Fault),
            (&["10.0.0.0/8"], "2001:db8::1", Mark::Good),
            (&["fd00::/8"], "2001:db8::1", Mark::Fault),
        ] {
            let nets: Vec<IpNet> = ranges.iter().map(|range| range.parse().unwrap()).collect();
            assert_eq!(
                admitted(&nets, client.parse().unwrap()).mark,
                mark,
                "{ranges:?} {client}"
            );
        }
    }

    #[test]
    fn of_all_nodes_the_one_that_knows_is_quoted() {
        let answer = |node: &str, mark| Answer {
            election: String::new(),
            node: node.to_owned(),
            mark: Mark::Good,
            says: String::new(),
            error: String::new(),
            client: Some((mark, "so".to_owned())),
        };
        let answers = [answer("a", Mark::Unknown), answer("b", Mark::Fault)];
        let step = taken_there(&answers);
        assert_eq!((step.mark, &*step.says), (Mark::Fault, "b: so"));
        assert_eq!(taken_there(&answers[..1]).mark, Mark::Unknown);
    }
}
