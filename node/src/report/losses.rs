//! Adds the Services whose new connections fail to the `losses` and `notes` of a node's status.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_proxy::snapshot::{Loss, Severity};

use super::model::{LossStatus, NodeStatus};
use super::wording::names;

/// The maximum number of Services named in the note about failed connections.
const MAX_NAMED_SERVICES: usize = 5;

pub(crate) fn add(status: &mut NodeStatus, losses: &BTreeMap<ObjectKey, Loss>) {
    for (key, loss) in losses {
        let (problem, message) = (loss.severity == Severity::Alarm, loss.text.clone());
        status
            .losses
            .insert(key.to_string(), LossStatus { problem, message });
    }
    let noted = losses.iter().filter(|(_, l)| l.severity == Severity::Note);
    let named = names(
        &Vec::from_iter(noted.map(|(key, _)| key)),
        MAX_NAMED_SERVICES,
    );
    if !named.is_empty() {
        status.notes.push(format!(
            "new connections to {named} keep failing or get no answer, which may be intentional. `ferrolb explain` shows where they are lost"
        ));
    }
}
