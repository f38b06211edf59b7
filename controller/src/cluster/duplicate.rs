//! Decides which Service keeps a VIP that appears in the status of a second Service. Pure.
//!
//! The previous controller may have been paused between its decision and its write. If that write arrives just after this controller
//! assigned the VIP, neither Service has clients there yet, and the older Service keeps it. In every other case the current holder keeps
//! the VIP: its clients use it, and writing a status must not be a way to steal one.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::view::Service;

use super::adopt::{agree_to_share, shown};
use crate::allocator::Allocator;
use crate::assignment::Assignments;
use crate::state::State;

/// How long after startup a write from the previous controller may still arrive. The API server ends every request within this time.
const LATE_WRITE_WINDOW: Duration = Duration::from_secs(60);

/// Detects a VIP that appears in two Services' statuses. Briefly keeps the assignments found at startup, to recognise a delayed status
/// write from the previous controller.
#[derive(Debug, Default)]
pub(super) struct DuplicateDetector(Option<(Assignments, Instant)>);

/// A VIP that appears in the status of two Services.
#[derive(Debug)]
pub(super) struct Duplicate {
    pub(super) address: IpAddr,
    pub(super) loser: Arc<Service>,
    /// A description of the Service that keeps the VIP, for messages.
    pub(super) holder: String,
    /// The older of two Services with the same VIP, if it takes the VIP from the Service that this controller chose. `None` if this
    /// controller's assignment stands.
    pub(super) older: Option<Arc<Service>>,
}

impl DuplicateDetector {
    pub(super) fn new(adopted: Assignments, now: Instant) -> Self {
        Self(Some((adopted, now + LATE_WRITE_WINDOW)))
    }

    /// Finds a duplicate VIP that `change` introduces. Call this before applying the change to `state`.
    pub(super) fn find(
        &mut self,
        change: &Change,
        state: &State,
        allocator: &Allocator,
        now: Instant,
    ) -> Option<Duplicate> {
        self.0.take_if(|(_, until)| *until <= now);
        let Change::Upsert(Object::Service(service)) = change else {
            return None;
        };
        let old = state.services().get(&service.key);
        let given = allocator.assignments().get(&service.key);
        let mut new = shown(service, state.settings().class.as_deref())?.addresses;
        new.retain(|ip| !old.is_some_and(|old| old.vips().any(|had| had == *ip)));
        new.retain(|ip| !given.is_some_and(|given| given.addresses.contains(ip)));
        let (address, holder) = new.iter().find_map(|ip| {
            let holder = state
                .services()
                .get(allocator.holders(*ip, &service.key).first()?)?;
            (!agree_to_share(holder, service)).then_some((*ip, holder))
        })?;
        let is_given = |ip: &IpAddr| {
            let pool = state.pools().containing(*ip).map(|pool| pool.key.name());
            pool.is_some()
                && pool == service.allocated_from.as_deref()
                && state.pools().reserved(*ip).is_none()
        };
        let is_late_write =
            old.is_some_and(|old| old.ingress.is_empty()) && new.iter().all(is_given);
        let is_just_given = self
            .0
            .as_ref()
            .is_some_and(|(adopted, _)| !adopted.contains_key(&holder.key));
        let is_older = (service.created, &service.uid) < (holder.created, &holder.uid);
        let has_one_holder = new.iter().all(|ip| {
            allocator
                .holders(*ip, &service.key)
                .iter()
                .all(|key| *key == holder.key)
        });
        let (service, holder) = (Arc::clone(service), Arc::clone(holder));
        Some(
            if is_late_write && is_just_given && is_older && has_one_holder {
                Duplicate {
                    address,
                    loser: holder,
                    holder: format!("the older Service {}", service.key),
                    older: Some(service),
                }
            } else {
                Duplicate {
                    address,
                    loser: service,
                    holder: format!("Service {}", holder.key),
                    older: None,
                }
            },
        )
    }
}
