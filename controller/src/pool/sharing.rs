//! When two Services may share an address: MetalLB's `allow-shared-ip`. Unlike in MetalLB, their traffic policies may differ: the
//! speaker prefers the node that serves most of the Services on an address.

use std::collections::BTreeSet;

use ferrolb_api::hash::fnv1a;
use ferrolb_api::reason::Reason;
use ferrolb_api::sharing::Sharing;
use ferrolb_api::view::{Protocol, Service};

/// A Service's sharing terms: the key and ports that determine whether it may share a VIP.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Terms {
    /// The Service's sharing key (`metallb.io/allow-shared-ip`), if not empty.
    pub key: Option<String>,
    /// The ports that the Service occupies on the VIP.
    pub ports: BTreeSet<(Protocol, u16)>,
}

impl Terms {
    /// Reads the sharing key and ports of a Service.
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

    /// Why Services with these sharing keys and ports may not share a VIP, or `None` if they may.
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

    /// A nonzero hash of the sharing key and ports. Uses FNV-1a, because the hash is stored on disk and must not depend on a library
    /// version.
    pub fn fingerprint(&self) -> u64 {
        let mut bytes = self.key.clone().unwrap_or_default().into_bytes();
        // End the sharing key with a byte that never occurs in UTF-8, so that the hash cannot confuse the key with the ports.
        bytes.push(0xff);
        for (protocol, port) in &self.ports {
            bytes.push(protocol.number());
            bytes.extend(port.to_be_bytes());
        }
        fnv1a(bytes).max(1)
    }
}
