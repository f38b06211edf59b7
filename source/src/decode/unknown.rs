//! Finds unknown fields and suggests the closest valid name. Also validates fields that no decoder reads.
//!
//! The API server rejects or reports unknown fields. Manifest files get no such check, so a typo could make ferrolb do
//! the opposite of the author's intent.

use ferrolb_api::near::nearest;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::shown;
use ferrolb_api::quote::quoted;
use serde_json::Value;

use super::FieldError;
use super::schema::{self, Type};

/// The maximum number of unknown fields reported per object.
const MAX_UNKNOWN_FIELDS: usize = 10;

/// The manifest fields whose misspelling rejects the whole object. Ignoring such a typo could admit every client, announce from every node,
/// serve every namespace, or change a Service's namespace or endpoints. Traffic policies are not listed: they restrict no access.
const LIMITS: [&str; 21] = [
    "autoAssign",
    "avoidBuggyIPs",
    "communities",
    "interfaces",
    "ipAddressPoolSelectors",
    "ipAddressPools",
    "loadBalancerClass",
    "loadBalancerSourceRanges",
    "matchExpressions",
    "matchLabels",
    "namespace",
    "namespaceSelectors",
    "namespaces",
    "nodeSelectors",
    "password",
    "passwordSecret",
    "peers",
    "selector",
    "serviceAllocation",
    "serviceSelectors",
    "type",
];

/// A manifest field that is not in its kind's schema.
pub(crate) struct Unknown {
    /// The field's path and the message to report.
    pub(crate) error: FieldError,
    /// Whether the field is a misspelling of a restrictive field (`LIMITS`), so that the object must be rejected.
    pub(crate) limits: bool,
}

/// Finds the fields of `value` that are not in the schema of `kind`.
pub(super) fn fields(value: &Value, kind: Kind) -> Vec<Unknown> {
    let mut search = Search::default();
    search.within(value, schema::of(kind));
    if search.more > 0
        && let Some(last) = search.unknown.last_mut()
    {
        last.error.message += &format!("; the object has {} more such fields", search.more);
    }
    search.unknown
}

/// An error for the first key of the map `value` that is not in `known`.
pub(super) fn first(value: &Value, known: &[&str]) -> Option<FieldError> {
    let mut names = value.as_object()?.keys();
    let name = names.find(|name| !known.contains(&name.as_str()))?;
    Some(FieldError::new(shown(name), no_such(name, known)))
}

/// The message for an unknown field, with the closest match or the list of valid fields.
fn no_such(name: &str, known: &[&str]) -> String {
    match nearest(name, known) {
        Some(near) => format!("there is no such field (did you mean {near}?)"),
        None => format!(
            "there is no such field (valid fields are {})",
            known.join(", ")
        ),
    }
}

/// The current path and the results of a search for unknown fields.
#[derive(Default)]
struct Search<'v> {
    path: Vec<PathSegment<'v>>,
    unknown: Vec<Unknown>,
    /// The number of unknown fields beyond the reporting limit.
    more: usize,
}

/// A segment of a field path, formatted only when an error is reported.
enum PathSegment<'v> {
    Field(&'v str),
    Item(usize),
}

impl<'v> Search<'v> {
    /// Checks `value` recursively against the schema `of`. Type errors in fields that ferrolb uses are left to the decoder.
    fn within(&mut self, value: &'v Value, of: &'static Type) {
        if let Some(message) = of.scalar_error(value) {
            let path: String = self.path.iter().map(PathSegment::text).collect();
            let error = FieldError::new(path.trim_start_matches('.'), message);
            return self.push(error, false);
        }
        match value {
            Value::Array(items) => {
                for (i, item) in items.iter().enumerate() {
                    self.step(PathSegment::Item(i), item, of);
                }
            }
            Value::Object(fields) => {
                for name in fields.keys().filter(|name| of.field(name).is_none()) {
                    self.report(name, of);
                }
                for (name, value) in fields {
                    if let Some(Some(of)) = of.field(name) {
                        self.step(PathSegment::Field(name), value, of);
                    }
                }
            }
            _ => {}
        }
    }

    fn step(&mut self, step: PathSegment<'v>, value: &'v Value, of: &'static Type) {
        self.path.push(step);
        self.within(value, of);
        self.path.pop();
    }

    fn report(&mut self, name: &str, of: &Type) {
        let path: String = self.path.iter().map(PathSegment::text).collect();
        let path = path + &PathSegment::Field(name).text();
        let known: Vec<&str> = of.fields().iter().map(|(name, _)| *name).collect();
        let path = path.trim_start_matches('.');
        let near = nearest(name, &known).is_some_and(|near| LIMITS.contains(&near));
        let limits = near
            && ["spec.", "metadata."]
                .iter()
                .any(|part| path.starts_with(part));
        let mut message = no_such(name, &known);
        if !limits {
            message.push_str(", so it is ignored");
        }
        let error = FieldError::new(path, message);
        self.push(error, limits);
    }

    fn push(&mut self, error: FieldError, limits: bool) {
        let is_first_limit = limits && !self.unknown.iter().any(|known| known.limits);
        if self.unknown.len() < MAX_UNKNOWN_FIELDS || is_first_limit {
            self.unknown.push(Unknown { error, limits });
        } else {
            self.more += 1;
        }
    }
}

impl PathSegment<'_> {
    /// Formats the segment for a field path, quoting a name with special characters.
    fn text(&self) -> String {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_/.".contains(c);
        match self {
            Self::Item(i) => format!("[{i}]"),
            Self::Field(name) if name.chars().all(plain) => format!(".{name}"),
            Self::Field(name) => format!(".{}", quoted(name)),
        }
    }
}
