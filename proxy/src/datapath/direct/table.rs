//! Brings the DSR nftables table in the kernel to the desired state, in an order that loses no connection.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::forwarding::{KeptFlows, Lan, Lans};
use ferrolb_api::problem::Problem;
use ferrolb_api::view::Protocol;
use tokio::sync::watch;

use super::desired::Desired;
use super::group::Server;
use super::kernel::probe::ProbeSocket;
use super::record::{Adopted, Record};
use super::reviewer::Reviewer;
use super::rules::{MAX_RECORDS, NO_GROUP, name, ttl};
use crate::config::Config;
use crate::datapath::Error;
use crate::datapath::usage::{self, Table};
use crate::linux::netlink::{NetlinkSocket, Socket};
use crate::linux::nft::Nft;
use crate::linux::nft::rule::Key;
use crate::meter::Meter;
use crate::plan::FrontKey;
use crate::reconciler::{Reconciler, Resync};

/// The delay before an unused group of DSR target nodes is removed from nftables. A packet in flight may still carry the group's ID.
const REMOVAL_DELAY: Duration = Duration::from_secs(1);
/// How often to check whether a virtual server's open connections have been copied from conntrack to nftables, so that DSR can start.
const ADOPTION_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct SteeringTable<S = NetlinkSocket> {
    table: Reconciler<Nft<S>, Record>,
    /// The LANs for which the DSR nftables rules were written, and the indexes of their interfaces.
    hooked: Option<(Arc<Lans>, BTreeSet<u32>)>,
    /// The removed virtual servers that still steer their open connections, each with its drain deadline.
    retired: BTreeMap<Server, Instant>,
    next_removal: Option<Instant>,
    /// True if the DSR rules are written, but the elements for interfaces and peers have not been updated yet.
    needs_lan_elements: bool,
    /// The virtual servers whose DSR waits until their open connections are copied from conntrack to nftables, and when to check again.
    postponed: Option<(Vec<Server>, Instant)>,
    /// The thread that syncs the flow records with conntrack. It runs while any virtual server uses DSR.
    reviewer: Option<Reviewer>,
    kept: watch::Sender<Option<KeptFlows>>,
    drain: Duration,
    counted: [u64; 2],
    meter: Meter,
}

/// Maps each interface index in `indexes` to its name, for the interfaces that belong to `lans`.
fn used_devices<'a>(lans: &'a Lans, indexes: &BTreeSet<u32>) -> BTreeMap<u32, &'a str> {
    let all = lans.interfaces.iter().flat_map(Lan::devices);
    all.filter(|(index, _)| indexes.contains(index)).collect()
}

impl<S: Socket> SteeringTable<S> {
    pub(super) fn new(nft: Nft<S>, config: &Config) -> Self {
        Self {
            table: Reconciler::new("direct forwarding", nft, config.meter.clone()),
            hooked: None,
            retired: BTreeMap::new(),
            next_removal: None,
            needs_lan_elements: false,
            postponed: None,
            reviewer: None,
            kept: config.kept.clone(),
            drain: config.drain,
            counted: [0; 2],
            meter: config.meter.clone(),
        }
    }

    /// Reads the DSR nftables table that the previous agent has left.
    pub(super) async fn read(&mut self) -> Result<Adopted, Error> {
        self.table.read().await?;
        // Force a full first sync, so that it also visits the virtual servers that only the previous agent's DSR table has.
        self.table.request(Resync::BeforeNextChange);
        Ok(Adopted::new(self.table.record().held().clone()))
    }

    /// When DSR next has timed work: probing peers, removing unused nftables elements or ending a drain. `None` after a kernel error,
    /// because the periodic audit retries instead.
    pub(super) fn next_deadline(&self, desired: &Desired) -> Option<Instant> {
        self.retired
            .values()
            .copied()
            .chain(self.next_removal)
            .chain(self.next_probe(desired))
            .chain(self.postponed.as_ref().map(|(_, due)| *due))
            .min()
            .filter(|_| self.table.is_trusted())
    }

