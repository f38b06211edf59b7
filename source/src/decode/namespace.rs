//! Decodes a Namespace.

use ferrolb_api::ObjectKey;
use ferrolb_api::view::Namespace;
use ferrolb_api::view::namespace::NAME_LABEL;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::FieldError;
use super::annotations::unknown_own;
use super::json::{ObjectJson, typed};

/// Decodes a Namespace and adds the `kubernetes.io/metadata.name` label, which a manifest file may omit. Also returns annotation warnings.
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
