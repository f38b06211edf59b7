//! An in-memory API server: it stores Services, accepts writes like the real one, and sends every change to the watch.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::Problem;
use ferrolb_api::refusal::Refusal;
use ferrolb_api::view::{IngressAddress, Service, ServiceType};
use ferrolb_source::Source;
use smol_str::SmolStr;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use super::super::Reports;
use super::super::lease::ReportedOwners;
use super::super::meter::Meter;
use super::super::{Event, PoolStatus, Verdict, Write, Writer, known};
use crate::cluster::core::Mandate;
use crate::internal::run_controller;
use crate::state::Settings;
use crate::testing::{Builder, key};

/// What is stored, and what has happened.
#[derive(Debug, Default)]
pub(super) struct Server {
    pub(super) services: BTreeMap<ObjectKey, Service>,
    /// Pools and similar objects, as changes.
    pub(super) others: Vec<Change>,
    /// What the watch has not delivered yet.
    pub(super) untold: Vec<Change>,
    /// Writes that were attempted.
    pub(super) tried: Vec<Write>,
    /// Writes that took effect.
    pub(super) writes: Vec<Write>,
    pub(super) events: Vec<Event>,
    /// Writes of the status of pools.
    pub(super) pools: Vec<(ObjectKey, PoolStatus)>,
    /// Writes of the ConfigurationState.
    pub(super) verdicts: Vec<Verdict>,
    /// What the pools and the ConfigurationState show now.
    pub(super) counts: BTreeMap<ObjectKey, [i64; 4]>,
    pub(super) verdict: Option<Verdict>,
    uids: u32,
    versions: u64,
}

impl Server {
    /// `kubectl apply`: status, uid and the controller's annotations stay.
    pub(super) fn apply(&mut self, mut service: Service) {
        if let Some(old) = self.services.get(&service.key) {
            service.uid.clone_from(&old.uid);
            service.ingress.clone_from(&old.ingress);
            service.ingress_ports.clone_from(&old.ingress_ports);
            service.allocated_from = old.allocated_from.clone();
        } else {
            self.uids += 1;
            service.uid = format!("u{}", self.uids);
        }
        self.store(service);
    }

    /// Stores exactly what somebody else writes, including the status.
    pub(super) fn store_as_it_is(&mut self, service: Service) {
        self.store(service);
    }

    pub(super) fn delete(&mut self, key: &ObjectKey) {
        if self.services.remove(key).is_some() {
            self.untold.push(Change::Remove(Kind::Service, key.clone()));
        }
    }

    pub(super) fn other(&mut self, change: Change) {
        self.others.push(change.clone());
        self.untold.push(change);
    }

    fn store(&mut self, mut service: Service) {
        let old = self.services.get(&service.key);
        service.version = old.and_then(|old| old.version);
        if old != Some(&service) {
            self.versions += 1;
            service.version = self.versions.try_into().ok();
            let change = Change::Upsert(Object::Service(Arc::new(service.clone())));
            self.untold.push(change);
            self.services.insert(service.key.clone(), service);
        }
    }

    /// The patch of the status.
    pub(super) fn write(&mut self, write: &Write) -> Result<(), Refusal> {
        let stale = || Refusal::NotFound {
            said: "not found".into(),
        };
        let mut service = self.services.get(&write.key).cloned().ok_or_else(stale)?;
        if service.uid != write.uid {
            return Err(stale());
        }
        if service.version != write.version {
            let said = "the object has been modified".into();
            return Err(Refusal::Conflict { said });
        }
        if service.service_type != ServiceType::LoadBalancer && !write.addresses.is_empty() {
            return Err(Refusal::Rejected {
                said: "type is not LoadBalancer".into(),
            });
        }
        let shown = |ip: &_| IngressAddress { ip: *ip, vip: true };
        service.ingress = write.addresses.iter().map(shown).collect();
        service.ingress_is_mixed = false;
        service.ingress_ports.clone_from(&write.ports);
        service.allocated_from.clone_from(&write.pool);
        self.writes.push(write.clone());
        self.store(service);
        Ok(())
    }

