//! The public status API of earlier releases, implemented with the internal status model.

pub mod service;
#[cfg(test)]
mod tests;
pub mod view;

use crate::report::model;

/// The status of Services whose definitions are invalid.
pub mod unread {
    use ferrolb_api::ObjectKey;
    use ferrolb_api::problem::Problem;

    use super::view::ServiceStatus;

    /// The status of each unreadable Service. `is_known`: an earlier version of the Service is in force.
    pub fn unread(
        problems: &[Problem],
        is_known: impl Fn(&ObjectKey) -> bool,
    ) -> impl Iterator<Item = ServiceStatus> {
        crate::report::unreadable::unread(problems, is_known).map(Into::into)
    }
}

pub(crate) mod problems {
    use ferrolb_api::problem::Problem;

    use crate::publish::lease_report::attribute;

    /// The readable problems in the annotation `ferrolb.io/problems` of a node's Lease.
    pub fn parse(node: &str, text: &str) -> Vec<Problem> {
        let all = crate::publish::problems::decode(text).into_iter();
        Vec::from_iter(all.flat_map(|problem| attribute([(Some(node), problem)])))
    }
}

pub(crate) mod observations {
    use ferrolb_api::problem::Problem;

    use crate::publish::lease_report::attribute;

    /// The readable problems in the annotation `ferrolb.io/observations` of a node's Lease.
    pub fn parse(node: &str, text: &str) -> Vec<Problem> {
        let all = crate::publish::observations::decode(text).into_iter();
        Vec::from_iter(all.flat_map(|problem| attribute([(Some(node), problem)])))
    }
}

impl From<model::AddressStatus> for view::AddressStatus {
    fn from(value: model::AddressStatus) -> Self {
        Self {
            ip: value.ip,
            node: value.node,
            interfaces: value.interfaces,
            reason: value.reason,
            barred: value.barred,
            bgp: value.bgp,
        }
    }
}

impl From<view::AddressStatus> for model::AddressStatus {
    fn from(value: view::AddressStatus) -> Self {
        Self {
            ip: value.ip,
            node: value.node,
            interfaces: value.interfaces,
            reason: value.reason,
            barred: value.barred,
            bgp: value.bgp,
        }
    }
}

impl From<model::EndpointCount> for view::EndpointCount {
    fn from(value: model::EndpointCount) -> Self {
        Self {
            used: value.used,
            local: value.local,
            total: value.total,
            ready: value.ready,
            missing_port: value.missing_port,
        }
    }
}

impl From<view::EndpointCount> for model::EndpointCount {
    fn from(value: view::EndpointCount) -> Self {
        Self {
            used: value.used,
            local: value.local,
            total: value.total,
            ready: value.ready,
            missing_port: value.missing_port,
        }
    }
}

impl From<model::ExternalIpStatus> for view::ExternalIpStatus {
    fn from(value: model::ExternalIpStatus) -> Self {
        Self {
            ip: value.ip,
            node: value.node,
            interfaces: value.interfaces,
            answered: value.answered,
            message: value.message,
        }
    }
}

impl From<model::ServiceStatus> for view::ServiceStatus {
    fn from(value: model::ServiceStatus) -> Self {
        Self {
            key: value.key,
            service_type: value.service_type,
            cluster_ips: value.cluster_ips,
            ports: value.ports,
            source_ranges: value.source_ranges,
            direct: value.direct,
            left_out: value.left_out,
            pool: value.pool,
            reason: value.reason,
            message: value.message,
            addresses: value.addresses.into_iter().map(Into::into).collect(),
            external_ips: value.external_ips.into_iter().map(Into::into).collect(),
            endpoints: value.endpoints.into(),
            state: match value.state {
                model::ServiceState::Serving => view::ServiceState::Serving,
                model::ServiceState::Pending => view::ServiceState::Pending,
                model::ServiceState::Refused => view::ServiceState::Refused,
                model::ServiceState::Ignored => view::ServiceState::Ignored,
            },
        }
    }
}
