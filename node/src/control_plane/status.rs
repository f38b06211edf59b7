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
    let mut problems = Vec::from_iter(barred(address));
    for (member, state) in api_servers
        .iter()
        .filter(|(_, state)| *state < ApiServerState::Listening)
    {
        let text = match failure.filter(|_| member == me) {
            Some(failure) => format!(
                "the API server of this machine is {state:?}, because {failure}: see its log, and check that it runs and listens on all addresses"
            ),
            None => format!("the API server of member {member} is {state:?}: ask that member why"),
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
        notes.push(format!("the API server of this machine may be broken unnoticed, because it wants credentials, and {why}: give a --probe-kubeconfig with a client certificate or a token that it accepts"));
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

/// Adapts the speaker's advice, which assumes Services and pools, to the control plane.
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
                *text = "another program has put the address on an interface of this machine: stop kube-vip or keepalived, and remove \
                         what it leaves with `ip address del`"
                    .to_owned();
            }
            _ => {}
        }
    }
    problem
}

/// The problem that prevents this member from holding the VIP, if any.
fn barred(address: &Address) -> Option<Problem> {
    let why = match (address.barred?, address.owned()) {
        (Reason::AddressUnchecked, _) => return None,
        (_, Some(host @ Owner::Host(_))) => format!("{host} has it: stop kube-vip or keepalived there, or choose a free address"),
        (_, Some(owner)) => format!("it belongs to {owner}: choose a free address"),
        (Reason::AddressOwned, None) => "somebody else has it: choose a free address".to_owned(),
        (Reason::MemberUnheard, _) => "a member has it that this one does not hear: open their UDP port, and give all the same key and the same members".to_owned(),
        _ => "no interface to its LAN is up: check the cable, and that the address is in the members' subnet".to_owned(),
    };
    Some(problem(
        kinds::CANNOT_HOLD,
        format!("this member cannot hold {}, because {why}", address.address),
    ))
}
