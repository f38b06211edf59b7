//! The loop of a node. It carries changes, messages and questions between the parts, and decides nothing.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::delta::Delta;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Part, Problem, Subject, kinds};
use ferrolb_api::wait::or_pending;
use ferrolb_host::route::default_sources;
use ferrolb_proxy::config::Nodes;
use ferrolb_proxy::snapshot::ServiceStatus as Proxied;
use ferrolb_source::Source;
use ferrolb_speaker::ownership::message::NodeName;
use ferrolb_speaker::run::Stop;
use ferrolb_speaker::snapshot::{Address, Member, Reserved, Snapshot as SpeakerSnapshot, Status};
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use crate::agents::{self, Agents};
use crate::agreement::machine::View;
use crate::authority::{Authority, Effects};
use crate::bgp::readiness::Readiness;
use crate::coexist::launch::Launch;
use crate::config::Config;
use crate::error::Error;
use crate::health::{Health, HealthServer};
use crate::identity::Identity;
use crate::lan_owners::LanOwners;
use crate::membership::Members;
use crate::metrics::Exporter;
use crate::parts::{Parts, nodes};
use crate::pool_filter::PoolFilter;
use crate::proxy_choice::ProxyChoice;
use crate::publish::{NodeRole, StatusPublisher, ToApi};
use crate::report::cache::StatusCache;
use crate::report::view::{AgentStatus, NodeStatus};
use crate::report::{ReportInput, no_effect, report};
use crate::responder::StatusResponder;
use crate::signals::Signals;
use crate::socket::StatusRequest;
use crate::tasks::Tasks;

/// How often timers are checked while a report or an answer of members is pending.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// How often timers are checked otherwise. The shortest one that runs then is that of the agreement's digests.
const IDLE_TICK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a node that stops waits for its parts. A kernel or a disk that does not answer must not keep it from stopping.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// What has been started before the loop.
pub(crate) struct Started<A> {
    /// What the source delivers; see [`feed`].
    pub(crate) source: mpsc::Receiver<Batch>,
    pub(crate) authority: A,
    pub(crate) identity: Identity,
    pub(crate) proxy: ProxyChoice,
    pub(crate) parts: Parts,
    pub(crate) tasks: Tasks,
    pub(crate) requests: mpsc::Receiver<StatusRequest>,
    pub(crate) health_server: HealthServer,
    pub(crate) exporter: Option<Exporter>,
    /// `None`: there is no API server.
    pub(crate) to_api: Option<ToApi>,
    pub(crate) launch: Launch,
}

/// A node and its parts.
struct Node<A> {
    source: mpsc::Receiver<Batch>,
    authority: A,
    parts: Parts,
    requests: mpsc::Receiver<StatusRequest>,
    responder: StatusResponder,
    cache: StatusCache,
    bgp_readiness: Readiness,
    health_server: HealthServer,
    exporter: Option<Exporter>,
    tasks: Tasks,
    identity: Identity,
    /// The members, as the parts know them.
    members: Members,
    /// The nodes with an agent, to be remembered.
    agents: watch::Sender<Agents>,
    /// How this node's speaker saw the members and the LAN when the authority last learned of it.
    seen: Option<(View, Arc<Reserved>)>,
    /// A file with the members' shared key was given.
    has_key: bool,
    /// What is wrong with the arguments.
    arguments: Vec<Problem>,
    proxy: ProxyChoice,
    /// Names the settings for which the datapath has no use.
    unused_settings: Option<String>,
    /// Finds hosts that have addresses of Services.
    lan_owners: LanOwners,
    /// For the speaker and for the proxy.
    pool_filters: [PoolFilter; 2],
    has_dispatched: bool,
    /// Reports what people should know.
    publisher: StatusPublisher,
    launch: Launch,
}

/// Runs a source on a task of its own, at most one batch ahead: reading a folder or comparing a list must not delay the node's loop.
pub(crate) fn feed(mut source: impl Source + 'static) -> mpsc::Receiver<Batch> {
    let (tell, batches) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Ok(room) = tell.reserve().await
            && let Some(batch) = source.next().await
        {
            room.send(batch);
        }
    });
    batches
}

