//! The Lease annotation in which an agent or a controller reports all its problems, for `ferrolb status --kubeconfig`. Pure.
//!
//! The report expires with the Lease. Anybody who may write the Lease can forge it, so reading is bounded and terminal-safe too.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::quote::harmless;
use ferrolb_api::reason::Reason;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The key of the Lease annotation that holds a JSON list of [`ReportedProblem`].
pub const REPORT: &str = "ferrolb.io/report";

const MAX_PROBLEMS: usize = 32;
/// The size limit of the problem report annotation. Every renewal stores the whole Lease in etcd.
const MAX_BYTES: usize = 16 << 10;
const MAX_TEXT_CHARS: usize = 1000;

/// A problem reduced to text, so that any ferrolb version can show it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReportedProblem {
    /// The affected object or component.
    pub subject: Subject,
    /// The path of the offending field, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub field: String,
    /// The kind of problem, or the reason for refusing a Service's request.
    pub kind: String,
    /// The cause, the consequence and the fix.
    pub text: String,
}

fn short(text: &str) -> String {
    harmless(text).chars().take(MAX_TEXT_CHARS).collect()
}

fn kind(problem: &Problem) -> String {
    match &problem.cause {
        Cause::Reported { problem, .. } => short(problem),
        Cause::Request { reason, .. } => reason.to_string(),
        Cause::Owned { .. } => Reason::AddressOwned.to_string(),
        _ => kinds::INVALID.to_owned(),
    }
}

impl From<&Problem> for ReportedProblem {
    fn from(problem: &Problem) -> Self {
        let mut subject = problem.subject.clone();
        match &mut subject {
            Subject::Object { key, .. } => {
                *key = ObjectKey::new(short(key.namespace()), short(key.name()))
            }
            Subject::Other { title: name } | Subject::Part { of: name, .. } => *name = short(name),
            _ => {}
        }
        Self {
            subject,
            field: short(&problem.field),
            kind: kind(problem),
            text: short(&problem.message()),
        }
    }
}

impl From<ReportedProblem> for Problem {
    fn from(reported: ReportedProblem) -> Self {
        Self::new(
            reported.subject,
            Cause::reported(&reported.kind, reported.text),
        )
        .field(reported.field)
    }
}

/// Encodes the `REPORT` Lease annotation, or returns `None` if there are no problems. If not all problems fit, a last item counts the rest.
pub fn encode_report(problems: &[Problem]) -> Option<String> {
    // Interleave the problem kinds, so that a thousand broken Services cannot hide a broken node.
    let mut turns = BTreeMap::new();
    let mut ordered = Vec::from_iter(problems.iter().map(|problem| {
        let turn = turns.entry((kind(problem), problem.subject.kind()));
        (
            *turn.and_modify(|turn| *turn += 1).or_insert(0_usize),
            problem,
        )
    }));
    ordered.sort_by_key(|(turn, _)| *turn);
    let (mut items, mut bytes) = (Vec::new(), 0);
    for (_, problem) in ordered.into_iter().take(MAX_PROBLEMS) {
        let item = ReportedProblem::from(problem);
        bytes += json!(item).to_string().len();
        if bytes > MAX_BYTES {
            break;
        }
        items.push(item);
    }
    if let more @ 1.. = problems.len() - items.len() {
        let text = format!(
            "{more} more problems do not fit into the Lease: see the controller's log, or run `ferrolb status` on a node"
        );
        items.push((&Problem::new(Subject::Input, Cause::reported(kinds::TOO_MANY, text))).into());
    }
    (!items.is_empty()).then(|| json!(items).to_string())
}

/// Parses the Lease annotation that lists an agent's or controller's problems, skipping invalid items.
pub fn decode_report(text: &str) -> Vec<ReportedProblem> {
    decode_list::<ReportedProblem>(text, MAX_PROBLEMS + 1, Problem::from)
}

/// Decodes the first `limit` items of a JSON list into problems, and skips unreadable items.
pub fn decode_list<T: serde::de::DeserializeOwned>(
    text: &str,
    limit: usize,
    to_problem: impl Fn(T) -> Problem,
) -> Vec<ReportedProblem> {
    let items: Vec<serde_json::Value> = serde_json::from_str(text).unwrap_or_default();
    let items = items.iter().take(limit).flat_map(T::deserialize);
    items.map(|item| (&to_problem(item)).into()).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_flood_of_one_kind_is_bounded_and_counted_and_hides_no_other_kind() {
        for length in [1, 100_000] {
            let problem =
                |kind| Problem::new(Subject::Input, Cause::reported(kind, "x".repeat(length)));
            let mut problems = vec![problem("Common"); 100];
            problems.push(problem("Rare"));
            let text = encode_report(&problems).unwrap();
            assert!(text.len() < MAX_BYTES + 300);
            let mut read = decode_report(&text);
            let rest = read.pop().unwrap();
            assert!(rest.text.starts_with(&format!("{} more", 101 - read.len())));
            assert_eq!(read[1].kind, "Rare");
        }
        assert_eq!(encode_report(&[]), None);
    }

    #[test]
    fn a_forged_report_is_bounded_and_terminal_safe() {
        let evil = "\u{202e}".repeat(2000);
        let item = json!({"subject": {"type": "Other", "title": evil}, "field": evil, "kind": evil, "text": evil});
        let mut items = vec![item; 50];
        items[0] = json!("unreadable");
        let read = decode_report(&json!(items).to_string());
        assert_eq!(read.len(), MAX_PROBLEMS);
        let shown = json!(read[0]).to_string();
        assert!(shown.is_ascii() && shown.len() < 5 * MAX_TEXT_CHARS);
    }
}
