//! Says in the ConfigurationState `controller` whether all pools are in force as they are written. What a single object cannot show, such
//! as two pools that overlap or a pool that no advertisement selects, is there.

use std::time::Duration;

use ferrolb_api::problem::{Cause, Problem};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::event::clip;
use super::known::Known;
use super::pool_status::AUDIT;
use super::writer::Writer;

/// The name of the object, as in MetalLB.
pub(super) const NAME: &str = "controller";
/// The most bytes of the summary.
const LONGEST: usize = 4096;
/// The most warnings.
const MOST: usize = 16;
/// The pause after a write that the API server did not take.
const AGAIN: Duration = Duration::from_secs(10);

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
    pub known_addresses: Known,
}

impl Verdict {
    /// The verdict that follows from these mistakes and warnings.
    pub(super) fn of<'a>(
        mistakes: impl Iterator<Item = &'a Problem>,
        mut warnings: impl Iterator<Item = Problem>,
        known_addresses: Known,
    ) -> Self {
        let first = warnings.by_ref().take(MOST);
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
            if summary.len() + line.len() > LONGEST {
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

/// Writes each new verdict, for ever. `None`: there is none yet.
pub(super) async fn keep<W: Writer>(writer: &W, mut wanted: watch::Receiver<Option<Verdict>>) {
    let (mut refused, mut is_written) = (false, false);
    loop {
        tokio::select! {
            Ok(()) = wanted.changed() => {}
            () = sleep(AUDIT), if is_written => {
                let Some(verdict) = wanted.borrow().clone() else { continue };
                if writer.shows_verdict(&verdict).await != Ok(false) {
                    continue;
                }
            }
            // The controller is stopping.
            else => std::future::pending().await,
        }
        loop {
            let Some(verdict) = wanted.borrow_and_update().clone() else {
                break;
            };
            match writer.verdict(&verdict).await {
                Ok(()) => (refused, is_written) = (false, true),
                Err(refusal) if refusal.passes() => {
                    sleep(AGAIN).await;
                    continue;
                }
                Err(refusal) if refusal.is_stale() => {
                    debug!("ConfigurationState {NAME} not written: {refusal}")
                }
                Err(refusal) => {
                    if !std::mem::replace(&mut refused, true) {
                        warn!(
                            "ConfigurationState {NAME} does not show whether the pools are valid: {refusal}"
                        );
                    }
                    // Somebody may grant the missing right.
                    sleep(AGAIN).await;
                    continue;
                }
            }
            break;
        }
    }
}
