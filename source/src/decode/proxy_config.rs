//! Decodes KubeProxyConfiguration v1alpha1. Fields for other proxy modes or other software are accepted. Fields are typed as in kube-proxy,
//! so that a wrong type is an error instead of silently becoming the default.

mod not_followed;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use ferrolb_api::Family;
use ferrolb_api::proxy_config::{
    DetectLocal, HEALTHZ_PORT, InterfaceName, METRICS_PORT, NodePortAddresses, ProxyConfig,
    socket_address,
};
use ferrolb_api::quote::quoted;
use ferrolb_api::scheduler::{NAMES, Scheduler};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use not_followed::not_followed;

use super::errors::Errors;
use super::json::{ip, net, one_of, typed};
use super::{FieldError, Parts, duration};

/// The warning for a valid kube-proxy `mode` other than ipvs.
pub(crate) const ANOTHER_MODE: &str = "does not choose the datapath, which is IPVS by default: use --proxy nftables or --proxy auto, or \
                                       write ipvs, unless kube-proxy reads this file too";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ProxyConfigJson {
    _api_version: IgnoredAny,
    _kind: IgnoredAny,
    bind_address: Option<String>,
    hostname_override: Option<String>,
    #[serde(rename = "clusterCIDR")]
    cluster_cidr: Option<String>,
    mode: Option<String>,
    client_connection: ClientConnection,
    iptables: Option<IpTables>,
    ipvs: Option<Ipvs>,
    conntrack: Option<Conntrack>,
    detect_local: Detect,
    feature_gates: Option<BTreeMap<String, bool>>,
    #[serde(rename = "healthzBindAddress")]
    healthz: Option<String>,
    #[serde(rename = "metricsBindAddress")]
    metrics: Option<String>,
    node_port_addresses: Option<Vec<String>>,
    _oom_score_adj: Option<i32>,
    _port_range: Option<String>,
    config_sync_period: Option<String>,
    detect_local_mode: Option<String>,
    _enable_profiling: Option<bool>,
    _bind_address_hard_fail: Option<bool>,
    #[serde(rename = "showHiddenMetricsForVersion")]
    _show_hidden_metrics: Option<String>,
    _windows_run_as_service: Option<bool>,
    _udp_idle_timeout: Option<String>,
    _resource_container: Option<String>,
    _logging: IgnoredAny,
    nftables: NfTables,
    _winkernel: IgnoredAny,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Detect {
    bridge_interface: Option<String>,
    interface_name_prefix: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ClientConnection {
    kubeconfig: Option<String>,
    #[serde(rename = "acceptContentTypes")]
    _accept: Option<String>,
    _content_type: Option<String>,
    _qps: Option<f32>,
    _burst: Option<i32>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct IpTables {
    masquerade_all: Option<bool>,
    _masquerade_bit: Option<i32>,
    localhost_node_ports: Option<bool>,
    sync_period: Option<String>,
    min_sync_period: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NfTables {
    masquerade_all: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Ipvs {
    scheduler: Option<String>,
    #[serde(rename = "excludeCIDRs")]
    exclude_cidrs: Option<Vec<String>>,
    #[serde(rename = "strictARP")]
    strict_arp: Option<bool>,
    sync_period: Option<String>,
    min_sync_period: Option<String>,
    tcp_timeout: Option<String>,
    tcp_fin_timeout: Option<String>,
    udp_timeout: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Conntrack {
    max_per_core: Option<i64>,
    min: Option<i64>,
    tcp_established_timeout: Option<String>,
    tcp_close_wait_timeout: Option<String>,
    tcp_be_liberal: Option<bool>,
    udp_timeout: Option<String>,
    udp_stream_timeout: Option<String>,
}

/// The maximum number of `clusterCIDR` entries to parse.
const MAX_CLUSTER_CIDRS: usize = 10;

/// The CIDRs that the keyword `localhost` expands to in `nodePortAddresses`.
const LOOPBACK: [IpNet; 2] = [
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)), 8),
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::LOCALHOST), 128),
];

/// Normalizes a value as Go's YAML decoding does: null fields are dropped, and `1e3` becomes an integer.
fn normalize_like_go(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let set = fields.iter().filter(|(_, value)| !value.is_null());
            set.map(|(name, value)| (name.clone(), normalize_like_go(value)))
                .collect()
        }
        Value::Number(number) if number.is_f64() => {
            let whole = number
                .as_f64()
                .and_then(|n| n.to_string().parse::<i64>().ok());
            whole.map_or_else(|| value.clone(), Value::from)
        }
        other => other.clone(),
    }
}