/// Runs until a signal arrives or a part fails. Then the speaker says goodbye; the datapath stays as it is.
pub(crate) async fn run<A: Authority>(
    args: &Config,
    started: Started<A>,
    first: Batch,
    mut signals: Signals,
) -> Result<(), Error> {
    let mut node = Node::new(args, started);
    let mut tick = std::pin::pin!(tokio::time::sleep(TICK_INTERVAL));

    node.authority.members(&node.members);
    node.remember();
    for change in &first.changes {
        node.health_server.follow(change, node.identity.me());
        node.note_unused_settings(change);
    }
    node.bgp_readiness.follow(&first, node.identity.me());
    node.listen();
    // Traffic waits for the proxy, and not for the status.
    let (changes, problems) = (first.changes.clone(), first.problems.clone());
    let effects = node.authority.source(first, Instant::now());
    node.dispatch(effects);
    node.cache.source(&changes);
    node.cache.problems(&problems.unwrap_or_default());
    drop(changes);
    let ended = loop {
        let latest = tokio::time::Instant::now() + node.tick_interval();
        if tick.deadline() > latest {
            tick.as_mut().reset(latest);
        }
        let effects = tokio::select! {
            (signal, why) = signals.stop() => {
                info!(signal, "stopping; what is programmed stays");
                break Ok(why);
            }
            Some(ended) = node.tasks.join_next() => break ended.map_err(Error::failed).flatten().map(|()| Stop::Restart),
            Some(request) = node.requests.recv() => {
                node.responder.ask(request);
                node.answer();
                continue;
            }
            () = node.responder.given() => {
                node.answer();
                continue;
            }
            batch = node.source.recv() => match batch {
                Some(batch) => {
                    node.touch();
                    node.follow(&batch.changes);
                    node.bgp_readiness.follow(&batch, node.identity.me());
                    node.cache.source(&batch.changes);
                    if let Some(problems) = &batch.problems {
                        node.cache.problems(problems);
                    }
                    node.authority.source(batch, Instant::now())
                }
                None => break Ok(Stop::Restart),
            },
            Ok(()) = node.parts.interfaces.changed() => {
                node.locate();
                continue;
            }
            Ok(()) = node.parts.speaker.snapshot.changed() => {
                node.touch();
                // The speaker has to wait while its snapshot is borrowed, so nothing is computed meanwhile.
                let snapshot = node.parts.speaker.snapshot.borrow_and_update().clone();
                node.share_lans(&snapshot);
                let news = (view(&snapshot), Arc::clone(&snapshot.reserved));
                // Most snapshots have other counters only.
                if node.seen.as_ref() == Some(&news) {
                    continue;
                }
                let (view, reserved) = news.clone();
                node.lan_owners.view(&view, node.identity.me());
                node.seen = Some(news);
                let effects = node.authority.reserved(&reserved, Instant::now());
                node.dispatch(effects);
                node.authority.view(view, Instant::now())
            }
            () = node.parts.speaker.addresses.changed() => node.hear_addresses(),
            () = node.parts.bgp.routes.changed() => {
                node.touch();
                node.cache.routes(node.parts.bgp.routes.take());
                continue;
            }
            Ok(()) = node.parts.bgp.snapshot.changed() => {
                node.touch();
                node.share_aggregates();
                continue;
            }
            () = or_pending(node.parts.proxy.as_ref().map(|proxy| proxy.services.changed())) => {
                node.touch();
                if let Some(proxy) = &node.parts.proxy {
                    let news = proxy.services.take();
                    for (key, status) in news.iter().filter(|_| node.launch.has_proxy_ports()) {
                        node.health_server.service(key, status.as_deref().and_then(asked));
                    }
                    node.cache.proxied(news);
                }
                continue;
            }
            Some((from, bytes)) = node.parts.speaker.from_members.recv() => {
                node.authority.received(from.as_str().into(), bytes, Instant::now())
            }
            () = node.parts.speaker.changes.room() => {
                node.parts.speaker.changes.flush();
                continue;
            }
            () = or_pending(node.parts.proxy.as_ref().map(|proxy| proxy.changes.room())) => {
                if let Some(proxy) = &mut node.parts.proxy {
                    proxy.changes.flush();
                }
                continue;
            }
            end = node.authority.disk() => node.authority.wrote(end, Instant::now()),
            () = &mut tick => {
                node.tick(Instant::now());
                // After a slow tick, the next one must not follow at once.
                tick.as_mut().reset(tokio::time::Instant::now() + node.tick_interval());
                continue;
            }
        };
        node.dispatch(effects);
    };
    // A part that ended by itself must not be waited for again.
    node.stop(ended?).await
}

