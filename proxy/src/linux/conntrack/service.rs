//! The state that all conntrack users of one network namespace share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use super::dumps::Dumps;
use super::events::Events;
use super::lock;
use crate::linux::netlink::namespace;

/// The shared conntrack state, by network namespace. Global, because the tasks that use conntrack start independently of each other.
static SERVICES: Mutex<BTreeMap<u64, Weak<Service>>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Default)]
pub(super) struct Service {
    pub(super) dumps: Dumps,
    pub(super) events: Events,
}

impl Service {
    /// The shared conntrack state of this thread's network namespace, or private state if the namespace cannot be identified.
    pub(super) fn get() -> Arc<Self> {
        let Some(namespace) = namespace() else {
            return Arc::default();
        };
        let mut services = lock(&SERVICES);
        let known = services.entry(namespace).or_default();
        let service = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&service);
        service
    }
}
