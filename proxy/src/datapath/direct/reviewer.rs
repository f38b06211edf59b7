//! The thread that syncs the DSR flow records (nftables set elements) with conntrack, and reports this node's remaining flows to its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ferrolb_api::forwarding::{KeptFlows, Lans};
use ferrolb_api::view::Protocol;
use ferrolb_api::wait::until;
use tokio::sync::watch;

use super::desired::Desired;
use super::group::{Group, Server};
use super::kernel::records::{Change, Connections, Records, Set};
use super::kernel::{interface_to, return_route};
use super::review::{MIN_IDLE_SECONDS, NewlyIdle, Owned, Review, owned};
use super::targets::MAX_REPORT_DELAY;
use crate::datapath::Error;
use crate::hand_back::flows::outside_clients;
use crate::linux::conntrack::{
    DestroyEvents, Dump, Entry, Filter, Flows, MIN_PAUSE_PER_LISTING_TIME, Phase, Requests, Worker,
    lock,
};
use crate::linux::sysctl::of_conntrack;
use crate::losses::Replies;
use crate::plan::FrontKey;

/// The interval between conntrack scans after a change of DSR targets, and while this node serves flows whose clients hash to other nodes.
const SHORT_REVIEW_INTERVAL: Duration = Duration::from_secs(5);
const LONG_REVIEW_INTERVAL: Duration = Duration::from_secs(30);
/// How much the interval between conntrack scans grows per conntrack entry. The growth is capped at `EXTENSION_INTERVAL`.
const INTERVAL_PER_ENTRY: Duration = Duration::from_millis(2);
/// How often the timeouts of idle connections' DSR flow records (nftables set elements) are extended.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(MIN_IDLE_SECONDS as u64);
/// How many DSR flow records per nftables set are sampled to find clients whose packets are dropped before they get a conntrack entry.
const MAX_SAMPLED_RECORDS: usize = 256;
/// The maximum number of flow records read from an nftables set whose content cannot be derived from conntrack.
const MAX_LISTED_RECORDS: usize = 32_768;

/// The state shared between the sync loop and the thread that syncs the DSR flow records with conntrack.
#[derive(Debug, Default)]
struct Shared {
    servers: BTreeMap<Server, Arc<Group>>,
    lans: Arc<Lans>,
    has_moved: bool,
    /// The virtual servers whose open connections must still be copied from conntrack into the DSR flow record sets.
    to_adopt: BTreeSet<FrontKey>,
    adopting: BTreeSet<FrontKey>,
    to_forget: BTreeSet<FrontKey>,
    /// The channel that reports this node's remaining flows to peers. `None` once the `Reviewer` is dropped, to prevent late reports.
    kept: Option<watch::Sender<Option<KeptFlows>>>,
    most_records: u32,
}

/// A handle to the thread that syncs the DSR flow records (nftables set elements) with conntrack.
#[derive(Debug)]
pub(super) struct Reviewer {
    shared: Arc<Mutex<Shared>>,
    worker: Worker,
}

impl Reviewer {
    pub(super) fn start(me: &str, kept: watch::Sender<Option<KeptFlows>>) -> Result<Self, Error> {
        let shared = Arc::new(Mutex::new(Shared {
            kept: Some(kept),
            ..Shared::default()
        }));
        let flows = Flows::open(())?;
        let thread = Thread {
            me: me.to_owned(),
            shared: Arc::clone(&shared),
            ended: flows.destroy_events()?,
            flows,
            records: Records::open()?,
            owned: Owned::new(),
            recorded: BTreeSet::new(),
            replies: Replies::default(),
            unanswerable: None,
            extended: None,
        };
        let worker = Worker::start("direct", async move |requests| thread.run(requests).await)?;
        Ok(Self { shared, worker })
    }

