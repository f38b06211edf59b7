//! When two Services may share an address: MetalLB's `allow-shared-ip`. Unlike in MetalLB, their traffic policies may differ: the
//! speaker prefers the node that serves most of the Services on an address.

use std::collections::BTreeSet;

use ferrolb_api::hash::fnv1a;
use ferrolb_api::reason::Reason;
use ferrolb_api::sharing::Sharing;
use ferrolb_api::view::{Protocol, Service};

/// What determines whether a Service may share an address with another.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Terms {
    /// `allow-shared-ip`, if not empty.
    pub key: Option<String>,
    /// Ports on the address.
    pub ports: BTreeSet<(Protocol, u16)>,
}

impl Terms {
    /// The terms of a Service.
    pub fn of(service: &Service) -> Self {
        Self {
            key: service
                .annotations()
                .sharing_key
                .clone()
                .filter(|k| !Sharing::parse(Some(k)).key.is_empty()),
            ports: service.ports.iter().map(|p| (p.protocol, p.port)).collect(),
        }
    }

    /// The sharing key as it is written in the annotation.
    pub(crate) fn name(&self) -> Option<&str> {
        Some(Sharing::parse(Some(self.key.as_ref()?)).key)
    }

    /// Why these two may not share an address; `None` if they may.
    pub fn clash(&self, other: &Self) -> Option<Reason> {
        let [ours, theirs] = [self, other].map(|terms| Sharing::parse(terms.key.as_deref()));
        if !(ours.admits(&theirs) && theirs.admits(&ours)) {
            Some(Reason::AddressInUse)
        } else if !self.ports.is_disjoint(&other.ports) {
            Some(Reason::PortClash)
        } else {
            None
        }
    }

    /// A number that changes when the terms do; never 0. It is FNV-1a because it is stored on disk, so it must never depend on
    /// the version of a library.
    pub fn fingerprint(&self) -> u64 {
        let mut bytes = self.key.clone().unwrap_or_default().into_bytes();
        // An end mark that occurs in no text.
        bytes.push(0xff);
        for (protocol, port) in &self.ports {
            bytes.push(protocol.number());
            bytes.extend(port.to_be_bytes());
        }
        fnv1a(bytes).max(1)
    }
}
