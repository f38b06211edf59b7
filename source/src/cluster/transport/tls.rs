//! Builds TLS settings from a kubeconfig, adding support for X.509 v1 client certificates to `kube`.
//!
//! `openssl x509 -req` creates v1 certificates, and API servers accept them. rustls can send one, but cannot parse it
//! to check it against its key.

use std::sync::Arc;

use hyper_rustls::{DefaultServerNameResolver, FixedServerNameResolver, ResolveServerName};
use k8s_openapi::ByteString;
use kube::Config;
use kube::client::{ConfigExt, RustlsTlsError};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use secrecy::ExposeSecret;

/// Builds the TLS configuration: the trusted CAs and the client certificate.
pub(crate) fn settings(config: &Config) -> Result<ClientConfig, kube::Error> {
    match config.rustls_client_config() {
        Err(
            error @ kube::Error::RustlsTls(RustlsTlsError::InvalidPrivateKey(
                rustls::Error::InvalidCertificate(_),
            )),
        ) => with_unparsed_certificate(config.clone()).ok_or(error),
        settings => settings,
    }
}

/// The name that the API server's certificate must have.
pub(super) fn server_name(
    config: &Config,
) -> Result<Arc<dyn ResolveServerName + Send + Sync>, kube::Error> {
    let Some(name) = config.tls_server_name.clone() else {
        return Ok(Arc::new(DefaultServerNameResolver::default()));
    };
    let invalid = |error| kube::Error::RustlsTls(RustlsTlsError::InvalidServerName(error));
    let name = name.try_into().map_err(invalid)?;
    Ok(Arc::new(FixedServerNameResolver::new(name)))
}

/// Builds the TLS configuration without parsing the client certificate, which only the server then validates.
fn with_unparsed_certificate(mut config: Config) -> Option<ClientConfig> {
    let user = &mut config.auth_info;
    let chain = user.client_certificate_data.take();
    let chain = pem(chain.as_deref(), user.client_certificate.take())?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&chain).collect();
    let key = user.client_key_data.take();
    let key = key.as_ref().map(ExposeSecret::expose_secret);
    let key = PrivateKeyDer::from_pem_slice(&pem(key, user.client_key.take())?).ok()?;
    let mut settings = config.rustls_client_config().ok()?;
    let keys = settings.crypto_provider().key_provider;
    let identity = CertifiedKey::new(chain.ok()?, keys.load_private_key(key).ok()?);
    settings.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    Some(settings)
}

/// Reads PEM data from a kubeconfig's inline base64 field, or else from the file that it names.
fn pem(data: Option<&str>, file: Option<String>) -> Option<Vec<u8>> {
    match data {
        Some(data) => Some(serde_json::from_value::<ByteString>(data.into()).ok()?.0),
        None => std::fs::read(file?).ok(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use rustls::SignatureScheme::ED25519;

    use super::*;

    /// Made with `openssl x509 -req -signkey` for this test. Nothing trusts it.
    const VERSION_1: &str = "\
-----BEGIN CERTIFICATE-----
MIHaMIGNAhQMqtVQS8OQdpuhFpQ/lv7G1JX3QjAFBgMrZXAwDzENMAsGA1UEAwwE
dGVzdDAgFw0yNjEyMjgwMTM0MTdaGA8yMTI2MTIwNDAxMzQxN1owDzENMAsGA1UE
AwwEdGVzdDAqMAUGAytlcAMhAAnb9O8vP1yzRpm7GKUkxdruzpn3v9DWHyG3eudH
n3v2MAUGAytlcANBAE25vhPqg9ZGjhFr4m+M2C64afWVCs+ElSa7JH/RvnH6Rci1
VgLp+57oHDdxZF9LSxvD402JNn9rgTx2RWbx7gA=
-----END CERTIFICATE-----
";
    const KEY: &str = "\
-----BEGIN PRIVATE KEY-----
MC4CAQAwBQYDK2VwBCIEIBWQZmLZz3lJhciF63zNd6tfI5S6PaThI6Kwy/cXsHSE
-----END PRIVATE KEY-----
";

    fn base64(text: &str) -> String {
        serde_json::from_value(serde_json::json!(ByteString(text.into()))).unwrap()
    }

    #[test]
    fn a_client_certificate_of_version_1_is_offered_from_the_kubeconfig_and_from_files() {
        let mut inline = Config::new("https://192.0.2.1".parse().unwrap());
        inline.root_cert = Some(Vec::new());
        let mut files = inline.clone();
        inline.auth_info.client_certificate_data = Some(base64(VERSION_1));
        inline.auth_info.client_key_data = Some(base64(KEY).into());
        let folder = tempfile::tempdir().unwrap();
        let file = |name, text| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            Some(path.display().to_string())
        };
        files.auth_info.client_certificate = file("crt", VERSION_1);
        files.auth_info.client_key = file("key", KEY);
        for config in [inline, files] {
            let resolver = settings(&config).unwrap().client_auth_cert_resolver;
            let offered = resolver.resolve(&[], &[ED25519]).unwrap();
            let expected = CertificateDer::from_pem_slice(VERSION_1.as_bytes()).unwrap();
            assert_eq!(offered.cert, [expected]);
            assert!(offered.key.choose_scheme(&[ED25519]).is_some());
        }
    }
}