    /// Passes the target nodes of the `touched` virtual servers to the conntrack scan thread, and wakes the thread if
    /// hash buckets have moved.
    pub(super) fn update_targets(&self, desired: &Desired, touched: &BTreeSet<Server>) {
        let mut shared = lock(&self.shared);
        shared.lans = desired.lans().cloned().unwrap_or_default();
        let buckets = |group: &Arc<Group>| (group.targets.clone(), group.affinity.is_some());
        for server in touched {
            let group = desired.servers().get(server);
            let before = match group {
                Some(group) => shared.servers.insert(*server, Arc::clone(group)),
                None => shared.servers.remove(server),
            };
            shared.has_moved |= before.as_ref().map(buckets) != group.map(buckets);
        }
        if shared.has_moved {
            self.worker.wake();
        }
    }

    /// Ensures that this node has published its remaining DSR flows (`KeptFlows`) at least once. Peers assume that a node without that
    /// report runs version 1 of the DSR steering protocol.
    pub(super) async fn report_once(&self) {
        let lacks_report = |members: &&watch::Sender<Option<KeptFlows>>| members.borrow().is_none();
        if lock(&self.shared)
            .kept
            .iter()
            .any(|members| lacks_report(&members))
        {
            self.worker.wake_and_wait().await;
        }
        if let Some(members) = lock(&self.shared).kept.as_ref().filter(lacks_report) {
            members.send_replace(Some(KeptFlows::ALL));
        }
    }

    /// Asks the conntrack scan thread to add these virtual servers' open connections to the DSR flow sets. May return before that is done.
    pub(super) async fn adopt(&self, fronts: BTreeSet<FrontKey>) {
        if !fronts.is_empty() {
            lock(&self.shared).to_adopt.extend(fronts);
            self.worker.wake_and_wait().await;
        }
    }

    pub(super) fn is_adopting(&self, front: &FrontKey) -> bool {
        let shared = lock(&self.shared);
        shared.to_adopt.contains(front) || shared.adopting.contains(front)
    }

    /// Asks the conntrack scan thread to remove the DSR records of UDP flows and of clients with affinity at these virtual servers.
    pub(super) fn forget_clients(&self, fronts: BTreeSet<FrontKey>) {
        if !fronts.is_empty() {
            lock(&self.shared).to_forget.extend(fronts);
            self.worker.wake();
        }
    }

    /// The number of connections in the fullest nftables set of DSR flows, as of the last conntrack scan.
    pub(super) fn most_records(&self) -> u32 {
        lock(&self.shared).most_records
    }
}

impl Drop for Reviewer {
    fn drop(&mut self) {
        lock(&self.shared).kept = None;
    }
}

struct Thread {
    me: String,
    shared: Arc<Mutex<Shared>>,
    flows: Flows,
    ended: DestroyEvents,
    records: Records,
    /// The DSR client hash buckets that were assigned to this node at the last conntrack scan, for each virtual server.
    owned: Owned,
    /// Every virtual server that has ever used DSR, because its flow records stay in the nftables sets after DSR is turned off.
    recorded: BTreeSet<FrontKey>,
    replies: Replies,
    /// A DSR client that this node's replies do not reach, and the output interface of the route to that client. Cleared only by a route
    /// change: while this field is set, peers send no DSR traffic here, so no connection could show a recovery.
    unanswerable: Option<(IpAddr, Option<u32>)>,
    /// When the timeouts of the DSR flow records of idle connections were last extended, and conntrack's timeout at that time.
    extended: Option<(Instant, u32)>,
}

