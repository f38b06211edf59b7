//! Resolves the API server's IPs, so that no Service can claim them.

use std::net::SocketAddr;
use std::time::Duration;

use tracing::warn;
use url::Url;

/// The timeout for resolving the API server's hostname.
const DNS_TIMEOUT: Duration = Duration::from_secs(5);

/// Resolves a URL like `https://api.example:6443` to all its current socket addresses. If DNS fails, logs a warning and returns none.
pub async fn addresses(url: &str) -> Vec<SocketAddr> {
    let Some(place) = host_and_port(url) else {
        return Vec::new();
    };
    let why = match tokio::time::timeout(DNS_TIMEOUT, tokio::net::lookup_host(&place)).await {
        Ok(Ok(found)) => return found.collect(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {DNS_TIMEOUT:?}"),
    };
    warn!(
        server = place,
        "the API server's IPs are unknown ({why}), so a Service could take them with spec.externalIPs"
    );
    Vec::new()
}

/// The `host:port` part of a URL.
fn host_and_port(url: &str) -> Option<String> {
    let url = Url::parse(url).ok()?;
    let port = url.port_or_known_default().unwrap_or(443);
    Some(format!("{}:{port}", url.host()?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_url_names_a_host_and_a_port() {
        for (url, expected) in [
            ("https://192.0.2.1:6443/", Some("192.0.2.1:6443")),
            ("https://192.0.2.1/", Some("192.0.2.1:443")),
            ("http://api.example", Some("api.example:80")),
            ("https://[fd00::1]:6443", Some("[fd00::1]:6443")),
            ("https://[fd00::1]/x", Some("[fd00::1]:443")),
            ("https://user@api.example:1?q", Some("api.example:1")),
            ("https:///", None),
            ("192.0.2.1:6443", None),
        ] {
            assert_eq!(host_and_port(url).as_deref(), expected, "{url}");
        }
    }

    #[tokio::test]
    async fn an_address_needs_nobody_who_knows_names() {
        let found = addresses("https://[2001:db8::1]:6443/").await;
        assert_eq!(found, ["[2001:db8::1]:6443".parse().unwrap()]);
    }
}
