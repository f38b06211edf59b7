//! The loop of the proxy: changes in, operations out.
//!
//! The first batch of a source is complete, so the first pass may remove what no Service needs. It adopts what a predecessor left
//! in the kernel and applies only the difference. After that, the work for a change is proportional to what it concerns. Every
//! [`Config::audit`] an audit repairs what others changed. It compares servers, addresses and sets too, or a share of them if there
//! are many. The same happens, with growing pauses, when the kernel refused something.
//!
//! A quick check every [`Config::watch`] detects a foreign flush (`kube-proxy --cleanup`, `ipvsadm -C`, `nft flush ruleset`). It
//! takes a few requests, however many Services there are: it checks the interface, the table and one virtual server, a different
//! one each time. If something is missing, an audit follows at once, and addresses whose servers are gone are withdrawn until
//! they are back. Other foreign changes are found by the audit. When the proxy stops, everything stays in the kernel for the next
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::change::{Batch, Change};
use ferrolb_api::delta;
use ferrolb_api::object::Object;
use ferrolb_api::problem::Problem;
use ferrolb_api::{Backoff, Family, ObjectKey};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::apply::{apply, share};
use crate::config::{Config, Nodes};
use crate::desired::Desired;
use crate::diff::diff;
use crate::filtered::{Dropped, Filtered};
use crate::kernel::leftovers::Leftovers;
use crate::kernel::{Damage, Kernel, KernelError, Lapse, Look, Observed, Op, VirtualServerId};
use crate::lower::Touched;
use crate::lower::leaving::Clock;
use crate::plan::detection::{self, Seen};
use crate::snapshot::{ServiceStatus, Snapshot};
use crate::state::{Dirty, State};

mod audit;
mod comparison;
mod filters;
mod inspect;
mod schedulers;
mod start;
mod tell;
#[cfg(test)]
mod tests;

use comparison::Comparison;
pub use comparison::audits_for;

/// The most batches that are collected into one pass.
const GATHER_AT_MOST: usize = 256;
/// About how many real servers one pass over changes programs, unless a single Service has more. Changes that come meanwhile wait for
/// that, so a tenant with many large Services does not keep the others waiting. It also bounds the memory for operations.
const AT_ONCE: usize = 2_000;
/// The same for the first pass, which changes wait for as a whole. Each portion costs a transaction and a packing of the maps.
const AT_FIRST: usize = 5_000;

/// The most changes of slices that are remembered while the kernel refuses something.
const TRIGGERS: usize = 10_000;

/// How long a proxy takes at most to end after it was asked to stop.
pub const STOP_WITHIN: Duration = Duration::from_secs(2);

