//! The CustomResourceDefinitions, for clusters without a MetalLB installation.
//!
//! Names, versions and columns match MetalLB's, so its objects apply unmodified and both projects can read them. Each `spec` schema is
//! complete: the API server reports unknown fields, and `kubectl apply` rejects them. Unknown `status` fields are preserved.
//!
//! The validation rules use the CEL of Kubernetes 1.25, which has no IP functions, so the controller validates IPv6 ranges. Lists with
//! a rule have `maxItems`, because the API server accepts a rule only if it can bound the rule's cost.

use serde_json::Value;

/// The YAML of all CRDs. This file is authoritative; the Helm charts contain copies.
const YAML: &str = include_str!("../../../deploy/kustomize/crds/crds.yaml");

/// The maximum number of ranges per pool: enough for a pool of single IPs, but low enough to bound abuse.
pub const MAX_POOL_RANGES: usize = 4096;

/// The CRDs that do not concern BGP. The [`bgp`] module has the BGP CRDs.
pub fn all() -> [Value; 4] {
    of_kinds([
        "IPAddressPool",
        "L2Advertisement",
        "ServiceL2Status",
        "ConfigurationState",
    ])
}

/// The CRDs for BGP. They have all of MetalLB's fields, so that its objects apply; an agent reports each field that it does not support.
pub mod bgp {
    use serde_json::Value;

    /// The CRDs for BGP.
    pub fn all() -> [Value; 5] {
        super::of_kinds([
            "BGPPeer",
            "BGPAdvertisement",
            "BFDProfile",
            "Community",
            "ServiceBGPStatus",
        ])
    }
}

/// The CRDs of `kinds`. A unit test ensures that the embedded file parses and contains each kind.
fn of_kinds<const N: usize>(kinds: [&str; N]) -> [Value; N] {
    let crds: Vec<Value> = serde_yaml::from_str_multiple(YAML).unwrap_or_default();
    kinds.map(|kind| {
        let crd = crds.iter().find(|crd| crd["spec"]["names"]["kind"] == kind);
        crd.cloned().unwrap_or_default()
    })
}

#[doc(hidden)]
pub use crate::compat::MOST_RANGES;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[test]
    fn the_functions_return_every_crd_of_the_embedded_file() {
        let crds: Vec<Value> = serde_yaml::from_str_multiple(YAML).unwrap();
        assert_eq!(crds, [&all()[..], &bgp::all()].concat());
    }

    #[test]
    fn the_schema_limits_a_pool_to_as_many_ranges_as_the_decoder() {
        let [pool, ..] = all();
        let schema = &pool["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let addresses = &schema["properties"]["spec"]["properties"]["addresses"];
        assert_eq!(addresses["maxItems"], MAX_POOL_RANGES);
    }

    #[test]
    fn the_kinds_are_those_that_are_watched_and_those_that_are_written() {
        let names = all().map(|d| d["metadata"]["name"].clone());
        assert_eq!(
            names,
            [
                "ipaddresspools.metallb.io",
                "l2advertisements.metallb.io",
                "servicel2statuses.metallb.io",
                "configurationstates.metallb.io"
            ]
        );
        for definition in all() {
            let version = &definition["spec"]["versions"][0];
            assert_eq!(version["name"], "v1beta1");
            assert!(version["subresources"]["status"].is_object());
        }
    }
}