impl Thread {
    async fn run(mut self, mut requests: Requests) {
        let (mut earliest, mut due) = (Instant::now(), None);
        loop {
            let _asked = tokio::select! {
                asked = requests.next() => asked,
                () = self.ended.ready() => Vec::new(),
                () = until(due) => Vec::new(),
            };
            if let Err(error) = self.adopt().await {
                tracing::warn!(%error, "connections that predate direct forwarding may be reset");
            }
            lock(&self.shared).adopting.clear();
            if let Err(error) = self.forget_clients().await.and(self.remove_ended().await) {
                tracing::debug!(%error, "cannot delete some direct forwarding records; they remain until they expire");
            }
            let began = Instant::now();
            let has_moved = std::mem::take(&mut lock(&self.shared).has_moved);
            if has_moved {
                due = Some(earliest);
                if earliest > began + MAX_REPORT_DELAY / 2 {
                    self.report(KeptFlows::ALL);
                }
            }
            if due.is_none_or(|due| began < due) {
                continue;
            }
            let (kept, entries) = self.review().await.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot compare direct forwarding flows with conntrack");
                (KeptFlows::ALL, 0)
            });
            // After DSR clients are reassigned to another node, lagging peers still send their new flows here, so scan
            // conntrack again soon.
            let follows_move = due == Some(earliest);
            let prolongation = (INTERVAL_PER_ENTRY * entries).min(EXTENSION_INTERVAL);
            let interval = match kept.servers {
                _ if follows_move || self.unanswerable.is_some() => SHORT_REVIEW_INTERVAL,
                0 => LONG_REVIEW_INTERVAL + prolongation,
                _ => SHORT_REVIEW_INTERVAL + prolongation,
            };
            earliest =
                began + (began.elapsed() * MIN_PAUSE_PER_LISTING_TIME).min(EXTENSION_INTERVAL);
            due = Some(earliest + interval);
            self.report(kept);
        }
    }

    fn report(&self, kept: KeptFlows) {
        let unanswerable = self.unanswerable.map(|(client, _)| client);
        if let Some(members) = &lock(&self.shared).kept {
            members.send_replace(Some(KeptFlows {
                unanswerable,
                ..kept
            }));
        }
    }

    async fn adopt(&mut self) -> Result<(), Error> {
        let fronts = {
            let mut shared = lock(&self.shared);
            shared.adopting = std::mem::take(&mut shared.to_adopt);
            shared.adopting.clone()
        };
        self.recorded.extend(&fronts);
        let mut open = Connections::default();
        let listed = list(&mut self.flows, fronts.iter(), |entry| {
            if entry.phase != Phase::Ended {
                open.push((entry.front(), entry.flow.client));
            }
        });
        listed.await?;
        self.records.change(Change::Add, Set::Flows, &open).await
    }

    async fn forget_clients(&mut self) -> Result<(), Error> {
        let fronts = std::mem::take(&mut lock(&self.shared).to_forget);
        let mut sets = BTreeMap::new();
        for &front in &fronts {
            sets.insert(Set::Clients.name(front), Set::Clients);
            if front.2 == Protocol::Udp {
                sets.insert(Set::Flows.name(front), Set::Flows);
            }
        }
        for (name, set) in sets {
            let mut forgotten = Connections::default();
            let records = self
                .records
                .sample(name, MAX_LISTED_RECORDS)
                .await?
                .into_iter();
            records
                .filter(|(front, _)| fronts.contains(front))
                .for_each(|record| forgotten.push(record));
            self.records.change(Change::Remove, set, &forgotten).await?;
        }
        Ok(())
    }

    /// Removes the flow records of TCP connections whose conntrack entries were destroyed. The DSR rules never see an endpoint's RST.
    async fn remove_ended(&mut self) -> Result<(), Error> {
        let mut destroyed = Connections::default();
        self.ended.collect(|entry| {
            if entry.protocol == Protocol::Tcp && self.recorded.contains(&entry.front()) {
                destroyed.push((entry.front(), entry.flow.client));
            }
        });
        let mut ended = Connections::default();
        for connection @ (front, client) in destroyed.iter() {
            // A client that reuses its port also destroys the old conntrack entry, so check for a new entry.
            if self.records.has(connection).await? && !self.flows.has(front, client).await? {
                ended.push(connection);
            }
        }
        self.records
            .change(Change::Remove, Set::Flows, &ended)
            .await
    }

    /// Syncs the nftables sets of DSR flows with conntrack. Returns a summary of the flows that this node serves although their clients
    /// hash to other nodes, and the number of conntrack entries dumped.
    async fn review(&mut self) -> Result<(KeptFlows, u32), Error> {
        let lans = Arc::clone(&lock(&self.shared).lans);
        let servers = lock(&self.shared).servers.clone();
        self.owned = owned(&servers, &self.me);
        self.recorded.extend(self.owned.keys());
        let mut review = Review::default();
        self.read_records(&mut review).await?;

        let (began, timeout) = (
            Instant::now(),
            of_conntrack("tcp_timeout_established").unwrap_or(0),
        );
        let since = self
            .extended
            .filter(|(_, before)| *before == timeout)
            .map(|(at, _)| began - at);
        let idle = since
            .is_none_or(|since| since >= EXTENSION_INTERVAL)
            .then(|| NewlyIdle::new(timeout, since));
        let mut is_outside = outside_clients(&lans);
        let listed = list(&mut self.flows, self.owned.keys(), |entry| {
            review.add(entry, &self.owned, idle.as_ref(), &mut is_outside);
            self.replies.add(entry);
        });
        let entries = listed.await?;
        lock(&self.shared).most_records = review.most_records();
        self.check_return_path(&lans);
        for (change, set, connections) in review.changes() {
            self.records.change(change, set, connections).await?;
        }
        if idle.is_some() {
            self.extended = Some((began, timeout));
        }
        Ok((review.kept(), entries))
    }

    /// Reads from nftables the DSR flow records that conntrack cannot supply: clients with affinity, and a sample of flows that may never
    /// have reached conntrack.
    async fn read_records(&mut self, review: &mut Review) -> Result<(), Error> {
        let names = |set: Set| BTreeSet::from_iter(self.owned.keys().map(|front| set.name(*front)));
        for name in names(Set::Clients) {
            let clients = self.records.sample(name, MAX_LISTED_RECORDS).await?;
            if clients.len() >= MAX_LISTED_RECORDS {
                review.keep_all_clients(&self.owned);
            }
            clients
                .into_iter()
                .for_each(|client| review.keep(client, &self.owned));
        }
        let mut flows = BTreeSet::new();
        for name in names(Set::Flows) {
            flows.extend(self.records.sample(name, MAX_SAMPLED_RECORDS).await?);
        }
        self.replies.begin(flows);
        Ok(())
    }

    fn check_return_path(&mut self, lans: &Lans) {
        self.unanswerable
            .take_if(|(client, interface)| interface_to(*client) != *interface);
        if let Some(client) = self
            .replies
            .unanswerable(|front, client| return_route(front.0, client, lans))
            && self.unanswerable.is_none()
        {
            tracing::warn!(
                %client,
                "direct forwarding connections fail on this node, because its route to the client does not use the LAN. Nodes with a LAN \
                 route to the client steer no traffic here until you fix the route. If you add a routing rule instead, restart this agent"
            );
            self.unanswerable = Some((client, interface_to(client)));
        }
    }
}

/// Visits the conntrack entries of these virtual servers. Returns the number of entries dumped, as a measure of cost.
///
/// The dumps are not shared with other conntrack readers, because adding and deleting flow records must not wait for those readers.
async fn list(
    flows: &mut Flows,
    fronts: impl Iterator<Item = &FrontKey>,
    mut visit: impl FnMut(&Entry),
) -> Result<u32, Error> {
    let (mut servers, mut sent) = (BTreeMap::<_, BTreeSet<_>>::new(), 0);
    for &(addr, port, protocol) in fronts {
        servers
            .entry(protocol)
            .or_default()
            .insert((addr, port).into());
    }
    for (protocol, servers) in servers {
        sent += flows
            .list(Dump::Private, Filter::To(protocol, &servers), &mut visit)
            .await?;
    }
    Ok(sent)
}