impl<A: Authority> Node<A> {
    fn new(args: &Config, started: Started<A>) -> Self {
        Self {
            cache: StatusCache::new(started.identity.me(), started.parts.proxy.is_some()),
            members: started.identity.membership().members(),
            bgp_readiness: Readiness::new(started.launch.speaks_bgp()),
            source: started.source,
            authority: started.authority,
            identity: started.identity,
            parts: started.parts,
            tasks: started.tasks,
            requests: started.requests,
            health_server: started.health_server,
            exporter: started.exporter,
            publisher: StatusPublisher::new(started.to_api, Instant::now()),
            responder: StatusResponder::default(),
            agents: crate::remembered::keep(args.state.join(agents::FILE), Default::default()),
            seen: None,
            has_key: args.key_file.is_some(),
            arguments: no_effect::arguments(args).collect(),
            proxy: started.proxy,
            unused_settings: None,
            lan_owners: LanOwners::default(),
            pool_filters: Default::default(),
            has_dispatched: false,
            launch: started.launch,
        }
    }

    fn tick_interval(&self) -> Duration {
        if self.publisher.is_touched() || self.authority.is_waiting() {
            TICK_INTERVAL
        } else {
            IDLE_TICK_INTERVAL
        }
    }

    /// Lets the parts that wait for a time go on.
    fn tick(&mut self, now: Instant) {
        self.update_health(now);
        self.publish(now);
        if self.identity.retire(now) {
            self.follow(&[]);
        }
        if self.has_moved() {
            self.locate();
        }
        self.leave_to_hosts(now);
        let effects = self.authority.tick(Instant::now());
        self.dispatch(effects);
    }

    fn dispatch(&mut self, effects: Effects) {
        for (to, bytes) in effects.send {
            // If the queue is full, the message is lost, as it could be on the network. The agreement repeats what was not
            // received.
            let _ = self
                .parts
                .speaker
                .to_members
                .try_send((NodeName::from(&*to), bytes));
        }
        let kind = self.authority.pool_kind();
        let [to_speaker, to_proxy] = &mut self.pool_filters;
        let mut changes = to_speaker.pass(effects.speaker, kind);
        if let Some(inheritance) = &mut self.launch.inheritance {
            changes = inheritance.pass(changes, Instant::now());
        }
        // The first batch goes to the speaker even if it is empty: it means that the list is complete.
        if !self.has_dispatched || !changes.is_empty() {
            self.has_dispatched = true;
            self.parts.speaker.changes.put(changes);
        }
        if let Some(proxy) = &mut self.parts.proxy {
            let is_due = effects.proxy.is_some();
            let changes = to_proxy.pass(effects.proxy.unwrap_or_default(), kind);
            if is_due || !changes.is_empty() {
                proxy.changes.put(changes);
            }
        }
    }

    /// Takes in the speaker's news of addresses.
    fn hear_addresses(&mut self) -> Effects {
        self.touch();
        let news = self.parts.speaker.addresses.take();
        self.lan_owners.hear(&news, Instant::now());
        self.share_external_ips(&news);
        let effects = self.authority.addresses(&news, Instant::now());
        self.cache.addresses(news);
        effects
    }

