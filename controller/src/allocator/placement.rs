//! Assigns VIPs to the pending Services of a batch: sets their order, and retries them when another Service frees an IP. `search` finds the
//! VIPs for a single Service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::ObjectKey;

use super::cluster::ClusterIps;
use super::context::Context;
use super::cooldown::Cooldowns;
use super::decision::Decision;
use super::index::Index;
use super::request::MAX_EXCHANGE_ROUNDS;
use crate::state::State;

/// The Services in one allocation pass, each with its working state.
pub(super) type Batch = BTreeMap<ObjectKey, Decision>;

/// The step of an allocation pass that assigns VIPs.
pub(super) struct Placement<'a> {
    state: &'a State,
    index: &'a mut Index,
    cluster: &'a ClusterIps,
    cooldowns: &'a mut Cooldowns,
}

impl<'a> Placement<'a> {
    pub(super) fn new(
        state: &'a State,
        index: &'a mut Index,
        cluster: &'a ClusterIps,
        cooldowns: &'a mut Cooldowns,
    ) -> Self {
        Self {
            state,
            index,
            cluster,
            cooldowns,
        }
    }

    /// Assigns VIPs to the pending Services in `batch`, repeating while a reassignment frees a VIP.
    pub(super) fn run(mut self, batch: &mut Batch) {
        self.cooldowns.begin(self.state.pools());
        let pending = batch
            .iter()
            .filter_map(|(key, decision)| Some((key, decision.pending()?)));
        self.index.set_wanted(
            pending
                .clone()
                .map(|(key, request)| (key, request.addresses())),
        );
        let mut order: Vec<_> = pending
            .map(|(key, request)| (request.rank(), key.clone()))
            .collect();
        order.sort();
        if batch.values().any(|d| d.shows_addresses(self.state)) {
            let named = order.partition_point(|(rank, _)| *rank == 0);
            while self.place_each(batch, order.get(..named).unwrap_or_default()) {}
            self.keep_shown(batch);
        }
        while self.place_each(batch, &order) || self.exchange(batch, &order) {}
        // Refresh the error messages: they name a Service that holds the requested IP, and more may share that IP by now.
        for (_, key) in order.iter().filter(|(rank, _)| *rank == 0) {
            if let Some(decision) = batch.get_mut(key)
                && let Some(result) = decision.search(self.context())
            {
                decision.set_failure(result.err());
            }
        }
        self.cooldowns.end(self.index, self.state.pools());
    }

    fn context(&self) -> Context<'_> {
        Context::new(self.state, self.index, self.cluster, self.cooldowns)
    }

    /// Gives Services exported from a cluster the VIPs in their status, before automatic assignment can take those VIPs.
    fn keep_shown(&mut self, batch: &mut Batch) {
        let state = self.state;
        for decision in batch.values_mut().filter(|d| d.shows_addresses(state)) {
            if let Some(choice) = decision.search_shown(self.context()) {
                decision.assign_vips(choice, self.index);
                // A PreferDualStack Service may still want a second VIP.
                decision.evaluate(self.context());
            }
        }
    }

    /// Assigns VIPs to the Services in `order`, one by one. Returns true if any Service released an old VIP.
    fn place_each(&mut self, batch: &mut Batch, order: &[(u8, ObjectKey)]) -> bool {
        let mut freed = false;
        for (_, key) in order {
            let Some(decision) = batch.get_mut(key) else {
                continue;
            };
            match decision.search(self.context()) {
                None => {}
                Some(Err(outcome)) => decision.set_failure(Some(outcome)),
                Some(Ok((addresses, pool))) => {
                    freed |= decision
                        .addresses()
                        .iter()
                        .any(|ip| !addresses.contains(ip));
                    self.index.remove(decision.addresses(), key);
                    decision.assign_vips((addresses, pool), self.index);
                }
            }
        }
        freed
    }

    /// Resolves deadlocks in which Services wait for each other's VIPs, by moving them all at once. A Service whose request would still
    /// fail keeps its VIPs, as does every Service that waits for those VIPs. Returns whether any VIP moved.
    fn exchange(&mut self, batch: &mut Batch, order: &[(u8, ObjectKey)]) -> bool {
        let leaves = |key: &&ObjectKey| batch.get(*key).is_some_and(|d| d.may_exchange(self.state));
        let circle: Vec<&ObjectKey> = order.iter().map(|(_, key)| key).filter(leaves).collect();
        // Suspend the VIP reuse delay, which would stop these Services from swapping VIPs.
        let theirs = circle.iter().filter_map(|key| batch.get(*key));
        let suspended = self
            .cooldowns
            .suspend(theirs.flat_map(Decision::addresses).copied());
        let moved = self.exchange_among(batch, circle);
        self.cooldowns.resume(suspended);
        moved
    }

    fn exchange_among(&mut self, batch: &mut Batch, mut circle: Vec<&ObjectKey>) -> bool {
        for _ in 0..MAX_EXCHANGE_ROUNDS {
            if circle.len() < 2 {
                break;
            }
            let members = circle
                .iter()
                .filter_map(|key| Some((*key, batch.get(*key)?)));
            for (key, decision) in members.clone() {
                self.index.remove(decision.addresses(), key);
            }
            let mut given = Vec::new();
            for (key, decision) in members {
                if let Some(Ok((addresses, pool))) = decision.search(self.context()) {
                    decision.hold(&addresses, self.index);
                    given.push((key, (addresses, pool)));
                }
            }
            for (key, (addresses, _)) in &given {
                self.index.remove(addresses, key);
            }
            if given.len() == circle.len() {
                for (key, choice) in given {
                    if let Some(decision) = batch.get_mut(key) {
                        decision.assign_vips(choice, self.index);
                    }
                }
                return true;
            }
            for decision in circle.iter().filter_map(|key| batch.get(*key)) {
                decision.hold(decision.addresses(), self.index);
            }
            // Retry the VIP swap without the Services whose old VIP nobody takes: they are in no swap cycle, but may have taken an IP that
            // a cycle needs.
            let taken: BTreeSet<&IpAddr> = given.iter().flat_map(|(_, (taken, _))| taken).collect();
            let useless = |key: &ObjectKey| {
                let left = batch.get(key).map(Decision::addresses);
                left.is_some_and(|left| !left.iter().any(|ip| taken.contains(ip)))
            };
            let able: BTreeSet<&ObjectKey> = given.iter().map(|(key, _)| *key).collect();
            let idle: BTreeSet<&ObjectKey> =
                able.iter().copied().filter(|key| useless(key)).collect();
            if idle.is_empty() {
                circle.retain(|key| able.contains(key));
            } else {
                circle.retain(|key| !idle.contains(key));
            }
        }
        false
    }
}
