//! Decodes a ServiceCIDR.

use ferrolb_api::ObjectKey;
use ferrolb_api::view::ServiceCidr;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::json::{ObjectJson, net, typed};
use super::{FieldError, Parts};

#[derive(Default, Deserialize)]
struct Spec {
    cidrs: Option<Vec<String>>,
}

/// Decodes a ServiceCIDR. Skips invalid CIDRs, and also returns the first such error.
pub(super) fn decode(value: &Value, key: ObjectKey) -> Result<Parts<ServiceCidr>, FieldError> {
    let raw: ObjectJson<Spec, IgnoredAny> = typed(value)?;
    let texts = raw.spec.unwrap_or_default().cidrs.unwrap_or_default();
    let (mut cidrs, mut errors) = (Vec::new(), Vec::new());
    for (i, text) in texts.iter().enumerate() {
        match net(format!("spec.cidrs[{i}]"), text) {
            Ok(cidr) => cidrs.push(cidr),
            Err(error) => errors.push(error),
        }
    }
    let name = key.name().to_owned();
    let error = errors.into_iter().next();
    Ok((ServiceCidr { name, cidrs }, error, Vec::new()))
}
