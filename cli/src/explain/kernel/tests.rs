#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
use super::*;

const LACKS: &str = "its addresses are not in this node's kernel yet";

/// Builds answers from rows of space-separated node names, a mark and a message.
fn answers(rows: &[(&str, Mark, &str)]) -> Vec<Answer> {
    let mut answers = Vec::new();
    for (nodes, mark, says) in rows {
        let nodes = nodes.split(' ').map(|node| Answer {
            election: String::new(),
            quoted: Vec::new(),
            node: node.to_owned(),
            mark: *mark,
            says: (*says).to_owned(),
            error: String::new(),
        });
        answers.extend(nodes);
    }
    answers
}

fn merged(rows: &[(&str, Mark, &str)]) -> (Mark, String) {
    let step = of_cluster(&answers(rows));
    (step.mark, step.says)
}

#[test]
fn the_answers_of_all_nodes_are_one_sentence_that_names_each_cause_once() {
    use Mark::{Fault, Good, Unknown, Warning};
    for (rows, mark, says) in [
        (&[("a b c", Good, "")][..], Good, "on 3 of 3 nodes"),
        (
            &[("a c", Good, ""), ("b", Fault, LACKS)],
            Fault,
            "b: its addresses are not in this node's kernel yet. The Service is programmed on 2 of 3 nodes",
        ),
        (
            &[("a b", Fault, LACKS)],
            Fault,
            "all nodes: its addresses are not in this node's kernel yet",
        ),
        (
            &[("a", Good, ""), ("b c d", Unknown, "no answer")],
            Unknown,
            "on 1 of 4 nodes. b, c and d: no answer",
        ),
        (
            &[("a", Good, ""), ("b c d e f", Unknown, "no answer")],
            Unknown,
            "on 1 of 6 nodes. b, c and 3 more: no answer",
        ),
        (
            &[
                ("a", Unknown, "no answer"),
                ("b", Warning, "a filter"),
                ("c", Fault, LACKS),
            ],
            Fault,
            "c: its addresses are not in this node's kernel yet. a: no answer. b: a filter. The Service is programmed on 1 of 3 nodes",
        ),
        (
            &[("a b", Warning, "a filter")],
            Warning,
            "all nodes: a filter. The Service is programmed on 2 of 2 nodes",
        ),
        (
            &[("a b", Unknown, "another proxy serves it")],
            Unknown,
            "all nodes: another proxy serves it",
        ),
    ] {
        assert_eq!(merged(rows), (mark, says.to_owned()), "{rows:?}");
    }
}

#[test]
fn many_causes_and_names_that_act_on_a_terminal_leave_one_short_line() {
    let texts: Vec<String> = (0..9).map(|n| format!("cause {n}")).collect();
    let rows: Vec<_> = texts
        .iter()
        .map(|text| ("a", Mark::Fault, text.as_str()))
        .collect();
    let (_, says) = merged(&rows);
    assert!(
        says.ends_with("a: cause 3. `-o json` shows 5 more causes"),
        "{says}"
    );
    let (_, says) = merged(&[("a\u{1b}[2J", Mark::Fault, LACKS)]);
    assert!(!says.contains('\u{1b}'), "{says}");
}

#[test]
fn what_differs_from_node_to_node_is_shown_for_the_first_of_them() {
    let why = |port: &str| QueryError::Unreached {
        why: format!("dial {port}"),
    };
    let answers = [
        why("1").of("a"),
        why("2").of("b"),
        QueryError::TimedOut.of("c"),
    ];
    let says = of_cluster(&answers).says;
    assert!(
        says.starts_with("a and b: the API server cannot run")
            && says.contains("(dial 1). c: the query timed out"),
        "{says}"
    );
}
