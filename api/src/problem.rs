//! Structured problem reports: location, subject, cause and consequence. Only this module renders them as text.
//!
//! No decision depends on the text. `status -o json` shows both: the fields `origin`, `object`, `field` and `message` are for
//! people; `subject`, `cause` and `consequence` are for programs.

#[doc(hidden)]
pub mod kinds;
pub mod list;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ObjectKey;
use crate::object::Kind;
use crate::quote::{harmless, quoted};
use crate::reason::Reason;
use crate::refusal::Refusal;

/// A configuration or runtime problem to report to the user.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The file, relative to the manifest directory, with the line if known (`pools.yaml:12`). Empty for an object from the API server.
    pub origin: String,
    /// The affected object or component.
    pub subject: Subject,
    /// Path of the field (`spec.ports[0].port`); empty if no single field is to blame.
    pub field: String,
    /// The cause of the problem, and the fix.
    pub cause: Cause,
    /// The effect of the problem, such as keeping the object's previous version.
    pub consequence: Consequence,
    /// Message text for the behaviour until an invalid field is fixed, such as `Cluster is used`. Empty if `cause` already describes that
    /// behaviour, and not shown if the whole object is rejected.
    pub until: String,
}

/// The object, component or input that a problem affects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum Subject {
    /// The problem concerns a manifest file, a directory or the whole configuration source, rather than one object.
    Input,
    /// A single Kubernetes object.
    Object {
        /// The object's kind.
        kind: Kind,
        /// The object's namespace and name.
        #[serde(flatten)]
        key: ObjectKey,
    },
    /// All objects of a kind.
    Kind {
        /// The affected kind.
        kind: Kind,
    },
    /// An object or kind that ferrolb does not act on, or one whose name is invalid.
    Other {
        /// The name of the object or kind, safe to display.
        title: String,
    },
    /// A ferrolb component.
    Part {
        /// The affected component.
        part: Part,
        /// The affected interface, node or member; empty for the whole component.
        of: String,
    },
    /// A single IP address.
    Address {
        /// The component that reports the problem.
        part: Part,
        /// The affected IP.
        address: IpAddr,
    },
}

/// The agent components that report their own problems.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Part {
    /// The service proxy, which programs the kernel.
    #[serde(rename = "proxy")]
    Proxy,
    /// The speaker, which announces VIPs.
    #[serde(rename = "speaker")]
    Speaker,
    /// The protocol by which nodes agree on IP assignments when they run without Kubernetes.
    #[serde(rename = "agreement")]
    Agreement,
}

/// Which part of the manifest directory cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Unreadable {
    /// The whole manifest directory.
    Manifests,
    /// A subdirectory of the manifest directory.
    Folder,
    /// A manifest file.
    File,
}

/// The item that a "too many" error is about: files, objects, problems or endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Excess {
    /// The manifest directory has too many files.
    Files,
    /// A manifest file has too many objects.
    Objects,
    /// Too many problems were found in the manifests or API objects.
    Problems,
    /// A Service's endpoints are capped, because all Services together have too many.
    Endpoints,
}

/// Why something is wrong, and how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum Cause {
    /// A field, or the whole object, is invalid.
    Invalid {
        /// The validation error and its fix.
        text: String,
    },
    /// An object is defined in two places.
    Duplicate {
        /// The file and line of the definition that is used, for an object that is defined twice.
        first: String,
    },
    /// A file or directory could not be read.
    Unreadable {
        /// Whether the manifest directory, a subdirectory or a file could not be read.
        what: Unreadable,
        /// The read error.
        error: String,
    },
    /// The text is not valid YAML.
    NotYaml {
        /// The parse error.
        error: String,
    },
    /// The input exceeds one of ferrolb's limits.
    TooMany {
        /// Whether there are too many files, objects, problems or endpoints.
        what: Excess,
        /// The limit: only this many files, objects, problems or endpoints are read or reported.
        most: usize,
    },
    /// A directory of manifests is deliberately skipped.
    Misplaced {
        /// Why the directory is skipped, and the fix.
        text: String,
    },
    /// A pool that conflicts with another one, or whose addresses are invalid.
    Pool {
        /// A description of the pool's conflict or invalid addresses, with the fix.
        text: String,
    },
    /// A pool contains IPs that are already in use, for example by a node or gateway.
    Owned {
        /// The first [`list::MAX_PROBLEMS`] conflicting IPs or ranges.
        owned: Vec<Owned>,
        /// The total number of conflicting IPs or ranges.
        number: usize,
    },
    /// A Service's request cannot be satisfied.
    Request {
        /// The machine-readable reason why the Service's request cannot be satisfied.
        reason: Reason,
        /// The human-readable reason why the Service's request cannot be satisfied.
        text: String,
    },
    /// A request to the API server failed.
    Api {
        /// Why the request failed.
        refusal: Refusal,
    },
    /// A problem that a ferrolb component reports about itself.
    Reported {
        /// The problem kind, as one CamelCase word.
        #[serde(default)]
        problem: String,
        /// The human-readable description of the component's problem.
        text: String,
    },
}

