//! Reports why a Service does not get the direct forwarding that it asks for. Pure.

use ferrolb_api::ObjectKey;
use ferrolb_api::forwarding::{DirectStatus, Exclusion};
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};

use super::desired::{Desired, MAX_GROUPS};

pub(super) fn problem(key: &ObjectKey, desired: &Desired, can_steer: bool) -> Option<Problem> {
    let status = desired.status(key)?;
    let (kind, text) = if !can_steer {
        let text = "this node serves the Service without direct forwarding, because the kernel cannot forward frames: load the modules \
         nft_fwd_netdev and nft_hash, and restart the node";
        (kinds::NO_DIRECT_FORWARDING, text.to_owned())
    } else if desired.is_over_limit(key) {
        let text = format!(
            "this node does not steer the Service's packets, because direct forwarding supports at most {MAX_GROUPS} different sets of \
             targets: give other Services the annotation ferrolb.io/forwarding: nat"
        );
        (kinds::TOO_MANY_DIRECT_GROUPS, text)
    } else {
        // A VIP outside all local subnets has a DSR status for each LAN. Report missing target nodes only if no LAN has any.
        let lacks_targets = |one: &&DirectStatus| {
            let mut same = status
                .iter()
                .filter(|s| (s.server, &s.protocol) == (one.server, &one.protocol));
            !one.excluded.is_empty() && same.all(|s| s.targets.is_empty())
        };
        let has_failed = |one: &&DirectStatus| {
            one.excluded
                .values()
                .any(|why| matches!(why, Exclusion::Unanswered | Exclusion::NoRouteToClients))
        };
        match (
            status.iter().find(lacks_targets),
            status.iter().find(has_failed),
        ) {
            (Some(one), _) => {
                let text = format!(
                    "{} is served with nat, because too few of its endpoints are on nodes that can take part in direct forwarding: {}. \
                     Fix those nodes, or run the Service's pods on other nodes",
                    one.server,
                    one.exclusions()
                );
                (kinds::NO_DIRECT_TARGET, text)
            }
            (None, one) => {
                let text = format!(
                    "some endpoints of {} get no clients from this node: {}",
                    one?.server,
                    one?.exclusions()
                );
                (kinds::DIRECT_PATH_FAILED, text)
            }
        }
    };
    let subject = Subject::object_of(Kind::Service, key.clone());
    Some(Problem::new(subject, Cause::reported(kind, text)))
}
