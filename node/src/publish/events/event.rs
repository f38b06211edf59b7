//! An event, before it is written.

use ferrolb_api::ObjectKey;

/// One event about a Service, or about many.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    /// The Service. `None`: several or none, so the event is about this Node.
    pub(crate) service: Option<ObjectKey>,
    /// Something is wrong.
    pub(crate) warning: bool,
    /// One word.
    pub(crate) reason: String,
    /// One sentence.
    pub(crate) note: String,
}
