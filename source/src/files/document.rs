//! Converts the text of one file to objects and problems: splits documents, expands lists, decodes each object.
//!
//! An invalid document does not affect the other documents in its file.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Place;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Consequence, Excess, Problem, Subject, list};
use serde_json::Value;

use super::locate::line_of;
use super::split::{documents, is_blank};
use super::{node_ports, pasted};
use crate::decode::unknown::Unknown;
use crate::decode::{self, Decoded, FieldError};
use crate::yaml::{self, YamlError};

/// The limit of documents and list items per file; the rest of the file is not read.
pub const MAX_OBJECTS_PER_FILE: usize = 50_000;
/// The largest document that is reparsed to find an error's line number.
const MAX_SEARCHED_DOCUMENT_BYTES: usize = 256 << 10;
/// The budget per file for reparsing documents to find line numbers.
const MAX_SEARCHED_FILE_BYTES: usize = 1 << 20;
/// The maximum nesting depth of `kind: List` objects.
const MAX_LIST_DEPTH: usize = 3;

/// An object from a manifest file, with its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The decoded object.
    pub object: Object,
    /// Whether an error invalidated a part of the object.
    pub partial: bool,
    /// The file and line where the object's YAML document begins.
    pub origin: Place,
}

/// The objects and problems found in one manifest file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Read {
    /// Valid objects, in file order.
    pub objects: Vec<Manifest>,
    /// The objects that failed to decode. Their previous versions stay in use.
    pub broken: Vec<(Kind, ObjectKey)>,
    /// Whether the file has content whose kind or name is unreadable. Objects missing from the file are then not treated as deleted.
    pub unknown: bool,
    /// Whether the file's extension is a typo of a manifest extension. All its objects are then treated as broken.
    pub misnamed: bool,
    /// The file's errors and warnings, up to one more than the reporting limit so that truncation is detectable. Each is worded as if the
    /// object had no previous valid version to fall back on.
    pub problems: Vec<Problem>,
}

impl Read {
    /// Handles a misspelt file extension: marks all objects as broken, and reports only `problem`.
    pub(super) fn misnamed(mut self, problem: Problem) -> Self {
        let objects = self.objects.into_iter().map(|found| found.object);
        let identities = objects.map(|object| (object.kind(), object.key()));
        self.broken.extend(identities);
        Self {
            objects: Vec::new(),
            misnamed: true,
            problems: vec![problem],
            ..self
        }
    }

    /// Records that the file exceeds `MAX_OBJECTS_PER_FILE`.
    fn overflows(&mut self, file: &str, line: usize) {
        self.unknown = true;
        let cause = Cause::TooMany {
            what: Excess::Objects,
            most: MAX_OBJECTS_PER_FILE,
        };
        if self.problems.iter().all(|problem| problem.cause != cause) {
            self.report(Problem::new(Subject::Input, cause).at(format!("{file}:{line}")));
        }
    }

    /// Records an error or warning for the file. At the reporting limit, a problem with an administrator's object (such as a pool) evicts
    /// one with a tenant's object (such as a Service).
    fn report(&mut self, problem: Problem) {
        if self.problems.len() > list::MAX_PROBLEMS {
            let tenants = |p: &Problem| list::is_tenants(p.subject.kind());
            let place = match problem.subject.kind() {
                Some(_) if !tenants(&problem) => self.problems.iter().rposition(tenants),
                _ => None,
            };
            let Some(place) = place else { return };
            self.problems.remove(place);
        }
        self.problems.push(problem);
    }
}

/// Reads the text of `file` (a name for messages). Objects without a namespace are placed in `namespace`.
pub fn read(file: &str, namespace: &str, text: &str) -> Read {
    let mut file = File::new(file, namespace, MAX_SEARCHED_FILE_BYTES);
    for (line, document) in documents(text) {
        if file.left == 0 {
            file.read.overflows(&file.name, line);
            break;
        }
        let plain = pasted::plain(document);
        match plain.filter(|plain| prefers_ascii_version(&plain.text, document, namespace)) {
            None => file.document(line, document),
            Some(plain) => {
                let cause = Cause::Invalid {
                    text: plain.message,
                };
                file.report(line + plain.line - 1, cause, Consequence::Partial);
                file.document(line, &plain.text);
            }
        }
    }
    file.read
}

/// Whether to decode `plain`, a copy of the YAML document `written` with Unicode lookalikes such as curly quotes replaced by ASCII. True if
/// `plain` has fewer errors, or as many errors but a different result. Lookalikes in fields that ferrolb ignores make no difference.
fn prefers_ascii_version(plain: &str, written: &str, namespace: &str) -> bool {
    let [plain, written] = [plain, written].map(|document| {
        let mut file = File::new("", namespace, 0);
        file.document(1, document);
        file.read
    });
    let faults = |read: &Read| (read.unknown, read.broken.len(), read.problems.len());
    match faults(&plain).cmp(&faults(&written)) {
        Ordering::Equal => plain != written,
        order => order.is_lt(),
    }
}