    /// A complete list, like the first batch of a new watch.
    pub(super) fn list(&mut self) -> Batch {
        self.untold.clear();
        let mut changes = self.others.clone();
        let services = self.services.values();
        changes.extend(services.map(|s| Change::Upsert(Object::Service(Arc::new(s.clone())))));
        batch(changes)
    }

    pub(super) fn shows(&self, name: &str) -> String {
        let ingress = self.services[&key(name)].ingress.iter();
        let texts: Vec<String> = ingress.map(|i| i.ip.to_string()).collect();
        texts.join(",")
    }

    pub(super) fn noted(&self, name: &str) -> Option<SmolStr> {
        self.services[&key(name)].allocated_from.clone()
    }

    /// Reason and note of every event, with its Service.
    pub(super) fn reported(&self) -> Vec<String> {
        let text = |e: &Event| format!("{} {}: {}", e.object, e.kind.reason(), e.note);
        self.events.iter().map(text).collect()
    }
}

pub(super) fn batch(changes: Vec<Change>) -> Batch {
    Batch {
        changes,
        ..Batch::default()
    }
}

struct Watch(mpsc::UnboundedReceiver<Batch>);

impl Source for Watch {
    async fn next(&mut self) -> Option<Batch> {
        self.0.recv().await
    }
}

/// How the server answers.
#[derive(Debug, Default)]
pub(super) struct Faults {
    /// Answers to the next writes; after those it works again.
    pub(super) refuse: VecDeque<Refusal>,
    /// The same for the status of pools.
    pub(super) refuse_pools: VecDeque<Refusal>,
    /// Refuse every write of this Service.
    pub(super) never: Option<ObjectKey>,
    /// The watch delivers nothing.
    pub(super) silent: bool,
    /// How long an answer takes.
    pub(super) slow: Duration,
}

/// The server behind the two traits.
#[derive(Clone, Default)]
struct Fake {
    server: Arc<Mutex<Server>>,
    faults: Arc<Mutex<Faults>>,
    tell: Arc<Mutex<Option<mpsc::UnboundedSender<Batch>>>>,
}

impl Fake {
    fn watch(&self) {
        if self.faults.lock().unwrap().silent {
            return;
        }
        let untold = std::mem::take(&mut self.server.lock().unwrap().untold);
        if let (false, Some(tell)) = (untold.is_empty(), &*self.tell.lock().unwrap()) {
            let _ = tell.send(batch(untold));
        }
    }
}

impl Writer for Fake {
    async fn assign(&self, write: &Write) -> Result<(), Refusal> {
        let slow = self.faults.lock().unwrap().slow;
        tokio::time::sleep(slow).await;
        self.server.lock().unwrap().tried.push(write.clone());
        {
            let mut faults = self.faults.lock().unwrap();
            if faults.never.as_ref() == Some(&write.key) {
                return Err(Refusal::Rejected {
                    said: "never".into(),
                });
            }
            if let Some(error) = faults.refuse.pop_front() {
                return Err(error);
            }
        }
        self.server.lock().unwrap().write(write)?;
        self.watch();
        Ok(())
    }

    async fn pool(&self, pool: &ObjectKey, status: &PoolStatus) -> Result<(), Refusal> {
        if let Some(error) = self.faults.lock().unwrap().refuse_pools.pop_front() {
            return Err(error);
        }
        let mut server = self.server.lock().unwrap();
        server.counts.insert(pool.clone(), status.counts());
        server.pools.push((pool.clone(), status.clone()));
        Ok(())
    }

    async fn verdict(&self, verdict: &Verdict) -> Result<(), Refusal> {
        let mut server = self.server.lock().unwrap();
        server.verdict = Some(verdict.clone());
        server.verdicts.push(verdict.clone());
        Ok(())
    }

    async fn shows_verdict(&self, verdict: &Verdict) -> Result<bool, Refusal> {
        Ok(self.server.lock().unwrap().verdict.as_ref() == Some(verdict))
    }

    async fn counts(&self) -> Result<BTreeMap<ObjectKey, [i64; 4]>, Refusal> {
        Ok(self.server.lock().unwrap().counts.clone())
    }

    async fn event(&self, event: &Event) -> Result<(), Refusal> {
        self.server.lock().unwrap().events.push(event.clone());
        Ok(())
    }
}

