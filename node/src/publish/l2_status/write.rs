//! Reconciles the ServiceL2Status and ServiceBGPStatus objects. Latency is not critical, because they are only for people and dashboards.
//!
//! MetalLB's CRD makes the fields of the status immutable. So a new announcer replaces the previous announcer's object: it deletes the
//! object and creates it again. The previous announcer does not delete the new object, because its uid differs. An object that is owned by
//! an earlier Node object is replaced too, because the garbage collector deletes it together with that Node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ferrolb_api::refusal::Refusal;
use ferrolb_api::{Backoff, delta};
use ferrolb_source::cluster::access::refusal_of_custom;
use kube::core::ApiResource;
use kube::{Client, Error};
use tokio::sync::watch;
use tracing::{debug, info, warn};

use super::objects::{ApiObjects, ListedObject, Objects};
use super::{Announcement, Changes, DesiredObject, DesiredObjects, apply};

#[cfg(test)]
mod tests;

/// The backoff after a failed reconciliation pass.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// How often the ServiceL2Status or ServiceBGPStatus objects are relisted, in case one was deleted.
const RELIST_INTERVAL: Duration = Duration::from_secs(300);

/// A handle that sends the desired ServiceL2Status or ServiceBGPStatus objects to the background reconciler.
#[derive(Debug)]
pub(crate) struct Writer {
    changes: delta::Sender<String, DesiredObject>,
    owner: watch::Sender<Option<Owner>>,
}

/// The uid of this node's Node object, if there is one.
type Owner = Option<String>;

impl Writer {
    /// Starts the reconciler for this node's ServiceL2Status or ServiceBGPStatus objects, in the namespace of MetalLB's objects. Nothing is
    /// written until `may_write` has completed and [`Writer::set_desired`] has been called.
    pub(crate) fn start(
        client: Client,
        namespace: &str,
        node: &str,
        kind: ApiResource,
        may_write: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let (changes, hear) = delta::channel();
        let (owner, hear_owner) = watch::channel(None);
        let reconciler = Reconciler {
            objects: ApiObjects::new(client, namespace, kind.clone()),
            node: node.to_owned(),
        };
        tokio::spawn(async move {
            may_write.await;
            reconciler.follow(kind, hear, hear_owner).await;
        });
        Self { changes, owner }
    }

    /// Queues changes to the desired ServiceL2Status or ServiceBGPStatus objects. `owner` is the UID of this node's Node object.
    pub(in crate::publish) fn set_desired(&self, changes: Changes, owner: Option<&str>) {
        self.changes.send(changes);
        self.owner.send_if_modified(|old| {
            let other = old.as_ref().is_none_or(|old| old.as_deref() != owner);
            if other {
                *old = Some(owner.map(str::to_owned));
            }
            other
        });
    }
}

/// A ServiceL2Status or ServiceBGPStatus that this node has created.
#[derive(Debug)]
struct OwnObject {
    uid: String,
    /// The UID of the Node in the object's owner references.
    owner: Option<String>,
    /// The announcement in the object's status. `None` until the status is written.
    shown: Option<Announcement>,
}

type OwnObjects = BTreeMap<String, OwnObject>;

/// The cached state of the ServiceL2Status or ServiceBGPStatus objects on the API server.
#[derive(Debug, Default)]
struct ObjectCache {
    /// This node's ServiceL2Status or ServiceBGPStatus objects, by name.
    held: OwnObjects,
    /// When this node's ServiceL2Status or ServiceBGPStatus objects were last listed.
    listed: Option<Instant>,
    /// The names of the orphaned ServiceL2Status objects that are already deleted or were not found.
    orphaned: BTreeSet<String>,
}

impl ObjectCache {
    /// When this node's ServiceL2Status or ServiceBGPStatus objects must be listed again. Changes in the meantime do not postpone the
    /// relist.
    fn due(&self) -> Option<Instant> {
        self.listed.map(|listed| listed + RELIST_INTERVAL)
    }
}

