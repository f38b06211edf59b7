//! Reads a KubeProxyConfiguration from its own file, in the format of kube-proxy's `--config`.

use ferrolb_api::object::Object;
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject};
use ferrolb_api::proxy_config::ProxyConfig;
use serde_json::Value;

use crate::decode::proxy_config::ANOTHER_MODE;
use crate::files::document;
use crate::yaml;

/// Where kubeadm keeps kube-proxy's configuration: the namespace, the name and the key of a ConfigMap.
pub const KUBEADM: [&str; 3] = ["kube-system", "kube-proxy", "config.conf"];

/// Whether `problem` is only the warning that `mode` is not ipvs, which is expected with the nftables datapath.
pub fn is_about_another_mode(problem: &Problem) -> bool {
    problem.field == "mode" && problem.message().contains(ANOTHER_MODE)
}

/// Parses the configuration of the kube-proxy that ferrolb replaces. Returns the settings that ferrolb adopts, and a warning for each
/// setting that it ignores. `flags` holds command-line overrides in KubeProxyConfiguration format.
pub fn inherit(
    text: &str,
    flags: Option<&Value>,
) -> Result<(ProxyConfig, Vec<Problem>), Box<Problem>> {
    let merged = flags.zip(yaml::lenient(text).ok());
    let merged = merged.map(|(flags, (mut settings, _))| {
        overlay(&mut settings, flags);
        settings.to_string()
    });
    let (mut config, mut dropped) = parse(merged.as_deref().unwrap_or(text))?;
    // `mode`, `strictARP`, the kubeconfig and the hostname override are specific to kube-proxy and its pods, so a replacement need not
    // honour them.
    dropped.retain(|problem| !["mode", "ipvs.strictARP"].contains(&problem.field.as_str()));
    config.kubeconfig = None;
    config.hostname_override = None;
    Ok((config, dropped))
}

/// Merges `flags` into `settings` recursively. Keeps the original `mode`, because other defaults depend on it.
fn overlay(settings: &mut Value, flags: &Value) {
    match (settings, flags) {
        (Value::Object(settings), Value::Object(flags)) => {
            for (name, flag) in flags.iter().filter(|(name, _)| *name != "mode") {
                overlay(settings.entry(name).or_insert(Value::Null), flag);
            }
        }
        (setting, flag) => setting.clone_from(flag),
    }
}

/// Parses a KubeProxyConfiguration in the format of kube-proxy's `--config`. The problems returned do not make it unusable.
pub fn parse(text: &str) -> Result<(ProxyConfig, Vec<Problem>), Box<Problem>> {
    parse_file("", text)
}

/// Like [`parse`], with the name of the file for messages.
pub fn parse_file(file: &str, text: &str) -> Result<(ProxyConfig, Vec<Problem>), Box<Problem>> {
    let read = document::read(file, "", text);
    let config = read
        .objects
        .into_iter()
        .filter(|found| !found.partial)
        .find_map(|found| match found.object {
            Object::ProxyConfig(config) => Some(*config),
            _ => None,
        });
    if let Some(config) = config {
        return Ok((config, read.problems));
    }
    // A file that is read once has no earlier version to fall back on.
    let problems = read.problems.into_iter();
    let refused = problems.min_by_key(|problem| problem.consequence == Consequence::Partial);
    let refused = refused.map(|problem| Problem {
        until: String::new(),
        ..problem.so(Consequence::Nothing)
    });
    Err(Box::new(refused.unwrap_or_else(|| {
        let text = "there is no KubeProxyConfiguration in it: give kube-proxy's configuration file";
        let cause = Cause::Invalid { text: text.into() };
        Problem::new(Subject::Input, cause).field("kind").at(file)
    })))
}
