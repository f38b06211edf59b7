//! Reads from the agents' events why Services are not announced.

use std::collections::BTreeMap;

use ferrolb_api::reason::Reason;
use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client};

/// The `reportingComponent` of the agents' Kubernetes events.
const REPORTING_COMPONENT: &str = "ferrolb-node";

/// Why a Service is not served, according to one node.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Warning {
    pub(super) node: String,
    pub(super) reason: Reason,
    pub(super) message: String,
}

/// The current Warning event of each Service, by Service UID.
pub(super) type Warnings = BTreeMap<String, Warning>;

pub(super) async fn warnings(client: &Client) -> Result<Warnings, kube::Error> {
    let of_nodes = ListParams::default().fields(&format!(
        "involvedObject.kind=Service,reportingComponent={REPORTING_COMPONENT}"
    ));
    let events = Api::<Event>::all(client.clone()).list(&of_nodes).await?;
    Ok(last_warnings(events.items))
}

/// The warning of each Service whose latest event is a warning.
pub(super) fn last_warnings(mut events: Vec<Event>) -> Warnings {
    events.sort_by_key(|e| {
        let again = e.series.as_ref().and_then(|s| s.last_observed_time.clone());
        let times = (
            again.or(e.event_time.clone()),
            e.metadata.creation_timestamp.clone(),
        );
        (times.0.map(|t| t.0), times.1.map(|t| t.0))
    });
    let mut warnings = Warnings::new();
    for event in events {
        // A recreated Service has the same name as its predecessor, so only the uid identifies it.
        let Some(uid) = event.involved_object.uid else {
            continue;
        };
        let reason = event
            .reason
            .filter(|_| event.type_.as_deref() == Some("Warning"));
        let reason = reason.and_then(|reason| serde_json::from_value(reason.into()).ok());
        let warning = reason.map(|reason| Warning {
            node: event.reporting_instance.unwrap_or_default(),
            reason,
            message: event.message.unwrap_or_default(),
        });
        match warning {
            Some(warning) => warnings.insert(uid, warning),
            None => warnings.remove(&uid),
        };
    }
    warnings
}
