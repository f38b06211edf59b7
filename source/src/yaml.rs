//! Parses YAML (and so JSON) to a tree of values, within limits that stop resource-exhaustion attacks; and writes values as YAML.
//!
//! The parser accepts at least the same input as Kubernetes (sigs.k8s.io/yaml, which follows YAML 1.1). A duplicate key
//! is an error, except in [`lenient`].

use std::borrow::Cow;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_yaml::budget::BudgetBreach;
use serde_yaml::granit_parser::ErrorKind;
use serde_yaml::{DuplicateKeyPolicy, Error, ExternalMessageSource};

/// Why a text is not valid YAML.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct YamlError {
    /// The error's line number, counted from 1, if known.
    pub line: Option<usize>,
    /// A one-line description of the error.
    pub message: String,
}

/// The maximum nesting depth. The parser is recursive: in a debug build, each level uses about 25 KiB of a thread's 2 MiB stack.
const MAX_DEPTH: usize = 48;
/// The maximum number of YAML nodes that alias expansion may add. The document's length in bytes is a second limit.
const MAX_REPLAYED: usize = 100_000;

/// The maximum number of keys, values, lists and maps per document. Each may use half a kilobyte.
const MAX_NODES: usize = 150_000;

/// The maximum number of scalar bytes that alias expansion may add to a document.
const MAX_ADDED: usize = 1 << 20;
/// The scalar bytes that alias expansion may add per input byte. Without this limit, many small documents would each
/// get the allowance of a large one.
const ADDED_PER_BYTE: usize = 16;

/// The maximum number of YAML 1.1 compatibility rewrites ([`respelt`]) per document. Each requires another parse.
const MAX_RESPELT_PLACES: usize = 32;

fn options(depth: usize, length: usize) -> serde_yaml::Options {
    let mut budget = serde_yaml::Budget::default();
    let added = length.saturating_mul(ADDED_PER_BYTE).min(MAX_ADDED);
    budget.max_total_scalar_bytes = length.saturating_add(added).max(ADDED_PER_BYTE);
    // Limit the memory for YAML anchors too, because the parser copies a nested anchor once for each enclosing anchor.
    budget.max_recorded_anchor_bytes = budget.max_total_scalar_bytes;
    budget.max_recorded_anchor_events = MAX_REPLAYED;
    budget.max_depth = depth;
    budget.max_nodes = MAX_NODES;
    budget.max_aliases = 1_000;
    budget.max_anchors = 1_000;
    budget.flow_nesting_limit = depth;
    let mut options = serde_yaml::options! {
        budget: Some(budget),
        with_snippet: false,
        // With comment events enabled, the YAML parser accepts only 32 comment lines before a list's first item.
        emit_comments: false,
        legacy_octal_numbers: true,
    };
    options.alias_limits.max_total_replayed_events = length.min(MAX_REPLAYED);
    options
}

/// Parses one YAML document to any type, up to this nesting depth. Of duplicate keys, the last one counts.
pub(crate) fn read<T: DeserializeOwned>(text: &str, depth: usize) -> Result<T, YamlError> {
    parse(text, depth, DuplicateKeyPolicy::LastWins)
}

fn parse<T: DeserializeOwned>(
    text: &str,
    depth: usize,
    duplicates: DuplicateKeyPolicy,
) -> Result<T, YamlError> {
    let (mut text, mut places) = (Cow::Borrowed(text), 0..MAX_RESPELT_PLACES);
    loop {
        let mut options = options(depth, text.len());
        options.duplicate_keys = duplicates;
        let error = match serde_yaml::from_str_with_options(&text, options) {
            Ok(parsed) => return Ok(parsed),
            Err(error) => error,
        };
        let error = error.without_snippet();
        let Some(next) = places.next().and_then(|_| respelt(&text, error)) else {
            let line = error
                .location()
                .and_then(|l| usize::try_from(l.line()).ok())
                .filter(|l| *l > 0);
            let message = plain(error);
            return Err(YamlError { line, message });
        };
        text = Cow::Owned(next);
    }
}

/// Rewrites the text at `error` as valid YAML 1.2, if Kubernetes' parser would accept the original. Preserves line numbers.
fn respelt(text: &str, error: &Error) -> Option<String> {
    let offset = usize::try_from(error.location()?.span().offset()).ok()?;
    let (at, _) = text.char_indices().nth(offset)?;
    let (before, after) = text.split_at_checked(at)?;
    let kind = match error {
        // Quote strings that look like overflowing floats, such as the commit hash `12e4567`.
        Error::NonFiniteFloat { value, .. } if !value.contains('.') => {
            let after = after.strip_prefix(value.as_str())?;
            return Some(format!("{before}'{value}'{after}"));
        }
        Error::ExternalMessage { source, .. } => match &**source {
            ExternalMessageSource::Parser(error) => error.kind(),
            _ => return None,
        },
        _ => return None,
    };
    let spaces = match kind {
        ErrorKind::CommentNotSeparated => 1,
        // Extra indentation inside a multi-line quoted YAML string does not change its value.
        ErrorKind::InvalidQuotedScalarIndent => 4 * MAX_DEPTH,
        _ => return None,
    };
    Some(format!("{before}{}{after}", " ".repeat(spaces)))
}

/// Parses one YAML document; an empty one is null.
pub fn value(text: &str) -> Result<Value, YamlError> {
    parse(text, MAX_DEPTH, DuplicateKeyPolicy::Error).map(with_integers)
}

