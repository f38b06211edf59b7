//! The status of the ConfigurationState `controller`: whether all pools are applied as written. Includes problems that span objects, such
//! as overlapping pools or a pool that no advertisement selects.

use std::collections::BTreeMap;

use ferrolb_api::problem::{Cause, Problem};
use serde::Serialize;

use super::event::clip;

/// The name of the ConfigurationState, as in MetalLB.
pub(super) const NAME: &str = "controller";
/// The size limit of `status.errorSummary`.
const MAX_SUMMARY_BYTES: usize = 4096;
/// The maximum number of warnings listed in `status.warnings`.
const MAX_WARNINGS: usize = 16;

/// The ConfigurationState's `status.knownAddresses`: by `loadBalancerClass`, the IP ranges from which that class's controller could have
/// assigned VIPs. Each entry is `range` or `range=pool`.
pub type KnownAddresses = BTreeMap<String, Vec<String>>;

/// Whether the configuration is applied as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Validity {
    /// The whole configuration is applied.
    Valid,
    /// Because of an error, part of the configuration is ignored or still has its last valid version.
    Invalid,
}

/// `status` of a ConfigurationState.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    /// Whether the configuration has errors.
    pub result: Validity,
    /// The configuration errors, one per line. Empty if there are none.
    pub error_summary: String,
    /// Warnings about configuration that is applied but probably unintended.
    pub warnings: Vec<String>,
    /// The IP ranges from which this controller could have assigned VIPs.
    pub known_addresses: KnownAddresses,
}

impl Verdict {
    /// Builds the status from errors and warnings, truncating both to their limits.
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
            shown.push(format!(
                "There are {more} more; `ferrolb status` lists them all."
            ));
        }
        let mut summary = String::new();
        for line in mistakes.map(ToString::to_string) {
            if summary.len() + line.len() > MAX_SUMMARY_BYTES {
                summary.push_str("There are more; the controller's log lists them all.\n");
                break;
            }
            summary += &line;
            summary.push('\n');
        }
        let summary = summary.trim_end().to_owned();
        Self {
            result: if summary.is_empty() {
                Validity::Valid
            } else {
                Validity::Invalid
            },
            error_summary: summary,
            warnings: shown,
            known_addresses,
        }
    }
}
