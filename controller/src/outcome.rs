//! The allocation result for a Service, with its reason.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::reason::Reason;

use crate::assignment::Assignments;

/// The allocation result for one Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// Why the Service has its IPs, or has none.
    pub reason: Reason,
    /// A human-readable message: the assigned IPs, or why the request cannot be met and how to fix it.
    pub message: String,
    /// The path of the offending Service field, or empty.
    pub field: &'static str,
    /// The length in bytes of the prefix of `message` that gives the cause. Many Services may share a cause while the rest differs.
    cause: usize,
}

/// The separator between the cause and the rest of a message.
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

    /// Appends `text` to an allocation failure's message, to describe the Service's state until the cause is fixed.
    pub(crate) fn until_then(mut self, text: &str) -> Self {
        self.message.extend([UNTIL, text]);
        self
    }

    /// Whether the outcome is a failure that a user must fix.
    pub fn is_problem(&self) -> bool {
        !matches!(
            self.reason,
            Reason::Allocated | Reason::NotLoadBalancer | Reason::OtherClass
        )
    }

    /// Converts a failed allocation into a problem report for `service`. `None` if nothing failed.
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

/// The result of allocating IPs for all Services.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Desired {
    /// The VIPs, ClusterIPs and node ports assigned to each Service.
    pub assignments: Assignments,
    /// The allocation result of each Service, with its reason.
    pub outcomes: BTreeMap<ObjectKey, Outcome>,
    /// Problems with pools and Services.
    pub problems: Vec<Problem>,
}
