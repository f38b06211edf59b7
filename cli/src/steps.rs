//! Diagnostic steps and their results, as `explain` and `check` print them.

use ferrolb_api::quote::harmless;
use serde::{Deserialize, Serialize};

use crate::error::{Error, print};
use crate::output::{Output, encode};

/// The result of a diagnostic step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mark {
    Good,
    Fault,
    /// Action is needed, but nothing is blocked.
    Warning,
    /// The check has no result, because an earlier check failed or the information is unavailable.
    Unknown,
}

/// One diagnostic step and its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct CheckStep {
    pub(crate) title: &'static str,
    pub(crate) mark: Mark,
    /// The check's message: what was found if it passed, otherwise the fault and its fix.
    pub(crate) says: String,
}

/// Builds a diagnostic step: with the result `mark` if `says` has a problem message, otherwise passing.
pub(crate) fn step(title: &'static str, mark: Mark, says: Option<String>) -> CheckStep {
    CheckStep {
        title,
        mark: if says.is_some() { mark } else { Mark::Good },
        says: says.unwrap_or_default(),
    }
}

/// Whether no step has a fault.
pub(crate) fn have_no_fault(steps: &[CheckStep]) -> bool {
    steps.iter().all(|step| step.mark != Mark::Fault)
}

/// The words that begin a remedy after a colon. Agents send plain text, so a remedy can only be recognised by its first word.
const REMEDIES: &str = "add allow apply ask change check choose correct create delete disable extend fix give if install keep load make name \
                        open pass put raise remove rename replace request reserve restart restore run see set specify start stop upgrade \
                        use write";

/// Renders one line for each diagnostic step. A title states the good outcome, so a failed step shows the fault instead, with the remedy
/// below it.
pub(crate) fn lines(steps: &[CheckStep]) -> String {
    let line = |step: &CheckStep| {
        let (title, says) = (step.title, harmless(&step.says));
        let mark = match step.mark {
            Mark::Good => "ok   ",
            Mark::Fault => "FAULT",
            Mark::Warning => "warn ",
            Mark::Unknown => "  ?  ",
        };
        let text = match (step.mark, says.is_empty()) {
            (Mark::Good | Mark::Unknown, true) => title.to_owned(),
            (Mark::Good | Mark::Unknown, false) => format!("{title}: {says}"),
            (_, true) => format!("it is not true that {title}"),
            (_, false) => sentences(&says).join("\n       "),
        };
        format!("{mark}  {text}\n")
    };
    steps.iter().map(line).collect()
}

/// Cuts a message after each sentence and before each remedy. A command in backticks stays whole.
fn sentences(text: &str) -> Vec<&str> {
    let (mut all, mut start) = (Vec::new(), 0);
    for (at, _) in text.match_indices(' ') {
        let (before, after) = (&text[start..at], &text[at + 1..]);
        let word = after.split(' ').next().unwrap_or_default();
        let is_remedy = before.ends_with(':') && REMEDIES.split(' ').any(|known| known == word);
        if (is_remedy || before.ends_with('.')) && before.matches('`').count() % 2 == 0 {
            all.push(before.trim_end_matches(':'));
            start = at + 1;
        }
    }
    all.push(&text[start..]);
    all
}

pub(crate) fn show(steps: &[CheckStep], output: Output) -> Result<(), Error> {
    let text = encode(&serde_json::json!({"steps": steps}), output)?;
    print(text.unwrap_or_else(|| lines(steps)).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_step_says_what_is_wrong_without_its_title_and_what_to_do_below() {
        for (says, expected) in [
            ("no IPVS: run this", "no IPVS\n       run this"),
            ("a: it is wrong. Do b", "a: it is wrong.\n       Do b"),
            ("bad: run `a. b: use c`", "bad\n       run `a. b: use c`"),
            ("bad: see `a`. Or b", "bad\n       see `a`.\n       Or b"),
            ("", "it is not true that all is well"),
        ] {
            for (mark, word) in [(Mark::Fault, "FAULT"), (Mark::Warning, "warn ")] {
                let failed = step("all is well", mark, Some(says.to_owned()));
                assert_eq!(lines(&[failed]), format!("{word}  {expected}\n"));
            }
        }
    }
}