    /// Passes on who the members are, if that changed.
    fn follow(&mut self, changes: &[Change]) {
        let mut moved = false;
        for change in changes {
            self.health_server.follow(change, self.identity.me());
            self.note_unused_settings(change);
            moved |= self.identity.follow(change);
            if let (Change::Upsert(Object::ProxyConfig(config)), Some(exporter)) =
                (change, &self.exporter)
            {
                exporter.configured(config);
            }
        }
        self.remember();
        let members = self.identity.membership().members();
        if members != self.members {
            moved = true;
            self.authority.members(&members);
            let names: Vec<&str> = members.keys().map(String::as_str).collect();
            info!(members = names.join(" "), "the list of members changed");
            self.members.clone_from(&members);
            self.parts.speaker.members.send_replace(members);
        }
        match moved {
            true => self.locate(),
            false => self.listen(),
        }
    }

    fn note_unused_settings(&mut self, change: &Change) {
        let note = match change {
            Change::Upsert(Object::ProxyConfig(config)) => {
                no_effect::settings(self.proxy.datapath, config)
            }
            Change::Remove(Kind::ProxyConfig, _) => None,
            _ => return,
        };
        if let Some(note) = note.as_ref().filter(|_| note != self.unused_settings) {
            warn!("{note}");
        }
        self.unused_settings = note;
    }

    fn remember(&self) {
        if let Some(agents) = self.identity.membership().agents() {
            self.agents.send_if_modified(|known| {
                let is_new = known != agents;
                if is_new {
                    known.clone_from(agents);
                }
                is_new
            });
        }
    }

    /// Lets load balancers ask for health at the right addresses.
    fn listen(&mut self) {
        let local = self.parts.interfaces.borrow().addresses.clone();
        self.health_server.listen(&local, self.identity.addresses());
    }

    /// Finds this node's addresses again, and tells the proxy about them and the members.
    fn locate(&mut self) {
        if let Some(proxy) = &self.parts.proxy {
            let local = self.parts.interfaces.borrow_and_update().addresses.clone();
            self.identity.locate(&local, &default_sources());
            let now = nodes(&self.identity);
            proxy.nodes.send_modify(|nodes| {
                nodes.own = now.own;
                nodes.members = now.members;
            });
        }
        self.listen();
    }

    /// Whether no interface has an address of this node any more, and a default route offers another. That route may come long after
    /// the interface has changed, and nothing reports it.
    fn has_moved(&self) -> bool {
        let local = &self.parts.interfaces.borrow().addresses;
        let lost = self
            .identity
            .addresses()
            .iter()
            .filter(|own| !local.contains(own));
        let mut lost = lost.map(|own| Family::of(*own));
        let is_offered = |ip: &IpAddr, family| Family::of(*ip) == family && local.contains(ip);
        self.parts.proxy.is_some()
            && lost.any(|family| default_sources().iter().any(|ip| is_offered(ip, family)))
    }

    /// Lets the proxy leave addresses of Services alone that hosts on the LAN have.
    fn leave_to_hosts(&mut self, now: Instant) {
        if let Some(proxy) = &self.parts.proxy
            && let Some(hosts) = self.lan_owners.hosts(now)
        {
            let hosts = hosts.clone();
            proxy.nodes.send_modify(|nodes| nodes.hosts = hosts);
        }
    }

    /// Tells the proxy how to reach the other members.
    fn share_lans(&self, speaker: &SpeakerSnapshot) {
        if let Some(proxy) = &self.parts.proxy {
            let renew = |nodes: &mut Nodes| {
                let has_changed = nodes.lans != speaker.lans;
                nodes.lans = speaker.lans.clone();
                has_changed
            };
            proxy.nodes.send_if_modified(renew);
        }
    }

    /// Tells the proxy which prefixes attract addresses that no Service has.
    fn share_aggregates(&mut self) {
        let aggregates = self
            .parts
            .bgp
            .snapshot
            .borrow_and_update()
            .aggregates
            .clone();
        if let Some(proxy) = &self.parts.proxy {
            proxy.nodes.send_if_modified(|nodes| {
                let has_changed = nodes.aggregates != aggregates;
                nodes.aggregates = aggregates;
                has_changed
            });
        }
    }

