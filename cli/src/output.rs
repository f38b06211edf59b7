//! Machine-readable output formats.

use clap::ValueEnum;
use ferrolb_api::quote::harmless;
use serde::Serialize;
use serde_json::Value;

use crate::error::Error;

/// How a command prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text that fits 80 columns
    Table,
    /// Text with additional columns
    Wide,
    /// One JSON object
    Json,
    /// One YAML document
    Yaml,
}

/// The version of the JSON and YAML schema. Raise it for a change that breaks consumers.
const SCHEMA_VERSION: u32 = 1;

/// Encodes the value as JSON or YAML, with `schemaVersion`. `None` for table formats.
pub(crate) fn encode(value: &impl Serialize, output: Output) -> Result<Option<String>, Error> {
    if matches!(output, Output::Table | Output::Wide) {
        return Ok(None);
    }
    let mut value = serde_json::to_value(value).map_err(Error::failed)?;
    sanitise_strings(&mut value);
    if let Some(fields) = value.as_object_mut() {
        fields.insert("schemaVersion".to_owned(), SCHEMA_VERSION.into());
    }
    let text = match output {
        Output::Yaml => serde_yaml::to_string(&value).map_err(Error::failed)?,
        _ => serde_json::to_string_pretty(&value).map_err(Error::failed)? + "\n",
    };
    Ok(Some(text))
}

/// Sanitises strings for the terminal, because neither JSON nor YAML escapes bidirectional control characters.
fn sanitise_strings(value: &mut Value) {
    match value {
        Value::String(text) if !text.is_ascii() => *text = harmless(text).into_owned(),
        Value::Array(items) => items.iter_mut().for_each(sanitise_strings),
        Value::Object(fields) => fields.values_mut().for_each(sanitise_strings),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[test]
    fn no_name_in_json_or_yaml_can_change_the_terminal() {
        let value = serde_json::json!({"pools": ["a\u{202e}b", "\u{9b}2J", "\u{1b}[2J", "büro"]});
        for output in [Output::Json, Output::Yaml] {
            let text = encode(&value, output).unwrap().unwrap();
            assert!(!text.contains(['\u{202e}', '\u{9b}', '\u{1b}']), "{text:?}");
            assert!(text.contains("büro"), "{text:?}");
        }
    }
}
