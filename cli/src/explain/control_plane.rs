//! The steps from a client to an API server behind the control-plane VIP. Pure.

use ferrolb_api::problem::kinds;
use ferrolb_node::internal::status::{
    ApiServerState, ControlPlaneStatus, NodeStatus, absent_members,
};

use super::chain::Explanation;
use crate::problem::is_reported_as;
use crate::steps::{CheckStep, Mark};

pub(super) fn explain(status: &NodeStatus, plane: &ControlPlaneStatus) -> Explanation {
    let address = plane.address;
    let problem = |names: &[&str]| {
        let mut all = status.problems.iter();
        all.find(|problem| names.iter().any(|name| is_reported_as(problem, name)))
            .map(|problem| problem.message())
    };
    let holder = plane.holder.as_ref();
    let held = match (holder, problem(&[kinds::CONFLICT])) {
        (_, Some(conflict)) => (Mark::Fault, conflict),
        (Some(holder), None) => (Mark::Good, format!("{holder} has {address}")),
        (None, None) => (
            Mark::Fault,
            problem(&[kinds::NO_KEY, kinds::CANNOT_HOLD])
                .unwrap_or_else(|| format!("no member owns {address} yet: retry in a few seconds")),
        ),
    };
    let ready = match holder.and_then(|holder| plane.api_servers.get_key_value(holder)) {
        None => (Mark::Unknown, String::new()),
        Some((_, ApiServerState::Ready)) => (Mark::Good, String::new()),
        Some((_, ApiServerState::Listening)) => (
            Mark::Unknown,
            "the API server responds, but reports readiness only to authenticated clients: give that member a --probe-kubeconfig".to_owned(),
        ),
        Some((holder, state)) => (
            Mark::Fault,
            format!(
                "the API server of {holder} is {state:?}, and no other member's has been healthier: check the API servers and etcd"
            ),
        ),
    };
    let others = plane
        .api_servers
        .iter()
        .filter(|(member, state)| Some(*member) != holder && **state >= ApiServerState::Listening);
    let standby = match Vec::from_iter(others.map(|(member, _)| member.as_str())).join(", ") {
        _ if holder.is_none() => (Mark::Unknown, String::new()),
        others if others.is_empty() => (
            Mark::Warning,
            "no other member has a working API server, so none could take over".to_owned(),
        ),
        others => (Mark::Good, others),
    };
    let steps = [
        ("a member holds the address", held),
        ("its API server is ready", ready),
        ("others could take over", standby),
    ];
    let absent = absent_members(status).map(|f| ("all members are heard", (Mark::Warning, f.text)));
    Explanation {
        service: None,
        steps: steps
            .into_iter()
            .chain(absent)
            .map(|(title, (mark, says))| CheckStep { title, mark, says })
            .collect(),
        around: status.problems.clone(),
        nodes: Vec::new(),
    }
}
