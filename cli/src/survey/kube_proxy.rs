//! kube-proxy's configuration, and how much of it ferrolb follows. Pure.

use ferrolb_api::problem::Problem;
use ferrolb_source::proxy_config::inherit;
use serde_json::Value;

/// kube-proxy's configuration, as kubeadm keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KubeProxyConfig {
    pub(super) is_ipvs: bool,
    pub(super) strict_arp: bool,
    /// The settings that ferrolb would not honour.
    pub(super) problems: Vec<Problem>,
    /// The KubeProxyConfiguration fields that affect ferrolb's behaviour.
    pub(super) followed: Vec<String>,
}

/// Reads the text of a KubeProxyConfiguration.
pub(super) fn read(text: &str) -> KubeProxyConfig {
    let json = ferrolb_source::yaml::lenient(text).unwrap_or_default().0;
    let whole = inherit(text, None).ok().map(|read| read.0);
    let read = |json: &Value| {
        let (mut config, _) = inherit(&json.to_string(), None).ok()?;
        config.implies_localhost_node_ports = whole.as_ref()?.implies_localhost_node_ports;
        Some(config)
    };
    let matters = |pointer: &String| {
        let mut rest = json.clone();
        rest.pointer_mut(pointer).map(Value::take);
        read(&rest).is_some_and(|rest| Some(rest) != whole)
    };
    let followed = leaves(&json, "").into_iter().filter(matters);
    KubeProxyConfig {
        is_ipvs: json["mode"] == "ipvs",
        strict_arp: json["ipvs"]["strictARP"] == true,
        problems: inherit(text, None).map_or_else(|problem| vec![*problem], |read| read.1),
        followed: followed
            .map(|at| at.trim_start_matches('/').replace('/', "."))
            .collect(),
    }
}

/// The JSON pointers of all values that are not objects.
fn leaves(value: &Value, at: &str) -> Vec<String> {
    let Some(fields) = value.as_object() else {
        return vec![at.to_owned()];
    };
    let each = fields
        .iter()
        .flat_map(|(name, value)| leaves(value, &format!("{at}/{name}")));
    each.collect()
}