/// Decodes a KubeProxyConfiguration. Keeps the valid fields, and returns errors for the rest.
pub(super) fn decode(value: &Value) -> Result<Parts<ProxyConfig>, FieldError> {
    let value = &normalize_like_go(value);
    let raw: ProxyConfigJson = typed(value)?;
    let mut config = ProxyConfig::default();
    let mut notes = not_followed(value, &raw);
    // kube-proxy validates some settings only in the modes that use them. In other modes, their errors must not prevent startup.
    let (mut errors, mut unchecked) = (Errors::default(), Errors::default());
    let detect_mode = raw.detect_local_mode.as_deref().unwrap_or_default();
    let detect = detect_local(detect_mode, &raw.detect_local, &mut unchecked);
    config.detect_local = errors.or(detect, config.detect_local);
    let some = |text: Option<String>| text.filter(|t| !t.is_empty());
    if let Some(text) = some(raw.bind_address) {
        config.bind_address = errors.or(ip("bindAddress", &text), config.bind_address);
    }
    let port = |text: &Option<String>, field, usual| match text {
        Some(text) => address_of(text, field, usual),
        None => Ok(None),
    };
    config.healthz = errors.or(port(&raw.healthz, "healthzBindAddress", HEALTHZ_PORT), None);
    config.metrics = errors.or(port(&raw.metrics, "metricsBindAddress", METRICS_PORT), None);
    config.hostname_override = some(raw.hostname_override.map(|name| name.trim().to_lowercase()));
    config.kubeconfig = some(raw.client_connection.kubeconfig);
    let mode = raw.mode.as_deref().unwrap_or_default();
    match mode {
        "ipvs" => {}
        "" | "iptables" | "nftables" => notes.push(FieldError::new(
            "mode",
            format!("{} {ANOTHER_MODE}", quoted(mode)),
        )),
        other => errors
            .push(one_of("mode", other, "ipvs, iptables or nftables").until_then("it is ignored")),
    }
    let is_strict = raw.ipvs.as_ref().and_then(|ipvs| ipvs.strict_arp) == Some(true);
    config.announces_external_ips = !is_strict && (raw.mode.is_none() || mode == "ipvs");
    let addresses = raw.node_port_addresses.unwrap_or_default();
    config.node_port_addresses = match (mode, addresses.is_empty()) {
        ("nftables", true) => NodePortAddresses::Primary,
        _ => node_port_addresses(&addresses, &mut errors),
    };
    let localhost = raw
        .iptables
        .as_ref()
        .and_then(|iptables| iptables.localhost_node_ports);
    config.implies_localhost_node_ports = matches!(mode, "" | "iptables")
        && localhost != Some(false)
        && config
            .node_port_addresses
            .serve(Ipv4Addr::LOCALHOST.into(), false);
    let cidrs = raw.cluster_cidr.unwrap_or_default();
    config.cluster_cidrs = match detect_mode {
        "" | "ClusterCIDR" => cluster_cidrs(&cidrs, &mut errors),
        _ => cluster_cidrs(&cidrs, &mut unchecked),
    };
    if let Some(iptables) = raw.iptables {
        config.masquerade_all = iptables.masquerade_all.unwrap_or(false);
        unused_time("iptables.syncPeriod", iptables.sync_period, &mut errors);
        let field = "iptables.minSyncPeriod";
        unused_time(field, iptables.min_sync_period, &mut errors);
    }
    config.masquerade_all |= mode == "nftables" && raw.nftables.masquerade_all;
    unused_time("configSyncPeriod", raw.config_sync_period, &mut errors);
    if let Some(mut ipvs) = raw.ipvs {
        unused_time("ipvs.syncPeriod", ipvs.sync_period.take(), &mut errors);
        let field = "ipvs.minSyncPeriod";
        unused_time(field, ipvs.min_sync_period.take(), &mut errors);
        match mode {
            "ipvs" => read_ipvs(ipvs, &mut config, &mut errors),
            _ => read_ipvs(ipvs, &mut config, &mut unchecked),
        }
    }
    if let Some(conntrack) = raw.conntrack {
        read_conntrack(conntrack, &mut config, &mut errors);
    }
    let (error, mut others) = errors.split();
    others.extend(unchecked);
    let wrong = error.iter().chain(&others);
    notes.retain(|note| wrong.clone().all(|error| error.field != note.field));
    notes.splice(0..0, others);
    Ok((config, error, notes))
}