/// The first API server rejection in a reconciliation. The other objects are still reconciled; any other kind of error aborts.
#[derive(Debug, Default)]
struct FirstRefusal(Option<Error>);

impl FirstRefusal {
    /// Records a request's result, and returns whether it succeeded. Errors other than API errors are propagated.
    fn record(&mut self, done: Result<(), Error>) -> Result<bool, Error> {
        match done {
            Ok(()) => Ok(true),
            Err(error @ Error::Api(_)) => {
                self.0.get_or_insert(error);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

struct Reconciler<O> {
    objects: O,
    node: String,
}

impl<O: Objects> Reconciler<O> {
    async fn follow(
        self,
        ApiResource { kind, plural, .. }: ApiResource,
        hear: delta::Receiver<String, DesiredObject>,
        mut hear_owner: watch::Receiver<Option<Owner>>,
    ) {
        if hear_owner.wait_for(Option::is_some).await.is_err() {
            return;
        }
        let mut cache = ObjectCache::default();
        let mut wanted = DesiredObjects::default();
        let mut backoff = RETRY_BACKOFF;
        loop {
            apply(&mut wanted, hear.take());
            wanted.owner = hear_owner.borrow_and_update().clone().flatten();
            match self.reconcile(&mut cache, &wanted, Instant::now()).await {
                Ok(()) => {
                    if backoff.failures() > 0 {
                        backoff.reset();
                        info!("{kind} objects can be written again");
                    }
                    let due = cache.due().unwrap_or_else(Instant::now);
                    tokio::select! {
                        () = hear.changed() => {}
                        owner = hear_owner.changed() => if owner.is_err() { return },
                        () = tokio::time::sleep_until(due.into()) => {}
                    }
                }
                Err(error) => {
                    let why = why(&error, &plural);
                    if backoff.failures() > 0 {
                        debug!(%why, "cannot write {kind} objects");
                    } else {
                        warn!("cannot write {kind} objects: {why}");
                    }
                    tokio::time::sleep(backoff.next(0)).await;
                }
            }
        }
    }

    /// Runs one reconciliation pass, skipping up-to-date objects. If the API server rejects one object, the others are still written.
    async fn reconcile(
        &self,
        cache: &mut ObjectCache,
        wanted: &DesiredObjects,
        now: Instant,
    ) -> Result<(), Error> {
        if cache.due().is_none_or(|due| due <= now) {
            cache.held = self.list().await?;
            cache.listed = Some(now);
        }
        let mut refused = FirstRefusal::default();
        let held = &mut cache.held;
        let is_right = |name: &String, object: &OwnObject| {
            wanted.own.contains_key(name) && object.owner == wanted.owner
        };
        let wrong = held.iter().filter(|(name, held)| !is_right(name, held));
        let wrong: Vec<(String, String)> = wrong
            .map(|(n, held)| (n.clone(), held.uid.clone()))
            .collect();
        for (name, uid) in wrong {
            if refused.record(self.delete(&name, Some(&uid)).await)? {
                held.remove(&name);
            }
        }
        if !wanted.orphaned.is_subset(&cache.orphaned) {
            cache.orphaned.clear();
            let left = self.delete_orphans(&wanted.orphaned, &mut refused).await?;
            cache.orphaned = wanted.orphaned.difference(&left).cloned().collect();
        } else if cache.orphaned.len() > wanted.orphaned.len() {
            cache.orphaned.clone_from(&wanted.orphaned);
        }
        for (name, announcement) in &wanted.own {
            // Skip a status object whose owner reference names a previous Node UID: it must be recreated, but its deletion has failed.
            if held.get(name).is_none_or(|held| held.owner == wanted.owner) {
                let owner = wanted.owner.as_deref();
                refused.record(self.put(held, name, announcement, owner).await)?;
            }
        }
        refused.0.map_or(Ok(()), Err)
    }

    /// Deletes the `orphaned` ServiceL2Status objects, whichever node owns them. Returns the names that could not be deleted.
    async fn delete_orphans(
        &self,
        orphaned: &BTreeSet<String>,
        refused: &mut FirstRefusal,
    ) -> Result<BTreeSet<String>, Error> {
        let all = match self.objects.list(None).await {
            Ok(all) => all,
            refusal => {
                refused.record(refusal.map(drop))?;
                return Ok(orphaned.clone());
            }
        };
        let mut left = BTreeSet::new();
        for object in all {
            if orphaned.contains(&object.name)
                && !refused.record(self.delete(&object.name, Some(&object.uid)).await)?
            {
                left.insert(object.name);
            }
        }
        Ok(left)
    }

    async fn put(
        &self,
        held: &mut OwnObjects,
        name: &str,
        announcement: &Announcement,
        owner: Option<&str>,
    ) -> Result<(), Error> {
        match held.get(name) {
            Some(object) if object.shown.as_ref() == Some(announcement) => return Ok(()),
            Some(_) => {}
            None => {
                let made = self.create(name, announcement, owner).await?;
                held.insert(name.to_owned(), made);
            }
        }
        match self
            .objects
            .write_status(&self.node, name, announcement)
            .await
        {
            // The status object was deleted in the meantime, so create it again.
            Err(Error::Api(status)) if status.is_not_found() => {
                held.remove(name);
                let made = self.create(name, announcement, owner).await?;
                held.insert(name.to_owned(), made);
                self.objects
                    .write_status(&self.node, name, announcement)
                    .await?;
            }
            shown => shown?,
        }
        if let Some(object) = held.get_mut(name) {
            object.shown = Some(announcement.clone());
        }
        Ok(())
    }

    /// Lists this node's ServiceL2Status or ServiceBGPStatus objects, including those written before a restart.
    async fn list(&self) -> Result<OwnObjects, Error> {
        let found = self.objects.list(Some(&self.node)).await?;
        // The list was selected by node label, which two long node names may share, so also check the full node name in each object's
        // status.
        let is_own = |object: &ListedObject| match &object.shown {
            Some((node, _)) => node.is_empty() || *node == self.node,
            None => true,
        };
        let held = found.into_iter().filter(is_own).map(|object| {
            let shown = object.shown.filter(|(node, _)| *node == self.node);
            let held = OwnObject {
                uid: object.uid,
                owner: object.owner,
                shown: shown.map(|(_, announcement)| announcement),
            };
            (object.name, held)
        });
        Ok(held.collect())
    }

    /// Creates a ServiceL2Status or ServiceBGPStatus, replacing the previous announcer's.
    async fn create(
        &self,
        name: &str,
        announcement: &Announcement,
        owner: Option<&str>,
    ) -> Result<OwnObject, Error> {
        let create = || self.objects.create(&self.node, name, announcement, owner);
        let uid = match create().await {
            Err(Error::Api(status)) if status.is_already_exists() => {
                self.delete(name, None).await?;
                create().await?
            }
            made => made?,
        };
        Ok(OwnObject {
            uid,
            owner: owner.map(str::to_owned),
            shown: None,
        })
    }

    /// Deletes a ServiceL2Status or ServiceBGPStatus. It is not an error if the object is gone or has been replaced.
    async fn delete(&self, name: &str, uid: Option<&str>) -> Result<(), Error> {
        match self.objects.delete(name, uid).await {
            Err(Error::Api(status)) if status.is_not_found() => Ok(()),
            Err(Error::Api(status)) if uid.is_some() && status.is_conflict() => Ok(()),
            done => done,
        }
    }
}

/// Converts an API error about the resource `plural` into a `Refusal` for the log.
fn why(error: &Error, plural: &str) -> Refusal {
    let kind = format!("{plural}.metallb.io");
    refusal_of_custom(error, &format!("write {kind}"), &kind)
}