/// Converts whole floats to integers. Kubernetes converts YAML to JSON, where Go writes `80.0` as `80`.
fn with_integers(mut value: Value) -> Value {
    /// The fields whose numbers represent strings, so that `1.0` must not become `1`.
    const TEXTS: [&str; 5] = ["annotations", "labels", "matchLabels", "selector", "values"];
    let mut open = vec![&mut value];
    while let Some(value) = open.pop() {
        match value {
            Value::Array(items) => open.extend(items),
            Value::Object(fields) => {
                let fields = fields.iter_mut();
                let fields = fields.filter(|(name, _)| !TEXTS.contains(&name.as_str()));
                open.extend(fields.map(|(_, field)| field));
            }
            Value::Number(number) if number.is_f64() => {
                let whole = number.as_f64().map(|n| n.to_string().parse::<i64>());
                if let Some(Ok(whole)) = whole {
                    *number = whole.into();
                }
            }
            _ => {}
        }
    }
    value
}

/// Like `value`, but the last duplicate key wins, as in kubectl and kube-proxy. Also returns the error for the first duplicate.
pub fn lenient(text: &str) -> Result<(Value, Option<YamlError>), YamlError> {
    match value(text) {
        Err(error) if error.message.contains(DUPLICATE) => {
            Ok((with_integers(read(text, MAX_DEPTH)?), Some(error)))
        }
        strict => Ok((strict?, None)),
    }
}

const DUPLICATE: &str = "duplicate mapping key";

/// The message suffix for the duplicate-key error that [`lenient`] returns.
pub(crate) const LAST_COUNTS: &str = "so the last one counts: remove the other";

/// Strips a trailing `---` from a YAML document embedded in a ConfigMap.
pub(crate) fn embedded(text: &str) -> &str {
    let text = text.trim_end();
    text.strip_suffix("\n---").unwrap_or(text)
}

/// The parser's message as one bounded line, without the position (which is reported separately) and without hints about its
/// settings.
fn plain(error: &Error) -> String {
    match exceeded_limit(error) {
        Some(
            BudgetBreach::RecordedAnchorEvents { .. } | BudgetBreach::RecordedAnchorBytes { .. },
        ) => {
            return "its anchors (&name) hold too much: write the values without them".to_owned();
        }
        Some(BudgetBreach::Nodes { .. }) => {
            return format!(
                "it has more than {MAX_NODES} values: split it into several documents with ---"
            );
        }
        Some(BudgetBreach::Depth { .. }) => {
            return "it has too many levels of lists and maps: write it with fewer".to_owned();
        }
        Some(BudgetBreach::Aliases { .. } | BudgetBreach::ScalarBytes { .. }) => {
            return TOO_MANY_ALIASES.to_owned();
        }
        Some(BudgetBreach::Anchors { .. }) => {
            return "it has too many anchors (&name): write the values without them".to_owned();
        }
        _ => {}
    }
    match root_error(error) {
        Error::AliasReplayLimitExceeded { .. } => return TOO_MANY_ALIASES.to_owned(),
        Error::MultipleDocuments { .. } => {
            return "a second document begins here, and only the first can be used: remove the line --- and what follows".to_owned();
        }
        _ => {}
    }
    let message = error.to_string();
    let line = message.lines().next().unwrap_or_default();
    let line = line.rsplit_once(" at line ").map_or(line, |(head, _)| head);
    let line = line
        .split_once(", set DuplicateKeyPolicy")
        .map_or(line, |(head, _)| head);
    line.chars().take(300).collect()
}

const TOO_MANY_ALIASES: &str = "its aliases repeat too much: write the values out";

/// Unwraps alias errors to get the underlying error.
fn root_error(error: &Error) -> &Error {
    match error {
        Error::AliasError { error, .. } => root_error(error),
        other => other,
    }
}

/// The parser limit that was exceeded, if that caused the error.
fn exceeded_limit(error: &Error) -> Option<&BudgetBreach> {
    match root_error(error) {
        Error::Budget { breach, .. } => Some(breach),
        _ => None,
    }
}

/// Writes values as YAML, one document each.
pub fn documents<T: Serialize>(values: &[T]) -> Result<String, YamlError> {
    serde_yaml::to_string_multiple(values).map_err(|error| YamlError {
        line: None,
        message: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use ferrolb_api::crd::definition;

    use super::*;

    #[test]
    fn aliases_add_no_more_than_a_bounded_number_of_bytes() {
        let text = |bytes: usize, times: usize| {
            let anchor = format!("a: &a {}\n", "x".repeat(bytes));
            let aliases = (0..times).map(|i| format!("k{i}: *a\n"));
            anchor + &aliases.collect::<String>()
        };
        value(&text(100, 90)).unwrap();
        assert!(value(&text(900_000, 1)).is_ok());
        for (bytes, times) in [(1_000, 90), (100_000, 900)] {
            let error = value(&text(bytes, times)).unwrap_err();
            assert_eq!(error.message, TOO_MANY_ALIASES);
        }
        // Without aliases, the length of a text does not matter.
        assert!(value(&text(8_000_000, 0)).is_ok());
    }

    #[test]
    fn definitions_that_are_written_as_yaml_read_back_as_they_were() {
        let text = documents(&definition::all()).unwrap();
        let read: Vec<Value> = text
            .split("---\n")
            .filter(|d| !d.trim().is_empty())
            .map(|d| value(d).unwrap())
            .collect();
        assert_eq!(read, definition::all());
    }
}
