//! The kinds `ServiceL2Status` and `ServiceBGPStatus` for requests. The daemons write them but do not watch them.

use kube::core::ApiResource;

use super::watch::{METALLB, api_resource};

/// The API resource of `ServiceL2Status`.
pub fn l2_status_kind() -> ApiResource {
    api_resource(METALLB, "ServiceL2Status")
}

/// The API resource of `ServiceBGPStatus`.
pub fn bgp_status_kind() -> ApiResource {
    api_resource(METALLB, "ServiceBGPStatus")
}
