//! Decides which other addresses a client tries besides its configured API server, and in which order. Does no I/O.

use std::net::SocketAddr;

use kube::Config;

use super::forward_proxy::host_and_port;
use crate::cluster::endpoints::VARIABLE;

/// The token of a pod's service account. kube-proxy's kubeconfig refers to the same file.
const POD_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// The configured API server address and the `kubernetes` ClusterIP, which decide the order in which a pod tries API server endpoints.
#[derive(Debug, Clone, Copy)]
pub(in crate::cluster) struct Fallbacks {
    /// The configured API server's IP and port. `None` if its URL has a hostname.
    server: Option<SocketAddr>,
    cluster_ip: Option<SocketAddr>,
}

impl Fallbacks {
    /// Builds the API server fallback settings, or returns `None` if the client must use only its configured server. `variable` looks up an
    /// environment variable.
    pub(in crate::cluster) fn of(
        config: &Config,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Option<Self> {
        let is_pod = config.auth_info.token_file.as_deref() == Some(POD_TOKEN);
        // Fall back only with TLS verification, so that credentials never go to an unverified endpoint.
        let verifies =
            config.cluster_url.scheme_str() == Some("https") && !config.accept_invalid_certs;
        let at = |(host, port): (&str, u16)| Some(SocketAddr::new(host.parse().ok()?, port));
        let port = variable("KUBERNETES_SERVICE_PORT").and_then(|port| port.parse().ok());
        let host = variable("KUBERNETES_SERVICE_HOST");
        (verifies && (is_pod || variable(VARIABLE).is_some())).then_some(Self {
            server: at(host_and_port(&config.cluster_url)),
            cluster_ip: host.as_deref().zip(port).and_then(at),
        })
    }

    /// The API server addresses to try, in which `None` is the configured server. The ClusterIP comes last even if it is the configured
    /// server, because replacing the node's service proxy can break connections to it.
    pub(super) fn order(self, endpoints: Vec<SocketAddr>) -> Vec<Option<SocketAddr>> {
        let others = endpoints.into_iter().chain(self.cluster_ip).map(Some);
        let mut all = Vec::from_iter(others.filter(|other| *other != self.server));
        let is_cluster_ip = self.server.is_some() && self.server == self.cluster_ip;
        all.insert(if is_cluster_ip { all.len() } else { 0 }, None);
        all
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn in_pod(server: &str, edit: fn(&mut Config)) -> Option<Fallbacks> {
        let mut config = Config::new(server.parse().unwrap());
        config.auth_info.token_file = Some(POD_TOKEN.into());
        edit(&mut config);
        Fallbacks::of(&config, |name| match name {
            "KUBERNETES_SERVICE_HOST" => Some("fd00::1".into()),
            "KUBERNETES_SERVICE_PORT" => Some("443".into()),
            _ => None,
        })
    }

    #[test]
    fn the_configured_server_comes_first_and_the_cluster_ip_last() {
        let [endpoint, cluster_ip] = ["192.0.2.1:6443", "[fd00::1]:443"].map(|a| a.parse().ok());
        for (server, expected) in [
            ("https://api.example", vec![None, endpoint, cluster_ip]),
            ("https://192.0.2.1:6443", vec![None, cluster_ip]),
            ("https://[fd00::1]", vec![endpoint, None]),
        ] {
            let fallbacks = in_pod(server, |_| {}).unwrap();
            assert_eq!(fallbacks.order(vec![endpoint.unwrap()]), expected);
        }
    }

    #[test]
    fn other_credentials_and_unverified_connections_have_no_fallbacks() {
        assert!(in_pod("https://api.example", |c| c.auth_info.token_file = None).is_none());
        assert!(in_pod("https://api.example", |c| c.accept_invalid_certs = true).is_none());
        assert!(in_pod("http://api.example", |_| {}).is_none());
    }
}
