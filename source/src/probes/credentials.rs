//! Credentials for API server health checks.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use ferrolb_api::view::Probe;
use kube::Config;
use kube::config::Kubeconfig;
use secrecy::ExposeSecret;
use tokio_rustls::TlsConnector;

use super::request::{Failure, probe_with_tls};
use crate::cluster::access::context_config;
use crate::cluster::transport::tls;

type Unusable = Box<dyn Error + Send + Sync>;

/// A client certificate or bearer token. Loaded once and never refreshed.
pub struct Credentials {
    tls: TlsConnector,
    headers: Vec<(String, String)>,
}

impl Credentials {
    /// Reads a client certificate. The server is not verified: unlike a token, a certificate cannot be replayed by an impostor.
    pub fn of_certificate(certificate: &Path, key: &Path) -> Result<Self, Unusable> {
        let mut config = Config::new(http::Uri::default());
        config.auth_info.client_certificate = Some(certificate.display().to_string());
        config.auth_info.client_key = Some(key.display().to_string());
        config.root_cert = Some(Vec::new());
        config.accept_invalid_certs = true;
        Self::new(&config)
    }

    /// Loads the credentials of a kubeconfig's current context. The server certificate is verified against the
    /// kubeconfig's server name, not the probe's host.
    pub async fn of_kubeconfig(path: &Path) -> Result<Self, Unusable> {
        Self::new(&context_config(Kubeconfig::read_from(path), path, None).await?)
    }

    fn new(config: &Config) -> Result<Self, Unusable> {
        let user = &config.auth_info;
        if user.exec.is_some() || user.auth_provider.is_some() {
            return Err("probes do not run credential plugins".into());
        }
        let token = match &user.token_file {
            Some(file) => Some(std::fs::read_to_string(file).map_err(|e| format!("{file}: {e}"))?),
            None => user.token.as_ref().map(|t| t.expose_secret().to_owned()),
        };
        let name = config.tls_server_name.as_deref();
        let name = name.or(config.cluster_url.host());
        let mut headers = Vec::from_iter(name.map(|name| ("Host".into(), name.into())));
        headers.extend(token.map(|t| ("Authorization".into(), format!("Bearer {}", t.trim()))));
        let tls = Arc::new(tls::settings(config)?).into();
        Ok(Self { tls, headers })
    }

    /// Runs an HTTPS probe once with these credentials.
    pub async fn ask(&self, probe: &Probe) -> Result<(), Failure> {
        let mut probe = probe.clone();
        if let Some(get) = &mut probe.http {
            Arc::make_mut(get).headers.extend(self.headers.clone());
        }
        probe_with_tls(&self.tls, &probe).await
    }
}
