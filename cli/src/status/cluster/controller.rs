//! Which controller assigns load-balancer IPs, according to the Lease that it renews.

use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_controller::cluster::leader::LEASE_DURATION;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, Client};

use super::heartbeat::Heartbeat;
use crate::lease::lease_name;

/// The latest Lease of the controllers for this `loadBalancerClass`, in any namespace. Empty if no controller has ever run.
pub(super) async fn heartbeat(
    client: &Client,
    class: Option<&str>,
) -> Result<Heartbeat, kube::Error> {
    let named = ListParams::default().fields(&format!("metadata.name={}", lease_name(class)));
    let leases = Api::<Lease>::all(client.clone()).list(&named).await?;
    let renewed = |lease: &Lease| Some(lease.spec.as_ref()?.renew_time.as_ref()?.0);
    let latest = leases.into_iter().max_by_key(renewed);
    Ok(read(latest.unwrap_or_default(), Timestamp::now()))
}

/// Parses the controllers' Lease. The holder counts as alive for two lease durations, which gives a successor time to take over.
pub(super) fn read(lease: Lease, now: Timestamp) -> Heartbeat {
    let duration = lease.spec.as_ref().and_then(|s| s.lease_duration_seconds);
    let duration = duration.map_or(LEASE_DURATION.as_secs().cast_signed(), i64::from);
    Heartbeat::new(lease, 2 * duration, now)
}

/// A problem if no controller holds a fresh Lease.
pub(super) fn problem(controller: &Heartbeat) -> Option<Problem> {
    let text = match (&controller.holder, controller.heard_seconds_ago) {
        _ if controller.is_fresh() => return None,
        (Some(name), Some(ago)) => {
            format!(
                "{name} last renewed its Lease {ago} s ago, and no other controller has taken over"
            )
        }
        (_, Some(_)) => "no controller is the leader: the last leader has shut down".to_owned(),
        (_, None) => "no controller has run in this cluster yet".to_owned(),
    };
    let mut text = format!(
        "{text}. Until a controller runs, no Service gets a load-balancer IP. Check the Deployment ferrolb-controller and its logs"
    );
    if controller.heard_seconds_ago.is_none() {
        text += ". If the controller serves a loadBalancerClass, name the class with --lb-class. A controller outside a pod is detected \
                 only if its POD_NAMESPACE variable is set";
    }
    Some(Problem::new(
        Subject::titled("controller"),
        Cause::reported(kinds::NO_CONTROLLER, text),
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use k8s_openapi::api::coordination::v1::LeaseSpec;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
    use k8s_openapi::jiff::SignedDuration;

    use super::*;

    #[test]
    fn a_controller_that_is_gone_without_a_successor_is_a_problem() {
        let now = Timestamp::now();
        for (name, ago, expected) in [
            (Some("a"), 1, None),
            (Some("a"), -30, None),
            (Some("a"), 60, Some("a last renewed its Lease 60 s ago")),
            (None, 1, Some("no controller is the leader")),
            (Some(""), 1, Some("no controller is the leader")),
        ] {
            let said = said(name, Some(ago), now);
            match expected {
                None => assert_eq!(said, None),
                Some(text) => assert!(said.unwrap().contains(text)),
            }
        }
        assert!(
            said(None, None, now)
                .unwrap()
                .contains("no controller has run")
        );
    }

    fn said(name: Option<&str>, ago: Option<i64>, now: Timestamp) -> Option<String> {
        let lease = Lease {
            spec: ago.map(|ago| LeaseSpec {
                holder_identity: name.map(str::to_owned),
                renew_time: Some(MicroTime(now - SignedDuration::from_secs(ago))),
                ..LeaseSpec::default()
            }),
            ..Lease::default()
        };
        problem(&read(lease, now)).map(|p| p.to_string())
    }
}
