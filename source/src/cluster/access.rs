//! Access to a cluster's API server: address, credentials and a client, and the reason why a request failed.
//!
//! A proxy that replaces kube-proxy cannot reach the API through the ClusterIP that it programs itself. So addresses that need no
//! proxy come first, in this order: the given kubeconfig, the kubeconfig that the KubeProxyConfiguration names, the given server
//! (with the credentials of the pod). The environment of the pod comes last. A pod also falls back to the other API servers of its cluster.

use std::path::{Path, PathBuf};

use ferrolb_api::refusal::Refusal;
use http::Uri;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::core::Status;
use kube::{Client, Config};

use super::deadline::{Deadlines, Late, Limits};
use super::requests::Requests;
use super::transport;
use super::transport::fallback::Fallbacks;
use super::transport::forward_proxy::{ForwardProxy, Unusable};

/// A placeholder for an unset `proxy-url`. Without it, `kube` would use `$HTTPS_PROXY` for every server.
const NO_PROXY_URL: &str = "unset.invalid";

/// The settings for access to the API server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Access {
    /// The path of an explicitly given kubeconfig.
    pub kubeconfig: Option<PathBuf>,
    /// Whether to use kubectl's default (`$KUBECONFIG`, or else `~/.kube/config`) if `kubeconfig` is unset.
    pub usual: bool,
    /// The kubeconfig context. `None` selects the current context.
    pub context: Option<String>,
    /// `clientConnection.kubeconfig` of the KubeProxyConfiguration.
    pub proxy_kubeconfig: Option<PathBuf>,
    /// The API server URL to use with the pod's service account.
    pub server: Option<String>,
    /// An API server URL that overrides the kubeconfig, like kube-proxy's `--master`.
    pub master: Option<String>,
}

/// Why the API server cannot be accessed.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// A kubeconfig cannot be used.
    #[error("kubeconfig {}: {error}", path.display())]
    Kubeconfig {
        /// The kubeconfig's path.
        path: PathBuf,
        /// The error from loading the kubeconfig.
        error: Box<KubeconfigError>,
    },
    /// The API server address is not a URL.
    #[error("{0}: this is not a URL like https://192.0.2.1:6443")]
    Server(String),
    /// The HTTP or SOCKS proxy setting is invalid.
    #[error("{0}")]
    Proxy(String),
    /// The process is not running in a pod, or the pod has no service account.
    #[error(
        "the address of the API server is unknown ({0}): pass --kubeconfig FILE, or --manifests DIR to run without an API server"
    )]
    NoPod(Box<kube::config::InClusterError>),
    /// Certificates or a client key cannot be used.
    #[error("the credentials for {server} cannot be used: {error}")]
    Credentials {
        /// URL of the API server.
        server: String,
        /// The error from building the client.
        error: Box<kube::Error>,
    },
}

/// A Kubernetes client and its API server's URL.
#[derive(Clone)]
pub struct Connection {
    /// The API client, which connects on its first request.
    pub client: Client,
    /// URL of the API server.
    pub server: String,
    /// The client's request metrics.
    pub requests: Requests,
}

impl Access {
    /// Builds a client from the API server URL and credentials, without making a request.
    pub async fn connect(&self) -> Result<Connection, AccessError> {
        let config = self.config().await?;
        let server = config.cluster_url.to_string();
        let url = &config.cluster_url;
        let host = url.authority().map(ToString::to_string);
        let requests = Requests::to(host.unwrap_or_default());
        let proxy = proxy(&config).map_err(|error| AccessError::Proxy(error.to_string()))?;
        let deadlines = Deadlines::new(Limits::default(), requests.clone());
        let fallbacks = Fallbacks::of(&config, |name| std::env::var(name).ok());
        match transport::client(&config, proxy, fallbacks, deadlines) {
            Ok(client) => Ok(Connection {
                client,
                server,
                requests,
            }),
            Err(error) => Err(AccessError::Credentials {
                server,
                error: Box::new(error),
            }),
        }
    }

    async fn config(&self) -> Result<Config, AccessError> {
        let mut config = self.discover_config().await?;
        if let Some(master) = &self.master {
            config.cluster_url = url("--master", master)?;
        }
        Ok(config)
    }

