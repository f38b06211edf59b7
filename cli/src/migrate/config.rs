//! `ferrolb migrate config`: converts MetalLB's legacy ConfigMap, and kube-vip and Cilium pools, to MetalLB custom resources.

mod foreign;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use ferrolb_api::change::Change;
use ferrolb_api::crd::IpAddressPool;
use ferrolb_api::crd::bgp::BgpObject;
use ferrolb_api::legacy::LegacyConfig;
use ferrolb_api::object::Object;
use ferrolb_api::quote::quoted;
use ferrolb_source::{decode, files::once::read_each, yaml};
use serde_json::{Value, json};

use super::peering;
use crate::error::{Error, print};

pub(super) const EXAMPLES: &str = "\
Examples:
  kubectl -n metallb-system get configmap config -o yaml > old.yaml
  ferrolb migrate config old.yaml > new.yaml
  kubectl apply -f new.yaml
  kubectl -n metallb-system delete configmap config

  kubectl -n kube-system get configmap kubevip -o yaml > old.yaml
  kubectl get ciliumloadbalancerippools -o yaml > old.yaml

Services keep their IPs, and BGP sessions stay up. The output contains the BGP
peers' passwords.

Exit codes: 0 done, 1 PATH has no such configuration or a pool was skipped,
2 invalid arguments.";

#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// File or directory with the ConfigMap or the pools, or - for standard input
    #[arg(value_name = "PATH")]
    path: PathBuf,
}

/// Converts the input and prints the resulting custom resources as YAML.
pub(crate) fn config(args: &ConfigArgs) -> Result<(), Error> {
    let path = args.path.display();
    let (mut values, mut notes) = (Vec::new(), Vec::new());
    let batch = read_each(std::slice::from_ref(&args.path), |origin, value| {
        notes.extend(decode::notes(&value).map(|note| note.at(origin)));
        values.push(value);
    });
    let batch = batch.map_err(Error::failed)?;
    notes.retain(|note| !note.message().ends_with("with `ferrolb migrate config`"));
    for problem in batch.problems.iter().flatten().chain(&notes) {
        crate::log::print_error(problem.to_string());
    }
    let configs = batch.changes.iter().filter_map(|change| match change {
        Change::Upsert(Object::LegacyConfig(config)) => Some(config),
        _ => None,
    });
    let (mut text, mut left_out) = (String::new(), 0);
    for config in configs {
        left_out += config.broken.len() + usize::from(config.is_peering_broken);
        text += &objects(config)?;
    }
    let (converted, errors) = foreign::convert(&values);
    left_out += errors.len();
    errors.into_iter().for_each(crate::log::print_error);
    if !converted.is_empty() {
        text += foreign::HEAD;
        text += &yaml::documents(&converted).map_err(Error::failed)?;
    }
    print(text.as_bytes())?;
    match (text.is_empty(), left_out) {
        (true, 0) => Err(Error::Failed(format!(
            "{path} holds no ConfigMap metallb-system/config with address-pools, no ConfigMap kubevip with pools, and no CiliumLoadBalancerIPPool"
        ))),
        (_, 0) => Ok(()),
        (_, n) => Err(Error::Failed(format!(
            "{n} of the pools or peers have errors, and the unreadable parts were skipped: correct the errors, or add the objects \
             manually"
        ))),
    }
}

/// Renders the legacy ConfigMap's pools, advertisements and BGP peers as custom resources in YAML.
fn objects(config: &LegacyConfig) -> Result<String, Error> {
    let (mut names, mut notes, mut all) = (BTreeSet::new(), String::new(), Vec::new());
    let mut layer2 = BTreeSet::new();
    for pool in &config.pools {
        let old = pool.key.name();
        let name = unique_name(&valid_name(old), &names);
        if name != old {
            notes += &format!(
                "# Pool {} is called {name} now: change the annotation metallb.io/address-pool of Services that request it.\n",
                quoted(old)
            );
        }
        all.push(object("IPAddressPool", &name, config, spec(pool)));
        let routes = Vec::from_iter(config.routes.iter().filter(|route| route.selects(pool)));
        for (route, number) in routes.iter().zip(1..) {
            all.push(object(
                "BGPAdvertisement",
                &format!("{name}-{number}"),
                config,
                peering::advertisement(route, &name),
            ));
        }
        if routes.is_empty() {
            layer2.insert(name.clone());
        }
        names.insert(name);
    }
    if !layer2.is_empty() {
        all.push(object(
            "L2Advertisement",
            "layer2",
            config,
            json!({"ipAddressPools": layer2}),
        ));
    }
    all.extend(config.peering.iter().filter_map(|one| match one {
        BgpObject::Peer(peer) => Some(object(
            "BGPPeer",
            peer.key.name(),
            config,
            peering::peer(peer, peer.bfd_profile.as_deref().map(valid_name)),
        )),
        BgpObject::Profile(key, profile) => Some(object(
            "BFDProfile",
            &valid_name(key.name()),
            config,
            peering::profile(profile),
        )),
        _ => None,
    }));
    if all.is_empty() {
        return Ok(String::new());
    }
    let text = yaml::documents(&all).map_err(Error::failed)?;
    Ok(notes + &text)
}

fn object(kind: &str, name: &str, config: &LegacyConfig, spec: Value) -> Value {
    json!({
        "apiVersion": if kind == "BGPPeer" { "metallb.io/v1beta2" } else { "metallb.io/v1beta1" },
        "kind": kind,
        "metadata": {"name": name, "namespace": config.key.namespace()},
        "spec": spec,
    })
}

/// The spec of an IPAddressPool, without fields that have their default value.
fn spec(pool: &IpAddressPool) -> Value {
    let ranges: Vec<String> = pool.ranges.iter().map(ToString::to_string).collect();
    let mut spec = json!({"addresses": ranges});
    if !pool.auto_assign {
        spec["autoAssign"] = false.into();
    }
    if pool.avoid_buggy_ips {
        spec["avoidBuggyIPs"] = true.into();
    }
    spec
}

/// Converts `name` to the closest valid object name (RFC 1123 labels).
fn valid_name(name: &str) -> String {
    let allowed = |c: char| match c.to_ascii_lowercase() {
        c if c.is_ascii_alphanumeric() || c == '.' => c,
        _ => '-',
    };
    let name: String = name.chars().map(allowed).take(240).collect();
    let name = name.trim_matches(|c: char| !c.is_ascii_alphanumeric());
    if name.is_empty() {
        "pool".to_owned()
    } else {
        name.to_owned()
    }
}

/// Returns `name`, with a numeric suffix if the name is already in `used`.
fn unique_name(name: &str, used: &BTreeSet<String>) -> String {
    let mut candidates = (2..).map(|n| format!("{name}-{n}"));
    if used.contains(name) {
        candidates.find(|n| !used.contains(n)).unwrap_or_default()
    } else {
        name.to_owned()
    }
}
