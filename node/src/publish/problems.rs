//! The problems that a node's speaker has, in an annotation of the node's Lease, for `ferrolb status --kubeconfig` of version 0.2.
//!
//! The problems are stored as structured values, and the reader formats them. Other clients may write Leases too, so the decoded text is
//! size-limited and terminal-safe.

use ferrolb_controller::internal::{ReportedProblem, decode_list};
use ferrolb_speaker::problem::Problem as Value;

pub use crate::compat::status::problems::parse;
use crate::report::speaker_problem;

/// The key of the Lease annotation that holds the speaker's problems as a JSON list.
pub const PROBLEMS: &str = "ferrolb.io/problems";

/// The maximum number of problems written to or read from the `PROBLEMS` Lease annotation.
const MAX_PROBLEMS: usize = 8;
/// The maximum number of member nodes named in one problem.
const MAX_NAMED_MEMBERS: usize = 5;

/// Encodes the speaker's problems as the `PROBLEMS` annotation. `None` if there are none.
pub(super) fn text(mut problems: Vec<Value>) -> Option<String> {
    // Problems that occur per interface, VIP or member go last, so that they cannot crowd out the others.
    problems.sort_by_key(|problem| {
        matches!(
            problem,
            Value::NoArp { .. } | Value::Carried { .. } | Value::Leap { .. }
        )
    });
    problems.truncate(MAX_PROBLEMS);
    problems.iter_mut().for_each(shorten);
    let text = serde_json::to_string(&problems).ok();
    text.filter(|_| !problems.is_empty())
}

/// Truncates a problem's member list to `MAX_NAMED_MEMBERS` names.
fn shorten(problem: &mut Value) {
    if let Value::Alone { members, .. }
    | Value::Apart { members, .. }
    | Value::Missed { members, .. }
    | Value::OtherFamily { members, .. }
    | Value::OldKey { members, .. }
    | Value::CutOff { members, .. }
    | Value::SplitLan { members, .. }
    | Value::OneAddress { members, .. } = problem
        && members.len() > MAX_NAMED_MEMBERS
    {
        let more = members.len() - MAX_NAMED_MEMBERS;
        members.truncate(MAX_NAMED_MEMBERS);
        members.push(format!("{more} more"));
    }
}

/// Parses the `PROBLEMS` annotation, skipping invalid items.
pub(crate) fn decode(text: &str) -> Vec<ReportedProblem> {
    decode_list(text, MAX_PROBLEMS, |value| speaker_problem(&value))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use ferrolb_api::quote::harmless;
    use ferrolb_speaker::problem::Cause as Why;
    use ferrolb_speaker::problem::Rejected;

    use super::*;

    fn alone(members: usize) -> Value {
        Value::Alone {
            node: "a".into(),
            members: (0..members).map(|n| format!("node-{n}")).collect(),
            port: 7947,
        }
    }

    fn shown(text: &str) -> Vec<String> {
        let problems = parse("a", text);
        problems.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn what_a_node_writes_is_shown_with_the_node_and_what_to_do() {
        let dropped = Value::Dropped {
            from: [192, 0, 2, 7].into(),
            member: Some("b".into()),
            why: Rejected::Forged,
        };
        let shown = shown(&text(vec![alone(2), dropped]).unwrap());
        let expected = [
            (
                "speaker: node a: this node receives nothing",
                "open UDP port 7947",
            ),
            (
                "speaker: node a: member b at 192.0.2.7: this node drops",
                "same key file",
            ),
        ];
        assert_eq!(shown.len(), expected.len(), "{shown:?}");
        for (line, (begins, says)) in shown.iter().zip(expected) {
            assert!(line.starts_with(begins) && line.contains(says), "{line}");
        }
        assert_eq!(text(vec![]), None);
    }

    #[test]
    fn many_members_and_many_problems_take_little_room_and_hide_nothing() {
        let no_arp = |n: usize| Value::NoArp {
            interface: format!("eth{n}"),
            cause: Why::NoRight,
        };
        let mut problems: Vec<Value> = (0..100).map(no_arp).collect();
        problems.push(alone(5000));
        let text = text(problems).unwrap();
        assert!(text.len() < 2000, "{text}");
        let shown = shown(&text);
        assert_eq!(shown.len(), MAX_PROBLEMS);
        assert!(shown[0].contains("node-4, 4995 more"), "{shown:?}");
    }

    #[test]
    fn whatever_somebody_else_writes_is_bounded_and_harmless() {
        let evil = "\u{202e}\u{1b}[2J\n".repeat(10_000);
        let cannot_send = |node: &str| serde_json::json!({"Mute": {"node": node, "port": 7947}});
        let later = serde_json::json!({"OfALaterVersion": {}});
        let mut list = vec![later, cannot_send(&evil)];
        list.extend(vec![cannot_send("a"); 1000]);
        let shown = shown(&serde_json::Value::from(list).to_string());
        assert_eq!(shown.len(), MAX_PROBLEMS - 1);
        for line in &shown {
            assert!(line.len() < 3000);
            assert_eq!(harmless(line), *line);
        }
        for wrong in ["", "{}", "[", "[[[[", "7", &evil] {
            assert_eq!(parse("a", wrong), [], "{wrong:.20}");
        }
    }
}