/// IPs in a pool that are already in use, for example by a node or gateway.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owned {
    /// The conflicting IP or IP range in the pool.
    pub addresses: String,
    /// A description of the node, gateway or other user of the pool's conflicting IPs.
    pub owner: String,
}

/// The maximum number of conflicting IP users that one message about a pool lists.
const MAX_NAMED_OWNERS: usize = 4;

impl Cause {
    /// Creates the cause for a component's own problem, from a CamelCase problem kind and an explanation.
    pub fn reported(problem: &str, text: impl Into<String>) -> Self {
        Self::Reported {
            problem: problem.to_owned(),
            text: text.into(),
        }
    }
}

/// The consequence of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Consequence {
    /// The problem has no effect beyond the one stated in its cause.
    Nothing,
    /// The affected object or file keeps its last valid version.
    Kept,
    /// The object is used without its invalid field, because there is no earlier valid version to keep.
    Rest,
    /// There is no previous configuration, and the defaults are used.
    Defaults,
    /// All objects keep their last known state while the manifest directory or API watch is unavailable.
    Frozen,
    /// The object or file is ignored.
    Unused,
    /// The object is used without the invalid field.
    Partial,
    /// Because of the problem, the status cannot show which node announces each VIP.
    UnknownAnnouncers,
    /// Because of the problem, the status cannot show why a VIP is not announced.
    UnknownReasons,
    /// Because of the problem, the status cannot show which nodes run an agent.
    UnknownAgents,
}

impl Problem {
    /// Creates a problem with only a subject and a cause.
    pub fn new(subject: Subject, cause: Cause) -> Self {
        Self {
            origin: String::new(),
            subject,
            field: String::new(),
            cause,
            consequence: Consequence::Nothing,
            until: String::new(),
        }
    }

    /// Sets the file and line, as in `pools.yaml:12`.
    #[must_use]
    pub fn at(mut self, origin: impl Into<String>) -> Self {
        self.origin = origin.into();
        self
    }

    /// Sets the path of the offending field.
    #[must_use]
    pub fn field(mut self, field: impl Into<String>) -> Self {
        self.field = field.into();
        self
    }

    /// Sets the problem's consequence.
    #[must_use]
    pub fn so(mut self, consequence: Consequence) -> Self {
        self.consequence = consequence;
        self
    }

    /// Whether the problem is about this object.
    pub fn is_about(&self, kind: Kind, key: &ObjectKey) -> bool {
        self.subject.object() == Some((kind, key))
    }

    /// The problem's cause and consequence as one sentence.
    pub fn message(&self) -> String {
        let of_field = matches!(
            self.consequence,
            Consequence::Nothing | Consequence::Partial | Consequence::Rest
        );
        if of_field && !self.until.is_empty() {
            return format!("{}; until then {}", self.cause, self.until);
        }
        match self.consequence.text(&self.subject) {
            Some(text) => format!("{}; {text}", self.cause),
            None => self.cause.to_string(),
        }
    }

    /// The prefix of the problem's message: the manifest file and line, or else the reporting component.
    fn place(&self) -> String {
        match &self.subject {
            Subject::Part { part, .. } | Subject::Address { part, .. }
                if self.origin.is_empty() =>
            {
                part.to_string()
            }
            _ => self.origin.clone(),
        }
    }
}

impl Subject {
    /// Creates a problem subject for one Kubernetes object.
    pub fn object_of(kind: Kind, key: ObjectKey) -> Self {
        Self::Object { kind, key }
    }

    /// Creates a problem subject for a whole ferrolb component.
    pub fn part(part: Part) -> Self {
        let of = String::new();
        Self::Part { part, of }
    }

    /// Creates a problem subject from an untrusted name. Quotes the name if it is too long or has control characters.
    pub fn titled(name: &str) -> Self {
        let title = shown(name);
        Self::Other { title }
    }

    /// The object that the problem is about.
    pub fn object(&self) -> Option<(Kind, &ObjectKey)> {
        match self {
            Self::Object { kind, key } => Some((*kind, key)),
            _ => None,
        }
    }

    /// The Kubernetes kind that the problem affects, or the kind of the affected object.
    pub fn kind(&self) -> Option<Kind> {
        match self {
            Self::Object { kind, .. } | Self::Kind { kind } => Some(*kind),
            _ => None,
        }
    }
}

/// The name unchanged if it is safe to display, otherwise quoted.
pub fn shown(name: &str) -> String {
    const MAX_NAME_BYTES: usize = 253;
    let harmless = |c: char| c.is_ascii_graphic() || c == ' ';
    if name.len() <= MAX_NAME_BYTES && name.chars().all(harmless) {
        name.to_owned()
    } else {
        quoted(name)
    }
}

