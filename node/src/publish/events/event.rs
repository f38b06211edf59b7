//! A Kubernetes event that the agent has yet to write.

use ferrolb_api::ObjectKey;

/// One Kubernetes event about a Service, or about many.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    /// The Service that the event is about. `None` attaches the event to this Node, as for a summary of several Services.
    pub(crate) service: Option<ObjectKey>,
    /// Whether the event's type is `Warning` rather than `Normal`.
    pub(crate) warning: bool,
    /// The event's one-word `reason`.
    pub(crate) reason: String,
    /// The event's message.
    pub(crate) note: String,
}
