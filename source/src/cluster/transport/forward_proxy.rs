//! Selects the HTTP or SOCKS proxy for the API server, if any. Does no I/O.
//!
//! As in kubectl, a kubeconfig's `proxy-url` always wins. Otherwise the rules of Go's `http.ProxyFromEnvironment` apply
//! (`golang.org/x/net/http/httpproxy`). The matchers in `kube` and `hyper-util` support neither ports in `NO_PROXY` nor
//! Go's loopback exception.

use std::net::IpAddr;

use http::{HeaderValue, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use ipnet::IpNet;
use tower::BoxError;

/// How error messages name the kubeconfig's `proxy-url` setting.
const OF_KUBECONFIG: &str = "proxy-url in the kubeconfig";

/// An HTTP or SOCKS5 proxy through which the API server is reached.
#[derive(Debug, Clone)]
pub(in crate::cluster) struct ForwardProxy {
    intercept: Intercept,
    /// The environment variable or kubeconfig field that configured the proxy.
    setting: &'static str,
}

/// The proxy's tunnelling protocol, with the credentials from its URL.
pub(super) enum Protocol {
    /// HTTP CONNECT, with the value of `Proxy-Authorization`.
    Connect(Option<HeaderValue>),
    /// SOCKS 5, with user and password.
    Socks5(Option<(String, String)>),
}

/// A proxy setting is not a valid URL. The error omits the value, which may contain a password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not a URL like http://proxy.example:3128, with the scheme http, https or socks5")]
pub(in crate::cluster) struct Unusable(&'static str);

#[derive(Debug, thiserror::Error)]
#[error("through the proxy {url}, from {setting}")]
struct Failed {
    url: Uri,
    setting: &'static str,
    source: BoxError,
}

impl ForwardProxy {
    /// Selects the proxy for `server`. `configured` is the kubeconfig's `proxy-url`, and `variable` looks up an environment variable.
    pub(in crate::cluster) fn choose(
        server: &Uri,
        configured: Option<&Uri>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, Unusable> {
        if let Some(url) = configured {
            return Self::parse(&url.to_string(), OF_KUBECONFIG, server).map(Some);
        }
        let set = |names: [&'static str; 2]| {
            let value = |name| Some((name, variable(name).filter(|v| !v.is_empty())?));
            names.into_iter().find_map(value)
        };
        let proxy = match server.scheme_str() {
            Some("http") => set(["HTTP_PROXY", "http_proxy"]),
            _ => set(["HTTPS_PROXY", "https_proxy"]),
        };
        let (_, exceptions) = set(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        let proxy = proxy.filter(|_| !is_direct(server, &exceptions));
        let proxy = proxy.map(|(name, url)| Self::parse(&url, name, server));
        proxy.transpose()
    }

    fn parse(url: &str, setting: &'static str, server: &Uri) -> Result<Self, Unusable> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let scheme = scheme.to_ascii_lowercase();
        if !["http", "https", "socks5", "socks5h"].contains(&scheme.as_str()) {
            return Err(Unusable(setting));
        }
        // Only the last `@` ends the password, so escape the others.
        let rest = rest.replacen('@', "%40", rest.matches('@').count().saturating_sub(1));
        let matcher = Matcher::builder().all(format!("{scheme}://{rest}")).build();
        let intercept = matcher.intercept(server).ok_or(Unusable(setting))?;
        Ok(Self { intercept, setting })
    }

    /// Whether the proxy also applies to another address of the API server, which `NO_PROXY` may exempt.
    pub(super) fn applies_to(&self, server: &Uri) -> bool {
        let chosen = Self::choose(server, None, |name| std::env::var(name).ok());
        self.setting == OF_KUBECONFIG || !matches!(chosen, Ok(None))
    }

    /// The proxy's URL, without credentials.
    pub(super) fn url(&self) -> &Uri {
        self.intercept.uri()
    }

    pub(super) fn protocol(&self) -> Protocol {
        match self.url().scheme_str() {
            Some("http" | "https") => Protocol::Connect(self.intercept.basic_auth().cloned()),
            _ => {
                let credentials = self.intercept.raw_auth();
                Protocol::Socks5(credentials.map(|(user, word)| (user.into(), word.into())))
            }
        }
    }

    /// Wraps a connection error with the proxy's URL and the setting that configured it.
    pub(super) fn failed(&self, source: BoxError) -> BoxError {
        Box::new(Failed {
            url: self.url().clone(),
            setting: self.setting,
            source,
        })
    }
}

/// A URL's host, without brackets, and its port or the scheme's default port.
pub(super) fn host_and_port(url: &Uri) -> (&str, u16) {
    let usual = match url.scheme_str() {
        Some("http") => 80,
        Some("socks5" | "socks5h") => 1080,
        _ => 443,
    };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    (host, url.port_u16().unwrap_or(usual))
}

fn is_direct(server: &Uri, no_proxy: &str) -> bool {
    let (host, port) = host_and_port(server);
    let (host, no_proxy) = (host.to_ascii_lowercase(), no_proxy.to_ascii_lowercase());
    let address = host.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
    let names_it = |entry: &str| {
        if let Ok(net) = entry.parse::<IpNet>() {
            return address.is_some_and(|address| net.contains(&address));
        }
        let (name, only) = match entry.rsplit_once(':') {
            Some((name, only)) if name.ends_with(']') || !name.contains(':') => {
                (name.trim_matches(['[', ']']), only)
            }
            _ => (entry, ""),
        };
        let same = match address {
            Some(address) => name.parse().map(|ip: IpAddr| ip.to_canonical()) == Ok(address),
            None => match name.strip_prefix("*.").or(name.strip_prefix('.')) {
                Some(domain) => host.ends_with(&format!(".{domain}")),
                None => host == name || host.ends_with(&format!(".{name}")),
            },
        };
        entry == "*" || (same && !name.is_empty() && (only.is_empty() || only.parse() == Ok(port)))
    };
    host == "localhost"
        || address.is_some_and(|address| address.is_loopback())
        || no_proxy.split(',').map(str::trim).any(names_it)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;

    const SERVER: &str = "https://api.example:6443";

    fn chosen(
        server: &str,
        configured: Option<&str>,
        variables: &[(&str, &str)],
    ) -> Result<Option<ForwardProxy>, Unusable> {
        let configured = configured.map(|url| url.parse().unwrap());
        ForwardProxy::choose(&server.parse().unwrap(), configured.as_ref(), |name| {
            let found = variables.iter().find(|(n, _)| *n == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn no_proxy_names_addresses_ranges_domains_and_ports_as_in_go() {
        let (v4, v6) = ("https://192.0.2.1:6443", "https://[2001:db8::1]");
        for (server, no_proxy, direct) in [
            (SERVER, "", false),
            (SERVER, "*", true),
            (SERVER, "other, API.example ,", true),
            (SERVER, "example", true),
            (SERVER, ".example", true),
            (SERVER, "*.example", true),
            (SERVER, ".api.example", false),
            (SERVER, "pi.example", false),
            (SERVER, "api.example:6443", true),
            (SERVER, "api.example:443", false),
            (SERVER, ":6443,/,10.0.0.0/99,0.0.0.0/0", false),
            (v4, "192.0.2.1", true),
            (v4, "192.0.2.1:6443", true),
            (v4, "192.0.2.1:443", false),
            (v4, "192.0.2.7/24", true),
            (v4, "192.0.3.0/24,2.1,.2.1,192.0.2.*", false),
            (v6, "2001:DB8:0::1", true),
            (v6, "[2001:db8::1]:443", true),
            (v6, "[2001:db8::1]:6443", false),
            (v6, "2001:db8::/32", true),
            ("https://localhost:6443", "", true),
            ("https://127.0.0.2", "", true),
            ("https://[::1]", "", true),
        ] {
            let variables = [("HTTPS_PROXY", "proxy:3128"), ("NO_PROXY", no_proxy)];
            let proxy = chosen(server, None, &variables).unwrap();
            assert_eq!(proxy.is_none(), direct, "{server} with {no_proxy:?}");
        }
    }

    #[test]
    fn the_kubeconfig_comes_first_and_then_the_variable_for_the_scheme_in_capitals() {
        let url = |server, configured, variables: &[(&str, &str)]| {
            let proxy = chosen(server, configured, variables).unwrap();
            proxy
                .map(|proxy| proxy.url().to_string())
                .unwrap_or_default()
        };
        let all = [
            ("HTTPS_PROXY", "a:1"),
            ("https_proxy", "socks5://b"),
            ("HTTP_PROXY", ""),
            ("http_proxy", "https://c/"),
        ];
        assert_eq!(url(SERVER, None, &all), "http://a:1/");
        assert_eq!(url(SERVER, None, &all[1..]), "socks5://b/");
        assert_eq!(url(SERVER, None, &all[2..]), "");
        assert_eq!(url("http://api.example", None, &all), "https://c/");
        let never = [("no_proxy", "*"), all[0]];
        assert_eq!(url(SERVER, None, &never), "");
        assert_eq!(url(SERVER, Some("http://d"), &never), "http://d/");
    }

    #[test]
    fn a_password_reaches_the_proxy_and_no_message() {
        let with = |url| chosen(SERVER, None, &[("HTTPS_PROXY", url)]);
        let proxy = with("socks5://me:se@cr%3At@proxy").unwrap().unwrap();
        let Protocol::Socks5(credentials) = proxy.protocol() else {
            panic!("{proxy:?}");
        };
        assert_eq!(credentials, Some(("me".into(), "se@cr:t".into())));
        assert_eq!(
            proxy.failed("refused".into()).to_string(),
            "through the proxy socks5://proxy/, from HTTPS_PROXY"
        );
        for wrong in ["ftp://me:secret@proxy", "http://me:secret@pro xy"] {
            assert_eq!(with(wrong).unwrap_err(), Unusable("HTTPS_PROXY"));
        }
    }
}