    async fn discover_config(&self) -> Result<Config, AccessError> {
        if let Some(path) = &self.kubeconfig {
            return self.named(path, self.context.as_deref()).await;
        }
        if self.usual {
            let place = std::env::var_os("KUBECONFIG").filter(|place| !place.is_empty());
            let place = PathBuf::from(place.unwrap_or_else(|| "~/.kube/config".into()));
            return context_config(Kubeconfig::read(), &place, self.context.as_deref()).await;
        }
        if let Some(path) = &self.proxy_kubeconfig {
            return self.named(path, None).await;
        }
        let no_pod = |error| AccessError::NoPod(Box::new(error));
        if self.server.is_none() && self.master.is_none() {
            return Config::incluster().map_err(no_pod);
        }
        let mut config = Config::incluster_dns().map_err(no_pod)?;
        if let Some(server) = &self.server {
            config.cluster_url = url("--server", server)?;
        }
        Ok(config)
    }

    async fn named(&self, path: &Path, context: Option<&str>) -> Result<Config, AccessError> {
        context_config(Kubeconfig::read_from(path), path, context).await
    }
}

/// Parses the value of `flag` as a URL with a scheme and a host.
fn url(flag: &str, text: &str) -> Result<Uri, AccessError> {
    let url = text.parse().ok();
    let url = url.filter(|url: &Uri| url.scheme().is_some() && url.host().is_some());
    url.ok_or_else(|| AccessError::Server(format!("{flag} {text}")))
}

/// Builds the client configuration for a kubeconfig context. `place` is the kubeconfig's path, for error messages.
pub(crate) async fn context_config(
    read: Result<Kubeconfig, KubeconfigError>,
    place: &Path,
    context: Option<&str>,
) -> Result<Config, AccessError> {
    let unusable = |error| AccessError::Kubeconfig {
        path: place.to_owned(),
        error: Box::new(error),
    };
    let options = KubeConfigOptions {
        context: context.map(str::to_owned),
        ..KubeConfigOptions::default()
    };
    let mut read = read.map_err(unusable)?;
    for cluster in read.clusters.iter_mut().filter_map(|c| c.cluster.as_mut()) {
        if cluster.proxy_url.as_ref().is_none_or(String::is_empty) {
            cluster.proxy_url = Some(NO_PROXY_URL.to_owned());
        }
    }
    let config = Config::from_custom_kubeconfig(read, &options).await;
    let mut config = config.map_err(unusable)?;
    config
        .proxy_url
        .take_if(|url| url.host() == Some(NO_PROXY_URL));
    let plugin = config.auth_info.exec.as_mut();
    if let Some(cluster) = plugin.and_then(|plugin| plugin.cluster.as_mut()) {
        cluster.proxy_url.take_if(|url| url == NO_PROXY_URL);
    }
    Ok(config)
}

fn proxy(config: &Config) -> Result<Option<ForwardProxy>, Unusable> {
    let variable = |name: &str| std::env::var(name).ok();
    ForwardProxy::choose(&config.cluster_url, config.proxy_url.as_ref(), variable)
}

/// Creates a client with a deadline on every request. Only reads that get HTTP 429 are retried, because each daemon has its own backoff.
pub fn client(config: Config) -> Result<Client, kube::Error> {
    let proxy = proxy(&config).map_err(|error| kube::Error::Service(error.into()))?;
    transport::client(&config, proxy, None, Deadlines::default())
}

/// The maximum length of an error message, because an unknown server can send a message of any length.
const MAX_ERROR_LENGTH: usize = 300;
/// The reason that `kube` gives for an answer that is not from Kubernetes (`handle_api_errors` in its client).
const NOT_KUBERNETES: &str = "Failed to parse error data";
/// The field path of the UID precondition, which stops a write from changing a recreated object with the same name.
const UID: &str = "metadata.uid";

/// Classifies a failed request. `right` is the RBAC permission that the request needs, such as "list nodes".
pub fn refusal(error: &kube::Error, right: &str) -> Refusal {
    match error {
        kube::Error::Api(status) => refused(status, right),
        kube::Error::SerdeError(_) | kube::Error::FromUtf8(_) => Refusal::NotKubernetes,
        error => unanswered(error),
    }
}

