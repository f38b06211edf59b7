//! Which controller assigns the addresses, according to the Lease that it renews.

use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_controller::cluster::leader::LEASE_DURATION;
use ferrolb_controller::cluster::lease::VERSION;
use ferrolb_node::report::view::Controller;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, Client};

use crate::lease::lease_name;

/// The Lease of the controllers for this class, in whatever namespace they run. `None`: none has ever run.
pub(super) async fn lease(
    client: &Client,
    class: Option<&str>,
) -> Result<Option<Lease>, kube::Error> {
    let named = ListParams::default().fields(&format!("metadata.name={}", lease_name(class)));
    let leases = Api::<Lease>::all(client.clone()).list(&named).await?;
    Ok(leases.items.into_iter().max_by_key(|lease| {
        let renewed = lease
            .spec
            .as_ref()
            .and_then(|spec| spec.renew_time.as_ref());
        renewed.map(|at| at.0)
    }))
}

/// The controller in charge.
pub(super) fn holder(lease: Lease, now: Timestamp) -> Controller {
    let spec = lease.spec.unwrap_or_default();
    let annotations = lease.metadata.annotations.unwrap_or_default();
    let renewed = spec.renew_time.map(|at| now.duration_since(at.0).as_secs());
    Controller {
        name: spec.holder_identity.filter(|name| !name.is_empty()),
        version: annotations.get(VERSION).cloned(),
        // The clock of the other machine may be ahead.
        heard_seconds_ago: renewed.map(|seconds| u64::try_from(seconds).unwrap_or(0)),
    }
}

/// That no controller is in charge, although the Lease has run out and a successor has had as long again.
pub(super) fn problem(lease: &Lease, now: Timestamp) -> Option<Problem> {
    let lasts = lease
        .spec
        .as_ref()
        .and_then(|spec| spec.lease_duration_seconds?.try_into().ok());
    let grace = 2 * lasts.unwrap_or(LEASE_DURATION.as_secs());
    let controller = holder(lease.clone(), now);
    let text = match (&controller.name, controller.heard_seconds_ago) {
        (Some(_), Some(ago)) if ago <= grace => return None,
        (Some(name), Some(ago)) => {
            format!("{name} was last heard {ago} s ago, and no other one has taken over")
        }
        (_, Some(_)) => "none is in charge: the last one has shut down".to_owned(),
        (_, None) => "none has run in this cluster yet. If it serves a loadBalancerClass, name that with --lb-class".to_owned(),
    };
    let text = format!(
        "{text}. Until one runs, no Service gets an address. Check the Deployment ferrolb-controller"
    );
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
            (Some("a"), 60, Some("a was last heard 60 s ago")),
            (None, 1, Some("none is in charge")),
            (Some(""), 1, Some("none is in charge")),
        ] {
            let said = said(name, Some(ago), now);
            match expected {
                None => assert_eq!(said, None),
                Some(text) => assert!(said.unwrap().contains(text)),
            }
        }
        assert!(said(None, None, now).unwrap().contains("none has run"));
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
        problem(&lease, now).map(|p| p.to_string())
    }
}