/// Why the proxy cannot run.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// The kernel could not be prepared.
    #[error("preparing the kernel: {0}")]
    Prepare(#[source] KernelError),
    /// The kernel could not be read at the start.
    #[error("reading the kernel: {0}")]
    Read(#[source] KernelError),
}

/// Programs the kernel until `shutdown` or until the changes end. The first batch must be complete.
///
/// An address is in `programmed` while everything of all Services on it is in the kernel; one without endpoints counts, since
/// it refuses cleanly. That is complete after the first pass. `services` gets the status of every Service that a pass touched. After `shutdown` the step under way is
/// finished, but the proxy ends within [`STOP_WITHIN`] even where the kernel does not answer.
pub async fn run<K: Kernel + Look>(
    kernel: K,
    config: Config,
    changes: mpsc::Receiver<Batch>,
    programmed: delta::Sender<IpAddr, ()>,
    status: watch::Sender<Snapshot>,
    services: delta::Sender<ObjectKey, Arc<ServiceStatus>>,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), ProxyError> {
    let proxy = Proxy::new(kernel, config, programmed, status, services);
    let (stop, stopped) = watch::channel(false);
    let work = work(proxy, changes, stopped);
    tokio::pin!(work);
    tokio::select! {
        biased;
        result = &mut work => return result,
        () = shutdown => {}
    }
    stop.send_replace(true);
    let ended = tokio::time::timeout(STOP_WITHIN, work).await;
    ended.unwrap_or_else(|_| {
        tracing::warn!(
            "the kernel did not answer within {STOP_WITHIN:?}, so the proxy stops in the middle of a pass; the next start completes it"
        );
        Ok(())
    })
}

/// Programs the kernel. Ends between two steps once `stop` is true.
async fn work<K: Kernel + Look>(
    mut proxy: Proxy<K>,
    mut changes: mpsc::Receiver<Batch>,
    mut stop: watch::Receiver<bool>,
) -> Result<(), ProxyError> {
    proxy.kernel.set_node(proxy.state.sources());
    proxy.kernel.prepare().await.map_err(ProxyError::Prepare)?;
    let first = tokio::select! {
        batch = changes.recv() => batch,
        () = asked(&mut stop) => None,
    };
    let Some(first) = first else {
        return Ok(());
    };
    proxy.note(false);
    proxy.take(first);
    proxy.start().await.map_err(ProxyError::Read)?;
    let mut nodes = proxy.config.nodes.clone();
    let inspections = proxy.config.meter.inspections().clone();
    loop {
        tokio::select! {
            biased;
            () = asked(&mut stop) => return Ok(()),
            () = tokio::time::sleep_until(proxy.next_glance) => proxy.glance().await,
            Ok(()) = nodes.changed() => {
                let nodes = nodes.borrow_and_update().clone();
                proxy.meet(nodes).await;
            }
            batch = changes.recv() => {
                let Some(batch) = batch else { return Ok(()) };
                proxy.take(batch);
                proxy.gather(&mut changes).await;
                proxy.change().await;
            }
            () = std::future::ready(()), if proxy.is_behind => proxy.change().await,
            () = left(proxy.next_leaver()) => proxy.change().await,
            () = inspections.asked() => proxy.inspect().await,
            () = tokio::time::sleep_until(proxy.next_audit) => proxy.go_on_auditing().await,
        }
    }
}

/// Waits until the time of an endpoint that left is over.
async fn left(at: Option<std::time::Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

/// Waits until `stop` is true or its sender is gone.
async fn asked(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

struct Proxy<K> {
    kernel: K,
    config: Config,
    state: State,
    desired: Desired,
    held: Observed,
    /// Whether the interface or the table is wrong, so that nothing is served.
    unprepared: bool,
    /// Services that are not completely in the kernel.
    missing: BTreeSet<ObjectKey>,
    /// Services whose endpoints are all on other nodes while clients from inside, or from outside, may not be sent there.
    remote: [BTreeSet<ObjectKey>; 2],
    /// Large Services wait for the next pass.
    is_behind: bool,
    /// All Services have been programmed once.
    has_started: bool,
    /// What triggered the changes of slices that are not in the kernel yet.
    triggered: Vec<i64>,
    /// When the pass that is under way began, and whether it is over everything.
    began: (Instant, bool),
    /// The errors of the last pass that had any, until a pass over everything has none.
    errors: Vec<String>,
    /// The settings that the last audit put right, or why it could not.
    settings: Vec<String>,
    /// What somebody removed since the last audit, and was repaired.
    removed: Option<Damage>,
    /// The lapses of affinity that the status names, and whether each has been noticed since the last audit.
    lapses: BTreeMap<Lapse, bool>,
    /// The pods that were seen.
    pods: Seen,
    /// What is doubtful about the ranges of the configuration.
    doubts: Vec<Problem>,
    /// Something has been taken in since they were checked. That check may have to look at all endpoints.
    has_news: bool,
    /// Whether packet filters of others drop what is for Services.
    filtered: [Filtered; 2],
    /// What they drop, as it was reported.
    blocked: Vec<(Dropped, String)>,
    /// What the last search for kube-proxy's rules found.
    leftovers: Option<Leftovers>,
    /// Whether kube-proxy has written some of them since the first search.
    kube_proxy_runs: bool,
    /// Whether the kernel's state is uncertain. It must then be read before the next comparison.
    unverified: bool,
    /// Whether the next audit must compare everything, even if the kernel holds what the record says.
    compare_all: bool,
    /// The virtual server that the last quick check looked for.
    sentinel: Option<VirtualServerId>,
    comparison: Comparison,
    next_glance: Instant,
    /// The pause between quick checks that find damage.
    glances: Backoff,
    next_audit: Instant,
    next_inspection: Instant,
    /// From when on the counters of virtual servers may be read again.
    next_counting: Instant,
    last: Instant,
    /// The pause between retries of what was not done.
    retries: Backoff,
    programmed: delta::Sender<IpAddr, ()>,
    status: watch::Sender<Snapshot>,
    services: delta::Sender<ObjectKey, Arc<ServiceStatus>>,
}

impl<K: Kernel + Look> Proxy<K> {
    fn new(
        kernel: K,
        config: Config,
        programmed: delta::Sender<IpAddr, ()>,
        status: watch::Sender<Snapshot>,
        services: delta::Sender<ObjectKey, Arc<ServiceStatus>>,
    ) -> Self {
        Self {
            kernel,
            state: State::new(&config),
            desired: Desired::new(config.marks.clone()),
            held: Observed::default(),
            unprepared: false,
            missing: BTreeSet::new(),
            remote: Default::default(),
            is_behind: false,
            has_started: false,
            triggered: Vec::new(),
            began: (Instant::now(), true),
            errors: Vec::new(),
            settings: Vec::new(),
            removed: None,
            lapses: BTreeMap::new(),
            pods: Seen::default(),
            doubts: Vec::new(),
            has_news: false,
            filtered: Family::ALL.map(Filtered::new),
            blocked: Vec::new(),
            leftovers: None,
            kube_proxy_runs: false,
            unverified: false,
            compare_all: false,
            sentinel: None,
            comparison: Comparison::default(),
            next_glance: Instant::now() + config.watch,
            glances: Backoff::new(config.watch, config.audit),
            next_audit: Instant::now(),
            next_inspection: Instant::now(),
            next_counting: Instant::now(),
            last: Instant::now(),
            retries: Backoff::new(config.retry.start, config.retry.end),
            programmed,
            status,
            services,
            config,
        }
    }

    /// When the time of an endpoint that left is over. If the kernel must be read first, the audit removes it.
    fn next_leaver(&self) -> Option<std::time::Instant> {
        let next = self.desired.lowered().next_leaver();
        next.filter(|_| !self.unverified)
    }

    fn clock(&self) -> Clock {
        Clock {
            now: Instant::now().into_std(),
            drain: self.config.drain,
        }
    }

    fn take(&mut self, batch: Batch) {
        self.config.meter.changes(&batch.changes);
        self.triggered
            .extend(batch.changes.iter().filter_map(|change| match change {
                Change::Upsert(Object::EndpointSlice(slice)) => slice.triggered,
                _ => None,
            }));
        let new = batch.changes.len();
        for change in batch.changes {
            self.state.apply(change);
        }
        self.state.pack(new);
        self.has_news = true;
    }

    /// What has changed since the last pass, for this pass to process.
    fn take_dirty(&mut self) -> Dirty {
        self.is_behind = false;
        self.config.meter.taken_in();
        self.state.take_dirty()
    }

    /// The same, but no more than a pass over changes should process.
    fn take_some(&mut self) -> Dirty {
        self.config.meter.taken_in();
        let most = if self.has_started { AT_ONCE } else { AT_FIRST };
        let (dirty, are_more) = self.state.take_some(most);
        self.is_behind = are_more;
        dirty
    }

    /// Collects the batches that closely follow a pass, so that a rollout does not cause a hundred passes. A single change does
    /// not wait.
    async fn gather(&mut self, changes: &mut mpsc::Receiver<Batch>) {
        let end = self.last + self.config.gather;
        for _ in 0..GATHER_AT_MOST {
            match tokio::time::timeout_at(end, changes.recv()).await {
                Ok(Some(batch)) => self.take(batch),
                Ok(None) | Err(_) => return,
            }
        }
    }

    /// A pass over what is dirty.
    async fn change(&mut self) {
        self.began = (Instant::now(), false);
        // If this pass cannot take place, an audit makes up for it.
        self.is_behind = false;
        self.tune().await;
        // Nothing can be compared with a kernel of which it is not known what it holds.
        if self.unverified {
            return self.audit().await;
        }
        if self.state.must_look() {
            self.look().await;
        }
        let (dirty, clock) = (self.take_some(), self.clock());
        let next = self.desired.lowered().next_leaver();
        if dirty.is_empty() && next.is_none_or(|at| at > clock.now) {
            self.triggered.clear();
            return;
        }
        let touched = self
            .desired
            .update(&self.state, &self.config, &dirty, &self.held, clock);
        if dirty.globals {
            // Other addresses and servers may be ours now.
            self.compare_all = true;
            self.doubt();
        }
        // A change does not delay an audit.
        let audit = self.next_audit;
        self.put(&touched).await;
        self.next_audit = audit.min(self.next_audit);
    }

    /// Checks whether the pods are recognised, and whether node ports have an address.
    fn doubt(&mut self) {
        if !std::mem::take(&mut self.has_news) {
            return;
        }
        let mut doubts = detection::doubts(&self.state, &mut self.pods);
        doubts.extend(detection::no_node_ports(&self.state));
        let before = std::mem::replace(&mut self.doubts, doubts);
        for doubt in self.doubts.iter().filter(|d| !before.contains(d)) {
            tracing::warn!("{doubt}");
        }
    }

    /// Takes over changed timeouts and limits.
    async fn tune(&mut self) {
        if !self.state.take_tuning() {
            return;
        }
        self.kernel.tune(self.state.proxy());
        if let Err(error) = self.kernel.mend().await {
            tracing::warn!(%error, "the timeouts of the KubeProxyConfiguration could not be set; trying again at the next audit");
        }
    }

    /// Takes in what is known about the nodes. If this node has moved, the routes to all service addresses need another source, and only
    /// the kernel knows which have it.
    async fn meet(&mut self, nodes: Nodes) {
        if nodes.own != self.state.sources() {
            tracing::info!(addresses = ?nodes.own, "this node has other addresses");
            self.kernel.set_node(&nodes.own);
            self.unverified = true;
        } else if !self.errors.is_empty() {
            // An address of this node may have come back, without which the kernel refused routes.
            self.retries.reset();
            self.next_audit = Instant::now();
        }
        self.state.set_nodes(nodes);
        self.has_news = true;
        self.change().await;
    }

    /// Reads the node's surroundings if a Service depends on them. Without them, no decision is taken.
    async fn look(&mut self) {
        if !self.state.looks() {
            return;
        }
        let unchecked = self.state.unchecked();
        let unchecked = unchecked.filter(|addr| !self.held.addresses.contains(addr));
        let unchecked: Vec<IpAddr> = unchecked.collect();
        match self.kernel.look(&unchecked).await {
            Ok(around) => {
                self.state.see(&around, &self.held.addresses);
                self.has_news = true;
            }
            Err(error) => tracing::warn!(
                %error,
                "the addresses, routes and neighbours of this node could not be read; new external addresses wait until \
                 the next audit"
            ),
        }
    }

    /// Applies the difference and reports the result.
    async fn put(&mut self, touched: &Touched) {
        let ops = diff(&self.held, &self.desired, touched);
        self.carry_out(&ops, touched).await;
    }

    async fn carry_out(&mut self, ops: &[Op], touched: &Touched) {
        let mut applied = apply(&mut self.kernel, &mut self.held, ops).await;
        let again = self.fall_back(&mut applied).await;
        share(&mut self.held, self.desired.lowered(), touched);
        self.unverified |= applied.unknown;
        let (began, whole) = self.began;
        let is_done = applied.errors.is_empty();
        // That one change succeeded says nothing about what the kernel refused before.
        if whole || !is_done {
            self.refused(applied.errors);
        }
        self.count(touched);
        if let Some(again) = again {
            self.count(&again);
        }
        self.judge();
        self.last = Instant::now();
        let meter = &self.config.meter;
        meter.pass(self.last - began, whole, ops.len(), is_done);
        if is_done && !self.is_behind {
            meter.programmed(self.triggered.drain(..));
        } else {
            // Operations that the kernel refuses for long are reported elsewhere.
            self.triggered.truncate(TRIGGERS);
        }
        let lacking = self.desired.lowered().lacking().len();
        meter.missing(self.missing.len(), lacking, self.state.misnamed());
        let [internal, external] = &self.remote;
        meter.no_local_endpoints(internal.len(), external.len());
    }
}