    /// Tells the proxy which externalIPs members announce. It would take them for addresses of those members, and not serve them.
    fn share_external_ips(&self, news: &Delta<IpAddr, Arc<Address>>) {
        let Some(proxy) = &self.parts.proxy else {
            return;
        };
        proxy.nodes.send_if_modified(|nodes| {
            let mut has_changed = false;
            for (ip, address) in news {
                has_changed |= match address.as_ref().filter(|a| a.is_external_ip()) {
                    Some(address) => address.owner.is_some() && nodes.announced.insert(*ip),
                    None => nodes.announced.remove(ip),
                };
            }
            has_changed
        });
    }

    /// A node that was alone needed no key. It cannot communicate with members that joined later without one.
    fn lacks_key(&self) -> Option<Problem> {
        let members = self.members.len();
        (!self.has_key && members > 1).then(|| {
            let text = format!(
                "there are {members} members now, and this node was started without a key, so it cannot talk to the others and announces \
                 addresses that they announce too: give every node the same --key-file and restart this one"
            );
            Problem::new(Subject::part(Part::Speaker), Cause::reported(kinds::NO_KEY, text)).field("--key-file")
        })
    }

    /// Answers requests for the status, if an answer is due.
    fn answer(&mut self) {
        if self.responder.is_due() {
            let mut node = self.status();
            let hand_back = self.parts.hand_back.status();
            node.notes.extend(hand_back.notes);
            let proxy = self.parts.proxy.as_ref();
            self.responder.give(AgentStatus {
                is_proxy_starting: proxy.is_some_and(|proxy| !proxy.snapshot.borrow().passed),
                announces: self.launch.announces(),
                speaks_bgp: self.launch.speaks_bgp(),
                knows_server: self.launch.knows_server,
                node,
                hand_back: hand_back.is_on,
                kept_connections: hand_back.connections,
            });
        }
    }

    fn touch(&mut self) {
        self.publisher.touch();
    }

    /// Brings the status of the Services up to date.
    fn renew(&mut self) {
        self.cache.touch(self.authority.touched());
        let changed = self.cache.renew(|key| self.authority.allocation(key));
        self.publisher.note(changed);
    }

    /// Updates the answer to health checks of this node.
    fn update_health(&mut self, now: Instant) {
        let served = self.parts.proxy.as_mut().is_none_or(|proxy| {
            proxy.watchdog.look(now);
            proxy.snapshot.borrow().is_well(now) && !proxy.watchdog.is_stuck()
        });
        let settled = self.parts.speaker.snapshot.borrow().settled;
        let is_ready = served && settled && self.bgp_readiness.is_ready();
        self.health_server.node(is_ready, now);
        self.health_server.retry_bind(now);
        if let Some(exporter) = &mut self.exporter {
            exporter.retry_bind(now);
        }
    }

    /// Reports, if a report is due.
    fn publish(&mut self, now: Instant) {
        let proxy = self.parts.proxy.as_ref();
        // These problems change no Service, so they make no report due.
        if let Some(proxy) = proxy {
            let is_elected = speaks(&self.parts.speaker.snapshot.borrow(), self.identity.me());
            self.publisher.proxy_problems(
                &proxy.snapshot.borrow().problems,
                self.cache.entries(),
                is_elected,
            );
        }
        // The first pass changes the status of every Service, and should have the processors.
        let is_starting = proxy.is_some_and(|proxy| proxy.snapshot.borrow().is_starting);
        if is_starting {
            self.publisher.postpone(now);
        }
        if !self.publisher.is_due(now) {
            return;
        }
        let speaker = self.parts.speaker.snapshot.borrow().clone();
        let has_started = *self.parts.speaker.has_started.borrow();
        // Read the addresses after the snapshot. Otherwise a node that has just settled could publish that it announces nothing.
        let effects = self.hear_addresses();
        self.dispatch(effects);
        let has_routes = self.parts.bgp.snapshot.borrow().is_started;
        self.cache.routes(self.parts.bgp.routes.take());
        self.renew();
        let role = NodeRole {
            has_routes,
            me: self.identity.me(),
            settled: speaker.settled && has_started,
            elected: speaks(&speaker, self.identity.me()),
        };
        let owner = self.authority.node_uid();
        self.publisher
            .report(role, self.cache.entries(), owner, now);
    }

