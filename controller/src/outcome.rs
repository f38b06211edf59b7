//! What the allocator decided about a Service, and why.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::reason::Reason;

use crate::assignment::Assignments;

/// The outcome for one Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// Why it has its addresses, or has none.
    pub reason: Reason,
    /// One sentence. It names what the Service has; or, if the request cannot be met, the field that makes it and how to fix it.
    pub message: String,
    /// The field to blame; empty if there is none.
    pub field: &'static str,
    /// How many bytes of the message name the cause. Many Services may have the same cause, but the rest differs.
    cause: usize,
}

/// What stands between the cause and the rest of a message.
const UNTIL: &str = "; until then ";

impl Outcome {
    pub(crate) fn new(reason: Reason, field: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            reason,
            cause: message.len(),
            message,
            field,
        }
    }

    /// Adds what is true until the cause is gone.
    pub(crate) fn until_then(mut self, text: &str) -> Self {
        self.message.extend([UNTIL, text]);
        self
    }

    /// Whether someone has to fix something.
    pub fn is_problem(&self) -> bool {
        !matches!(
            self.reason,
            Reason::Allocated | Reason::NotLoadBalancer | Reason::OtherClass
        )
    }

    /// The outcome as a problem of the Service.
    pub fn problem(&self, service: &ObjectKey) -> Option<Problem> {
        self.is_problem().then(|| {
            let parts = self.message.split_at_checked(self.cause);
            let (cause, rest) = parts.unwrap_or((&self.message, ""));
            let cause = Cause::Request {
                reason: self.reason,
                text: cause.to_owned(),
            };
            let subject = Subject::object_of(Kind::Service, service.clone());
            Problem {
                until: rest.trim_start_matches(UNTIL).to_owned(),
                ..Problem::new(subject, cause).field(self.field)
            }
        })
    }
}

/// The result of a full pass.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Desired {
    /// The assignments of all Services.
    pub assignments: Assignments,
    /// The outcome for every Service.
    pub outcomes: BTreeMap<ObjectKey, Outcome>,
    /// Problems with pools and Services.
    pub problems: Vec<Problem>,
}
