//! Fields that have no effect because of the Service's type or policy. An API server refuses them.

use ferrolb_api::view::{Service, ServiceType, TrafficPolicy};

use crate::decode::FieldError;

/// A warning for each field that the Service's type or traffic policy makes ineffective.
pub(super) fn fields(service: &Service) -> impl Iterator<Item = FieldError> {
    let balances = service.service_type == ServiceType::LoadBalancer;
    let is_local = service.external_policy == TrafficPolicy::Local;
    let policy = (is_local && !service.is_externally_accessible()).then(|| {
        let text = "Local has no effect, because nothing outside the cluster reaches this Service: set spec.type, or remove this field";
        FieldError::new("spec.externalTrafficPolicy", text)
    });
    let checked = service.health_check_node_port;
    let check = checked.filter(|_| !(balances && is_local)).map(|port| {
        let text = format!(
            "{port} is not opened, because only a LoadBalancer with externalTrafficPolicy Local has health checks: make it one, or remove this field"
        );
        FieldError::new("spec.healthCheckNodePort", text)
    });
    let has_none = !service.has_node_ports();
    let ports = service.ports.iter().enumerate().filter(move |_| has_none);
    let ports = ports.filter_map(|(i, port)| {
        let text = format!(
            "{} is not opened, because the type of this Service has no node ports: set spec.type to NodePort, or remove this field",
            port.node_port?
        );
        Some(FieldError::new(format!("spec.ports[{i}].nodePort"), text))
    });
    policy.into_iter().chain(check).chain(ports)
}
