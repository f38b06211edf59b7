//! Brings the table in the kernel to the desired state, in an order that loses no connection.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::forwarding::{KeptFlows, Lan, Lans};
use ferrolb_api::view::Protocol;
use tokio::sync::watch;

use super::desired::{Desired, Server};
use super::record::{Adopted, NO_GROUP, Record};
use super::replies::unanswerable;
use super::review::review;
use super::targets::MAX_REPORT_DELAY;
use crate::config::Config;
use crate::datapath::Error;
use crate::kernel::direct::{LinuxSteeringKernel, Phase, interface_to, way_back};
use crate::meter::Meter;
use crate::plan::FrontKey;

/// How soon after a change unused groups are removed. That is done in a later transaction, because a packet may still carry their number.
const REMOVAL_DELAY: Duration = Duration::from_secs(1);
/// How often the records are compared with conntrack after a change and while flows are kept, and how often otherwise.
const SHORT_REVIEW_INTERVAL: Duration = Duration::from_secs(5);
const LONG_REVIEW_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after a review is at least so many times as long as the review.
const MIN_REVIEW_PAUSE: u32 = 20;
/// More records are not removed at once, so that the next change does not wait for long.
const MAX_REMOVED_RECORDS: usize = 16_384;

#[derive(Debug)]
pub(super) struct SteeringTable {
    kernel: LinuxSteeringKernel,
    /// `None`: the kernel must be read.
    record: Option<Record>,
    /// The LANs for which the rules were written, and the indexes of their interfaces.
    hooked: Option<(Arc<Lans>, BTreeSet<u32>)>,
    /// The servers that only steer their open connections, and until when.
    retired: BTreeMap<Server, Instant>,
    next_removal: Option<Instant>,
    /// The earliest time for the next review, and when it is due.
    review: Option<(Instant, Instant)>,
    kept: watch::Sender<Option<KeptFlows>>,
    /// A client that this node cannot answer, and the interface of its route. A node that is no target loses nothing any more, so only
    /// another route ends that.
    unanswerable: Option<(IpAddr, Option<u32>)>,
    completed: Vec<u64>,
    drain: Duration,
    counted: [u64; 2],
    meter: Meter,
}

impl SteeringTable {
    pub(super) fn new(kernel: LinuxSteeringKernel, config: &Config) -> Self {
        Self {
            kernel,
            record: None,
            hooked: None,
            retired: BTreeMap::new(),
            next_removal: None,
            review: None,
            kept: config.kept.clone(),
            unanswerable: None,
            completed: Vec::new(),
            drain: config.drain,
            counted: [0; 2],
            meter: config.meter.clone(),
        }
    }

    /// What a predecessor has left.
    pub(super) async fn read(&mut self) -> Result<Adopted, Error> {
        self.kernel.read().await.map(Adopted::new)
    }

    /// After an error there is none: the next audit tries again.
    pub(super) fn next_deadline(&self, desired: &Desired) -> Option<Instant> {
        self.record.as_ref()?;
        self.retired
            .values()
            .copied()
            .chain(self.next_removal)
            .chain(self.next_probe(desired))
            .chain(self.review.map(|(_, due)| due))
            .min()
    }

    fn next_probe(&self, desired: &Desired) -> Option<Instant> {
        desired
            .paths()
            .next_step()
            .filter(|_| self.hooked.is_some() && self.record.is_some())
    }

    /// Counts the probes that have come back and sends the next ones, if that is due.
    pub(super) async fn probe(&mut self, desired: &mut Desired, now: Instant) {
        let (Some(lans), true) = (
            desired.lans(),
            self.next_probe(desired).is_some_and(|at| at <= now),
        ) else {
            return;
        };
        let Ok(returned) = self.kernel.returned().await else {
            // Without the table no probe comes back, which says nothing about the members.
            return self.distrust();
        };
        let mut counts = BTreeMap::new();
        for (device, mac, count) in returned {
            let lan = lans
                .interfaces
                .iter()
                .find(|lan| lan.devices().any(|(index, _)| index == device));
            *counts
                .entry((lan.map_or(device, |lan| lan.index), mac))
                .or_default() += count;
        }
        for (station, front) in desired.probe(&counts, now) {
            self.kernel.probe(station, front);
        }
    }

