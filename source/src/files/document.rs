//! Converts the text of one file to objects and problems: splits documents, expands lists, decodes each object.
//!
//! An invalid YAML document does not affect the other documents in its file. The separator is a line of `---`, which cannot occur
//! inside a document (YAML 1.2, 9.1.2).

use std::collections::BTreeMap;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Place;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Consequence, Excess, Problem, Subject, list};
use serde_json::Value;

use super::locate::line_of;
use super::node_ports;
use crate::decode::unknown::Unknown;
use crate::decode::{self, Decoded, FieldError};
use crate::yaml::{self, YamlError};

/// The limit of documents and list items per file; the rest of the file is not read.
pub const MAX_OBJECTS_PER_FILE: usize = 50_000;
/// A longer document is not searched for the lines of its fields, in bytes.
const MAX_SEARCHED_DOCUMENT_BYTES: usize = 256 << 10;
/// The most that is searched in one file, in bytes.
const MAX_SEARCHED_FILE_BYTES: usize = 1 << 20;
/// The limit on nested lists.
const MAX_LIST_DEPTH: usize = 3;

/// An object from a file, with its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The object.
    pub object: Object,
    /// An error cost a part of it.
    pub partial: bool,
    /// Where its document begins.
    pub origin: Place,
}

/// The content of a file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Read {
    /// Valid objects, in file order.
    pub objects: Vec<Manifest>,
    /// Objects that exist but are broken: they keep their previous state.
    pub broken: Vec<(Kind, ObjectKey)>,
    /// Whether an object could not even be identified. It may be any object that the file had before.
    pub unknown: bool,
    /// The name of the file is nearly that of a manifest. All its objects count as broken.
    pub misnamed: bool,
    /// The first problems, one more than are shown at most. Their consequences are those for objects without a previous version.
    pub problems: Vec<Problem>,
}

impl Read {
    /// What counts of a file whose name is not that of a manifest: which objects it has, and this problem.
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

    /// The file has more objects than are read.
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

    /// Adds a problem if there is room. One with what administrators write takes the place of one with what everybody writes.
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
    let file: Arc<str> = file.into();
    let mut read = Read::default();
    let mut seen = BTreeMap::new();
    let mut left = MAX_OBJECTS_PER_FILE;
    let mut searchable = MAX_SEARCHED_FILE_BYTES;
    for (line, document) in documents(text) {
        if left == 0 {
            read.overflows(&file, line);
            break;
        }
        let mut reader = Reader {
            file: &file,
            namespace,
            line,
            first: first_line(document),
            document,
            read: &mut read,
            seen: &mut seen,
            left: &mut left,
            searchable: &mut searchable,
        };
        match yaml::lenient(document) {
            Ok((Value::Null, _)) => {}
            Ok((value, None)) => reader.take(value, "", 0),
            Ok((value, twice)) if value["kind"] == Kind::ProxyConfig.to_string() => {
                reader.configure(value, twice, "");
            }
            Ok((_, Some(error))) | Err(error) => {
                let at = line + error.line.unwrap_or(1).saturating_sub(1);
                read.unknown = true;
                let cause = Cause::NotYaml {
                    error: error.to_string(),
                };
                let problem = Problem::new(Subject::Input, cause).so(Consequence::Unused);
                read.report(problem.at(format!("{file}:{at}")));
            }
        }
    }
    read
}

/// An error of YAML, with its line counted from the beginning of the configuration.
fn in_text(field: &str, error: &YamlError) -> FieldError {
    let line = error.line.map(|line| format!("line {line} of the text: "));
    FieldError::new(field, format!("{}{error}", line.unwrap_or_default()))
}

struct Reader<'r> {
    file: &'r Arc<str>,
    namespace: &'r str,
    line: usize,
    /// Its first line that has content.
    first: usize,
    document: &'r str,
    read: &'r mut Read,
    seen: &'r mut BTreeMap<(Kind, ObjectKey), Place>,
    left: &'r mut usize,
    /// How many bytes may still be searched for the lines of fields.
    searchable: &'r mut usize,
}

