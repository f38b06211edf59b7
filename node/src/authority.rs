//! Abstracts over the origin of IP assignments: the members among themselves (`standalone`) or a cluster's API ([`super::observed`]). Both
//! look the same to the speaker and the proxy.

use std::collections::BTreeSet;
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::delta::Delta;
use ferrolb_api::problem::Problem;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::Service;
use ferrolb_speaker::snapshot::{Address, Reserved};
use smol_str::SmolStr;

use crate::agreement::machine::View;
use crate::agreement::table::Name;
use crate::membership::Members;
use crate::report::model::PoolUsage;
use crate::store::StoreError;

/// The output of the IP assignment `Authority`: object changes for the speaker and the proxy, and messages for other members.
#[derive(Debug, Default)]
pub struct Effects {
    /// Object changes for the speaker, delivered immediately, because members must find each other before they can agree on IP assignments.
    pub speaker: Vec<Change>,
    /// Object changes for the proxy. `None` until an assignment table is in effect; the first list is complete, and may be empty.
    pub proxy: Option<Vec<Change>>,
    /// Encoded agreement messages, each with its destination member.
    pub send: Vec<(Name, Vec<u8>)>,
}

/// A Service with its assigned IPs and the allocation result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Allocation {
    /// The Service with its assigned IPs.
    pub service: Arc<Service>,
    /// The pool that the Service's VIPs come from.
    pub pool: Option<SmolStr>,
    /// Why the Service has its IPs, or has none.
    pub reason: Reason,
    /// A human-readable explanation of `reason`.
    pub message: String,
}

#[doc(hidden)]
pub use crate::compat::Standing;

/// Turns a source's objects into changes for the speaker and the proxy, with each Service's assigned IPs filled in.
pub trait Authority {
    /// Applies a batch of object changes from the API server or the manifest directory.
    fn source(&mut self, batch: Batch, now: Instant) -> Effects;

    /// Records the member list, which takes effect with the next batch of object changes.
    fn members(&mut self, _members: &Members) {}

    /// Applies the speaker's VIP status changes.
    fn addresses(&mut self, _changes: &Delta<IpAddr, Arc<Address>>, _now: Instant) -> Effects {
        Effects::default()
    }

    /// Records the LAN IPs that no Service may use, according to this node's interfaces and routes.
    fn reserved(&mut self, _reserved: &Arc<Reserved>, _now: Instant) -> Effects {
        Effects::default()
    }

    /// Applies a change in this node's view of the live members.
    fn view(&mut self, view: View, now: Instant) -> Effects;

    /// Handles an agreement message from another member.
    fn received(&mut self, from: Name, bytes: Vec<u8>, now: Instant) -> Effects;

    /// Waits for the current disk write to finish, or forever if there is none. Cancel-safe.
    fn disk(&mut self) -> impl Future<Output = Result<(), StoreError>> + Send {
        std::future::pending()
    }

    /// Handles the result of the disk write that `disk` waited for.
    fn wrote(&mut self, _end: Result<(), StoreError>, _now: Instant) -> Effects {
        Effects::default()
    }

    /// Whether a request to other members is unanswered. The main loop ticks faster meanwhile, to retransmit the request in time.
    #[doc(hidden)]
    fn is_waiting(&self) -> bool {
        false
    }

    /// Handles expired timers.
    fn tick(&mut self, now: Instant) -> Effects;

    /// The UID of this node's Node object. `None` if the UID is unknown, as without an API server.
    fn node_uid(&self) -> Option<&str> {
        None
    }

    /// A Service with its assigned IPs and the allocation result; `None` if there is no such Service. Call [`Authority::touched`] first,
    /// because the IP allocator's initial run is deferred until that call.
    fn allocation(&self, service: &ObjectKey) -> Option<Allocation>;

    /// The name of [`Authority::allocation`] in earlier versions.
    #[doc(hidden)]
    fn standing(&self, service: &ObjectKey) -> Option<Allocation> {
        self.allocation(service)
    }

    /// The Services whose allocation may have changed since the last call, including those that are gone.
    fn touched(&mut self) -> BTreeSet<ObjectKey>;

    /// The current problems with input objects, pools and Service requests.
    fn problems(&self) -> Vec<Problem>;

    /// The kind of object that defines the active pools, if there are any.
    fn pool_kind(&self) -> Option<ferrolb_api::object::Kind> {
        None
    }

    /// The usage of each pool. Call [`Authority::touched`] first.
    fn pools(&self) -> Vec<PoolUsage> {
        Vec::new()
    }
}
