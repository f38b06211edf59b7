//! Maps `kind` and `apiVersion` to a supported kind, and reports unsupported kinds, wrong groups or versions, and typos.

use ferrolb_api::object::Kind;
use ferrolb_api::problem::shown;
use ferrolb_api::quote::quoted;

use super::FieldError;
use ferrolb_api::near::{nearest, typo_of};

/// Resolves an object's `kind` and `apiVersion`. Returns `None` for a kind that ferrolb ignores.
pub(super) fn kind(name: &str, api_version: &str) -> Result<Option<Kind>, FieldError> {
    let Some((kind, group, version)) = named(name) else {
        return absent_kind(name, api_version);
    };
    let (given_group, given_version) = api_version.rsplit_once('/').unwrap_or(("", api_version));
    if given_group != group {
        // Third-party API groups reuse the kind names below (Knative's Service, Calico's BGPPeer), so such objects are ignored. An
        // unexpected group is an error for any other kind, or if the group belongs to Kubernetes or MetalLB.
        let common = [
            "Service",
            "Node",
            "Namespace",
            "Pod",
            "ConfigMap",
            "Secret",
            "BGPPeer",
            "BGPAdvertisement",
            "BFDProfile",
            "Community",
        ]
        .contains(&name);
        if !common || is_familiar(given_group) {
            let wanted = [group, version].join("/");
            let message = format!(
                "{name} is a kind of {}, not of {}: change apiVersion",
                wanted.trim_start_matches('/'),
                quoted(api_version)
            );
            return Err(FieldError::new("apiVersion", message));
        }
        return Ok(None);
    }
    if given_version != version && (kind, given_version) != (Kind::BgpPeer, "v1beta1") {
        let wanted = if group.is_empty() {
            version.to_owned()
        } else {
            format!("{group}/{version}")
        };
        return Err(FieldError::new(
            "apiVersion",
            format!(
                "{name} is read as {wanted}, not as {}: change the version",
                quoted(api_version)
            ),
        ));
    }
    Ok(Some(kind))
}

/// Whether an API group belongs, or appears to belong, to Kubernetes or MetalLB. Third parties define no kinds there.
fn is_familiar(group: &str) -> bool {
    !group.contains('.')
        || group == "k8s.io"
        || group.ends_with(".k8s.io")
        || group.starts_with("metallb.")
}

fn names() -> Vec<&'static str> {
    KINDS
        .iter()
        .flat_map(|(_, kinds)| *kinds)
        .copied()
        .collect()
}

/// Looks up a supported kind by name, with its API group and version.
fn named(name: &str) -> Option<(Kind, &'static str, &'static str)> {
    Some(match name {
        "Service" => (Kind::Service, "", "v1"),
        "Node" => (Kind::Node, "", "v1"),
        "Namespace" => (Kind::Namespace, "", "v1"),
        "ServiceCIDR" => (Kind::ServiceCidr, "networking.k8s.io", "v1"),
        "Pod" => (Kind::Pod, "", "v1"),
        "ConfigMap" => (Kind::LegacyConfig, "", "v1"),
        "EndpointSlice" => (Kind::EndpointSlice, "discovery.k8s.io", "v1"),
        "IPAddressPool" => (Kind::IpAddressPool, "metallb.io", "v1beta1"),
        "L2Advertisement" => (Kind::L2Advertisement, "metallb.io", "v1beta1"),
        "BGPPeer" => (Kind::BgpPeer, "metallb.io", "v1beta2"),
        "BGPAdvertisement" => (Kind::BgpAdvertisement, "metallb.io", "v1beta1"),
        "BFDProfile" => (Kind::BfdProfile, "metallb.io", "v1beta1"),
        "Community" => (Kind::Community, "metallb.io", "v1beta1"),
        "Secret" => (Kind::Secret, "", "v1"),
        "KubeProxyConfiguration" => (Kind::ProxyConfig, "kubeproxy.config.k8s.io", "v1alpha1"),
        _ => return None,
    })
}

