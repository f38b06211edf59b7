//! Generates docs/settings.md from the CRDs and the command line, and checks that the file is up to date.
#![allow(clippy::unwrap_used)]

use clap::{Arg, CommandFactory};
use ferrolb_api::crd::definition;
use serde_json::Value;

use crate::command::Cli;

const HEAD: &str = "\
# Settings

This page lists every CRD field and daemon option. [Annotations](annotations.md) lists the annotations, and
[Configure](configure.md) explains kube-proxy's settings. The tables are generated from the binary.
";

/// Escapes text for a Markdown table cell.
fn cell(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").replace('|', "\\|")
}

/// Renders a Markdown table row for each field of a CRD schema that has a description, including nested fields.
fn fields(path: &str, schema: &Value) -> String {
    let all = schema["properties"].as_object().into_iter().flatten();
    let rows = all.filter_map(|(name, field)| {
        let (path, kind) = (format!("{path}.{name}"), field["type"].as_str()?);
        let Some(meaning) = field["description"].as_str().map(cell) else {
            return Some(fields(&path, field) + &fields(&format!("{path}[]"), &field["items"]));
        };
        let default = field
            .get("default")
            .map(Value::to_string)
            .unwrap_or_default();
        Some(format!(
            "| `{path}` | {kind} | {default} | {meaning} |\n{}",
            fields(&path, field)
        ))
    });
    rows.collect()
}

fn option(arg: &Arg) -> Option<String> {
    let takes = arg
        .get_value_names()
        .filter(|_| arg.get_action().takes_values());
    let value = takes
        .map(|names| format!(" {}", names[0]))
        .unwrap_or_default();
    let variable = arg.get_env().map(|name| format!(", `${}`", name.display()));
    let defaults = arg.get_default_values().iter();
    let defaults: Vec<String> = defaults
        .map(|value| format!("`{}`", value.display()))
        .collect();
    Some(format!(
        "| `--{}{value}`{} | {} | {} |\n",
        arg.get_long().filter(|_| !arg.is_hide_set())?,
        variable.unwrap_or_default(),
        cell(&defaults.join(", ")),
        cell(&arg.get_help()?.to_string())
    ))
}

fn text() -> String {
    let mut text = HEAD.to_owned();
    for kind in definition::all()
        .iter()
        .take(2)
        .chain(definition::bgp::all().iter().take(4))
    {
        let name = kind["spec"]["names"]["kind"].as_str().unwrap();
        let schema = &kind["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        text +=
            &format!("\n## {name}\n\n| field | type | default | meaning |\n|---|---|---|---|\n");
        text += &fields("spec", &schema["properties"]["spec"]);
    }
    let program = Cli::command();
    for daemon in ["node", "controller", "control-plane"] {
        text +=
            &format!("\n## ferrolb {daemon}\n\n| option | default | meaning |\n|---|---|---|\n");
        let options = program.find_subcommand(daemon).unwrap().get_arguments();
        text.extend(options.filter_map(option));
    }
    text
}

#[test]
fn the_page_of_settings_is_what_the_program_says() {
    let (path, text) = (
        concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/settings.md"),
        text(),
    );
    assert!(
        text.contains("`spec.serviceAllocation.priority`") && text.contains("`--ui-port PORT`")
    );
    if std::env::var_os("FERROLB_WRITE").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == text,
        "docs/settings.md is out of date: run this test with FERROLB_WRITE=1"
    );
}
