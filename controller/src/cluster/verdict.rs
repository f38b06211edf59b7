//! Says in the ConfigurationState `controller` whether all pools are in force as they are written. What a single object cannot show, such
//! as two pools that overlap or a pool that no advertisement selects, is there.

use std::collections::BTreeMap;

use ferrolb_api::problem::{Cause, Problem};
use serde::Serialize;

use super::event::clip;

/// The name of the object, as in MetalLB.
pub(super) const NAME: &str = "controller";
/// The most bytes of the summary.
const MAX_SUMMARY_BYTES: usize = 4096;
/// The most warnings.
const MAX_WARNINGS: usize = 16;

/// `status.knownAddresses` of the ConfigurationState: the ranges of each controller, by its class. A range may be
/// followed by `=` and its pool.
pub type KnownAddresses = BTreeMap<String, Vec<String>>;

/// Whether the configuration is in force as it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Validity {
    /// It is.
    Valid,
    /// A mistake keeps a part of it, or what was in force before the mistake still is.
    Invalid,
}

/// `status` of a ConfigurationState.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    /// Whether there are mistakes.
    pub result: Validity,
    /// The mistakes, one a line; empty if there are none.
    pub error_summary: String,
    /// What is in force, but probably not meant.
    pub warnings: Vec<String>,
    /// The addresses that this controller could have given.
    pub known_addresses: KnownAddresses,
}

impl Verdict {
    /// The verdict that follows from these mistakes and warnings.
    pub(super) fn of<'a>(
        mistakes: impl Iterator<Item = &'a Problem>,
        mut warnings: impl Iterator<Item = Problem>,
        known_addresses: KnownAddresses,
    ) -> Self {
        let first = warnings.by_ref().take(MAX_WARNINGS);
        let text = |warning: Problem| match warning.cause {
            Cause::Owned { .. } => format!("pool check: {warning}"),
            _ => warning.to_string(),
        };
        let mut shown: Vec<String> = first.map(|w| clip(&text(w)).to_owned()).collect();
        if let more @ 1.. = warnings.count() {
            shown.push(format!("There are {more} more; `ferrolb status` has all."));
        }
        let mut summary = String::new();
        for line in mistakes.map(ToString::to_string) {
            if summary.len() + line.len() > MAX_SUMMARY_BYTES {
                summary.push_str("There are more; the log of the controller has all.\n");
                break;
            }
            summary += &line;
            summary.push('\n');
        }
        let summary = summary.trim_end().to_owned();
        Self {
            result: match summary.is_empty() {
                true => Validity::Valid,
                false => Validity::Invalid,
            },
            error_summary: summary,
            warnings: shown,
            known_addresses,
        }
    }
}
