//! The Namespace.

use ferrolb_api::ObjectKey;
use ferrolb_api::view::Namespace;
use ferrolb_api::view::namespace::NAME_LABEL;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::FieldError;
use super::annotations::unknown_own;
use super::json::{ObjectJson, typed};

/// Decodes a Namespace. An API server adds the label with the name; a file need not have it. The notes are about annotations.
pub(super) fn decode(
    value: &Value,
    key: ObjectKey,
) -> Result<(Namespace, Vec<FieldError>), FieldError> {
    let raw: ObjectJson<IgnoredAny, IgnoredAny> = typed(value)?;
    let mut metadata = raw.metadata.unwrap_or_default();
    let labels = metadata.labels();
    let own = labels.iter().filter(|(label, _)| *label != NAME_LABEL);
    let own = own.map(|(label, value)| (label.to_owned(), value.to_owned()));
    let name = (NAME_LABEL.to_owned(), key.name().to_owned());
    let namespace = Namespace {
        labels: own.chain([name]).collect(),
        name: key.name().to_owned(),
    };
    let notes = unknown_own(&metadata.annotations(), &[]).collect();
    Ok((namespace, notes))
}