/// Validates a duration field that ferrolb does not use. Negative values are allowed.
fn unused_time(field: &str, text: Option<String>, errors: &mut Errors) {
    let text = text.map(|text| text.strip_prefix('-').unwrap_or(&text).to_owned());
    errors.or(time(field, text, Duration::ZERO), Duration::ZERO);
}

/// Decodes `detectLocalMode` and `detectLocal`. kube-proxy accepts any non-empty interface name, so an invalid name is
/// only a warning in `unchecked`.
fn detect_local(
    mode: &str,
    detect: &Detect,
    unchecked: &mut Errors,
) -> Result<DetectLocal, FieldError> {
    const MODES: &str = "ClusterCIDR, NodeCIDR, BridgeInterface or InterfaceNamePrefix";
    let mut by = |mode: fn(InterfaceName) -> DetectLocal, field, text: &Option<String>, example| {
        let text = text.as_deref().unwrap_or_default();
        let detect = InterfaceName::new(text).map(mode).ok_or_else(|| {
            let text = format!(
                "{} is not the name of an interface: write one like {example}, because detectLocalMode needs it",
                quoted(text)
            );
            FieldError::new(field, text)
        });
        match text {
            "" => detect,
            _ => Ok(unchecked.or_default(detect)),
        }
    };
    match mode {
        "" | "ClusterCIDR" => Ok(DetectLocal::ClusterCidr),
        "NodeCIDR" => Ok(DetectLocal::NodeCidr),
        "BridgeInterface" => by(
            DetectLocal::BridgeInterface,
            "detectLocal.bridgeInterface",
            &detect.bridge_interface,
            "cni0",
        ),
        "InterfaceNamePrefix" => by(
            DetectLocal::InterfaceNamePrefix,
            "detectLocal.interfaceNamePrefix",
            &detect.interface_name_prefix,
            "veth",
        ),
        other => Err(one_of("detectLocalMode", other, MODES).until_then("ClusterCIDR is used")),
    }
}

/// Decodes `nodePortAddresses` as kube-proxy does (`expandNodePortAddressKeywords`, `NewNodePortAddresses`). An invalid CIDR never exposes
/// NodePorts on additional IPs.
fn node_port_addresses(list: &[String], errors: &mut Errors) -> NodePortAddresses {
    let (mut ranges, mut is_whole) = (Vec::new(), true);
    for (i, text) in list.iter().enumerate() {
        match text.as_str() {
            "all" | "primary" => {}
            "localhost" => ranges.extend(LOOPBACK),
            text => {
                let range = net(format!("nodePortAddresses[{i}]"), text).map_err(|mut error| {
                    error.message += ", nor one of `primary`, `localhost` and `all`";
                    error
                });
                is_whole &= range.is_ok();
                ranges.extend(errors.ok(range));
            }
        }
    }
    let everything = [IpNet::V4(Ipv4Net::default()), IpNet::V6(Ipv6Net::default())];
    let has = |word: &str| list.iter().any(|text| text == word);
    if list.is_empty() || has("all") {
        // `all` does not include localhost, so loopback CIDRs must be kept.
        ranges.retain(|range| range.addr().is_loopback());
        if ranges.is_empty() {
            return NodePortAddresses::All;
        }
        ranges.extend(everything);
        return NodePortAddresses::Ranges(ranges);
    }
    match (has("primary"), ranges.is_empty()) {
        (true, true) => NodePortAddresses::Primary,
        (true, false) => NodePortAddresses::PrimaryAnd(ranges),
        (false, _) => {
            for all in everything {
                if is_whole && !ranges.iter().any(|range| all.contains(range)) {
                    ranges.push(all);
                }
            }
            NodePortAddresses::Ranges(ranges)
        }
    }
}