/// The decoding state of one manifest file.
struct File<'f> {
    name: Arc<str>,
    namespace: &'f str,
    read: Read,
    seen: BTreeMap<(Kind, ObjectKey), Place>,
    /// The number of objects that may still be read from this file.
    left: usize,
    /// The remaining budget, in bytes, for reparsing documents to find line numbers.
    searchable: usize,
}

impl<'f> File<'f> {
    fn new(name: &str, namespace: &'f str, searchable: usize) -> Self {
        Self {
            name: name.into(),
            namespace,
            read: Read::default(),
            seen: BTreeMap::new(),
            left: MAX_OBJECTS_PER_FILE,
            searchable,
        }
    }

    /// Decodes the YAML document that begins at `line` of the file.
    fn document(&mut self, line: usize, document: &str) {
        let line_of = |error: &YamlError| error.line.unwrap_or(1);
        let (value, twice) = match yaml::lenient(document) {
            Ok((Value::Null, _)) => return,
            Ok(parsed) => parsed,
            Err(error) => {
                let (at, error) = match pasted::cause(document, line_of(&error)) {
                    Some((at, cause)) => (at, cause.to_owned()),
                    None => (line_of(&error), error.message),
                };
                self.read.unknown = true;
                return self.report(line + at - 1, Cause::NotYaml { error }, Consequence::Unused);
            }
        };
        let is_configuration = value["kind"] == Kind::ProxyConfig.to_string();
        let count = |read: &Read| read.objects.len() + read.broken.len();
        let before = count(&self.read);
        let mut reader = Reader {
            file: self,
            line,
            first: first_line(document),
            document,
        };
        if is_configuration && second_object(document).is_none() {
            return reader.configure(value, twice, "");
        }
        reader.take(value, "", 0);
        let Some(twice) = twice else { return };
        if let Some(at) = second_object(document) {
            // Without a `---` separator, the last object's keys overwrote the earlier objects. Do not treat those objects as deleted.
            self.read.unknown = true;
            let error = "another object begins here, and only the last one counts: put a line --- between them".to_owned();
            self.report(
                line + at - 1,
                Cause::NotYaml { error },
                Consequence::Partial,
            );
        } else if count(&self.read) > before || twice.message.ends_with(": kind") {
            let text = format!("{twice}, {}", yaml::LAST_COUNTS);
            let at = line + line_of(&twice) - 1;
            self.report(at, Cause::Invalid { text }, Consequence::Partial);
        }
    }

    /// Reports a problem at `line` of the manifest file, without naming an object.
    fn report(&mut self, line: usize, cause: Cause, consequence: Consequence) {
        let problem = Problem::new(Subject::Input, cause).so(consequence);
        self.read
            .report(problem.at(format!("{}:{line}", self.name)));
    }
}

/// The line, counted from 1, in which a second object begins within a document, as when files are joined without a separator.
fn second_object(document: &str) -> Option<usize> {
    let again = |key: &str| {
        let lines = document.lines().zip(1..);
        let mut lines = lines.filter(|(text, _)| text.starts_with(key));
        lines.nth(1).map(|(_, line)| line)
    };
    let line: usize = again("kind:")?.min(again("metadata:")?);
    Some(again("apiVersion:").map_or(line, |version| version.min(line)))
}

/// The decoding state of one YAML document in a manifest file.
struct Reader<'r, 'f> {
    file: &'r mut File<'f>,
    line: usize,
    /// The document's first line with content, counted from 1.
    first: usize,
    document: &'r str,
}

impl Reader<'_, '_> {
    /// Processes an object or a list at `path` in the document.
    fn take(&mut self, mut value: Value, path: &str, depth: usize) {
        if depth < MAX_LIST_DEPTH
            && let Some(items) = decode::items(&mut value)
        {
            for (i, item) in items.enumerate() {
                if self.file.left == 0 {
                    return self.file.read.overflows(&self.file.name, self.line);
                }
                self.take(item, &join(path, &format!("items[{i}]")), depth + 1);
            }
            return;
        }
        if let Some((field, text)) = decode::embedded(&value) {
            return match yaml::lenient(text) {
                Ok((inner, twice)) => self.configure(inner, twice, &join(path, field)),
                Err(error) => {
                    let kind = Kind::ProxyConfig;
                    self.problem(
                        &Subject::Kind { kind },
                        path,
                        FieldError::in_text(field, &error),
                        Consequence::Defaults,
                    );
                    self.file
                        .read
                        .broken
                        .push((kind, ObjectKey::new("", "kube-proxy")));
                }
            };
        }
        self.file.left = self.file.left.saturating_sub(1);
        let mut subject = decode::subject(&value, self.file.namespace);
        let mut unknown = decode::unknown_fields(&value);
        let limit = unknown.iter().position(|u| u.limits);
        // With a misspelt `namespace` field, the object's identity is unknown.
        let in_metadata = |u: &Unknown| u.error.field.starts_with("metadata.");
        let is_named = !limit.and_then(|i| unknown.get(i)).is_some_and(in_metadata);
        if !is_named && let Some((kind, key)) = subject.object() {
            subject = Subject::titled(&format!("{kind} {}", key.name()));
        }
        let mut without = |object: Object, limit, notes| {
            let error = unknown.remove(limit).error;
            let identity = is_named.then(|| (object.kind(), object.key()));
            Decoded::Broken(identity, error, notes)
        };
        let decoded = decode::probes::add(decode::object(&value, self.file.namespace), &value);
        let decoded = match (decoded, limit) {
            (Decoded::Good(object, notes), Some(limit)) => without(*object, limit, notes),
            (Decoded::Part(object, error, mut notes), Some(limit)) => {
                notes.insert(0, error);
                without(*object, limit, notes)
            }
            (decoded, _) => decoded,
        };
        match decoded {
            Decoded::Good(object, notes) => {
                self.notes(&subject, path, notes);
                self.accept_object(*object, false, &subject, path);
            }
            Decoded::Part(object, error, notes) => {
                let consequence = Consequence::Rest;
                self.problem(&subject, path, error, consequence);
                self.report_secondary(&subject, path, notes, consequence);
                self.accept_object(*object, true, &subject, path);
            }
            Decoded::Broken(identity, error, notes) => {
                let instead = match subject.kind() {
                    Some(Kind::ProxyConfig) => Consequence::Defaults,
                    _ => Consequence::Unused,
                };
                self.problem(&subject, path, error, instead);
                self.report_secondary(&subject, path, notes, instead);
                match identity {
                    Some(identity) => self.file.read.broken.push(identity),
                    None => self.file.read.unknown = true,
                }
            }
            Decoded::Ignored(note) => {
                tracing::debug!(file = %self.file.name, object = %subject, "not read");
                if let Some(note) = note {
                    self.problem(&subject, path, note, Consequence::Nothing);
                }
            }
        }
        self.notes(&subject, path, unknown.into_iter().map(|u| u.error));
    }

