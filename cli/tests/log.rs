//! The levels of a running program's log.
#![allow(clippy::unwrap_used, clippy::panic, missing_docs)]

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use serde_json::Value;

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_levels_follow_a_file_that_comes_has_a_mistake_and_goes() {
    let folder = tempfile::tempdir().unwrap();
    let [config, levels] = ["kubeconfig", "levels"].map(|name| folder.path().join(name));
    // Nothing listens there, so the controller goes on trying.
    let nowhere = "{clusters: [{name: a, cluster: {server: 'http://127.0.0.1:1'}}], contexts: [{name: a, context: {cluster: a}}], current-context: a}";
    std::fs::write(&config, nowhere).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolb"));
    command
        .args(["controller", "--log-json", "--kubeconfig"])
        .arg(config);
    command.arg("--log-levels").arg(&levels).env_clear();
    let mut running = Running(command.stderr(Stdio::piped()).spawn().unwrap());
    let log = BufReader::new(running.0.stderr.take().unwrap());
    let (tell, lines) = mpsc::channel();
    std::thread::spawn(move || log.lines().try_for_each(|line| tell.send(line.unwrap())));
    let next = |text: &str| {
        let until = Instant::now() + Duration::from_secs(60);
        let mut all = std::iter::from_fn(|| lines.recv_timeout(until - Instant::now()).ok());
        let line = all
            .find(|line| line.contains(text))
            .unwrap_or_else(|| panic!("no {text}"));
        serde_json::from_str::<Value>(&line).unwrap()
    };
    next("starting");
    std::fs::write(&levels, "trace\n").unwrap();
    next(r#""level":"TRACE""#);
    std::fs::write(&levels, "verbose").unwrap();
    assert_eq!(next("are unchanged")["level"], "WARN");
    std::fs::remove_file(&levels).unwrap();
    let usual = next("have changed")["fields"]["levels"].to_string();
    assert!(
        usual.contains("info") && !usual.contains("trace"),
        "{usual}"
    );
}