impl Consequence {
    /// The clause that describes a problem's effect, such as "the defaults are used". `None` if the message needs no such clause.
    fn text(self, subject: &Subject) -> Option<&'static str> {
        let is_input = *subject == Subject::Input;
        match self {
            Self::Nothing | Self::Partial => None,
            Self::UnknownAnnouncers => Some("so the announcing nodes are unknown"),
            Self::UnknownReasons => Some("so it is not known why a VIP is not announced"),
            Self::UnknownAgents => Some("so it is not known which nodes run an agent"),
            Self::Kept if is_input => Some("its previous content stays in force"),
            Self::Kept => Some("its previous version stays in force"),
            Self::Rest => Some("the rest of it is used"),
            Self::Defaults => Some("the defaults are used"),
            Self::Frozen => Some("the current state is kept until this is resolved"),
            Self::Unused if is_input => Some("nothing in it is used"),
            Self::Unused => Some("this object is not used until that is corrected"),
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Proxy => "proxy",
            Self::Speaker => "speaker",
            Self::Agreement => "agreement",
        })
    }
}

impl fmt::Display for Subject {
    /// Formats the subject, as in `Kind namespace/name`. Writes nothing if the message prefix already identifies the subject.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Input => Ok(()),
            Self::Part { of, .. } => f.write_str(of),
            Self::Object { kind, key } => write!(f, "{kind} {key}"),
            Self::Kind { kind } => write!(f, "{kind}"),
            Self::Other { title } => f.write_str(title),
            Self::Address { address, .. } => write!(f, "{address}"),
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid { text }
            | Self::Misplaced { text }
            | Self::Pool { text }
            | Self::Request { text, .. }
            | Self::Reported { text, .. } => f.write_str(text),
            Self::Duplicate { first } => {
                write!(
                    f,
                    "the same object is also defined at {first}, and that definition is used: remove one of them"
                )
            }
            Self::Unreadable { what, error } => {
                let what = match what {
                    Unreadable::Manifests => "the manifests directory",
                    Unreadable::Folder => "this directory",
                    Unreadable::File => "this file",
                };
                write!(f, "{what} cannot be read: {error}")
            }
            Self::NotYaml { error } => write!(f, "this is not valid YAML: {error}"),
            Self::TooMany { what, most } => match what {
                Excess::Files => write!(
                    f,
                    "there are more than {most} files: this one and those after it are not read"
                ),
                Excess::Objects => {
                    write!(f, "this file has more than {most} objects: split it")
                }
                Excess::Problems => write!(
                    f,
                    "there are more than {most} problems, and only the first are reported: solve some of them to see the others"
                ),
                Excess::Endpoints => write!(
                    f,
                    "the Services select so many Pods that a Service has at most {most} endpoints, one for each port of a Pod: narrow the broadest selectors"
                ),
            },
            Self::Api { refusal } => write!(f, "{refusal}"),
            Self::Owned { owned, number } => {
                let named: Vec<String> = owned
                    .iter()
                    .take(MAX_NAMED_OWNERS)
                    .map(Owned::to_string)
                    .collect();
                f.write_str(&named.join(", "))?;
                if *number > MAX_NAMED_OWNERS {
                    let more = number - MAX_NAMED_OWNERS;
                    write!(f, " and {more} more (`ferrolb status -o json` names them)")?;
                }
                f.write_str(". From now on no Service gets these IPs: remove them from the pool")
            }
        }
    }
}

impl fmt::Display for Owned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} belongs to {}", self.addresses, self.owner)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in [&self.place(), &self.subject.to_string(), &self.field] {
            if !part.is_empty() {
                write!(f, "{}: ", harmless(part))?;
            }
        }
        f.write_str(&harmless(&self.message()))
    }
}

/// A problem as serialized in `status -o json`.
#[derive(Serialize)]
struct ProblemJson<'a> {
    origin: String,
    object: String,
    field: &'a str,
    message: String,
    subject: &'a Subject,
    cause: &'a Cause,
    consequence: Consequence,
    #[serde(skip_serializing_if = "str::is_empty")]
    until: &'a str,
}

/// The fields needed to deserialize a problem from JSON.
#[derive(Deserialize)]
struct ParsedProblem {
    origin: String,
    field: String,
    subject: Subject,
    cause: Cause,
    consequence: Consequence,
    #[serde(default)]
    until: String,
}

impl Serialize for Problem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let shown = ProblemJson {
            origin: self.place(),
            object: self.subject.to_string(),
            field: &self.field,
            message: harmless(&self.message()).into_owned(),
            subject: &self.subject,
            cause: &self.cause,
            consequence: self.consequence,
            until: &self.until,
        };
        shown.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Problem {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let read = ParsedProblem::deserialize(deserializer)?;
        let origin = match &read.subject {
            Subject::Part { .. } | Subject::Address { .. } => String::new(),
            _ => read.origin,
        };
        Ok(Self {
            origin,
            subject: read.subject,
            field: read.field,
            cause: read.cause,
            consequence: read.consequence,
            until: read.until,
        })
    }
}
