//! Settings of kube-proxy that are read but have no effect.

use serde_json::Value;

use super::super::{FieldError, duration};
use super::ProxyConfigJson;

/// The ignored KubeProxyConfiguration fields, as (path, values that need no warning, warning). The silent values are kube-proxy's defaults
/// (kubernetes, `pkg/proxy/apis/config/v1alpha1/defaults.go`) and the common `minSyncPeriod: 10s`.
static WITHOUT_EFFECT: [(&str, &[&str], &str); 24] = [
    (
        "bindAddress",
        &["0.0.0.0", "::"],
        "is ignored, because ferrolb takes the node's addresses from its Node and its interfaces: to limit node ports, use nodePortAddresses",
    ),
    (
        "bindAddressHardFail",
        &[],
        "is ignored: if a port is in use, the agent keeps running, reports the conflict in its status, and retries",
    ),
    ("clientConnection.acceptContentTypes", &[], JSON),
    ("clientConnection.burst", &["10"], NO_LIMIT),
    (
        "clientConnection.contentType",
        &["application/json", "application/vnd.kubernetes.protobuf"],
        JSON,
    ),
    ("clientConnection.qps", &["5"], NO_LIMIT),
    (
        "configSyncPeriod",
        &["15m"],
        "is ignored: ferrolb applies every change immediately and has no periodic resync",
    ),
    (
        "enableProfiling",
        &[],
        "is ignored: there are no profiles at /debug/pprof",
    ),
    ("iptables.masqueradeBit", &["14"], MARKS),
    ("iptables.minSyncPeriod", &["1s", "10s"], AT_ONCE),
    ("iptables.syncPeriod", &["30s"], AUDIT),
    ("ipvs.minSyncPeriod", &["1s", "10s"], AT_ONCE),
    ("ipvs.syncPeriod", &["30s"], AUDIT),
    (
        "logging",
        &["text", "5s", "5000000000"],
        "is ignored: for more detail, start ferrolb with FERROLB_LOG=debug in its environment; for JSON, with --log-json",
    ),
    ("nftables.masqueradeBit", &["14"], MARKS),
    ("nftables.minSyncPeriod", &["1s", "10s"], AT_ONCE),
    ("nftables.syncPeriod", &["30s"], AUDIT),
    (
        "oomScoreAdj",
        &["-999"],
        "is ignored, so the kernel may kill ferrolb earlier when memory runs out: set OOMScoreAdjust in the systemd unit, or a priorityClassName for the pods",
    ),
    (
        "portRange",
        &["0-0"],
        "is ignored: only kube-proxy's userspace mode used it, which Kubernetes 1.26 removed",
    ),
    (
        "resourceContainer",
        &["/kube-proxy"],
        "is ignored: Kubernetes 1.16 removed it, and the kubelet or systemd limits the resources of ferrolb",
    ),
    (
        "showHiddenMetricsForVersion",
        &[],
        "is ignored: ferrolb hides no metrics",
    ),
    (
        "udpIdleTimeout",
        &["250ms"],
        "is ignored: only kube-proxy's userspace mode used it; for IPVS, write ipvs.udpTimeout, and for nftables conntrack.udpStreamTimeout",
    ),
    ("windowsRunAsService", &[], LINUX),
    ("winkernel", &[], LINUX),
];

const JSON: &str = "is ignored: ferrolb always uses JSON with the API server";
const MARKS: &str = "is ignored: ferrolb's marks are 0x00fe0000 to 0x00feffff with IPVS, so no other software may use these marks; its nftables datapath sets none";
const LINUX: &str = "is ignored: ferrolb runs on Linux only";
const AT_ONCE: &str = "is ignored: every change is programmed at once";
const NO_LIMIT: &str = "is ignored: ferrolb does not limit its requests to the API server";
const AUDIT: &str = "is ignored: to set how often the kernel state is compared with the desired state, start ferrolb with --audit";

