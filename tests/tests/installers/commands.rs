//! The commands of docs/install.md, run as they are written there.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use ferrolb_tests::manual::{self, Manual};

use crate::prints_nothing;
use crate::site::{ADMIN, REGISTRY, Site};
use crate::traffic::step;

const PAGE: &str = "docs/install.md";
pub(crate) const APPLY: &str = "ferrolb migrate apply";
pub(crate) const UNDO: &str = "ferrolb migrate undo";
/// The message with which [`APPLY`] reports a complete takeover.
pub(crate) const TAKEN_OVER: &str = "ferrolb has taken over";
/// Long enough for a step to have changed something, and too short for a pod to have started.
const BEFORE_THE_KILL: Duration = Duration::from_millis(100);

/// The command with this beginning, in the first block that contains a text.
pub(crate) fn documented(text: &str, beginning: &str) -> String {
    documented_in(PAGE, text, beginning)
}

/// Like [`documented`], for any page of the manual.
pub(crate) fn documented_in(page: &'static str, text: &str, beginning: &str) -> String {
    let commands = manual::commands(&Manual::read(&[page]).block(page, text));
    let found = commands.iter().find(|line| line.starts_with(beginning));
    let line = found.unwrap_or_else(|| panic!("{page} has no {beginning:?} beside {text:?}"));
    let command = line.split(" #").next().unwrap();
    command.trim().replace("REGISTRY", REGISTRY)
}

/// Installs ferrolb, unless an earlier scenario has left it there.
pub(crate) fn install(site: &Site) {
    if site
        .at(ADMIN, "helm list --short --namespace ferrolb-system")
        .is_empty()
    {
        step("helm install");
        site.at(ADMIN, &documented(APPLY, "helm install"));
    }
}

pub(crate) fn uninstall(site: &Site) {
    let command = "helm uninstall ferrolb --namespace ferrolb-system";
    step("helm uninstall");
    site.at(ADMIN, &documented(command, command));
    prints_nothing(site, ADMIN, "kubectl -n ferrolb-system get pods -o name");
}

/// How a run of `ferrolb migrate` ended.
pub(crate) struct Run {
    pub(crate) succeeded: bool,
    /// How many steps it said there are.
    pub(crate) steps: usize,
    pub(crate) output: String,
}

/// Runs [`APPLY`] or [`UNDO`] and agrees to its plan. With the number of a step, it kills the command in that step.
pub(crate) fn migrate(site: &Site, command: &str, kill_in: Option<usize>) -> Run {
    let mut was_reached = false;
    let run = migrate_with(site, command, |number, _| {
        if kill_in == Some(number) {
            was_reached = true;
            std::thread::sleep(BEFORE_THE_KILL);
            match site.try_at(ADMIN, "kill -KILL $(cat /run/migrate.pid)") {
                Ok(_) => step(&format!("killed in step {number}")),
                Err(_) => step("it ended before the kill"),
            }
        }
    });
    if let Some(number) = kill_in {
        assert!(was_reached, "{command} ended before step {number}");
    }
    run
}

/// Like [`migrate`], but calls `on_step` with the number and the output line of each step that begins. The command keeps running meanwhile.
pub(crate) fn migrate_with(
    site: &Site,
    command: &str,
    mut on_step: impl FnMut(usize, &str),
) -> Run {
    step(command);
    let command = documented(APPLY, command);
    let line = format!("timeout 900 bash -c 'echo $$ >/run/migrate.pid; exec {command}' <<<y 2>&1");
    let mut child = site
        .command(&["at", ADMIN, &line])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut steps, mut output) = (0, String::new());
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        output.extend([&line, "\n"]);
        let Some((number, of)) = progress(&line) else {
            println!("           | {line}");
            continue;
        };
        step(&line);
        steps = of;
        on_step(number, &line);
    }
    let succeeded = child.wait().unwrap().success();
    Run {
        succeeded,
        steps,
        output,
    }
}

/// The numbers of a line that begins with `[N/M] `.
fn progress(line: &str) -> Option<(usize, usize)> {
    let (numbers, _) = line.strip_prefix('[')?.split_once("] ")?;
    let (number, of) = numbers.split_once('/')?;
    Some((number.parse().ok()?, of.parse().ok()?))
}