/// Classifies a failed request on a custom resource collection such as "ipaddresspools.metallb.io". HTTP 404 means that the CRD is missing.
pub fn refusal_of_custom(error: &kube::Error, right: &str, kind: &str) -> Refusal {
    match error {
        kube::Error::Api(status) => custom_resource_refusal(status, right, kind),
        error => refusal(error, right),
    }
}

/// Classifies an error response for a custom resource. Any 404 means a missing CRD, including the plain-text 404 for an unknown API group.
pub(super) fn custom_resource_refusal(status: &Status, right: &str, kind: &str) -> Refusal {
    match status.code {
        404 => Refusal::UnknownKind {
            kind: kind.to_owned(),
        },
        _ => refused(status, right),
    }
}

/// Converts a timeout or transport error into `Refusal::Unanswered`.
pub(super) fn unanswered(error: &(dyn std::error::Error + 'static)) -> Refusal {
    let why = match Late::of(error) {
        Some(late) => late.to_string(),
        None => chain(error),
    };
    Refusal::Unanswered { why }
}

/// Classifies an error response by HTTP status. `right` is the RBAC permission that the request needs.
pub(super) fn refused(status: &Status, right: &str) -> Refusal {
    let code = status.code;
    if status.reason == NOT_KUBERNETES {
        return match code {
            401 => Refusal::Credentials,
            500.. => Refusal::Gateway { code },
            _ => Refusal::NotKubernetes,
        };
    }
    let said = status_message(status);
    match code {
        401 => Refusal::Credentials,
        403 => Refusal::Forbidden {
            right: right.to_owned(),
            said,
        },
        404 => Refusal::NotFound { said },
        409 if status.is_already_exists() => Refusal::AlreadyExists,
        409 => Refusal::Conflict { said },
        422 if is_uid_mismatch(status) => Refusal::Conflict { said },
        410 => Refusal::Expired,
        429 | 500.. => Refusal::Busy { said },
        _ => Refusal::Rejected { said },
    }
}

/// Whether the API server rejected the request's `metadata.uid`, as it does for a recreated object.
fn is_uid_mismatch(status: &Status) -> bool {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    causes.into_iter().any(|cause| cause.field == UID)
}

/// The message of an error response, on one line.
fn status_message(status: &Status) -> String {
    match (status.message.as_str(), status.reason.as_str()) {
        ("", reason) => format!("HTTP {} {}", status.code, line(reason)),
        (message, _) => line(message),
    }
}

/// Formats an error with its chain of sources, which are more specific than the error itself.
pub(super) fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let more = inner.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = inner.source();
    }
    line(&text)
}