/// A warning for each setting that ferrolb ignores, unless the value is kube-proxy's default or matches ferrolb's behaviour.
pub(super) fn not_followed(value: &Value, raw: &ProxyConfigJson) -> Vec<FieldError> {
    let at = |field: &str| {
        field
            .split('.')
            .try_fold(value, |part, name| part.get(name))
    };
    let without_effect = WITHOUT_EFFECT
        .iter()
        .filter(|(field, usual, _)| at(field).is_some_and(|value| !is_usual(value, usual)))
        .map(|(field, _, message)| (*field, *message));
    let some = |text: &Option<String>| text.as_deref().is_some_and(|t| !t.is_empty());
    let ipvs = raw.ipvs.as_ref();
    let mode = raw.detect_local_mode.as_deref().unwrap_or_default();
    let others = [
        (
            raw.feature_gates.as_ref().is_some_and(|g| !g.is_empty()),
            "featureGates",
            "is ignored: ferrolb has none of kube-proxy's feature gates, so this turns nothing on or off",
        ),
        (
            raw.mode.as_deref() != Some("nftables") && raw.nftables.masquerade_all,
            "nftables.masqueradeAll",
            "is ignored, because the mode is not nftables: write it under iptables",
        ),
        (
            ipvs.is_some_and(|i| i.strict_arp == Some(false)),
            "ipvs.strictARP",
            "false is ignored for the kernel: ferrolb's proxy always sets arp_ignore to 1 and arp_announce to 2. Instead of all nodes, one answers ARP for each externalIP",
        ),
        (
            mode != "BridgeInterface" && some(&raw.detect_local.bridge_interface),
            "detectLocal.bridgeInterface",
            "is ignored, because detectLocalMode does not use it: set detectLocalMode to BridgeInterface, or remove this field",
        ),
        (
            mode != "InterfaceNamePrefix" && some(&raw.detect_local.interface_name_prefix),
            "detectLocal.interfaceNamePrefix",
            "is ignored, because detectLocalMode does not use it: set detectLocalMode to InterfaceNamePrefix, or remove this field",
        ),
    ];
    let others = others.into_iter().filter(|(asked, ..)| *asked);
    without_effect
        .chain(others.map(|(_, field, message)| (field, message)))
        .map(|(field, message)| FieldError::new(field, message))
        .collect()
}

/// Whether `value` is in `usual` or is unset. kubeadm writes unset values as null, false, 0, 0s or "".
fn is_usual(value: &Value, usual: &[&str]) -> bool {
    let text = match value {
        Value::Null => return true,
        Value::Bool(truth) => return !truth,
        Value::Array(items) => return items.iter().all(|item| is_usual(item, usual)),
        Value::Object(fields) => return fields.values().all(|value| is_usual(value, usual)),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
    };
    let time = |text: &str| duration::parse("", text).ok();
    let same =
        |usual: &&str| text == **usual || (time(&text).is_some() && time(&text) == time(usual));
    text.is_empty() || ["0"].iter().chain(usual).any(same)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use std::collections::BTreeSet;

    use ferrolb_api::object::Kind;

    use super::super::super::schema::{self, Type};
    use super::*;

    /// The settings that ferrolb follows.
    const FOLLOWED: [&str; 24] = [
        "apiVersion",
        "clientConnection.kubeconfig",
        "clusterCIDR",
        "conntrack.maxPerCore",
        "conntrack.min",
        "conntrack.tcpBeLiberal",
        "conntrack.tcpCloseWaitTimeout",
        "conntrack.tcpEstablishedTimeout",
        "conntrack.udpStreamTimeout",
        "conntrack.udpTimeout",
        "detectLocalMode",
        "healthzBindAddress",
        "hostnameOverride",
        "iptables.localhostNodePorts",
        "iptables.masqueradeAll",
        "ipvs.excludeCIDRs",
        "ipvs.scheduler",
        "ipvs.tcpFinTimeout",
        "ipvs.tcpTimeout",
        "ipvs.udpTimeout",
        "kind",
        "metricsBindAddress",
        "mode",
        "nodePortAddresses",
    ];
    /// The settings of which only some values have no effect.
    const IN_PART: [&str; 4] = [
        "detectLocal.bridgeInterface",
        "detectLocal.interfaceNamePrefix",
        "featureGates",
        "ipvs.strictARP",
    ];

    fn settings(of: &Type, under: &str) -> Vec<String> {
        let fields = of.fields().iter();
        let each = fields.flat_map(|(name, of)| match of {
            Some(of) => settings(of, &format!("{under}{name}.")),
            None => vec![format!("{under}{name}")],
        });
        each.collect()
    }

    #[test]
    fn every_setting_of_kube_proxy_is_followed_or_has_a_warning() {
        let settings = settings(schema::of(Kind::ProxyConfig), "");
        let warned = WITHOUT_EFFECT.iter().map(|(field, ..)| *field);
        let parts = |field: &str| {
            ["nftables.", "logging."]
                .iter()
                .any(|p| field.starts_with(p))
        };
        let whole = ["nftables"];
        let known: BTreeSet<&str> = warned
            .filter(|field| !parts(field))
            .chain(FOLLOWED)
            .chain(IN_PART)
            .chain(whole)
            .collect();
        let settings: BTreeSet<&str> = settings.iter().map(String::as_str).collect();
        assert_eq!(settings, known);
    }
}