    /// Processes a KubeProxyConfiguration. A duplicate key (`twice`) is only a warning, because kube-proxy accepts it.
    fn configure(&mut self, value: Value, twice: Option<YamlError>, path: &str) {
        let note = twice.map(|error| FieldError::in_text("", &error).so(yaml::LAST_COUNTS));
        let kind = Kind::ProxyConfig;
        self.notes(&Subject::Kind { kind }, path, note);
        self.take(value, path, MAX_LIST_DEPTH);
    }

    fn accept_object(&mut self, mut object: Object, partial: bool, subject: &Subject, path: &str) {
        let refused = node_ports::restrict(&mut object);
        self.notes(subject, path, refused);
        let identity = (object.kind(), object.key());
        match self.file.seen.get(&identity) {
            Some(first) => {
                let cause = Cause::Duplicate {
                    first: first.to_string(),
                };
                let problem =
                    Problem::new(subject.clone(), cause).at(self.origin(path).to_string());
                self.file.read.report(problem);
            }
            None => {
                let origin = self.origin("");
                self.file.seen.insert(identity, origin.clone());
                self.file.read.objects.push(Manifest {
                    object,
                    partial,
                    origin,
                });
            }
        }
    }

    /// Reports field warnings that leave the rest of the manifest object usable.
    fn notes(
        &mut self,
        subject: &Subject,
        path: &str,
        notes: impl IntoIterator<Item = FieldError>,
    ) {
        self.report_secondary(subject, path, notes, Consequence::Partial);
    }

    /// Reports an object's additional field errors. `main` is the effect of its first error, such as rejecting the object.
    fn report_secondary(
        &mut self,
        subject: &Subject,
        path: &str,
        errors: impl IntoIterator<Item = FieldError>,
        main: Consequence,
    ) {
        for error in errors {
            let consequence = error.secondary_consequence(main);
            self.problem(subject, path, error, consequence);
        }
    }

    fn problem(
        &mut self,
        subject: &Subject,
        path: &str,
        error: FieldError,
        consequence: Consequence,
    ) {
        let origin = self.origin(&join(path, &error.field));
        let problem = error.problem(subject.clone(), consequence);
        self.file.read.report(problem.at(origin.to_string()));
    }

    /// The location of the field at `path`, or of the document if `path` is empty. Locating a field requires reparsing, so large documents
    /// and errors beyond the file's budget get the document's location.
    fn origin(&mut self, path: &str) -> Place {
        let length = self.document.len();
        let search = !path.is_empty()
            && length <= MAX_SEARCHED_DOCUMENT_BYTES
            && length <= self.file.searchable;
        let within = if search {
            self.file.searchable -= length;
            line_of(self.document, path)
        } else {
            self.first
        };
        Place {
            file: Arc::clone(&self.file.name),
            line: u32::try_from(self.line + within - 1).unwrap_or(u32::MAX),
        }
    }
}

fn join(path: &str, field: &str) -> String {
    match (path.is_empty(), field.is_empty()) {
        (true, _) => field.to_owned(),
        (_, true) => path.to_owned(),
        _ => format!("{path}.{field}"),
    }
}

/// The first line, counted from 1, that has content.
fn first_line(document: &str) -> usize {
    let says = |line: &str| !is_blank(line) && line.trim() != "---";
    document.lines().position(says).map_or(1, |i| i + 1)
}

#[doc(hidden)]
pub use crate::compat::{Found, MOST_OBJECTS};