/// A server and the controller that runs against it.
pub(super) struct Harness {
    fake: Fake,
    settings: Settings,
    pub(super) keeps_foreign: bool,
    pub(super) node_ips: bool,
    /// What nodes found out about addresses.
    pub(super) found: watch::Sender<ReportedOwners>,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Harness {
    /// A server with these pools and Services, without a controller.
    pub(super) fn new(others: Vec<Change>, services: Vec<Builder>) -> Self {
        let fake = Fake::default();
        {
            let mut server = fake.server.lock().unwrap();
            server.others = others;
            for service in services {
                server.apply(service.build());
            }
        }
        Self {
            fake,
            settings: Settings::default(),
            found: watch::Sender::default(),
            keeps_foreign: false,
            node_ips: false,
            running: None,
        }
    }

    pub(super) fn class(mut self, name: &str) -> Self {
        self.settings.class = Some(name.into());
        self
    }

    pub(super) fn server(&self) -> MutexGuard<'_, Server> {
        self.fake.server.lock().unwrap()
    }

    pub(super) fn faults(&self) -> MutexGuard<'_, Faults> {
        self.fake.faults.lock().unwrap()
    }

    /// Starts a controller and lets it settle.
    pub(super) async fn start(mut self) -> Self {
        self.restart(vec![]).await;
        self
    }

    /// Stops the running controller, if any, and starts one whose first list has these problems.
    pub(super) async fn restart(&mut self, problems: Vec<Problem>) {
        self.stop().await;
        let (tell, watch) = mpsc::unbounded_channel();
        let first = Batch {
            problems: Some(problems),
            ..self.server().list()
        };
        tell.send(first).unwrap();
        *self.fake.tell.lock().unwrap() = Some(tell);
        let (stop, stopped) = oneshot::channel();
        let (fake, mut settings) = (self.fake.clone(), self.settings.clone());
        let last = self.server().pools.last().cloned();
        let used = last
            .and_then(|(_, status)| status.recently_used)
            .into_iter();
        settings.recently_used = used
            .flatten()
            .map(|text| ferrolb_api::crd::AddressRange::parse(&text).unwrap())
            .collect();
        let last = self.server().verdicts.last().cloned();
        let known = last.and_then(|mut verdict| verdict.known_addresses.pop_first());
        let entries = |(_, texts): (_, Vec<String>)| {
            texts.iter().filter_map(|text| known::entry(text)).collect()
        };
        settings.known = known.map(entries);
        let reports = Reports {
            found: self.found.subscribe(),
            ..Reports::default()
        };
        let mandate = Mandate {
            keeps_foreign: self.keeps_foreign,
            node_ips: self.node_ips,
        };
        let task = tokio::spawn(async move {
            run_controller(
                Watch(watch),
                &fake,
                settings,
                reports,
                &Meter::default(),
                async {
                    let _ = stopped.await;
                },
                mandate,
            )
            .await;
        });
        self.running = Some((stop, task));
        self.wait_until_idle().await;
    }

    pub(super) async fn stop(&mut self) {
        if let Some((stop, task)) = self.running.take() {
            let _ = stop.send(());
            task.await.unwrap();
        }
    }

    /// Lets everything happen that needs no waiting.
    pub(super) async fn wait_until_idle(&self) {
        self.pass(Duration::from_millis(500)).await;
    }

    /// Lets time pass.
    pub(super) async fn pass(&self, time: Duration) {
        self.fake.watch();
        tokio::time::sleep(time).await;
    }

    pub(super) async fn apply(&self, service: Builder) {
        self.server().apply(service.build());
        self.wait_until_idle().await;
    }

    pub(super) async fn delete(&self, name: &str) {
        self.server().delete(&key(name));
        self.wait_until_idle().await;
    }

    pub(super) async fn other(&self, change: Change) {
        self.server().other(change);
        self.wait_until_idle().await;
    }

    /// Writes since the last call.
    pub(super) fn writes(&self) -> Vec<Write> {
        std::mem::take(&mut self.server().writes)
    }

    /// Events since the last call.
    pub(super) fn reported(&self) -> Vec<String> {
        let mut server = self.server();
        let reported = server.reported();
        server.events.clear();
        reported
    }
}
