//! Finds fields that a kind does not have, with the nearest one that it has, and wrong values in fields that nothing else reads.
//!
//! An API server refuses or reports such a field. For a file nothing else does, and ferrolb may do the opposite of what the field
//! says.

use ferrolb_api::near::nearest;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::shown;
use ferrolb_api::quote::quoted;
use serde_json::Value;

use super::FieldError;
use super::schema::{self, Type};

/// The most fields that are reported of one object.
const MAX_UNKNOWN_FIELDS: usize = 10;

/// Fields that limit what an object does. Without such a field an object would do what its owner forbids: let every client in,
/// announce on every node, serve every namespace. Without its namespace or its selector, a running Service would be another one or lose
/// its endpoints. A misspelt traffic policy forbids nothing.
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

/// A field that a kind does not have.
pub(crate) struct Unknown {
    /// What is wrong.
    pub(crate) error: FieldError,
    /// It is a misspelt limit, so the object must not be used without it.
    pub(crate) limits: bool,
}

/// The fields of an object that its kind does not have.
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

/// The first field of the map that is not among these.
pub(super) fn first(value: &Value, known: &[&str]) -> Option<FieldError> {
    let mut names = value.as_object()?.keys();
    let name = names.find(|name| !known.contains(&name.as_str()))?;
    Some(FieldError::new(shown(name), no_such(name, known)))
}

/// Says that a field with this name does not exist, and which does.
fn no_such(name: &str, known: &[&str]) -> String {
    match nearest(name, known) {
        Some(near) => format!("there is no such field (did you mean {near}?)"),
        None => format!(
            "there is no such field (those that exist are {})",
            known.join(", ")
        ),
    }
}

/// Where the search is, and what it has found.
#[derive(Default)]
struct Search<'v> {
    path: Vec<PathSegment<'v>>,
    unknown: Vec<Unknown>,
    /// How many were found and not kept.
    more: usize,
}

/// A step of a path. It becomes text only where something is reported.
enum PathSegment<'v> {
    Field(&'v str),
    Item(usize),
}

impl<'v> Search<'v> {
    /// A value of the wrong type is reported by decoding, if that reads the field.
    fn within(&mut self, value: &'v Value, of: &'static Type) {
        if let Some(message) = of.wrong(value) {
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
    /// As part of a path; a name that is not a plain word is quoted.
    fn text(&self) -> String {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_/.".contains(c);
        match self {
            Self::Item(i) => format!("[{i}]"),
            Self::Field(name) if name.chars().all(plain) => format!(".{name}"),
            Self::Field(name) => format!(".{}", quoted(name)),
        }
    }
}
