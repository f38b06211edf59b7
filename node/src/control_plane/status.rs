//! Builds a control-plane member's status for `ferrolb status`. Pure.

use std::net::IpAddr;

use ferrolb_api::ownership::Owner;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::reason::Reason;
use ferrolb_speaker::snapshot::{Address, Member, Snapshot, Status};

use super::preference::Reports;
use crate::report::model::{ApiServerState, ControlPlaneStatus, MemberStatus, NodeStatus};
use crate::report::{conflicts, speaker_problem};

/// The status of a member whose speaker has not reported yet.
pub(super) fn starting(me: &str, address: IpAddr, problems: Vec<Problem>) -> NodeStatus {
    NodeStatus {
        control_plane: Some(ControlPlaneStatus {
            address,
            holder: None,
            api_servers: Default::default(),
        }),
        ..NodeStatus::new(me, "none", problems)
    }
}

pub(super) fn problem(name: &str, text: String) -> Problem {
    Problem::new(Subject::Input, Cause::reported(name, text))
}

/// Builds the status of a running member. `failure` is the error from the latest probe of the local API server.
pub(super) fn status(
    me: &str,
    (speaker, address): (&Snapshot, &Address),
    reports: &Reports,
    failure: Option<&str>,
) -> NodeStatus {
    let holder = address.owner.as_deref();
    let alive = speaker.members.iter().filter(|m| m.status == Status::Alive);
    let api_servers =
        Vec::from_iter(alive.filter_map(|m| Some((m.name.clone(), reports.get(&m.name)?.state))));
    let mut problems = Vec::from_iter(cannot_hold_problem(address));
    for (member, state) in api_servers
        .iter()
        .filter(|(_, state)| *state < ApiServerState::Listening)
    {
        let text = match failure.filter(|_| member == me) {
            Some(failure) => format!(
                "the local API server is {state:?}, because {failure}: check its log, and that it is running and listening on all addresses"
            ),
            None => format!(
                "the API server of member {member} is {state:?}: see that member's status for the cause"
            ),
        };
        problems.push(problem(kinds::API_SERVER_UNREADY, text));
    }
    problems.extend(
        speaker
            .problems
            .iter()
            .map(speaker_problem)
            .chain(conflicts([address].into_iter()))
            .map(reworded),
    );
    let mut notes = Vec::from_iter(speaker.notes.iter().map(ToString::to_string));
    if let Some((own, why)) = reports.get(me).zip(failure)
        && own.state == ApiServerState::Listening
    {
        notes.push(format!("a failure of the local API server may go undetected, because its health check requires credentials, and {why}: \
                            set --probe-kubeconfig to a kubeconfig with a client certificate or token that the API server accepts"));
    }
    let member = |m: &Member| MemberStatus {
        name: m.name.clone(),
        state: m.status,
        draining: m.draining || reports.get(&m.name).is_some_and(|report| report.is_drained),
        addresses: usize::from(holder == Some(&m.name)),
        elected: speaker.placer.as_ref() == Some(&m.name),
        cause: None,
    };
    NodeStatus {
        settled: speaker.settled,
        members: speaker.members.iter().map(member).collect(),
        speaker: speaker.counters,
        notes,
        control_plane: Some(ControlPlaneStatus {
            address: address.address,
            holder: holder.map(str::to_owned),
            api_servers: api_servers.into_iter().collect(),
        }),
        ..starting(me, address.address, problems)
    }
}

/// Rewords a speaker problem for the control-plane VIP, because the original advice refers to Services and pools.
fn reworded(mut problem: Problem) -> Problem {
    if let Cause::Reported {
        problem: name,
        text,
    } = &mut problem.cause
    {
        match name.as_str() {
            kinds::DROPPED => text
                .push_str(". All members also need the same ADDRESS and the same --member options"),
            kinds::CARRIED => {
                *text = "another process has added the VIP to an interface of this machine: stop kube-vip or keepalived, and remove the \
                         leftover IP with `ip address del`"
                    .to_owned();
            }
            _ => {}
        }
    }
    problem
}

/// The problem that prevents this member from holding the VIP, if any.
fn cannot_hold_problem(address: &Address) -> Option<Problem> {
    let why = match (address.barred?, address.owned()) {
        (Reason::AddressUnchecked, _) => return None,
        (_, Some(host @ Owner::Host(_))) => format!("{host} is using the IP: stop kube-vip or keepalived there, or choose an unused IP"),
        (_, Some(owner)) => format!("the IP belongs to {owner}: choose an unused IP"),
        (Reason::AddressOwned, None) => "another host is using the IP: choose an unused IP".to_owned(),
        (Reason::MemberUnheard, _) => "an unreachable member holds the VIP: open the members' UDP port, and use the same key and member list on all of them".to_owned(),
        _ => "no interface on the VIP's LAN is up: check the cable, and that the VIP is in the members' subnet".to_owned(),
    };
    Some(problem(
        kinds::CANNOT_HOLD,
        format!("this member cannot hold {}, because {why}", address.address),
    ))
}
