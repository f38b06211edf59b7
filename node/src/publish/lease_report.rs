//! Converts between an agent's problems and the annotations of its Lease. Pure.

use std::collections::BTreeMap;

use ferrolb_api::problem::{Problem, Subject, kinds};
use ferrolb_controller::internal::{REPORT, ReportedProblem, decode_report, encode_report};
use ferrolb_speaker::snapshot::Snapshot;

use super::observations::{self, OBSERVATIONS};
use super::problems::{self, PROBLEMS};
use crate::report::wording::{grouped, names};

const MAX_NAMED_NODES: usize = 4;

/// Lease annotations by name. `None` removes one.
pub(crate) type Annotations = BTreeMap<&'static str, Option<String>>;

/// The Lease annotations for an agent's problems. The CLI of version 0.2 reads only `PROBLEMS` and `OBSERVATIONS`.
pub(super) fn write_report(all: &[Problem], speaker: &Snapshot) -> Annotations {
    Annotations::from([
        (REPORT, encode_report(all)),
        (PROBLEMS, problems::text(speaker.problems.clone())),
        (OBSERVATIONS, observations::text(all)),
    ])
}

/// The problems in the annotations of a Lease written by any ferrolb version.
pub fn read_report(annotations: &BTreeMap<String, String>) -> Vec<ReportedProblem> {
    let value = |name| annotations.get(name).map_or("", String::as_str);
    // After a rollback, an older agent renews the Lease without removing the newer version's `REPORT` annotation.
    let version = value(ferrolb_controller::cluster::lease::VERSION);
    if !version.starts_with("0.1.") && !version.starts_with("0.2.") && !value(REPORT).is_empty() {
        return decode_report(value(REPORT));
    }
    let mut all = problems::decode(value(PROBLEMS));
    all.extend(observations::decode(value(OBSERVATIONS)));
    all
}

/// Merges equal problems, and names their reporters in each. A reporter is a node, or `None` for the controller.
pub fn attribute<'a>(
    reports: impl IntoIterator<Item = (Option<&'a str>, ReportedProblem)>,
) -> Vec<Problem> {
    let anonymous = reports.into_iter().map(|(node, mut problem)| {
        if let Subject::Part { of, .. } = &mut problem.subject
            && node.is_some()
            && of.strip_prefix("node ") == node
        {
            of.clear();
        }
        // Keep lost-connection problems separate per node, so that `ferrolb explain` can replace each with fresher data from that node's
        // agent.
        let measured_by = node.filter(|_| problem.kind == kinds::LOST_CONNECTIONS);
        ((problem, measured_by), node)
    });
    let named = |((mut problem, _), mut reporters): ((ReportedProblem, _), Vec<Option<&str>>)| {
        reporters.dedup();
        let nodes = Vec::from_iter(reporters.iter().flatten());
        let mut who = Vec::from_iter(reporters.contains(&None).then(|| "the controller".into()));
        match nodes.as_slice() {
            [] => {}
            [node] => who.push(format!("node {node}")),
            all => who.push(format!("nodes {}", names(all, MAX_NAMED_NODES))),
        }
        let who = who.join(" and ");
        match &mut problem.subject {
            Subject::Part { of, .. } if of.is_empty() => *of = who,
            Subject::Part { of, .. } => *of = format!("{who}: {of}"),
            _ if reporters.len() == 1 => problem.text.insert_str(0, &format!("{who} reports: ")),
            _ => problem.text.insert_str(0, &format!("{who} report: ")),
        }
        Problem::from(problem)
    };
    grouped(anonymous).into_iter().map(named).collect()
}