/// Joins a text into one line of bounded length.
fn line(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().take(MAX_ERROR_LENGTH).collect();
    words.join(" ").chars().take(MAX_ERROR_LENGTH).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use kube::core::response::{StatusCause, StatusDetails};

    use super::*;

    fn answer(code: u16, message: &str, reason: &str) -> kube::Error {
        kube::Error::Api(Status::failure(message, reason).with_code(code).boxed())
    }

    #[tokio::test]
    async fn the_master_of_kube_proxys_command_line_replaces_the_server_of_the_kubeconfig() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("kubeconfig");
        let text = "apiVersion: v1\nkind: Config\ncurrent-context: a\ncontexts: [{name: a, context: {cluster: a, user: a}}]\n\
                    clusters: [{name: a, cluster: {server: 'https://192.0.2.1:6443'}}]\nusers: [{name: a, user: {token: t}}]\n";
        std::fs::write(&file, text).unwrap();
        let with = async |master: &str| {
            let access = Access {
                kubeconfig: Some(file.clone()),
                master: Some(master.to_owned()).filter(|m| !m.is_empty()),
                ..Access::default()
            };
            let config = access.config().await;
            config.map(|config| config.cluster_url.to_string())
        };
        assert_eq!(with("").await.unwrap(), "https://192.0.2.1:6443/");
        let other = "https://192.0.2.9:6443";
        assert_eq!(with(other).await.unwrap(), format!("{other}/"));
        let error = with("192.0.2.9").await.unwrap_err().to_string();
        assert!(error.starts_with("--master 192.0.2.9: this is not a URL"));
    }

    #[test]
    fn a_refusal_is_a_sentence_without_the_fields_of_the_answer() {
        let page = "<html>\n<body>It works!</body></html>".repeat(100);
        for (error, expected) in [
            (
                answer(401, "Unauthorized", "Unauthorized"),
                "does not accept these credentials",
            ),
            (
                answer(403, "User cannot list", "Forbidden"),
                "not allowed to list nodes: grant",
            ),
            (
                answer(404, &page, NOT_KUBERNETES),
                "not a Kubernetes API server",
            ),
            (
                answer(403, &page, NOT_KUBERNETES),
                "not a Kubernetes API server",
            ),
            (
                answer(503, &page, NOT_KUBERNETES),
                "something in front of the API server, such as a load balancer, answers with HTTP 503",
            ),
            (
                answer(500, "etcd is\naway", "InternalError"),
                "etcd is away",
            ),
            (
                answer(500, &"etcd ".repeat(100), "InternalError"),
                "etcd etcd",
            ),
        ] {
            let text = refusal(&error, "list nodes").to_string();
            assert!(text.contains(expected), "{text}");
            let leaks = ["Status {", "ApiError", "<html>", "\n"];
            assert!(!leaks.iter().any(|l| text.contains(l)), "{text}");
            assert!(text.len() <= MAX_ERROR_LENGTH + 100, "{text}");
        }
    }

    #[test]
    fn a_refusal_is_known_by_code_and_reason_whatever_its_message_says() {
        let kind =
            |code, reason: &str| refusal(&answer(code, "x cannot already exists", reason), "r");
        assert!(matches!(kind(404, "NotFound"), Refusal::NotFound { .. }));
        assert_eq!(kind(409, "AlreadyExists"), Refusal::AlreadyExists);
        assert!(matches!(kind(409, "Conflict"), Refusal::Conflict { .. }));
        assert_eq!(kind(410, "Expired"), Refusal::Expired);
        assert!(matches!(kind(422, "Invalid"), Refusal::Rejected { .. }));
        assert!(matches!(kind(429, "TooManyRequests"), Refusal::Busy { .. }));
        assert!(matches!(
            kind(503, "ServiceUnavailable"),
            Refusal::Busy { .. }
        ));
    }

    #[test]
    fn a_write_to_an_object_that_was_made_anew_is_a_conflict() {
        let mut status = Status::failure("Service \"web\" is invalid", "Invalid").with_code(422);
        let about = |field: &str| StatusDetails {
            name: "web".into(),
            group: String::new(),
            kind: "Service".into(),
            uid: String::new(),
            causes: vec![StatusCause {
                reason: "FieldValueInvalid".into(),
                message: "field is immutable".into(),
                field: field.into(),
            }],
            retry_after_seconds: 0,
        };
        status.details = Some(about("metadata.uid"));
        assert!(matches!(refused(&status, "r"), Refusal::Conflict { .. }));
        status.details = Some(about("spec.ports"));
        assert!(matches!(refused(&status, "r"), Refusal::Rejected { .. }));
    }

    #[test]
    fn of_the_plain_answers_only_not_found_means_a_missing_definition() {
        let plain = |code| {
            let page = Status::failure("a page", NOT_KUBERNETES).with_code(code);
            refusal_of_custom(&kube::Error::Api(page.into()), "list pools", "pools")
        };
        let kind = "pools".to_owned();
        assert_eq!(plain(404), Refusal::UnknownKind { kind });
        assert_eq!(plain(403), Refusal::NotKubernetes);
    }

    #[test]
    fn an_answer_in_another_language_is_not_of_an_api_server() {
        let error = serde_json::from_str::<u8>("<html>").unwrap_err();
        let refusal = refusal(&kube::Error::SerdeError(error), "list nodes");
        assert_eq!(refusal, Refusal::NotKubernetes);
    }
}