    fn status(&mut self) -> NodeStatus {
        self.renew();
        let mut problems = self.authority.problems();
        problems.extend(self.arguments.iter().cloned());
        problems.extend(self.lacks_key());
        problems.extend(self.parts.no_proxy.borrow().clone());
        let key_file = self.parts.key_file.as_ref();
        problems.extend(key_file.and_then(|problem| problem.borrow().clone()));
        problems.extend(self.health_server.problems());
        problems.extend(self.exporter.as_ref().and_then(Exporter::problem));
        let proxy = self.parts.proxy.as_ref();
        problems.extend(
            proxy
                .into_iter()
                .flat_map(|p| p.snapshot.borrow().problems.clone()),
        );
        let bgp = self.parts.bgp.snapshot.borrow().clone();
        problems.extend(bgp.problems);
        problems.extend(self.bgp_readiness.problem());
        // The speaker has to wait while its snapshot is borrowed, so nothing is computed meanwhile.
        let speaker = self.parts.speaker.snapshot.borrow().clone();
        let mut status = report(ReportInput {
            me: self.identity.me(),
            proxy_mode: self.proxy.name(),
            cache: &self.cache,
            problems,
            speaker: &speaker,
        });
        status.notes.extend(self.unused_settings.clone());
        if *self.parts.has_surplus.borrow() {
            status.notes.push(crate::spread::NOTE.to_owned());
        }
        if let Some(losses) = proxy.map(|proxy| Arc::clone(&proxy.snapshot.borrow().losses)) {
            crate::report::losses::add(&mut status, &losses);
        }
        let counted = self.parts.speaker.meter.read().into_iter();
        let answered = counted.map(|(ip, counts)| (ip, counts.responses)).collect();
        let firewall = proxy
            .into_iter()
            .flat_map(|p| p.snapshot.borrow().firewall.clone());
        let firewall = firewall
            .map(|(family, text)| (family.to_string(), text))
            .collect();
        NodeStatus {
            proxy_reason: self.proxy.reason.map(str::to_owned),
            pools: self.authority.pools(),
            answered,
            peers: bgp.peers,
            firewall,
            ..status
        }
    }

    /// Stops the parts and waits for them. What never ends by itself ends with the runtime.
    async fn stop(mut self, why: Stop) -> Result<(), Error> {
        self.parts.speaker.stop.send_replace(Some(why));
        let parts = 2 + self.parts.proxy.iter().len();
        if let Some(proxy) = self.parts.proxy.take() {
            let _ = proxy.stop.send(());
        }
        let ended = async {
            for _ in 0..parts {
                match self.tasks.join_next().await {
                    Some(ended) => ended.map_err(Error::failed)??,
                    None => break,
                }
            }
            Ok(())
        };
        tokio::time::timeout(SHUTDOWN_TIMEOUT, ended).await.unwrap_or_else(|_| {
            warn!("the parts of the node have not stopped within {SHUTDOWN_TIMEOUT:?}; the node exits without waiting for them, and the kernel keeps what is programmed");
            Ok(())
        })
    }
}

/// The health check port of a Service, and the Service's health.
fn asked(status: &Proxied) -> Option<Health> {
    Some(Health {
        port: status.health_check_node_port?,
        local: status.ready_here,
        programmed: status.programmed,
    })
}

/// Whether this node speaks for all members. One that has never heard some of them may be cut off, and what it does not see may be
/// well served: then it needs a majority on its side.
fn speaks(speaker: &SpeakerSnapshot, me: &str) -> bool {
    let heard = |m: &Member| m.status != Status::Unknown;
    speaker.placer.as_deref() == Some(me) && (speaker.majority || speaker.members.iter().all(heard))
}

/// The members, as the agreement sees them.
fn view(snapshot: &SpeakerSnapshot) -> View {
    let live = snapshot
        .members
        .iter()
        .filter(|m| matches!(m.status, Status::Alive | Status::Held));
    View {
        placer: snapshot
            .placer
            .as_deref()
            .filter(|_| snapshot.settled)
            .map(Into::into),
        known: snapshot.members.len(),
        live: live.map(|m| m.name.as_str().into()).collect(),
    }
}

#[cfg(test)]
mod tests;
