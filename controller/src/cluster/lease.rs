//! Reads the agents' Leases. Each agent renews one, annotated with its version and the IPs that it found in use on the network. Those IPs
//! are not assigned to Services.
//!
//! The Leases are polled rather than watched, because every renewal changes them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::Backoff;
use ferrolb_api::internal::send_if_changed;
use ferrolb_api::ownership::Owner;
use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_api::random;
use ferrolb_source::cluster::access::refusal;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, Client};
use tokio::sync::watch;
use tracing::warn;

use super::problem_board::ProblemSlot;
pub use crate::compat::tasks::follow;

/// The label key and value on every agent's Lease.
pub const LABEL: (&str, &str) = ("app.kubernetes.io/name", "ferrolb");
/// The annotation with the version of the agent.
pub const VERSION: &str = "ferrolb.io/version";
/// The annotation that lists the IPs found in use on the network, each with its owner: `192.0.2.5=host 02:00:00:00:00:01` or
/// `192.0.2.0=network 192.0.2.0/24`, `192.0.2.1=gateway` or `192.0.2.7=node worker-1`, separated by commas.
pub const FOUND: &str = "ferrolb.io/found-addresses";

/// The maximum number of IPs that one node may report.
pub const MAX_REPORTED_ADDRESSES: usize = 64;
/// The IPs reported in a Lease are ignored if its last renewal is older than this.
const MAX_LEASE_AGE_SECONDS: i64 = 600;
/// How often the agents' Leases are listed.
const LIST_INTERVAL: Duration = Duration::from_secs(10);
/// The backoff after a failure to list the Leases.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The IPs that nodes found in use on the network, each with its user, such as a LAN host or gateway.
pub type ReportedOwners = BTreeMap<IpAddr, Owner>;

/// Formats the Lease annotation that lists the IPs found in use on the network. Returns `None` if it would be empty.
pub fn text(found: &ReportedOwners) -> Option<String> {
    let entries = found.iter().take(MAX_REPORTED_ADDRESSES);
    let entries: Vec<String> = entries.filter_map(|(a, o)| one(*a, o)).collect();
    (!entries.is_empty()).then(|| entries.join(","))
}

/// Formats one entry of the Lease annotation `ferrolb.io/found-addresses`, such as `192.0.2.1=gateway`. `None` if the annotation does not
/// list this kind of IP user.
pub fn one(addr: IpAddr, owner: &Owner) -> Option<String> {
    match owner {
        Owner::Node(name) => Some(format!("{addr}=node {name}")),
        Owner::Host(link) => Some(format!("{addr}=host {link}")),
        Owner::ApiServer => Some(format!("{addr}=api-server")),
        Owner::Gateway => Some(format!("{addr}=gateway")),
        Owner::Peer => Some(format!("{addr}=peer")),
        Owner::Network(net) => Some(format!("{addr}=network {net}")),
        Owner::Broadcast(net) => Some(format!("{addr}=broadcast {net}")),
        _ => None,
    }
}

/// Parses the Lease annotation that lists the IPs found in use on the network, ignoring invalid entries.
pub fn parse(text: &str) -> ReportedOwners {
    let entries = text.split(',').take(MAX_REPORTED_ADDRESSES);
    entries.filter_map(entry).collect()
}

fn entry(text: &str) -> Option<(IpAddr, Owner)> {
    let (addr, owner) = text.split_once('=')?;
    let (kind, value) = owner.split_once(' ').unwrap_or((owner, ""));
    let owner = match kind {
        "node" => Owner::Node(name(value)?),
        "host" => Owner::Host(link(value)?),
        "api-server" => Owner::ApiServer,
        "gateway" => Owner::Gateway,
        "peer" => Owner::Peer,
        "network" => Owner::Network(value.parse().ok()?),
        "broadcast" => Owner::Broadcast(value.parse().ok()?),
        _ => return None,
    };
    Some((addr.parse().ok()?, owner))
}

/// Validates a Node name, which is a DNS subdomain (RFC 1123).
fn name(text: &str) -> Option<String> {
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
    let valid = (1..=253).contains(&text.len()) && text.chars().all(fits);
    valid.then(|| text.to_owned())
}

fn link(text: &str) -> Option<LinkAddress> {
    let bytes = text.split(':').map(|byte| u8::from_str_radix(byte, 16));
    let bytes: Vec<u8> = bytes.collect::<Result<_, _>>().ok()?;
    (bytes.len() <= MAX_LINK_ADDRESS_BYTES).then_some(LinkAddress(bytes))
}

/// The longest link-layer address in bytes (`MAX_ADDR_LEN` of `linux/netdevice.h`).
const MAX_LINK_ADDRESS_BYTES: usize = 32;

