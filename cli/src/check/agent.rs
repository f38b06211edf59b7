//! Turns the local agent's problems, as `ferrolb status` shows them, into check steps. Pure.

use std::io::ErrorKind;

use ferrolb_node::internal::status::{Health, NodeStatus};

use crate::error::Error;
use crate::steps::{CheckStep, Mark, step};

const TITLE: &str = "the agent, its members and its Services are healthy";
/// The maximum number of agent problems that `ferrolb check` lists. `ferrolb status` shows the rest.
const MAX_FINDINGS: usize = 5;

/// A check step for each of the agent's problems, faults first. Returns no step if the agent's socket does not exist.
pub(super) fn check(asked: &Result<NodeStatus, Error>) -> Vec<CheckStep> {
    let mut all = match asked {
        Ok(status) => findings(status),
        Err(Error::NoNode { source, .. }) if source.kind() == ErrorKind::PermissionDenied => {
            vec![(
                Mark::Unknown,
                "only root and the socket's group can query the agent".to_owned(),
            )]
        }
        Err(Error::NoNode { path, .. }) if has_crashed(asked) => {
            let says = format!("the agent has crashed: start it again, or remove {path:?}");
            vec![(Mark::Fault, says)]
        }
        Err(Error::NoNode { .. }) => return Vec::new(),
        Err(error) => vec![(Mark::Fault, error.to_string())],
    };
    if all.is_empty() {
        all.push((Mark::Good, String::new()));
    }
    all.sort_by_key(|(mark, _)| *mark != Mark::Fault);
    let shown = all.into_iter().take(MAX_FINDINGS);
    Vec::from_iter(shown.map(|(mark, says)| step(TITLE, mark, Some(says))))
}

/// Whether the agent's status socket exists but nothing listens. An agent that stops normally removes its socket.
pub(super) fn has_crashed(asked: &Result<NodeStatus, Error>) -> bool {
    matches!(asked, Err(Error::NoNode { source, .. }) if source.kind() == ErrorKind::ConnectionRefused)
}

fn findings(status: &NodeStatus) -> Vec<(Mark, String)> {
    let mark = |is_mild| if is_mild { Mark::Warning } else { Mark::Fault };
    let health = Health::of_node(status);
    Vec::from_iter(health.findings().map(|f| (mark(f.is_mild), f.text)))
}

#[cfg(test)]
mod tests {
    use ferrolb_api::problem::{Cause, Part, Problem, Subject};
    use ferrolb_speaker::snapshot::Status;

    use super::*;
    use crate::status::tests::status;

    fn marks(asked: Result<NodeStatus, Error>) -> Vec<Mark> {
        check(&asked).iter().map(|step| step.mark).collect()
    }

    #[test]
    fn what_the_status_shows_as_wrong_fails_the_check() {
        let with = |words: &[&str], state| {
            let problem = |(n, word)| {
                Problem::new(
                    Subject::part(Part::Speaker),
                    Cause::reported(word, format!("cause {n}")),
                )
            };
            let mut status = status();
            status.services.clear();
            status.members[0].state = state;
            status.problems = words.iter().copied().enumerate().map(problem).collect();
            marks(Ok(status))
        };
        assert_eq!(with(&[], Status::Alive), [Mark::Good]);
        assert_eq!(with(&["Dropped"], Status::Alive), [Mark::Fault]);
        assert_eq!(with(&["Slow"], Status::Held), [Mark::Warning; 2]);
        let many = with(&["NoEffect"; 9], Status::Dead);
        assert_eq!((many[0], many.len()), (Mark::Fault, MAX_FINDINGS));
        assert_eq!(marks(Ok(status())), [Mark::Fault], "its Service waits");
    }

    #[test]
    fn an_agent_that_crashed_or_may_not_be_asked_is_not_taken_for_absent() {
        let refused = |kind: ErrorKind| {
            let (path, source) = ("node.sock".into(), kind.into());
            marks(Err(Error::NoNode { path, source }))
        };
        assert_eq!(refused(ErrorKind::NotFound), []);
        assert_eq!(refused(ErrorKind::ConnectionRefused), [Mark::Fault]);
        assert_eq!(refused(ErrorKind::PermissionDenied), [Mark::Unknown]);
        let path = "node.sock".into();
        assert_eq!(marks(Err(Error::Busy { path })), [Mark::Fault]);
    }
}