    fn next_probe(&self, desired: &Desired) -> Option<Instant> {
        desired
            .paths()
            .next_step()
            .filter(|_| self.hooked.is_some() && self.table.is_trusted())
    }

    /// When probing is due, counts the path probes that peers have returned and sends the next probes.
    pub(super) async fn probe(
        &mut self,
        socket: &ProbeSocket,
        desired: &mut Desired,
        now: Instant,
    ) {
        let (Some(lans), true) = (
            desired.lans(),
            self.next_probe(desired).is_some_and(|at| at <= now),
        ) else {
            return;
        };
        let Ok(returned) = self.table.kernel().learned(name::RETURNED).await else {
            // Without the DSR table no returned probe is counted, so resync the table instead of marking peers as failed.
            return self.table.distrust();
        };
        let mut counts = BTreeMap::new();
        for (key, count) in returned {
            let [Key::Number(device), Key::Mac(mac)] = Vec::from_iter(key.parts())[..] else {
                continue;
            };
            let lan = lans
                .interfaces
                .iter()
                .find(|lan| lan.devices().any(|(index, _)| index == device));
            *counts
                .entry((lan.map_or(device, |lan| lan.index), mac))
                .or_default() += count;
        }
        for ((interface, mac), front) in desired.probe(&counts, now) {
            // A probe that cannot be sent counts as lost.
            let _ = socket.send(interface, mac, front, ttl::ASKED as u8);
        }
    }

    /// If this node steers no virtual server, reports to its peers that it has no DSR flows.
    pub(super) fn report_if_unused(&self, desired: &Desired) {
        if self.reviewer.is_none() && (desired.is_empty() || self.table.is_trusted()) {
            self.kept.send_replace(Some(KeptFlows::default()));
        }
    }

    /// Whether `node` is among the programmed DSR targets of a virtual server.
    pub(super) fn has_target(&self, server: Server, node: &str) -> bool {
        let group = self.table.record().group(server);
        self.table.is_trusted() && group.is_some_and(|group| group.targets.contains_key(node))
    }

    /// Whether DSR for any virtual server is postponed until its open connections are recorded.
    pub(super) fn has_postponed(&self) -> bool {
        self.postponed.is_some() && self.table.is_trusted()
    }