impl Reader<'_> {
    /// Processes an object or a list at `path` in the document.
    fn take(&mut self, mut value: Value, path: &str, depth: usize) {
        if depth < MAX_LIST_DEPTH
            && let Some(items) = decode::items(&mut value)
        {
            for (i, item) in items.enumerate() {
                if *self.left == 0 {
                    return self.read.overflows(self.file, self.line);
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
                        in_text(field, &error),
                        Consequence::Defaults,
                    );
                    self.read
                        .broken
                        .push((kind, ObjectKey::new("", "kube-proxy")));
                }
            };
        }
        *self.left = self.left.saturating_sub(1);
        let mut subject = decode::subject(&value, self.namespace);
        let mut unknown = decode::unknown_fields(&value);
        let limit = unknown.iter().position(|u| u.limits);
        // Without its own namespace, it may be any object.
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
        let decoded = match (decode::object(&value, self.namespace), limit) {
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
                self.good(*object, false, &subject, path);
            }
            Decoded::Part(object, error, notes) => {
                let consequence = Consequence::Rest;
                self.problem(&subject, path, error, consequence);
                self.beside(&subject, path, notes, consequence);
                self.good(*object, true, &subject, path);
            }
            Decoded::Broken(identity, error, notes) => {
                let instead = match subject.kind() {
                    Some(Kind::ProxyConfig) => Consequence::Defaults,
                    _ => Consequence::Unused,
                };
                self.problem(&subject, path, error, instead);
                self.beside(&subject, path, notes, instead);
                match identity {
                    Some(identity) => self.read.broken.push(identity),
                    None => self.read.unknown = true,
                }
            }
            Decoded::Ignored(note) => {
                tracing::debug!(file = %self.file, object = %subject, "not read");
                if let Some(note) = note {
                    self.problem(&subject, path, note, Consequence::Nothing);
                }
            }
        }
        self.notes(&subject, path, unknown.into_iter().map(|u| u.error));
    }

    /// Processes a KubeProxyConfiguration. kube-proxy runs with a key that is there `twice`, so a node does too.
    fn configure(&mut self, value: Value, twice: Option<YamlError>, path: &str) {
        let note =
            twice.map(|error| in_text("", &error).so("so the last one counts: remove the other"));
        let kind = Kind::ProxyConfig;
        self.notes(&Subject::Kind { kind }, path, note);
        self.take(value, path, MAX_LIST_DEPTH);
    }

    fn good(&mut self, mut object: Object, partial: bool, subject: &Subject, path: &str) {
        let refused = node_ports::restrict(&mut object);
        self.notes(subject, path, refused);
        let identity = (object.kind(), object.key());
        match self.seen.get(&identity) {
            Some(first) => {
                let cause = Cause::Duplicate {
                    first: first.to_string(),
                };
                let problem =
                    Problem::new(subject.clone(), cause).at(self.origin(path).to_string());
                self.read.report(problem);
            }
            None => {
                let origin = self.origin("");
                self.seen.insert(identity, origin.clone());
                self.read.objects.push(Manifest {
                    object,
                    partial,
                    origin,
                });
            }
        }
    }

    /// Errors that cost an object no more than their field.
    fn notes(
        &mut self,
        subject: &Subject,
        path: &str,
        notes: impl IntoIterator<Item = FieldError>,
    ) {
        self.beside(subject, path, notes, Consequence::Partial);
    }

    /// Errors beside one with this consequence.
    fn beside(
        &mut self,
        subject: &Subject,
        path: &str,
        errors: impl IntoIterator<Item = FieldError>,
        main: Consequence,
    ) {
        for error in errors {
            let consequence = error.beside(main);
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
        self.read.report(problem.at(origin.to_string()));
    }

    /// The position of a field, or of the whole document, which costs nothing. The line of a field requires the document to be
    /// parsed again, with the position of every value. So only the first errors in documents of moderate size get it.
    fn origin(&mut self, path: &str) -> Place {
        let length = self.document.len();
        let search =
            !path.is_empty() && length <= MAX_SEARCHED_DOCUMENT_BYTES && length <= *self.searchable;
        let within = if search {
            *self.searchable -= length;
            line_of(self.document, path)
        } else {
            self.first
        };
        Place {
            file: Arc::clone(self.file),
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
    let says = |line: &str| {
        let line = line.trim();
        !line.is_empty() && !line.starts_with('#') && line != "---"
    };
    document.lines().position(says).map_or(1, |i| i + 1)
}

/// The documents in a text, each with the number of its first line.
fn documents(text: &str) -> Vec<(usize, &str)> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut documents = Vec::new();
    let (mut begin, mut begin_line, mut offset) = (0, 1, 0);
    // Directives (%YAML) belong to the document after the next separator.
    let mut only_directives = true;
    for (i, line) in text.split_inclusive('\n').enumerate() {
        let separator = line
            .strip_prefix("---")
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(char::is_whitespace));
        if separator && !only_directives {
            if let Some(document) = text.get(begin..offset) {
                documents.push((begin_line, document));
            }
            (begin, begin_line) = (offset, i + 1);
        }
        let trimmed = line.trim_end();
        if separator {
            only_directives = false;
        } else if trimmed == "..." {
            only_directives = true;
            if let Some(document) = text.get(begin..offset) {
                documents.push((begin_line, document));
            }
            (begin, begin_line) = (offset + line.len(), i + 2);
        } else if !trimmed.is_empty() && !trimmed.starts_with(['%', '#']) {
            only_directives = false;
        }
        offset += line.len();
    }
    if let Some(document) = text.get(begin..) {
        documents.push((begin_line, document));
    }
    documents
}

// Former names.
#[doc(hidden)]
pub use self::{MAX_OBJECTS_PER_FILE as MOST_OBJECTS, Manifest as Found};
