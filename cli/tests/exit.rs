//! The help of each command for administrators has examples and exit codes, and the command keeps to the two that all share.
#![allow(clippy::unwrap_used)]

use std::process::{Command, Output};

fn ferrolb(words: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolb"));
    command.args(words.split(' ')).output().unwrap()
}

#[test]
fn a_command_that_reaches_nobody_ends_with_1_and_one_with_a_wrong_option_with_2() {
    for (command, nobody) in [
        ("status", "--socket=/nowhere"),
        ("explain", "web --socket=/nowhere"),
        ("ui", "--socket=/nowhere"),
        ("check", "--kubeconfig=/nowhere"),
        ("validate", "/nowhere"),
    ] {
        let help = String::from_utf8(ferrolb(&format!("{command} --help")).stdout).unwrap();
        assert!(
            help.contains("Example") && help.contains("Exit codes: "),
            "{help}"
        );
        for (words, code) in [(nobody, 1), ("--no-such-option", 2)] {
            let ended = ferrolb(&format!("{command} {words}"));
            assert_eq!(ended.status.code(), Some(code), "{command}: {ended:?}");
        }
    }
}

#[test]
fn an_option_that_is_given_twice_has_its_last_value() {
    let ended = ferrolb("controller --kubeconfig=/first --kubeconfig=/second");
    let said = String::from_utf8(ended.stderr).unwrap();
    assert!(
        said.contains("/second") && !said.contains("/first"),
        "{said}"
    );
}

#[test]
fn without_a_kubeconfig_a_command_says_how_it_works_without_a_cluster() {
    let home = tempfile::tempdir().unwrap();
    for (words, instead) in [
        ("drain a", "--state"),
        ("undrain a", "--state"),
        ("rebalance", "--state"),
        ("rotate-key", "key file"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolb"));
        command.env_clear().env("HOME", home.path());
        let ended = command.args(words.split(' ')).output().unwrap();
        let said = String::from_utf8(ended.stderr).unwrap();
        assert_eq!(ended.status.code(), Some(1), "{said}");
        assert!(said.contains(instead), "{said}");
    }
}
