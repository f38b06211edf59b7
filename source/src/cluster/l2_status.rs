//! The kinds `ServiceL2Status` and `ServiceBGPStatus` for requests. The daemons write them but do not watch them.

use kube::core::ApiResource;

/// The kind, for requests.
pub fn l2_status_kind() -> ApiResource {
    ApiResource {
        group: "metallb.io".to_owned(),
        version: "v1beta1".to_owned(),
        api_version: "metallb.io/v1beta1".to_owned(),
        kind: "ServiceL2Status".to_owned(),
        plural: "servicel2statuses".to_owned(),
    }
}

/// The API resource of `ServiceBGPStatus`.
pub fn bgp_status_kind() -> ApiResource {
    ApiResource {
        kind: "ServiceBGPStatus".to_owned(),
        plural: "servicebgpstatuses".to_owned(),
        ..l2_status_kind()
    }
}
