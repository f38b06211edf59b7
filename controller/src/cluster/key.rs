//! The agents' shared key: a Secret that the controller creates if it does not exist, as MetalLB does with its `memberlist`.
//!
//! An existing Secret is never changed, so a user-provided key stays in place. The running controller remembers the key and recreates a
//! deleted Secret with it, because nodes with the old key would reject a node that starts with a new one.

use std::time::Duration;

use ferrolb_api::Backoff;
use ferrolb_api::random;
use ferrolb_api::refusal::Refusal;
use ferrolb_source::cluster::access::refusal;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::PostParams;
use kube::{Api, Client};
use tracing::{info, warn};

use super::problem_board::ProblemSlot;
pub use crate::compat::tasks::keep;

/// The Secret data key that holds the agents' shared key. Also the file name when mounted.
pub const FIELD: &str = "key";
/// The length of a generated key: 256 bits.
const KEY_BYTES: usize = 32;
/// The backoff after a failure to read or create the Secret.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// How often the Secret with the agents' shared key is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Creates the Secret with the agents' shared key, and recreates it whenever it is deleted. Never returns. Unstable.
#[doc(hidden)]
pub async fn maintain(client: &Client, namespace: &str, name: &str, problems: ProblemSlot) {
    let mut keeper = SecretReconciler {
        secrets: Api::namespaced(client.clone(), namespace),
        namespace,
        name,
        key: None,
    };
    let mut last: Option<Failure> = None;
    let mut backoff = RETRY_BACKOFF;
    loop {
        let pause = match keeper.ensure_secret().await {
            Ok(()) => {
                last = None;
                backoff.reset();
                CHECK_INTERVAL
            }
            Err(failure) => {
                if !last.as_ref().is_some_and(|last| last.is_like(&failure)) {
                    let follows = match &keeper.key {
                        None => {
                            "the controller will retry, and nodes without the Secret wait for it"
                        }
                        Some(_) => "the controller will retry; running nodes already have the key",
                    };
                    warn!("Secret {namespace}/{name}: {failure}; {follows}");
                }
                last = Some(failure);
                backoff.next(random::number())
            }
        };
        let refusal = match &last {
            Some(Failure::Refused(refusal)) => Some(refusal),
            _ => None,
        };
        problems.set_refused(&format!("Secret {namespace}/{name}"), refusal);
        tokio::time::sleep(pause).await;
    }
}

struct SecretReconciler<'a> {
    secrets: Api<Secret>,
    namespace: &'a str,
    name: &'a str,
    /// The shared key, once it has been read or generated.
    key: Option<Vec<u8>>,
}

impl SecretReconciler<'_> {
    /// Creates the Secret with the agents' shared key if it is missing, and compares its key with the one seen earlier.
    async fn ensure_secret(&mut self) -> Result<(), Failure> {
        let (namespace, name) = (self.namespace, self.name);
        let may = |verb: &str| format!("{verb} secrets in namespace {namespace}");
        match self.secrets.get(name).await {
            Ok(secret) => {
                let now = secret.data.and_then(|mut data| data.remove(FIELD));
                let now = now.map(|bytes| bytes.0).unwrap_or_default();
                if self.key.as_ref().is_some_and(|known| *known != now) {
                    info!(
                        "the key in Secret {namespace}/{name} has changed: the nodes switch to the new key within a few minutes, without a restart"
                    );
                }
                self.key = Some(now);
                return Ok(());
            }
            Err(error) => match refusal(&error, &may("get")) {
                Refusal::NotFound { .. } => {}
                refusal => return Err(Failure::Refused(refusal)),
            },
        }
        let key = match &self.key {
            Some(key) => key.clone(),
            None => random::bytes::<KEY_BYTES>()
                .map(Vec::from)
                .map_err(|e| Failure::NoRandomness(e.to_string()))?,
        };
        let secret = secret(namespace, name, key.clone());
        match self.secrets.create(&PostParams::default(), &secret).await {
            Ok(_) if self.key.is_some() => {
                warn!("Secret {namespace}/{name} was deleted; creating it again with the same key");
            }
            Ok(_) => info!("Secret {namespace}/{name} created: it holds the nodes' shared key"),
            Err(error) => match refusal(&error, &may("create")) {
                // Another client created the Secret first. The next check reads it.
                Refusal::AlreadyExists => return Ok(()),
                refusal => return Err(Failure::Refused(refusal)),
            },
        }
        self.key = Some(key);
        Ok(())
    }
}

/// Why the Secret could not be read or created.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Refused(Refusal),
    #[error("/dev/urandom: {0}")]
    NoRandomness(String),
}

impl Failure {
    fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Refused(a), Self::Refused(b)) => a.is_like(b),
            (Self::NoRandomness(_), Self::NoRandomness(_)) => true,
            _ => false,
        }
    }
}

fn secret(namespace: &str, name: &str, key: Vec<u8>) -> Secret {
    Secret {
        metadata: ObjectMeta {
            namespace: Some(namespace.to_owned()),
            name: Some(name.to_owned()),
            ..ObjectMeta::default()
        },
        type_: Some("Opaque".to_owned()),
        data: Some([(FIELD.to_owned(), ByteString(key))].into()),
        ..Secret::default()
    }
}
