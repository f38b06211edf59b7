//! Exchanges the members' key while they run. Each gets the new one at another time, and all hear each other all the time.

use std::collections::BTreeSet;
use std::time::Duration;

use super::node::Node;
use crate::ownership::message::NodeName;
use crate::ownership::wire::key::Key;
use crate::problem::Problem;

/// How long the previous key counts after the last member has changed over: datagrams may be late.
const LATE: Duration = Duration::from_secs(30);
/// After this time, members that still use the previous key are reported. A kubelet renews a mounted Secret within two minutes.
const SLOW: Duration = Duration::from_secs(180);

/// An exchange of the key.
#[derive(Debug)]
pub(super) struct Exchange {
    began: Duration,
    /// Since when every live member uses the new key.
    done: Option<Duration>,
    /// The live members that do not.
    behind: BTreeSet<NodeName>,
}

impl Node {
    /// This node got another key.
    pub(super) fn rekey(&mut self, key: Key) {
        tracing::info!(
            "the key of the members has changed; the previous one counts until all have the new one"
        );
        if let Some(transport) = &mut self.transport {
            transport.want(&key);
        }
        self.config.key = key;
        self.exchange = Some(Exchange {
            began: super::clock().now,
            done: None,
            behind: BTreeSet::new(),
        });
    }

    /// Takes the exchange a step further.
    pub(super) fn exchange_key(&mut self) {
        let now = super::clock().now;
        let Some(exchange) = &mut self.exchange else {
            return;
        };
        let mut behind = match &mut self.transport {
            Some(transport) => transport.exchange(),
            None => BTreeSet::new(),
        };
        behind.retain(|name| self.machine.hears_from(name));
        let is_slow = now.saturating_sub(exchange.began) >= SLOW;
        self.changed |= is_slow && exchange.behind != behind;
        exchange.done = match behind.is_empty() {
            true => exchange.done.or(Some(now)),
            false => None,
        };
        exchange.behind = behind;
        if exchange.done.is_some_and(|since| now >= since + LATE) {
            if let Some(transport) = &mut self.transport {
                transport.settle();
            }
            self.exchange = None;
            tracing::info!("all members have the new key; the previous one no longer counts");
        }
    }

    /// That some members have not changed over for a long time.
    pub(super) fn old_key(&self) -> Option<Problem> {
        let exchange = self.exchange.as_ref()?;
        let slow = super::clock().now.saturating_sub(exchange.began) >= SLOW;
        (slow && !exchange.behind.is_empty()).then(|| Problem::OldKey {
            node: self.me.to_string(),
            members: exchange.behind.iter().map(ToString::to_string).collect(),
        })
    }
}
