//! The API resources `ServiceL2Status` and `ServiceBGPStatus`, which the daemons write but do not watch.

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
