//! The roles record: the ConfigMap that says what ferrolb is responsible for. Pure.
//!
//! `ferrolb migrate` and the chart's value `roles` write the record. The daemons only read it.

use std::collections::BTreeMap;

use crate::config::ProxyMode;

/// The name of the ConfigMap that records ferrolb's roles, in the namespace of ferrolb's workloads.
pub const CONFIG_MAP: &str = "ferrolb-roles";
/// The key in the `ferrolb-roles` ConfigMap for who assigns load-balancer IPs.
pub const ALLOCATION: &str = "allocation";
/// The key in the `ferrolb-roles` ConfigMap for who announces VIPs.
pub const ANNOUNCEMENT: &str = "announcement";
/// The key in the `ferrolb-roles` ConfigMap for the service proxy of all nodes. `proxy.NODE` overrides it.
pub const PROXY: &str = "proxy";
/// The key in the `ferrolb-roles` ConfigMap for the datapath of all agents with `--proxy auto`. `datapath.NODE` overrides it.
pub const DATAPATH: &str = "datapath";

/// Who is responsible for a role: IP allocation, VIP announcement or the service proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// ferrolb has the role.
    Ferrolb,
    /// Another service proxy has the role as long as it responds to health checks; otherwise ferrolb stands in. Used when an administrator
    /// stops or starts a kube-proxy that is not a DaemonSet.
    Fallback,
    /// Another load balancer or service proxy has the role.
    Other,
}

impl Holder {
    /// The string that names this role holder in the `ferrolb-roles` ConfigMap.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ferrolb => "ferrolb",
            Self::Fallback => "fallback",
            Self::Other => "other",
        }
    }
}

/// The data of the `ferrolb-roles` ConfigMap. An invalid entry counts as unset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record(pub BTreeMap<String, String>);

impl Record {
    /// Who assigns load-balancer IPs.
    pub fn allocation(&self) -> Option<Holder> {
        holder(self.get(ALLOCATION)?)
    }

    /// Who announces VIPs.
    pub fn announcement(&self) -> Option<Holder> {
        holder(self.get(ANNOUNCEMENT)?)
    }

    /// Who is the service proxy of a node.
    pub fn proxy(&self, node: &str) -> Option<Holder> {
        holder(self.of_node(PROXY, node)?)
    }

    /// The datapath of a node whose agent has `--proxy auto`.
    pub fn datapath(&self, node: &str) -> Option<ProxyMode> {
        let name = self.of_node(DATAPATH, node)?;
        let mut modes = [ProxyMode::Ipvs, ProxyMode::Nftables].into_iter();
        modes.find(|mode| mode.name() == name)
    }

    /// The error message for the first invalid entry in the `ferrolb-roles` ConfigMap.
    pub fn mistake(&self) -> Option<String> {
        let (key, value) = self.0.iter().find(|(key, _)| self.get(key).is_none())?;
        let fix = match valid_values(key) {
            [] => "the key allocation, announcement, proxy, proxy.NODE, datapath or datapath.NODE",
            values => &values.join(" or "),
        };
        Some(format!(
            "ConfigMap {CONFIG_MAP} has the invalid entry {key}={value:?}: use {fix}"
        ))
    }

    fn of_node(&self, key: &str, node: &str) -> Option<&str> {
        self.get(&format!("{key}.{node}")).or(self.get(key))
    }

    fn get(&self, key: &str) -> Option<&str> {
        Some(self.0.get(key)?.trim()).filter(|value| valid_values(key).contains(value))
    }
}

fn holder(name: &str) -> Option<Holder> {
    let mut all = [Holder::Ferrolb, Holder::Fallback, Holder::Other].into_iter();
    all.find(|holder| holder.name() == name)
}

fn valid_values(key: &str) -> &'static [&'static str] {
    match key.split_once('.').unwrap_or((key, "")) {
        (ALLOCATION | ANNOUNCEMENT, "") => &["ferrolb", "other"],
        (PROXY, _) => &["ferrolb", "fallback", "other"],
        (DATAPATH, _) => &["ipvs", "nftables"],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn record<const N: usize>(entries: [(&str, &str); N]) -> Record {
        Record(
            entries
                .map(|(key, value)| (key.into(), value.into()))
                .into(),
        )
    }

    #[test]
    fn the_entry_for_a_node_overrides_the_default() {
        let record = record([
            ("proxy", "ferrolb\r\n"),
            ("proxy.a.example", "other"),
            ("datapath.b", "nftables"),
        ]);
        assert_eq!(record.mistake(), None);
        assert_eq!(
            ["a.example", "b"].map(|node| (record.proxy(node), record.datapath(node))),
            [
                (Some(Holder::Other), None),
                (Some(Holder::Ferrolb), Some(ProxyMode::Nftables))
            ]
        );
    }

    #[test]
    fn an_invalid_entry_is_named_and_has_no_effect() {
        for (entry, fix) in [
            (("allocation", "fallback"), "use ferrolb or other"),
            (("allocation.a", "ferrolb"), "use the key"),
            (("proxy", "ipvs"), "use ferrolb or fallback or other"),
        ] {
            let record = record([entry]);
            let mistake = record.mistake().unwrap();
            assert!(
                mistake.contains(entry.0) && mistake.contains(fix),
                "{mistake}"
            );
            assert_eq!((record.allocation(), record.proxy("a")), (None, None));
        }
    }
}
