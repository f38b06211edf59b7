//! The problems in an agent's status, and the Service and nodes that each one names. Pure.

use std::collections::BTreeSet;

use ferrolb_api::problem::kinds;
use ferrolb_tests::node;
use serde_json::Value;

/// The kinds of problem that concern the reporting node's own link, and so do not spell out its name.
const ABOUT_REPORTER: [&str; 3] = [kinds::NO_CARRIER, kinds::CUT_OFF, kinds::BGP_SESSION_DOWN];

#[derive(Debug, Clone)]
pub(crate) struct Problem {
    pub(crate) text: String,
    pub(crate) service: Option<String>,
    pub(crate) nodes: BTreeSet<u8>,
}

/// The problems in the JSON status of node `reporter`. As in `ferrolb status`, they include absent members.
pub(crate) fn in_status(reporter: u8, status: &Value) -> Vec<Problem> {
    let mut problems = Vec::new();
    for problem in node::problems(status) {
        let subject = &problem["subject"];
        let text = format!("{subject}: {}", problem["message"]);
        let mut nodes = named_nodes(&text);
        if ABOUT_REPORTER
            .iter()
            .any(|kind| problem["cause"]["problem"] == *kind)
        {
            nodes.insert(reporter);
        }
        let service = subject["name"]
            .as_str()
            .filter(|_| subject["kind"] == "Service");
        problems.push(Problem {
            text: format!("node-{reporter}: {text}"),
            service: service.map(str::to_owned),
            nodes,
        });
    }
    for member in status["members"].as_array().expect("a status has members") {
        let (name, state) = (&member["name"], &member["state"]);
        if state != "Alive" {
            problems.push(Problem {
                text: format!("node-{reporter}: member {name} is {state}"),
                service: None,
                nodes: named_nodes(&name.to_string()),
            });
        }
    }
    problems
}

fn named_nodes(text: &str) -> BTreeSet<u8> {
    text.split(|c: char| !c.is_alphanumeric() && c != '-')
        .filter_map(|word| word.strip_prefix("node-")?.parse().ok())
        .collect()
}

#[test]
fn a_problem_names_its_reporter_only_if_it_concerns_that_node() {
    let status = serde_json::json!({
        "problems": [
            {"subject": {"kind": "Service", "name": "local"}, "message": "those on node node-2."},
            {"subject": {"of": "node node-3"}, "message": "the cluster has local faults"},
            {"subject": {"of": "interface eth0"}, "cause": {"problem": "NoCarrier"}},
        ],
        "members": [{"name": "node-1", "state": "Alive"}, {"name": "node-4", "state": "Dead"}],
    });
    let problems = in_status(1, &status);
    let named = problems
        .iter()
        .map(|p| (p.service.as_deref(), p.nodes.clone()));
    let expected = [(Some("local"), 2), (None, 3), (None, 1), (None, 4)];
    assert_eq!(
        Vec::from_iter(named),
        expected.map(|(service, node)| (service, BTreeSet::from([node])))
    );
}