/// The kind that an object has, or is meant to have if its kind, group or version is wrong.
pub(super) fn intended_kind(name: &str, api_version: &str) -> Option<Kind> {
    match kind(name, api_version) {
        Ok(kind) => kind,
        Err(_) => named(nearest(name, &names())?).map(|(kind, ..)| kind),
    }
}

/// Every kind in the Kubernetes and MetalLB API groups that ferrolb reads, for detecting typos.
const KINDS: [(&str, &[&str]); 5] = [
    (
        "",
        &[
            "Binding",
            "ComponentStatus",
            "ConfigMap",
            "Endpoints",
            "Event",
            "LimitRange",
            "List",
            "Namespace",
            "Node",
            "PersistentVolume",
            "PersistentVolumeClaim",
            "Pod",
            "PodTemplate",
            "ReplicationController",
            "ResourceQuota",
            "Secret",
            "Service",
            "ServiceAccount",
        ],
    ),
    ("discovery.k8s.io", &["EndpointSlice"]),
    (
        "networking.k8s.io",
        &[
            "IPAddress",
            "Ingress",
            "IngressClass",
            "NetworkPolicy",
            "ServiceCIDR",
        ],
    ),
    ("kubeproxy.config.k8s.io", &["KubeProxyConfiguration"]),
    (
        "metallb.io",
        &[
            "AddressPool",
            "BFDProfile",
            "BGPAdvertisement",
            "BGPPeer",
            "BGPSessionStatus",
            "Community",
            "ConfigurationState",
            "IPAddressPool",
            "L2Advertisement",
            "MetalLB",
            "ServiceBGPStatus",
            "ServiceL2Status",
        ],
    ),
];

/// Checks a `kind` that ferrolb does not read. A kind that does not exist in its API group is an error: if the typo were ignored, a
/// previously loaded object would seem to have been deleted.
fn absent_kind(name: &str, api_version: &str) -> Result<Option<Kind>, FieldError> {
    let group = api_version.rsplit_once('/').map_or("", |(group, _)| group);
    let Some((_, kinds)) = KINDS.iter().find(|(of, _)| *of == group) else {
        absent_group(group, name)?;
        // The API group is unknown, but the kind may still be a misspelling of a supported kind.
        let meant =
            typo_of(name, &names()).filter(|near| named(near).is_some() && is_familiar(group));
        return meant.map_or(Ok(None), |near| kind(near, api_version));
    };
    let single = name.strip_suffix("List").filter(|kind| !kind.is_empty());
    if kinds.contains(&single.unwrap_or(name)) || kinds.contains(&name) {
        return Ok(None);
    }
    let what = match nearest(name, kinds) {
        Some(near) => format!("did you mean {near}?"),
        None => "correct it".to_owned(),
    };
    let (name, version) = (quoted(name), shown(api_version));
    let message = format!("{name} is not a kind of {version}: {what}");
    Err(FieldError::new("kind", message))
}

/// Checks an unsupported API group. Fails if the group is a typo of a known group that has this kind or a similarly named one.
fn absent_group(group: &str, name: &str) -> Result<Option<Kind>, FieldError> {
    let known: Vec<&str> = KINDS.iter().map(|(of, _)| *of).collect();
    let meant = typo_of(group, &known).filter(|near| *near != group);
    let meant = KINDS.iter().find(|(of, _)| Some(*of) == meant);
    match meant {
        Some((of, kinds)) if nearest(name, kinds).is_some() => {
            let message = format!("{} is not a group: did you mean {of}?", quoted(group));
            Err(FieldError::new("apiVersion", message))
        }
        _ => Ok(None),
    }
}

/// A warning for ignored kinds that a user may expect to work: Endpoints and AddressPool.
pub(super) fn ignored_note(kind: &str, api_version: &str) -> Option<FieldError> {
    let message = match (kind, api_version.split('/').next()) {
        ("Endpoints", Some("v1")) => {
            "Endpoints are not read: write a discovery.k8s.io/v1 EndpointSlice"
        }
        ("AddressPool", Some("metallb.io")) => {
            "AddressPool is not read: write a metallb.io/v1beta1 IPAddressPool and an L2Advertisement"
        }
        _ => return None,
    };
    Some(FieldError::new("kind", message))
}
