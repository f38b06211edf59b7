//! The kernel state that a stopped kube-proxy leaves behind: iptables chains (nft or legacy), the tables of its nftables mode, and IP sets.
//! These leftovers keep handling Service traffic with stale endpoints.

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

/// This path exists while the `ip_set` module is loaded. Querying IP sets would load the module.
const IP_SET: &str = "/sys/module/ip_set";

/// Identifies a netfilter chain, or a whole table if `chain` is empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The netfilter family number, for `ip` or `ip6`.
    family: u8,
    table: String,
    chain: String,
    /// Whether the chain belongs to `iptables-legacy`.
    legacy: bool,
}

impl Place {
    /// Describes a per-Service or per-endpoint chain by its name pattern, such as `KUBE-SVC-*`. `None` for other chains.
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

/// The tables, chains and IP sets that kube-proxy has left in the kernel.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leftovers {
    /// The tables of kube-proxy's nftables mode.
    pub tables: Vec<Place>,
    /// The chains of kube-proxy's iptables and ipvs modes.
    pub chains: Vec<Place>,
    /// The rules in built-in chains that jump to kube-proxy's chains, as chain and rule handle.
    jumps: Vec<(Place, u64)>,
    /// kube-proxy's chains that other programs also use, and that are therefore not removed.
    pub shared: Vec<Place>,
    /// The names of kube-proxy's IP sets.
    pub sets: Vec<String>,
    /// Handles of some rules that kube-proxy writes anew whenever it starts. `iptables-legacy` has no handles.
    rules: BTreeSet<(Place, u64)>,
}

impl Leftovers {
    /// Whether kube-proxy has left no removable table, chain or IP set.
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.chains.is_empty() && self.sets.is_empty()
    }

    /// Whether kube-proxy wrote these rules in its ipvs mode.
    pub(crate) fn is_of_ipvs_mode(&self) -> bool {
        self.chains
            .iter()
            .any(|place| place.chain == names::OF_IPVS_MODE)
    }

    /// Whether kube-proxy's iptables mode has created its fixed chains, but no per-Service chain yet. Internal.
    #[doc(hidden)]
    pub fn lacks_services(&self) -> bool {
        let is_of_iptables_mode =
            !self.chains.is_empty() && self.tables.is_empty() && !self.is_of_ipvs_mode();
        is_of_iptables_mode && self.chains.iter().all(|place| place.kind().is_none())
    }

    /// Whether kube-proxy has written tables, chains or rules since the scan that returned `before`.
    pub fn written_since(&self, before: &Self) -> bool {
        let known = [&before.tables, &before.chains, &before.shared];
        let known: BTreeSet<&Place> = known.into_iter().flatten().collect();
        let mut places = self.tables.iter().chain(&self.chains);
        places.any(|place| !known.contains(place)) || !self.rules.is_subset(&before.rules)
    }

    /// The problem text that a node reports for these leftovers. `None` if there are none.
    pub fn problem(&self) -> Option<String> {
        let parts = [
            (self.tables.len(), "nftables tables"),
            (self.chains.len(), "iptables chains"),
            (self.sets.len(), "IP sets"),
        ];
        let parts = parts.iter().filter(|(count, _)| *count > 0);
        let parts: Vec<String> = parts
            .map(|(count, what)| format!("{count} {what}"))
            .collect();
        (!parts.is_empty()).then(|| {
            format!(
                "kube-proxy left {} in this kernel, and they still affect traffic to Services: make sure that kube-proxy is not running \
                 on this node, then remove them with `ferrolb migrate clean --yes`",
                parts.join(", ")
            )
        })
    }
}

/// Finds and removes kube-proxy's leftovers in the network namespace of the thread that opens it.
#[derive(Debug)]
pub struct KubeProxy {
    channel: Channel<NetlinkSocket>,
    /// All nftables chains at the last scan, and the kube-proxy leftovers found then, which are reused while the chains are unchanged.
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

    /// Scans the kernel for kube-proxy's leftovers. Changes nothing.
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

    /// Removes the leftover rules and chains, then the IP sets that they used. Returns the errors of failed removals.
    pub async fn remove(&mut self, found: &Leftovers) -> Vec<KernelError> {
        let removed = chains::remove(&mut self.channel, found).await;
        if let Err(error) = removed.and_then(|()| legacy::remove(found)) {
            // Do not try to delete kube-proxy's IP sets: the rules that could not be removed still use them.
            return vec![error];
        }
        sets::remove(&mut self.channel, &found.sets).await
    }
}