    /// Compares the records with conntrack if that is due, and tells the members which flows this node keeps.
    pub(super) async fn review(&mut self, desired: &mut Desired, now: Instant) {
        if desired.is_empty() || self.hooked.is_none() && self.record.is_some() {
            self.review = None;
            self.kept.send_replace(Some(KeptFlows::default()));
        }
        if self.hooked.is_none() || desired.is_empty() {
            return;
        }
        let (has_moved, (earliest, due)) =
            (desired.take_moved(), self.review.get_or_insert((now, now)));
        if has_moved {
            *due = *earliest;
        }
        if now < *due {
            if has_moved && *due > now + MAX_REPORT_DELAY / 2 {
                self.report(KeptFlows::ALL);
            }
            return;
        }
        let is_early = *due == *earliest;
        let kept = self.compare(desired).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "the flows of direct forwarding could not be compared with conntrack");
            KeptFlows::ALL
        });
        let earliest = super::now() + (super::now() - now) * MIN_REVIEW_PAUSE;
        let interval = if is_early || kept.servers != 0 || self.unanswerable.is_some() {
            SHORT_REVIEW_INTERVAL
        } else {
            LONG_REVIEW_INTERVAL
        };
        self.review = Some((earliest, earliest + interval));
        self.report(kept);
    }

    fn report(&self, kept: KeptFlows) {
        let unanswerable = self.unanswerable.map(|(client, _)| client);
        self.kept.send_replace(Some(KeptFlows {
            unanswerable,
            ..kept
        }));
    }

    async fn compare(&mut self, desired: &Desired) -> Result<KeptFlows, Error> {
        let owned = desired.owned();
        // In this order, conntrack has every connection that is recorded.
        let records = self.kernel.records().await?;
        let fronts = owned
            .keys()
            .chain(self.retired.keys().map(|(front, _)| front))
            .copied()
            .filter(|front| front.2 == Protocol::Tcp);
        let tracked = self.kernel.tracked(fronts).await?;
        self.unanswerable
            .take_if(|(client, interface)| interface_to(*client) != *interface);
        let astray = |front: FrontKey, client| way_back(front.0, client, desired.lans()?);
        if let Some(client) = unanswerable(&mut self.completed, &records, &tracked, astray)
            && self.unanswerable.is_none()
        {
            tracing::warn!(
                %client,
                "this node loses connections of direct forwarding, because its route to the client does not lead over the LAN. Nodes \
                 that have such a route steer nothing here until you correct it. After adding a routing rule instead, restart this agent"
            );
            self.unanswerable = Some((client, interface_to(client)));
        }
        let mut review = review(&owned, &records, &tracked);
        let again = self
            .kernel
            .tracked(review.missed.iter().map(|(front, _)| *front))
            .await?;
        review
            .ended
            .extend(review.missed.iter().filter(|one| !again.contains_key(one)));
        review.ended.truncate(MAX_REMOVED_RECORDS);
        self.kernel.remove_flows(&review.ended).await?;
        self.kernel
            .add_flows(review.half_closed.into_iter())
            .await?;
        Ok(review.kept)
    }

    /// Programs these servers, and what is due. `local` has the addresses that the datapath serves.
    pub(super) async fn sync(
        &mut self,
        desired: &Desired,
        mut touched: BTreeSet<Server>,
        local: &BTreeSet<IpAddr>,
        now: Instant,
    ) -> Result<(), Error> {
        let Some(lans) = desired.lans() else {
            return Ok(());
        };
        // An error leaves no record behind.
        let mut record = match self.record.take() {
            Some(record) => record,
            None => {
                let record = Record::new(self.kernel.read().await?);
                touched.extend(record.servers().iter().chain(desired.servers().keys()));
                (self.hooked, self.next_removal) = (None, Some(now));
                record
            }
        };
        if self.next_removal.take_if(|at| *at <= now).is_some() {
            self.remove_unused(&mut record).await?;
        }
        touched.extend(
            self.retired
                .iter()
                .filter(|(_, until)| **until <= now)
                .map(|(server, _)| *server),
        );
        if !touched.is_empty() {
            self.next_removal.get_or_insert(now + REMOVAL_DELAY);
        }
        let (wanted, gone): (Vec<_>, Vec<_>) = touched
            .iter()
            .partition(|s| desired.servers().contains_key(s));
        self.retire(&mut record, &gone, local, now).await?;
        if !wanted.is_empty() {
            self.hook(&mut record, lans, desired, &wanted).await?;
            self.adopt(&mut record, &wanted).await?;
            self.steer(&mut record, desired, &wanted).await?;
        }
        if desired.servers().is_empty() && self.retired.is_empty() && record.has_table() {
            self.count().await;
            self.kernel.delete().await?;
            (record, self.hooked, self.counted) = Default::default();
        }
        self.record = Some(record);
        Ok(())
    }

    async fn remove_unused(&mut self, record: &mut Record) -> Result<(), Error> {
        for number in record.unused_groups() {
            self.kernel.apply(&record.remove_group(number)).await?;
        }
        self.kernel.apply(&record.remove_unused_addresses()).await
    }

    /// Removes servers. The TCP connections of an address that is still served get some time first.
    async fn retire(
        &mut self,
        record: &mut Record,
        gone: &[Server],
        local: &BTreeSet<IpAddr>,
        now: Instant,
    ) -> Result<(), Error> {
        let mut ops = Vec::new();
        for &server in gone {
            let ((addr, _, protocol), _) = server;
            let until = self.retired.remove(&server).unwrap_or(now + self.drain);
            let stays = protocol == Protocol::Tcp && local.contains(&addr) && until > now;
            let number = record.number(server).filter(|_| stays);
            self.retired.extend(number.map(|_| (server, until)));
            ops.extend(record.set_server(server, number, true));
        }
        self.kernel.apply(&ops).await
    }

    /// Writes the rules, unless they are right for these LANs and servers.
    async fn hook(
        &mut self,
        record: &mut Record,
        lans: &Arc<Lans>,
        desired: &Desired,
        wanted: &[Server],
    ) -> Result<(), Error> {
        if let Some((known, indexes)) = &self.hooked
            && known == lans
            && wanted.iter().all(|(_, index)| indexes.contains(index))
        {
            return Ok(());
        }
        let all = desired.servers().keys().chain(self.retired.keys());
        let indexes = BTreeSet::from_iter(all.map(|(_, index)| *index));
        let all = lans.interfaces.iter().flat_map(Lan::devices);
        let used = all.filter(|(index, _)| indexes.contains(index));
        let devices = used.map(|(_, name)| name.to_owned()).collect();
        self.kernel.prepare(&devices).await?;
        if self.hooked.replace((Arc::clone(lans), indexes)).is_none() {
            // Sets may have been created or replaced.
            *record = Record::new(self.kernel.read().await?);
            // With the next elements it returns what it has no record of, and another node would reset that connection.
            self.adopt_flows(wanted.iter().map(|(front, _)| *front).collect())
                .await;
        }
        self.kernel
            .apply(&record.set_lans(lans, desired.paths()))
            .await
    }

    /// Records the connections of servers that are not steered yet: first those that begin from now on, and then the older ones.
    async fn adopt(&mut self, record: &mut Record, wanted: &[Server]) -> Result<(), Error> {
        let (mut ops, mut fronts) = (Vec::new(), BTreeSet::new());
        for &server in wanted {
            if record
                .number(server)
                .is_none_or(|number| number == NO_GROUP)
            {
                ops.extend(record.set_server(server, Some(NO_GROUP), false));
                fronts.insert(server.0);
            }
        }
        self.kernel.apply(&ops).await?;
        self.adopt_flows(fronts).await;
        Ok(())
    }

    async fn adopt_flows(&mut self, fronts: BTreeSet<FrontKey>) {
        let adopt = async {
            let tracked = self.kernel.tracked(fronts.into_iter()).await?.into_iter();
            self.kernel
                .add_flows(
                    tracked
                        .filter(|(_, phase)| *phase != Phase::Ended)
                        .map(|(one, _)| one),
                )
                .await
        };
        if let Err(error) = adopt.await {
            tracing::warn!(%error, "connections from before direct forwarding began may be reset");
        }
    }

    async fn steer(
        &mut self,
        record: &mut Record,
        desired: &Desired,
        wanted: &[Server],
    ) -> Result<(), Error> {
        let (mut ops, mut given_up) = (Vec::new(), BTreeSet::new());
        for &server in wanted {
            let Some(group) = desired.servers().get(&server) else {
                continue;
            };
            let was_serving = record.is_serving(server);
            let (number, elements) = record.add_group(group, desired.me());
            self.kernel.apply(&elements).await?;
            self.retired.remove(&server);
            ops.extend(record.set_server(server, Some(number), false));
            given_up.extend((was_serving && !record.is_serving(server)).then_some(server.0));
        }
        self.kernel.apply(&ops).await?;
        // They go to other nodes now, and must not come back with the next pod here.
        self.kernel.forget_clients(&given_up).await
    }

    /// Whether somebody has flushed the table. The next [`SteeringTable::sync`] repairs it.
    pub(super) async fn check(&mut self) -> bool {
        let is_damaged =
            self.hooked.is_some() && self.record.is_some() && !self.kernel.is_intact().await;
        if is_damaged {
            self.distrust();
        }
        is_damaged
    }

    /// The same for any change.
    pub(super) async fn audit(&mut self) {
        self.count().await;
        if let (Some(_), Some(record)) = (&self.hooked, &self.record)
            && !self.kernel.verify(record.held()).await
        {
            self.distrust();
        }
    }

    fn distrust(&mut self) {
        tracing::warn!("something else changed the table of direct forwarding; repairing it");
        self.meter.repair();
        self.record = None;
    }

    /// Passes the counters on to the metrics.
    pub(super) async fn count(&mut self) {
        if self.hooked.is_some()
            && let Ok(now) = self.kernel.counters().await
        {
            let before = std::mem::replace(&mut self.counted, now);
            // A counter begins anew with its rule.
            self.meter
                .steered([0, 1].map(|i| now[i].checked_sub(before[i]).unwrap_or(now[i])));
        }
    }
}
