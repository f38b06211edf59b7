//! What kube-proxy leaves in a kernel when it is stopped: chains of iptables (over nf_tables, or legacy), the tables of its nftables
//! mode, and IP sets. They go on deciding about packets to Services, from a state that nobody updates any more.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use netlink_packet_netfilter::NetfilterProtoFamily;
use netlink_sys::protocols::NETLINK_NETFILTER;

mod chains;
mod legacy;
mod names;
mod sets;

use crate::linux::KernelError;
use crate::linux::netlink::{Channel, NetlinkSocket};

/// Exists while `ip_set` is loaded. A question about IP sets would load it.
const IP_SET: &str = "/sys/module/ip_set";

/// A chain, or a table if it has no name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// `ip` or `ip6`.
    family: u8,
    table: String,
    chain: String,
    /// It belongs to `iptables-legacy`.
    legacy: bool,
}

impl Place {
    /// For a chain of a single Service or endpoint: what all chains of that kind are called.
    pub fn kind(&self) -> Option<String> {
        let prefix = names::prefix_for_services(&self.chain)?;
        let kind = Self {
            chain: format!("{prefix}*"),
            ..self.clone()
        };
        Some(kind.to_string())
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let family = match NetfilterProtoFamily::from(self.family) {
            NetfilterProtoFamily::IPv6 => "ip6",
            _ => "ip",
        };
        let Self { table, chain, .. } = self;
        match chain.as_str() {
            "" => write!(f, "table {family} {table}"),
            chain if self.legacy => write!(
                f,
                "chain {chain} of table {family} {table} of iptables-legacy"
            ),
            chain => write!(f, "chain {chain} of table {family} {table}"),
        }
    }
}

/// What was found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leftovers {
    /// Tables of the nftables mode.
    pub tables: Vec<Place>,
    /// Chains of the iptables and ipvs modes.
    pub chains: Vec<Place>,
    /// Rules in the host's own chains that lead to them: chain and handle.
    jumps: Vec<(Place, u64)>,
    /// Chains that somebody else's chains use too. They stay.
    pub shared: Vec<Place>,
    /// IP sets.
    pub sets: Vec<String>,
    /// Handles of some rules that kube-proxy writes anew whenever it starts. `iptables-legacy` has no handles.
    rules: BTreeSet<(Place, u64)>,
}

impl Leftovers {
    /// Whether there is nothing to remove.
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.chains.is_empty() && self.sets.is_empty()
    }

    /// Whether kube-proxy wrote these rules in its ipvs mode.
    pub(crate) fn is_of_ipvs_mode(&self) -> bool {
        self.chains
            .iter()
            .any(|place| place.chain == names::OF_IPVS_MODE)
    }

    /// Whether the iptables mode has made its fixed chains, and none for a Service yet. Internal.
    #[doc(hidden)]
    pub fn lacks_services(&self) -> bool {
        let is_of_iptables_mode =
            !self.chains.is_empty() && self.tables.is_empty() && !self.is_of_ipvs_mode();
        is_of_iptables_mode && self.chains.iter().all(|place| place.kind().is_none())
    }

    /// Whether kube-proxy has written anything since an earlier search found that.
    pub fn written_since(&self, before: &Self) -> bool {
        let known = [&before.tables, &before.chains, &before.shared];
        let known: BTreeSet<&Place> = known.into_iter().flatten().collect();
        let mut places = self.tables.iter().chain(&self.chains);
        places.any(|place| !known.contains(place)) || !self.rules.is_subset(&before.rules)
    }

    /// What a node says about them.
    pub fn problem(&self) -> Option<String> {
        let parts = [
            (self.tables.len(), "tables of nftables"),
            (self.chains.len(), "chains of iptables"),
            (self.sets.len(), "IP sets"),
        ];
        let parts = parts.iter().filter(|(count, _)| *count > 0);
        let parts: Vec<String> = parts
            .map(|(count, what)| format!("{count} {what}"))
            .collect();
        (!parts.is_empty()).then(|| {
            format!(
                "kube-proxy left {} in this kernel, and they still affect traffic to Services: make sure that it does not run here, then \
                 remove them with `ferrolb migrate clean --yes`",
                parts.join(", ")
            )
        })
    }
}

/// Finds and removes leftovers in the network namespace of the thread that opens it.
#[derive(Debug)]
pub struct KubeProxy {
    channel: Channel<NetlinkSocket>,
    /// All chains of the last search, and what it found.
    before: Option<(Vec<chains::Chain>, Leftovers)>,
}

impl KubeProxy {
    /// Opens a netlink socket. Needs a tokio runtime with its I/O and time drivers.
    pub fn open() -> Result<Self, KernelError> {
        Ok(Self {
            channel: Channel::open(NETLINK_NETFILTER, "nf_tables", true)?,
            before: None,
        })
    }

    /// Reads what is there. Changes nothing.
    pub async fn find(&mut self) -> Result<Leftovers, KernelError> {
        let mut found = chains::find(&mut self.channel, &mut self.before).await?;
        found.rules = chains::rewritten(&mut self.channel, &found).await?;
        legacy::find(&mut found)?;
        if Path::new(IP_SET).exists() {
            found.sets = sets::find(&mut self.channel).await?;
        }
        if found.shared.iter().any(|p| p.chain == names::MASQUERADE) {
            let is_free = |set: &String| !names::is_set_of_masquerading(set);
            found.sets.retain(is_free);
        }
        Ok(found)
    }

    /// Removes it: rules and chains, then the IP sets that they used. Returns what could not be removed.
    pub async fn remove(&mut self, found: &Leftovers) -> Vec<KernelError> {
        let removed = chains::remove(&mut self.channel, found).await;
        if let Err(error) = removed.and_then(|()| legacy::remove(found)) {
            // The IP sets are still in use.
            return vec![error];
        }
        sets::remove(&mut self.channel, &found.sets).await
    }
}
