//! Which Service keeps an address that a second one begins to show. Pure.
//!
//! The previous controller may have been paused between its decision and its write. If that write arrives just after this controller
//! gave the address away, neither Service has clients there yet, and the older one keeps it. In every other case the Service keeps it
//! that has it: its clients use the address, and a status must not be a way to take one.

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

/// How long after the start a write may be one of the previous controller. An API server ends each request within this time.
const LATE_WRITE_WINDOW: Duration = Duration::from_secs(60);

/// What this controller started from, and until when that matters.
#[derive(Debug, Default)]
pub(super) struct DuplicateDetector(Option<(Assignments, Instant)>);

/// An address that two Services show.
#[derive(Debug)]
pub(super) struct Duplicate {
    pub(super) address: IpAddr,
    pub(super) loser: Arc<Service>,
    /// The other one, in words.
    pub(super) holder: String,
    /// The other one, if it takes the address from the Service to which this controller gave it.
    pub(super) older: Option<Arc<Service>>,
}

impl DuplicateDetector {
    pub(super) fn new(adopted: Assignments, now: Instant) -> Self {
        Self(Some((adopted, now + LATE_WRITE_WINDOW)))
    }

    /// The address that a change duplicates. `state` does not have the change yet.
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
            match is_late_write && is_just_given && is_older && has_one_holder {
                true => Duplicate {
                    address,
                    loser: holder,
                    holder: format!("the older Service {}", service.key),
                    older: Some(service),
                },
                false => Duplicate {
                    address,
                    loser: service,
                    holder: format!("Service {}", holder.key),
                    older: None,
                },
            },
        )
    }
}
