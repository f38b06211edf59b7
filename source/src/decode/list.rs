//! Lists of objects, as `kubectl get -o yaml` writes them.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::json::typed;
use super::kinds::intended_kind;
use super::{FieldError, text, unknown};

const FIELDS: [&str; 4] = ["apiVersion", "kind", "metadata", "items"];
/// Bounds the `kind` and `apiVersion` that are copied to each list item. A group has at most 253 characters, and a version 63.
const MAX_API_VERSION_BYTES: usize = 317;

#[derive(Deserialize)]
struct ListJson {
    items: Option<Vec<IgnoredAny>>,
}

/// The items of a `List`, each with `apiVersion` and `kind` (a typed list omits them); `None` if the value is not a list.
pub fn items(value: &mut Value) -> Option<impl Iterator<Item = Value> + use<>> {
    let short = |text: &str| text.chars().take(MAX_API_VERSION_BYTES).collect::<String>();
    let kind = short(text(value, "/kind")?.strip_suffix("List")?);
    let version = text(value, "/apiVersion").map(short);
    let items = match value.get_mut("items")? {
        Value::Array(items) => std::mem::take(items),
        Value::Null => Vec::new(),
        _ => return None,
    };
    let named = move |mut item: Value| {
        if let Some(fields) = item.as_object_mut()
            && !kind.is_empty()
        {
            fields.entry("kind").or_insert_with(|| kind.clone().into());
            if let Some(version) = &version {
                fields
                    .entry("apiVersion")
                    .or_insert_with(|| version.clone().into());
            }
        }
        item
    };
    Some(items.into_iter().map(named))
}

/// Explains why a list's items could not be extracted. Returns `None` unless the value is a `List` or a list of a supported kind.
pub(super) fn error(value: &Value, kind: &str, api_version: &str) -> Option<FieldError> {
    let of = kind.strip_suffix("List")?;
    let is_read = match of {
        "" => api_version == "v1",
        of => intended_kind(of, api_version).is_some(),
    };
    if !is_read {
        return None;
    }
    Some(match typed::<ListJson>(value) {
        Err(error) => error,
        Ok(ListJson { items: None }) => unknown::first(value, &FIELDS).unwrap_or_else(|| {
            FieldError::new("items", "is missing: write the objects of the list there")
        }),
        Ok(ListJson { items: Some(_) }) => {
            let text = "a list this deep in other lists is not read: move its items up";
            FieldError::new("items", text)
        }
    })
}