/// Merges the IPs that agents found in use on the network, from all recently renewed Leases.
fn all(leases: Vec<Lease>, now: Timestamp) -> ReportedOwners {
    let fresh = leases.into_iter().filter(|lease| {
        let renewed = lease
            .spec
            .as_ref()
            .and_then(|spec| spec.renew_time.as_ref());
        renewed.is_some_and(|at| now.duration_since(at.0).as_secs() <= MAX_LEASE_AGE_SECONDS)
    });
    let annotations = fresh.filter_map(|lease| lease.metadata.annotations?.remove(FOUND));
    annotations.flat_map(|text| parse(&text)).collect()
}

/// Polls the agents' Leases and sends the reported IP conflicts to `tell`, until its receivers are dropped. Not a stable API.
#[doc(hidden)]
pub async fn poll(
    client: Client,
    namespace: String,
    tell: watch::Sender<ReportedOwners>,
    problems: ProblemSlot,
) {
    let leases: Api<Lease> = Api::namespaced(client, &namespace);
    let (label, value) = LABEL;
    // A list from the API server's cache is recent enough.
    let of_agents = ListParams::default()
        .labels(&format!("{label}={value}"))
        .match_any();
    let mut backoff = RETRY_BACKOFF;
    let mut failed = false;
    while !tell.is_closed() {
        let pause = match leases.list(&of_agents).await {
            Ok(list) => {
                let found = all(list.items, Timestamp::now());
                send_if_changed(&tell, found);
                failed = false;
                problems.set(None);
                backoff.reset();
                LIST_INTERVAL
            }
            Err(error) => {
                let refusal = refusal(&error, "list leases.coordination.k8s.io");
                problems.set_refused("Lease", [&refusal]);
                if !std::mem::replace(&mut failed, true) {
                    warn!(
                        "cannot list the nodes' Leases: {refusal}; a Service may be assigned an IP that a LAN host uses"
                    );
                }
                backoff.next(random::number())
            }
        };
        tokio::time::sleep(pause).await;
    }
}

#[doc(hidden)]
pub use crate::compat::{Found, MOST};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use k8s_openapi::api::coordination::v1::LeaseSpec;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
    use k8s_openapi::jiff::SignedDuration;

    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn some() -> ReportedOwners {
        ReportedOwners::from([
            (
                ip("192.0.2.0"),
                Owner::Network("192.0.2.0/24".parse().unwrap()),
            ),
            (
                ip("192.0.2.5"),
                Owner::Host(LinkAddress(vec![2, 0, 0, 0, 0, 0x1f])),
            ),
            (
                ip("192.0.2.255"),
                Owner::Broadcast("192.0.2.0/24".parse().unwrap()),
            ),
            (ip("192.0.2.1"), Owner::Gateway),
            (ip("192.0.2.2"), Owner::Peer),
            (ip("192.0.2.7"), Owner::Node("worker-1.example".into())),
            (
                ip("fd00::5"),
                Owner::Host(LinkAddress(vec![2, 0, 0, 0, 0, 1])),
            ),
        ])
    }

    #[test]
    fn what_a_node_writes_is_what_the_controller_reads() {
        let text = text(&some()).unwrap();
        assert!(text.contains("192.0.2.5=host 02:00:00:00:00:1f"), "{text}");
        assert_eq!(parse(&text), some());
        assert_eq!(super::text(&ReportedOwners::new()), None);
    }

    #[test]
    fn what_is_not_understood_says_nothing() {
        for wrong in [
            "",
            ",,,",
            "192.0.2.5",
            "192.0.2.5=",
            "192.0.2.5=host",
            "192.0.2.5=host 02:xx",
            "192.0.2.5=owner 02:00",
            "192.0.2.=host 02:00",
            "192.0.2.0=network 192.0.2.0/99",
            "192.0.2.7=node",
            "192.0.2.7=node a b",
        ] {
            assert_eq!(parse(wrong), ReportedOwners::new(), "{wrong:?}");
        }
        let long = format!(
            "192.0.2.5=host {}",
            ["02"; MAX_LINK_ADDRESS_BYTES + 1].join(":")
        );
        assert_eq!(parse(&long), ReportedOwners::new());
        assert_eq!(parse("x,192.0.2.5=host 02:00").len(), 1);
        let many: Vec<String> = (0..1000).map(|n| format!("fd00::{n:x}=host 02")).collect();
        assert_eq!(parse(&many.join(",")).len(), MAX_REPORTED_ADDRESSES);
    }

    #[test]
    fn a_lease_that_nobody_renews_says_nothing() {
        let now = Timestamp::now();
        let lease = |ago: i64| Lease {
            metadata: ObjectMeta {
                annotations: Some([(FOUND.to_owned(), text(&some()).unwrap())].into()),
                ..ObjectMeta::default()
            },
            spec: Some(LeaseSpec {
                renew_time: Some(MicroTime(now - SignedDuration::from_secs(ago))),
                ..LeaseSpec::default()
            }),
        };
        assert_eq!(all(vec![lease(60)], now), some());
        assert_eq!(
            all(
                vec![lease(MAX_LEASE_AGE_SECONDS + 1), Lease::default()],
                now
            ),
            ReportedOwners::new()
        );
    }
}