fn cluster_cidrs(list: &str, errors: &mut Errors) -> Vec<IpNet> {
    let mut cidrs: Vec<IpNet> = Vec::new();
    let texts = list.split(',').map(str::trim).filter(|t| !t.is_empty());
    // Entries beyond the limit need no error of their own: a `clusterCIDR` with more than two entries already gets an error below.
    for text in texts.take(MAX_CLUSTER_CIDRS) {
        let Some(cidr) = errors.ok(net("clusterCIDR", text)) else {
            continue;
        };
        let same_family = |c: &IpNet| Family::of(c.addr()) == Family::of(cidr.addr());
        if cidrs.iter().any(same_family) {
            let text = format!(
                "{} has two ranges of one family: use one per family",
                quoted(list)
            );
            errors.push(FieldError::new("clusterCIDR", text));
            continue;
        }
        cidrs.push(cidr);
    }
    cidrs
}

fn read_ipvs(ipvs: Ipvs, config: &mut ProxyConfig, errors: &mut Errors) {
    if let Some(scheduler) = ipvs.scheduler.filter(|s| !s.is_empty()) {
        match NAMES.into_iter().find(|name| *name == scheduler) {
            Some(name) => {
                config.scheduler = Scheduler {
                    name,
                    by_port: false,
                };
            }
            None => {
                let error = one_of("ipvs.scheduler", &scheduler, &NAMES.join(", "));
                errors.push(error.until_then("rr is used"));
            }
        }
    }
    for (i, text) in ipvs.exclude_cidrs.unwrap_or_default().iter().enumerate() {
        let cidr = net(format!("ipvs.excludeCIDRs[{i}]"), text);
        config.exclude_cidrs.extend(errors.ok(cidr));
    }
    config.ipvs_timeouts = [
        ("ipvs.tcpTimeout", ipvs.tcp_timeout),
        ("ipvs.tcpFinTimeout", ipvs.tcp_fin_timeout),
        ("ipvs.udpTimeout", ipvs.udp_timeout),
    ]
    .map(|(field, text)| errors.or(time(field, text, Duration::ZERO), Duration::ZERO));
}

fn read_conntrack(raw: Conntrack, config: &mut ProxyConfig, errors: &mut Errors) {
    let known = &mut config.conntrack;
    let most = count("conntrack.maxPerCore", raw.max_per_core, known.max_per_core);
    known.max_per_core = errors.or(most, known.max_per_core);
    known.min = errors.or(count("conntrack.min", raw.min, known.min), known.min);
    known.tcp_be_liberal = raw.tcp_be_liberal.unwrap_or(false);
    for (field, text, into) in [
        (
            "tcpEstablishedTimeout",
            raw.tcp_established_timeout,
            &mut known.tcp_established,
        ),
        (
            "tcpCloseWaitTimeout",
            raw.tcp_close_wait_timeout,
            &mut known.tcp_close_wait,
        ),
        ("udpTimeout", raw.udp_timeout, &mut known.udp),
        (
            "udpStreamTimeout",
            raw.udp_stream_timeout,
            &mut known.udp_stream,
        ),
    ] {
        *into = errors.or(time(&format!("conntrack.{field}"), text, *into), *into);
    }
}

fn time(field: &str, text: Option<String>, default: Duration) -> Result<Duration, FieldError> {
    match text {
        Some(text) => duration::parse(field, &text),
        None => Ok(default),
    }
}

fn count(field: &str, number: Option<i64>, default: u32) -> Result<u32, FieldError> {
    match number {
        None => Ok(default),
        Some(number) => u32::try_from(number).map_err(|_| {
            FieldError::new(
                field,
                format!("{number} is out of range: use 0 to {}", u32::MAX),
            )
        }),
    }
}

/// Parses `ip:port`, or a bare IP that gets the default port `usual`. An empty string means unset.
fn address_of(text: &str, field: &str, usual: u16) -> Result<Option<SocketAddr>, FieldError> {
    match text {
        "" => Ok(None),
        _ => socket_address(text, usual).map(Some).ok_or_else(|| {
            let text = format!(
                "{} is not an address with a port: write 0.0.0.0:{usual}",
                quoted(text)
            );
            FieldError::new(field, text)
        }),
    }
}
