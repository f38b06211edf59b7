//! `ferrolb rotate-key`: replaces the agents' shared key without a restart.

use std::path::PathBuf;

use clap::Args;
use ferrolb_controller::cluster::key::FIELD;
use ferrolb_speaker::ownership::wire::key::random;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::api;
use crate::error::{Error, print};

pub(crate) const EXAMPLES: &str = "\
Example:
  ferrolb rotate-key

The agents read the new key from the Secret within two minutes. The previous key
stays valid until all agents have switched, so they never lose contact. Do not
restart agents during the rotation. After three minutes, `ferrolb status` on a
node lists any members that still use the previous key.

In standalone mode, replace the key file on one machine at a time.

Exit codes: 0 the Secret has a new key, 1 an error, 2 invalid arguments.";

#[derive(Debug, Args)]
pub(crate) struct RotateKeyArgs {
    /// Path to the kubeconfig [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE", num_args = 0..=1)]
    kubeconfig: Option<Option<PathBuf>>,

    /// Kubeconfig context [default: the current context]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,

    /// Namespace of the agent pods
    #[arg(long, short, value_name = "NAME", default_value = "ferrolb-system")]
    namespace: String,

    /// The Secret that holds the key
    #[arg(long, value_name = "NAME", default_value = "ferrolb-members")]
    key_secret: String,
}

/// Writes a new random shared key to the agents' Secret.
pub(crate) fn rotate(args: &RotateKeyArgs) -> Result<(), Error> {
    let key: [u8; 32] = random().map_err(Error::failed)?;
    let runtime = api::runtime()?;
    let connection = api::connect(args.kubeconfig.clone().flatten(), args.context.clone());
    let instead = "replace the key file on one node at a time";
    let unreached = |error| api::without_cluster(error, instead);
    let connection = runtime.block_on(connection).map_err(unreached)?;
    let secrets = Api::<Secret>::namespaced(connection.client.clone(), &args.namespace);
    let patch = Patch::Merge(json!({"data": {FIELD: ByteString(key.to_vec())}}));
    let name = &args.key_secret;
    let patched = runtime.block_on(secrets.patch(name, &PatchParams::default(), &patch));
    patched.map_err(|error| {
        api::failed(
            &connection,
            &error,
            &format!("patch secret {}/{name}", args.namespace),
        )
    })?;
    print(b"The Secret has a new key. The nodes exchange it within a few minutes.\n")
}
