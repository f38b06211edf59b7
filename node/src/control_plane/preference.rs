//! The API server health reports that members exchange, and the synthetic objects that make the speaker place the control-plane VIP. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::crd::advertisement::PreferredNodes;
use ferrolb_api::crd::{AddressRange, IpAddressPool, L2Advertisement, LabelSelector};
use ferrolb_api::object::Object;
use ferrolb_api::view::{IngressAddress, Service, ServiceDefinition, ServiceType};

use crate::report::model::ApiServerState;

/// The first octet of a [`Report`]. A later version may append octets.
const REPORT_VERSION: u8 = 1;
/// The API server states, indexed by their encoding in a [`Report`].
pub(super) const STATES: [ApiServerState; 4] = [
    ApiServerState::Down,
    ApiServerState::Unready,
    ApiServerState::Listening,
    ApiServerState::Ready,
];

/// A member's report on its own fitness to hold the control-plane VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Report {
    /// The latest probe result for the member's API server.
    pub(super) state: ApiServerState,
    /// The API server state by which the member is ranked: the latest for the VIP's holder, and the worst recent one for others.
    pub(super) rank: ApiServerState,
    pub(super) is_drained: bool,
}

/// The latest API server health report of each member.
pub(super) type Reports = BTreeMap<String, Report>;

impl Report {
    pub(super) fn encode(self) -> Vec<u8> {
        vec![
            REPORT_VERSION,
            self.state as u8,
            self.rank as u8,
            self.is_drained.into(),
        ]
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let [REPORT_VERSION, state, rank, drained, ..] = *bytes else {
            return None;
        };
        let of = |number| STATES.get(usize::from(number)).copied();
        Some(Self {
            state: of(state)?,
            rank: of(rank)?,
            is_drained: drained != 0,
        })
    }

    /// The member's weight as a candidate for the VIP. A drain only breaks ties, so it never moves the VIP to a worse API server.
    pub(super) fn weight(self) -> u8 {
        1 + 2 * self.rank as u8 + u8::from(!self.is_drained)
    }
}

fn key() -> ObjectKey {
    ObjectKey::new("default", "kubernetes")
}

/// A synthetic pool, L2Advertisement and Service for the VIP, because the speaker only announces the IPs of Services.
pub(super) fn objects(address: IpAddr) -> Vec<Change> {
    let pool = IpAddressPool {
        key: key(),
        ranges: vec![AddressRange {
            first: address,
            last: address,
        }],
        ..IpAddressPool::default()
    };
    let definition = ServiceDefinition {
        key: key(),
        service_type: ServiceType::LoadBalancer,
        ..ServiceDefinition::default()
    };
    let service = Service {
        ingress: vec![IngressAddress {
            ip: address,
            vip: true,
        }],
        ..definition.into()
    };
    vec![
        Change::Upsert(Object::IpAddressPool(pool.into())),
        advertisement(&Reports::new()),
        Change::Upsert(Object::Service(service.into())),
    ]
}

/// An L2Advertisement that prefers the members with the best API servers.
pub(super) fn advertisement(reports: &Reports) -> Change {
    let preferred = reports.iter().map(|(member, report)| PreferredNodes {
        weight: report.weight(),
        preference: LabelSelector {
            match_labels: [("kubernetes.io/hostname".to_owned(), member.clone())].into(),
            ..LabelSelector::default()
        },
    });
    let advertisement = L2Advertisement {
        key: key(),
        preferred_nodes: preferred.collect(),
        ..L2Advertisement::default()
    };
    Change::Upsert(Object::L2Advertisement(advertisement.into()))
}
