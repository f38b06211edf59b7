//! A list of steps, each with what is known about it, as `explain` and `check` print it.

use ferrolb_api::quote::harmless;
use serde::{Deserialize, Serialize};

use crate::error::{Error, print};
use crate::output::{Output, encode};

/// What is known about a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mark {
    Good,
    Fault,
    /// Something is left to do, but it stops nothing.
    Warning,
    /// An earlier step failed, or the one who was asked does not know.
    Unknown,
}

/// One step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct CheckStep {
    pub(crate) title: &'static str,
    pub(crate) mark: Mark,
    /// The evidence, or the fault and what to do.
    pub(crate) says: String,
}

/// A step that is good, or has this mark and says why.
pub(crate) fn step(title: &'static str, mark: Mark, says: Option<String>) -> CheckStep {
    CheckStep {
        title,
        mark: if says.is_some() { mark } else { Mark::Good },
        says: says.unwrap_or_default(),
    }
}

/// Whether no step has a fault.
pub(crate) fn are_well(steps: &[CheckStep]) -> bool {
    steps.iter().all(|step| step.mark != Mark::Fault)
}

/// One line for each step.
pub(crate) fn lines(steps: &[CheckStep]) -> String {
    let line = |step: &CheckStep| {
        let mark = match step.mark {
            Mark::Good => "ok   ",
            Mark::Fault => "FAULT",
            Mark::Warning => "warn ",
            Mark::Unknown => "  ?  ",
        };
        match step.says.is_empty() {
            true => format!("{mark}  {}\n", step.title),
            false => format!("{mark}  {}: {}\n", step.title, harmless(&step.says)),
        }
    };
    steps.iter().map(line).collect()
}

/// Prints the steps.
pub(crate) fn show(steps: &[CheckStep], output: Output) -> Result<(), Error> {
    let text = encode(&serde_json::json!({"steps": steps}), output)?;
    print(text.unwrap_or_else(|| lines(steps)).as_bytes())
}
