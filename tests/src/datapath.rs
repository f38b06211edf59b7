//! The datapath that the lab's nodes run, which `FERROLB_PROXY` chooses: what a test may expect of its choice of endpoints, and how
//! an administrator reads what it has programmed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::netns::Netns;

/// The variable that holds the name of the datapath.
pub const VARIABLE: &str = "FERROLB_PROXY";

/// One of ferrolb's datapaths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Datapath {
    /// Endpoints take turns.
    Ipvs,
    /// Endpoints are chosen at random.
    Nftables,
}

impl Datapath {
    /// Both of them.
    pub const ALL: [Self; 2] = [Self::Ipvs, Self::Nftables];

    /// The one that [`VARIABLE`] names, or else IPVS.
    pub fn current() -> Self {
        match std::env::var(VARIABLE).unwrap_or_default().as_str() {
            "" | "ipvs" => Self::Ipvs,
            "nftables" => Self::Nftables,
            other => panic!("{VARIABLE} must be ipvs or nftables, not {other}"),
        }
    }

    /// Its name in `--proxy` and in a node's status.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ipvs => "ipvs",
            Self::Nftables => "nftables",
        }
    }

    /// The name of its table of the family `inet`.
    pub fn table(self) -> &'static str {
        match self {
            Self::Ipvs => "ferrolb",
            Self::Nftables => "ferrolb_nft",
        }
    }

    /// How many connections reach each of so many endpoints of the same weight. Chance misses a given one with a probability below
    /// e^-30, or 10^-13.
    pub fn tries(self, endpoints: usize) -> usize {
        match self {
            Self::Ipvs => endpoints,
            Self::Nftables => endpoints * 30,
        }
    }

    /// How many connections show the shares of endpoints whose weights have this sum.
    pub fn sample(self, weights: usize) -> usize {
        match self {
            Self::Ipvs => weights,
            Self::Nftables => weights * 200,
        }
    }

    /// Whether an endpoint with `weight` of `weights` has its share if it got `count` connections of a [`Self::sample`]. By Hoeffding's
    /// inequality, chance makes this false with a probability below 2e^-20, or 10^-8.
    pub fn is_share(self, count: usize, weight: usize, weights: usize) -> bool {
        let sample = self.sample(weights);
        let deviation = count.abs_diff(sample / weights * weight);
        match self {
            Self::Ipvs => deviation == 0,
            Self::Nftables => deviation.pow(2) <= 10 * sample,
        }
    }

    /// Its choices on a node, a line for each: virtual and real servers, or slots.
    pub fn servers(self, node: &Netns) -> String {
        match self {
            Self::Ipvs => node.sh("ipvsadm", &["-Sn"]),
            Self::Nftables => slots(node).iter().map(|one| format!("{one:?}\n")).collect(),
        }
    }

    /// What makes service addresses local on a node, as `ip` shows it: addresses of `kube-ipvs0`, or routes.
    pub fn shown_addresses(self, node: &Netns) -> String {
        let routes = |family| {
            node.sh(
                "ip",
                &[
                    family, "route", "show", "table", "local", "proto", "254", "dev", "lo",
                ],
            )
        };
        match self {
            Self::Ipvs => node.sh("ip", &["-o", "addr", "show", "dev", "kube-ipvs0"]),
            Self::Nftables => routes("-4") + &routes("-6"),
        }
    }

    /// The service addresses that are local on a node.
    pub fn addresses(self, node: &Netns) -> BTreeSet<IpAddr> {
        let first = |line: &str| line.split([' ', '/']).find_map(|word| word.parse().ok());
        let shown = self.shown_addresses(node);
        let lines = shown.lines().filter(|line| !line.contains(" fe80::"));
        lines.filter_map(first).collect()
    }

    /// The connections that have passed a node, a line for each.
    pub fn connections(self, node: &Netns) -> String {
        match self {
            Self::Ipvs => node.sh("ipvsadm", &["-Lnc"]),
            Self::Nftables => node.sh("cat", &["/proc/net/nf_conntrack"]),
        }
    }
}

/// The endpoints in the slots of the nftables datapath, keyed like `TCP 10.96.0.1:80`. It is empty without the table.
pub fn slots(node: &Netns) -> BTreeMap<String, BTreeSet<SocketAddr>> {
    let mut found: BTreeMap<String, BTreeSet<SocketAddr>> = BTreeMap::new();
    for map in ["slots4", "slots6"] {
        let table = Datapath::Nftables.table();
        let listed = node.output("nft", &["-n", "list", "map", "inet", table, map]);
        let listed = String::from_utf8_lossy(&listed.stdout);
        let elements = listed.split("elements = {").skip(1);
        for element in elements.flat_map(|all| all.split(',')) {
            let (server, endpoint) = slot(element).unwrap_or_else(|| panic!("no slot: {element}"));
            found.entry(server).or_default().insert(endpoint);
        }
    }
    found
}

/// `ADDRESS . PROTOCOL . PORT . SLOT : ADDRESS . PORT`
fn slot(element: &str) -> Option<(String, SocketAddr)> {
    let words: Vec<&str> = element.split_whitespace().step_by(2).collect();
    let [address, protocol, port, _, endpoint, target, ..] = words[..] else {
        return None;
    };
    let protocol = match protocol {
        "6" => "TCP",
        "17" => "UDP",
        "132" => "SCTP",
        _ => return None,
    };
    let join = |ip: &str, port: &str| Some(SocketAddr::new(ip.parse().ok()?, port.parse().ok()?));
    Some((
        format!("{protocol} {}", join(address, port)?),
        join(endpoint, target)?,
    ))
}

/// A listing of `nft` without the elements in which rules count connections.
pub fn without_counts(listing: &str) -> String {
    let is_count = |line: &&str| line.contains(" counter") && !line.contains(" comment ");
    Vec::from_iter(listing.lines().filter(|line| !is_count(line))).join("\n")
}
