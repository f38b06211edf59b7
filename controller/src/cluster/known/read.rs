//! Reads `status.knownAddresses` from the controller's ConfigurationState.

use std::time::Duration;

use ferrolb_api::crd::AddressRange;
use ferrolb_api::refusal::Refusal;
use ferrolb_source::cluster::access::refusal;
use kube::Client;
use tracing::warn;

use super::{entry, key};
use crate::cluster::api::states;
use crate::cluster::verdict::NAME;

/// How long startup waits for the ConfigurationState.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads the IP ranges from which the controller of `class` could have assigned VIPs (the ConfigurationState's `status.knownAddresses`).
/// Returns `None` if they are absent or unreadable, and logs a failed request.
pub async fn read(
    client: &Client,
    namespace: &str,
    class: Option<&str>,
) -> Option<Vec<(AddressRange, String)>> {
    let states = states(client, namespace);
    let refused = match tokio::time::timeout(READ_TIMEOUT, states.get_opt(NAME)).await {
        Ok(Ok(state)) => {
            let state = state?;
            let texts = state.data["status"]["knownAddresses"][key(class)].as_array()?;
            return texts.iter().map(|text| entry(text.as_str()?)).collect();
        }
        Ok(Err(error)) => refusal(&error, "get configurationstates.metallb.io"),
        Err(_) => Refusal::Unanswered {
            why: format!("no answer within {READ_TIMEOUT:?}"),
        },
    };
    // Older versions of MetalLB have no ConfigurationState CRD.
    if !refused.is_stale() {
        warn!(
            "ConfigurationState {NAME} could not be read, so IPs outside the pools in current Service statuses are trusted: {refused}"
        );
    }
    None
}
