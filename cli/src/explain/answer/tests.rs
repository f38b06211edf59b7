#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
use serde_json::json;

use super::*;

/// A node's output, with the given marks for the address and kernel steps, and one related problem.
fn printed(address: &str, kernel: &str, says: &str, origin: &str) -> Output {
    let text = json!({
        "schemaVersion": 1,
        "steps": [
            {"title": "it has an external address", "mark": address, "says": "no pool"},
            {"title": IN_KERNEL, "mark": kernel, "says": says},
            {"title": "a node announces the address", "mark": "Fault", "says": "nobody does"},
        ],
        "around": [{"origin": origin, "message": "the kernel refuses it", "subject": {}}],
    });
    Output {
        stdout: text.to_string().into_bytes(),
        code: Some(3),
        ..Output::default()
    }
}

#[test]
fn a_node_answers_for_its_kernel_and_its_proxy_only() {
    for (output, mark, says) in [
        (printed("Good", "Good", "", "pools.yaml"), Mark::Good, ""),
        (
            printed("Good", "Good", "", "proxy"),
            Mark::Warning,
            "the kernel refuses it",
        ),
        (
            printed("Good", "Fault", "not yet", ""),
            Mark::Fault,
            "not yet",
        ),
        (
            printed("Good", "Fault", "not yet", "proxy"),
            Mark::Fault,
            "the kernel refuses it",
        ),
        (printed("Fault", "Unknown", "", ""), Mark::Fault, "no pool"),
        (
            printed("Good", "Unknown", "another proxy", ""),
            Mark::Unknown,
            "another proxy",
        ),
    ] {
        let answer = read("a", &output).unwrap();
        assert_eq!((answer.mark, answer.says.as_str()), (mark, says));
    }
}

#[test]
fn a_node_that_does_not_know_the_service_has_a_fault() {
    let output = Output {
        stderr: b"ferrolb: there is no Service \"a/web\"\n".to_vec(),
        code: Some(NO_SERVICE),
        ..Output::default()
    };
    let answer = read("a", &output).unwrap();
    assert_eq!(answer.mark, Mark::Fault);
    assert_eq!(answer.error, "there is no Service \"a/web\"");
}

#[test]
fn an_answer_that_is_none_is_not_believed() {
    let says = |stdout: &[u8], stderr: &str| Output {
        stdout: stdout.to_vec(),
        stderr: stderr.into(),
        code: Some(1),
    };
    let failed = QueryError::Failed {
        why: "no node answers".to_owned(),
    };
    let strange =
        json!({"steps": [{"title": "it is well", "mark": "Good", "says": ""}], "around": []});
    for (output, expected) in [
        (says(b"", "ferrolb: no node\nanswers"), failed),
        (says(b"<html>", ""), QueryError::Unreadable),
        (
            says(strange.to_string().as_bytes(), ""),
            QueryError::Unreadable,
        ),
        (printed("Good", "Unknown", "", ""), QueryError::Unreadable),
    ] {
        assert_eq!(read("a", &output), Err(expected));
    }
    let long = "x ".repeat(10_000);
    let answer = read("a", &printed("Good", "Fault", &long, "")).unwrap();
    assert_eq!(answer.says.len(), MAX_TEXT_CHARS);
}

#[test]
fn only_an_agent_that_does_not_run_is_a_fault() {
    let said = error_message(b"ferrolb: the kernel has no IPVS\n");
    let answer = QueryError::Down { said }.of("a");
    let expected = "the agent is not running: the kernel has no IPVS";
    assert_eq!((answer.mark, answer.says.as_str()), (Mark::Fault, expected));
    assert_eq!(QueryError::TimedOut.of("a").mark, Mark::Unknown);
}
