//! Delivers the IP assignment authority's changes and messages to the speaker, the proxy and the other members.

use std::time::Instant;

use ferrolb_api::object::Kind;

use crate::authority::Effects;
use crate::coexist::launch::Inheritance;
use crate::parts::Parts;
use crate::pool_filter::PoolFilter;

/// Delivers changes to the speaker and the proxy, holding back those that they must not see yet.
#[derive(Default)]
pub(super) struct Dispatcher {
    speaker_pools: PoolFilter,
    proxy_pools: PoolFilter,
    inheritance: Option<Inheritance>,
    has_sent: bool,
}

impl Dispatcher {
    pub(super) fn new(inheritance: Option<Inheritance>) -> Self {
        Self {
            inheritance,
            ..Self::default()
        }
    }

    /// Queues the object changes and member messages in `effects` without blocking. `pools` is the kind of object that the active pools
    /// come from.
    pub(super) fn send(&mut self, effects: Effects, pools: Option<Kind>, parts: &mut Parts) {
        for (to, bytes) in effects.send {
            // A full queue drops the message, as the network might. The agreement protocol retransmits.
            let _ = parts.speaker.to_members.try_send(((&*to).into(), bytes));
        }
        let mut changes = self.speaker_pools.filter_changes(effects.speaker, pools);
        if let Some(inheritance) = &mut self.inheritance {
            changes = inheritance.filter_changes(changes, Instant::now());
        }
        // Even an empty first batch is sent, because it signals that the initial object list is complete.
        if !self.has_sent || !changes.is_empty() {
            self.has_sent = true;
            parts.speaker.changes.put(changes);
        }
        if let Some(proxy) = &mut parts.proxy {
            let is_due = effects.proxy.is_some();
            let changes = effects.proxy.unwrap_or_default();
            let changes = self.proxy_pools.filter_changes(changes, pools);
            if is_due || !changes.is_empty() {
                proxy.changes.put(changes);
            }
        }
    }
}