    /// Returns the errors from programming DSR, and a warning if an nftables set of DSR flows is nearly full. Also sets the usage metric.
    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let records = self.reviewer.as_ref().map_or(0, Reviewer::most_records);
        let usage = usage::report(Table::DirectRecords, (records, MAX_RECORDS), &self.meter);
        self.table.problems().chain(usage)
    }

    /// Programs DSR for the `touched` virtual servers, and runs due timed work. `local` has this node's Service IPs.
    /// Returns true on success.
    pub(super) async fn sync(
        &mut self,
        desired: &Desired,
        touched: BTreeSet<Server>,
        local: &BTreeSet<IpAddr>,
        now: Instant,
    ) -> bool {
        let result = match self.start_reviewer(desired) {
            Ok(()) => self.program(desired, touched, local, now).await,
            Err(error) => Err(error),
        };
        let mut errors = Vec::new();
        if let Err(error) = &result {
            self.table.request(Resync::BeforeNextChange);
            errors.push(format!("direct forwarding: {error}"));
        }
        self.table.set_errors(errors);
        result.is_ok()
    }

    fn start_reviewer(&mut self, desired: &Desired) -> Result<(), Error> {
        if self.reviewer.is_none() && !desired.servers().is_empty() {
            self.reviewer = Some(Reviewer::start(desired.me(), self.kept.clone())?);
        }
        Ok(())
    }

    /// The part of [`SteeringTable::sync`] that needs only nftables.
    pub(super) async fn program(
        &mut self,
        desired: &Desired,
        mut touched: BTreeSet<Server>,
        local: &BTreeSet<IpAddr>,
        now: Instant,
    ) -> Result<(), Error> {
        let Some(lans) = desired.lans() else {
            return Ok(());
        };
        if !self.table.is_trusted() {
            self.table.read().await?;
            touched.extend(self.table.record().servers());
            touched.extend(desired.servers().keys());
            self.hooked = None;
            self.next_removal = Some(now);
        }
        if self.next_removal.take_if(|at| *at <= now).is_some() {
            self.remove_unused().await?;
        }
        touched.extend(
            self.retired
                .iter()
                .filter(|(_, until)| **until <= now)
                .map(|(server, _)| *server),
        );
        if let Some((servers, _)) = self.postponed.take() {
            touched.extend(servers);
        }
        if !touched.is_empty() {
            self.next_removal.get_or_insert(now + REMOVAL_DELAY);
        }
        let (mut wanted, gone): (Vec<_>, Vec<_>) = touched
            .iter()
            .partition(|s| desired.servers().contains_key(s));
        self.retire(&gone, local, now).await?;
        if !wanted.is_empty() {
            self.hook(lans, desired, &wanted).await?;
            // Postpone filling a new DSR table until this node's open connections are recorded in it. The rules would otherwise treat their
            // packets as unknown and send them back, and another node would reset the connections.
            if self.needs_lan_elements
                && self.table.record().servers().is_empty()
                && wanted.iter().any(|server| self.is_adopting(server))
            {
                self.postponed = Some((std::mem::take(&mut wanted), now + ADOPTION_POLL_INTERVAL));
            }
        }
        if !wanted.is_empty() {
            if std::mem::take(&mut self.needs_lan_elements) {
                let ops = self.table.record_mut().set_lans(lans, desired.paths());
                self.table.commit(&ops).await?;
            }
            self.adopt(&wanted).await?;
            let must_wait = |server: &mut Server| {
                self.table.record().number(*server) == Some(NO_GROUP) && self.is_adopting(server)
            };
            let waiting = Vec::from_iter(wanted.extract_if(.., must_wait));
            if !waiting.is_empty() {
                self.postponed = Some((waiting, now + ADOPTION_POLL_INTERVAL));
            }
            self.steer(desired, &wanted).await?;
        }
        if let Some(reviewer) = &self.reviewer {
            reviewer.update_targets(desired, &touched);
            reviewer.report_once().await;
        }
        if desired.servers().is_empty() {
            self.reviewer = None;
        }
        if desired.servers().is_empty()
            && self.retired.is_empty()
            && self.table.record().has_table()
        {
            self.count().await;
            self.table.delete().await?;
            self.hooked = None;
            self.counted = [0; 2];
        }
        Ok(())
    }

    async fn remove_unused(&mut self) -> Result<(), Error> {
        for number in self.table.record().unused_groups() {
            let ops = self.table.record_mut().remove_group(number);
            self.table.commit(&ops).await?;
        }
        let ops = self.table.record_mut().remove_unused_addresses();
        self.table.commit(&ops).await
    }

    /// Removes the `gone` virtual servers from the DSR table. If a VIP is still in `local`, its open TCP connections drain first.
    async fn retire(
        &mut self,
        gone: &[Server],
        local: &BTreeSet<IpAddr>,
        now: Instant,
    ) -> Result<(), Error> {
        let mut ops = Vec::new();
        for &server in gone {
            let ((addr, _, protocol), _) = server;
            let until = self.retired.remove(&server).unwrap_or(now + self.drain);
            let stays = protocol == Protocol::Tcp && local.contains(&addr) && until > now;
            let number = self.table.record().number(server).filter(|_| stays);
            self.retired.extend(number.map(|_| (server, until)));
            ops.extend(self.table.record_mut().set_server(server, number, true));
        }
        self.table.commit(&ops).await
    }

    /// Writes the DSR rules and attaches them to the LAN interfaces, unless they already match these LANs and virtual servers.
    async fn hook(
        &mut self,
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
        let devices = used_devices(lans, &indexes);
        // Rewrite the DSR rules only if the interfaces have changed. Most LAN updates change only the list of peers, which affects no rule.
        let before = self.hooked.as_ref();
        if before.is_none_or(|(lans, indexes)| used_devices(lans, indexes) != devices) {
            let names = devices.into_values().map(str::to_owned).collect();
            self.table.kernel().set_devices(&names);
            match before {
                // Rewrite the DSR rules without rereading the kernel, which would discard the cached node groups that are in use.
                Some(_) => self.table.kernel().prepare().await?,
                None => self.table.restore().await?,
            }
        }
        if self.hooked.replace((Arc::clone(lans), indexes)).is_none() {
            self.adopt_flows(wanted.iter().map(|(front, _)| *front).collect())
                .await;
        }
        self.needs_lan_elements = true;
        Ok(())
    }

    /// Records this node's flows in nftables for virtual servers that are about to use DSR: first new connections, then existing ones.
    async fn adopt(&mut self, wanted: &[Server]) -> Result<(), Error> {
        let (mut ops, mut fronts) = (Vec::new(), BTreeSet::new());
        for &server in wanted {
            if self.table.record().number(server).is_none() {
                ops.extend(
                    self.table
                        .record_mut()
                        .set_server(server, Some(NO_GROUP), false),
                );
                fronts.insert(server.0);
            }
        }
        self.table.commit(&ops).await?;
        self.adopt_flows(fronts).await;
        Ok(())
    }

    async fn adopt_flows(&mut self, fronts: BTreeSet<FrontKey>) {
        if let Some(reviewer) = &self.reviewer {
            reviewer.adopt(fronts).await;
        }
    }

    fn is_adopting(&self, (front, _): &Server) -> bool {
        self.reviewer
            .as_ref()
            .is_some_and(|reviewer| reviewer.is_adopting(front))
    }

    async fn steer(&mut self, desired: &Desired, wanted: &[Server]) -> Result<(), Error> {
        let (mut ops, mut given_up) = (Vec::new(), BTreeSet::new());
        for &server in wanted {
            let Some(group) = desired.servers().get(&server) else {
                continue;
            };
            let was_serving = self.table.record().is_serving(server);
            let (number, elements) = self.table.record_mut().add_group(group, desired.me());
            self.table.commit(&elements).await?;
            self.retired.remove(&server);
            ops.extend(
                self.table
                    .record_mut()
                    .set_server(server, Some(number), false),
            );
            if was_serving && !self.table.record().is_serving(server) {
                given_up.insert(server.0);
            }
        }
        self.table.commit(&ops).await?;
        // Forget the UDP and affinity clients of virtual servers that lost their last local endpoint. Those clients go to other nodes now,
        // and must not return when the next pod starts here.
        if let Some(reviewer) = &self.reviewer {
            reviewer.forget_clients(given_up);
        }
        Ok(())
    }

    /// Whether the DSR nftables table was flushed or replaced. The next [`SteeringTable::sync`] repairs it.
    pub(super) async fn check(&mut self) -> bool {
        self.hooked.is_some() && self.table.is_trusted() && self.table.check().await
    }

    /// Checks the whole DSR table for third-party changes. The next [`SteeringTable::sync`] repairs them.
    pub(super) async fn audit(&mut self) {
        self.count().await;
        if self.hooked.is_some() {
            self.table.verify().await;
        }
    }

    /// Exports the nftables counters of steered packets and flow searches as metrics.
    pub(super) async fn count(&mut self) {
        if self.hooked.is_some()
            && let Ok(steered) = self.table.kernel().counted(name::STEERED).await
            && let Ok(retried) = self.table.kernel().counted(name::SECOND_CHANCE).await
        {
            let now = [steered, retried];
            let before = std::mem::replace(&mut self.counted, now);
            // A counter restarts from zero when its rule is rewritten.
            self.meter
                .steered([0, 1].map(|i| now[i].checked_sub(before[i]).unwrap_or(now[i])));
        }
    }
}
