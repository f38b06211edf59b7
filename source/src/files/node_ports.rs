//! Enforces the NodePort range for manifest files, as the API server would. Traffic to a NodePort no longer reaches the
//! host, so NodePort 22 would cut off SSH.

use std::ops::RangeInclusive;
use std::sync::Arc;

use ferrolb_api::object::Object;

use crate::decode::FieldError;

/// Kubernetes' default NodePort range (`--service-node-port-range`).
const RANGE: RangeInclusive<u16> = 30_000..=32_767;

/// Removes a Service's out-of-range NodePorts, and returns a warning for each.
pub(super) fn restrict(object: &mut Object) -> Vec<FieldError> {
    let outside = |port: &Option<u16>| port.is_some_and(|number| !RANGE.contains(&number));
    let Object::Service(service) = object else {
        return Vec::new();
    };
    if !service.ports.iter().any(|port| outside(&port.node_port)) {
        return Vec::new();
    }
    let definition = &mut Arc::make_mut(service).definition;
    let ports = Arc::make_mut(definition).ports.iter_mut().enumerate();
    let refused = ports.filter_map(|(i, port)| {
        let number = port.node_port.take_if(|number| outside(&Some(*number)))?;
        let text = format!(
            "{number} may belong to the nodes themselves, so it is not opened: use {} to {}",
            RANGE.start(),
            RANGE.end()
        );
        Some(FieldError::new(format!("spec.ports[{i}].nodePort"), text))
    });
    refused.collect()
}
