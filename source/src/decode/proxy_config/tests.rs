//! What kube-proxy 1.37 starts with (`pkg/proxy/apis/config/validation/validation.go`), a node starts with too.
#![allow(clippy::unwrap_used, clippy::panic)]

use ferrolb_api::proxy_config::{NodePortAddresses, ProxyConfig};

/// The configuration, and the fields that get a warning.
fn start(settings: &str) -> (ProxyConfig, Vec<String>) {
    let text = format!(
        "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\n{settings}\n"
    );
    let (config, problems) =
        crate::proxy_config::parse(&text).unwrap_or_else(|problem| panic!("{settings}: {problem}"));
    let fields = problems.into_iter().map(|problem| problem.field);
    (config, fields.filter(|field| field != "mode").collect())
}

#[test]
fn external_ips_are_announced_where_kube_proxy_would_answer_for_them() {
    for (settings, expected) in [
        ("", true),
        ("mode: ipvs\nipvs: {strictARP: false}", true),
        ("mode: ipvs\nipvs: {strictARP: true}", false),
        ("mode: ''", false),
        ("mode: nftables", false),
    ] {
        let (config, _) = start(settings);
        assert_eq!(config.announces_external_ips, expected, "{settings}");
    }
}

#[test]
fn what_kube_proxy_accepts_is_accepted_with_a_warning_if_it_has_no_effect() {
    for (settings, warned) in [
        ("nodePortAddresses: [all]", ""),
        ("nodePortAddresses: [localhost]", ""),
        ("nodePortAddresses: [localhost, primary, 192.0.2.0/24]", ""),
        (
            "clientConnection: null\ndetectLocal: null\nnftables: null\nfeatureGates: {A: null}",
            "",
        ),
        ("conntrack: {min: 1e3, udpTimeout: -0s}", ""),
        (
            "healthzBindAddress: 127.000.0.1:+080\nmetricsBindAddress: '[127.0.0.1]:80'",
            "",
        ),
        (
            "mode: ipvs\niptables: {syncPeriod: -1s}",
            "iptables.syncPeriod",
        ),
        (
            "mode: iptables\nipvs: {excludeCIDRs: [office]}",
            "ipvs.excludeCIDRs[0]",
        ),
        ("mode: nftables\nipvs: {scheduler: none}", "ipvs.scheduler"),
        ("ipvs: {tcpTimeout: -1s}", "ipvs.tcpTimeout"),
        (
            "detectLocalMode: NodeCIDR\nclusterCIDR: 10.0.0.0/8,11.0.0.0/8",
            "clusterCIDR",
        ),
        (
            "detectLocalMode: BridgeInterface\ndetectLocal: {bridgeInterface: longer-than-any-name}",
            "detectLocal.bridgeInterface",
        ),
    ] {
        assert_eq!(start(settings).1.join(" "), warned, "{settings}");
    }
}

#[test]
fn values_mean_what_they_mean_to_kube_proxy() {
    let (config, warned) = start(
        "mode: nftables\nnftables: {masqueradeAll: true}\nhostnameOverride: ' Node-1 '\nconntrack: {min: 1e3}\nhealthzBindAddress: 127.0.0.010",
    );
    assert_eq!(warned, [""; 0]);
    assert!(config.masquerade_all);
    assert_eq!(config.node_port_addresses, NodePortAddresses::Primary);
    assert_eq!(config.hostname_override.as_deref(), Some("node-1"));
    assert_eq!(config.conntrack.min, 1000);
    assert_eq!(config.healthz, "127.0.0.10:10256".parse().ok());
}

#[test]
fn localhost_serves_node_ports_in_iptables_mode_or_if_it_is_named() {
    for (settings, expected) in [
        (
            "mode: \"\"\niptables: {localhostNodePorts: null}",
            "[127.0.0.1]",
        ),
        (
            "mode: iptables\niptables: {localhostNodePorts: true}",
            "[127.0.0.1]",
        ),
        (
            "mode: iptables\niptables: {localhostNodePorts: false}",
            "[]",
        ),
        (
            "mode: iptables\nnodePortAddresses: [0.0.0.0/0]",
            "[127.0.0.1]",
        ),
        ("mode: iptables\nnodePortAddresses: [192.0.2.0/24]", "[]"),
        ("mode: iptables\nnodePortAddresses: [primary]", "[]"),
        ("mode: ipvs\niptables: {localhostNodePorts: true}", "[]"),
        (
            "mode: ipvs\nnodePortAddresses: [all, localhost]",
            "[127.0.0.1, ::1]",
        ),
        ("mode: nftables", "[]"),
        ("mode: nftables\nnodePortAddresses: [0.0.0.0/0]", "[]"),
        (
            "mode: nftables\nnodePortAddresses: [primary, '::1/128']",
            "[::1]",
        ),
    ] {
        let text = format!(
            "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\n{settings}\n"
        );
        let (config, _) = crate::proxy_config::parse(&text).unwrap();
        let ips = Vec::from_iter(config.localhost_node_port_ips());
        assert_eq!(format!("{ips:?}"), expected, "{settings}");
    }
}
