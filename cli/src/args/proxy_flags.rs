//! kube-proxy's own flags for the fields of a KubeProxyConfiguration, so that its command line works unmodified (kubernetes,
//! `cmd/kube-proxy/app/options.go`). The flags become a KubeProxyConfiguration, whose parser applies each field or reports it as
//! unsupported.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use self::ValueFormat::{Bool, Gates, List, Number, Text};

/// The `--help` heading for kube-proxy's flags.
const HEADING: &str = "kube-proxy flags (alternative to --config)";

/// How the value of a flag is written.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ValueFormat {
    Text,
    Number,
    /// A boolean in Go's notation. A flag without a value is true.
    Bool,
    /// A comma-separated list.
    List,
    /// Feature gates: `Name=true,Other=false`.
    Gates,
}

/// One of kube-proxy's flags.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Flag {
    name: String,
    short: Option<char>,
    /// The path of the KubeProxyConfiguration field that the flag sets.
    field: String,
    format: ValueFormat,
    /// The placeholder for the value in `--help`.
    value: Option<String>,
    /// The kube-proxy flag's description in `--help`. `None` hides the flag.
    help: Option<String>,
}

/// The content of `proxy_flags.yaml`.
#[derive(Default, Deserialize)]
struct Table {
    flags: Vec<Flag>,
    /// The flags that make kube-proxy do one task and exit, each with ferrolb's alternative.
    refused: BTreeMap<String, String>,
}

/// kube-proxy's flags, from the embedded `proxy_flags.yaml`. The flag tests fail if that file does not parse.
static TABLE: LazyLock<Table> =
    LazyLock::new(|| serde_yaml::from_str(include_str!("proxy_flags.yaml")).unwrap_or_default());

/// The name, config field and value of each kube-proxy flag that was given. A file in `--config` replaces them.
#[derive(Debug, Clone)]
pub(crate) struct ProxyFlags(Vec<(&'static str, &'static str, Value)>);

impl ProxyFlags {
    /// The given flags that a `--config` file overrides. As in kube-proxy, logging flags still apply.
    pub(crate) fn replaced(&self) -> Vec<String> {
        let flags = self.0.iter();
        let flags = flags.filter(|(_, field, _)| !field.starts_with("logging."));
        flags.map(|(name, ..)| format!("--{name}")).collect()
    }

    /// The equivalent KubeProxyConfiguration; `None` if no flag is set.
    pub(crate) fn configuration(&self) -> Option<Value> {
        if self.0.is_empty() {
            return None;
        }
        let mut all = json!({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "mode": "ipvs",
        });
        for (_, field, value) in &self.0 {
            // Indexing creates any missing JSON objects.
            *field
                .split('.')
                .fold(&mut all, |part, name| &mut part[name]) = value.clone();
        }
        Some(all)
    }
}

impl Args for ProxyFlags {
    fn augment_args(command: Command) -> Command {
        let refused = TABLE.refused.iter().map(|(name, instead)| {
            let arg = Arg::new(name.as_str()).long(name.as_str()).hide(true);
            let arg = arg.num_args(0..=1).default_missing_value("true");
            arg.value_parser(|_: &str| Err::<Value, _>(instead.as_str()))
        });
        command.args(TABLE.flags.iter().map(argument)).args(refused)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ProxyFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = TABLE.flags.iter().filter_map(|Flag { name, field, .. }| {
            let values = matches.get_many::<Value>(name)?.cloned();
            Some((
                name.as_str(),
                field.as_str(),
                values.reduce(merge_repeated)?,
            ))
        });
        Ok(Self(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn argument(flag: &'static Flag) -> Arg {
    let arg = Arg::new(flag.name.as_str())
        .long(flag.name.as_str())
        .short(flag.short)
        .value_name(flag.value.as_deref())
        .action(ArgAction::Append)
        .allow_negative_numbers(flag.format == Number)
        .value_parser(|text: &str| value(flag.format, text));
    let arg = match &flag.help {
        Some(help) => arg.help(help).help_heading(HEADING),
        None => arg.hide(true),
    };
    match flag.format {
        Bool => arg
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true"),
        _ => arg,
    }
}

/// Merges a repeated flag as Go does: lists are appended, and otherwise the last value wins.
fn merge_repeated(first: Value, second: Value) -> Value {
    match (first, second) {
        (Value::Array(first), Value::Array(second)) => [first, second].concat().into(),
        (_, second) => second,
    }
}

fn value(form: ValueFormat, text: &str) -> Result<Value, String> {
    match form {
        Text => Ok(text.into()),
        Number => text
            .parse()
            .map(Value::Number)
            .map_err(|_| "expected a number".to_owned()),
        Bool => match text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true.into()),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false.into()),
            _ => Err("expected true or false".to_owned()),
        },
        List => Ok(text.split(',').filter(|t| !t.is_empty()).collect()),
        Gates => {
            let gates = text.split(',').filter(|text| !text.is_empty());
            let gates: Result<Map<String, Value>, String> = gates.map(gate).collect();
            gates.map(Value::Object)
        }
    }
}

fn gate(text: &str) -> Result<(String, Value), String> {
    let (name, on) = text
        .split_once('=')
        .ok_or("expected NAME=true or NAME=false, separated by commas")?;
    Ok((name.trim().to_owned(), value(Bool, on.trim())?))
}
