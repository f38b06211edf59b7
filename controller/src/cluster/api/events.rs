//! Writes events with events.k8s.io/v1, for the controller and for the nodes.
//!
//! A repeated event continues the series of the first one, so the API server keeps a single object for it. The note is part of
//! the identity: an event with another address or another sentence is a new event.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use ferrolb_api::object::Kind;
use ferrolb_api::random;
use ferrolb_api::refusal::Refusal;
use ferrolb_api::{Backoff, ObjectKey};
use ferrolb_source::cluster::access::refusal;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event as ApiEvent;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::json;

use super::super::event::clip;

/// An event that repeats within this time continues its Kubernetes event series.
const SERIES_WINDOW: Duration = Duration::from_secs(360);
/// The maximum number of event series tracked. A repeat of an evicted series creates a new Event.
const MAX_SERIES: usize = 1024;

/// The maximum number of attempts to write one Kubernetes event.
const MAX_ATTEMPTS: u32 = 4;
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(8));

/// Writes an event, retrying transient failures a few times. Events are only informational, so the event is dropped after that.
pub async fn insist<F: Future<Output = Result<(), Refusal>>>(
    write: impl Fn() -> F,
) -> Result<(), Refusal> {
    let mut backoff = RETRY_BACKOFF;
    loop {
        match write().await {
            Err(refusal) if refusal.passes() && backoff.failures() + 1 < MAX_ATTEMPTS => {}
            done => return done,
        }
        tokio::time::sleep(backoff.next(random::number())).await;
    }
}

/// The content of a Kubernetes event.
#[derive(Debug, Clone, Copy)]
pub struct Reporting<'a> {
    /// The kind of the object that the event is about.
    pub of: Kind,
    /// The object that the event is about.
    pub object: &'a ObjectKey,
    /// The object's `metadata.uid`, by which `kubectl describe` finds the event; empty if unknown.
    pub uid: &'a str,
    /// True for an event of type `Warning`, false for `Normal`.
    pub warning: bool,
    /// The event's one-word `reason`, such as `IPAllocated`.
    pub reason: &'a str,
    /// The event's one-word `action`: the operation that was performed or attempted.
    pub action: &'a str,
    /// The event's message, truncated to the API server's limit.
    pub note: &'a str,
}

/// Writes Kubernetes events for one reporting component.
pub struct Events {
    client: Client,
    controller: &'static str,
    instance: String,
    series: Mutex<Series>,
}

impl Events {
    /// `controller` is the reporting component; `instance` identifies it: the name of a pod, host or node.
    pub fn new(client: Client, controller: &'static str, instance: &str) -> Self {
        let instance = match instance {
            "" => controller,
            // The API server limits `reportingInstance` to 128 bytes.
            name => &name[..name.floor_char_boundary(128)],
        };
        Self {
            client,
            controller,
            instance: instance.to_owned(),
            series: Mutex::default(),
        }
    }

    /// Writes an event, or updates its series if it is a repetition.
    pub async fn publish(&self, reporting: &Reporting<'_>) -> Result<(), Refusal> {
        let events: Api<ApiEvent> = Api::namespaced(self.client.clone(), namespace(reporting));
        let now = Timestamp::now();
        let identity = identity(reporting);
        let earlier = self.series(|series| series.next(&identity, Instant::now()));
        if let Some((name, count)) = earlier {
            let series = json!({"series": {"count": count, "lastObservedTime": MicroTime(now)}});
            let patch = Patch::Merge(series);
            let params = PatchParams::default();
            let done = events.patch(&name, &params, &patch).await;
            match done.map_err(|e| refusal(&e, "patch events.events.k8s.io")) {
                Ok(_) => {
                    self.series(|series| series.remember(identity, name, count, Instant::now()));
                    return Ok(());
                }
                // The series' Event object may have expired, so create a new one.
                Err(gone) if gone.is_stale() => {}
                Err(refusal) => return Err(refusal),
            }
        }
        let name = format!("{}.{:x}", reporting.object.name(), now.as_nanosecond());
        let new = describe(reporting, &name, (self.controller, &self.instance), now);
        let params = PostParams::default();
        let done = events.create(&params, &new).await;
        done.map_err(|e| refusal(&e, "create events.events.k8s.io"))?;
        self.series(|series| series.remember(identity, name, 1, Instant::now()));
        Ok(())
    }

    fn series<T>(&self, act: impl FnOnce(&mut Series) -> T) -> T {
        act(&mut self.series.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// API group, version and kind of an object that events are about.
pub(super) fn regarded(of: Kind) -> (&'static str, &'static str, &'static str) {
    match of {
        Kind::IpAddressPool => ("metallb.io", "v1beta1", "IPAddressPool"),
        Kind::L2Advertisement => ("metallb.io", "v1beta1", "L2Advertisement"),
        Kind::BgpPeer => ("metallb.io", "v1beta2", "BGPPeer"),
        Kind::BgpAdvertisement => ("metallb.io", "v1beta1", "BGPAdvertisement"),
        Kind::BfdProfile => ("metallb.io", "v1beta1", "BFDProfile"),
        Kind::Community => ("metallb.io", "v1beta1", "Community"),
        Kind::LegacyConfig => ("", "v1", "ConfigMap"),
        Kind::Node => ("", "v1", "Node"),
        _ => ("", "v1", "Service"),
    }
}

/// The event's namespace, which is `default` for cluster-scoped objects.
fn namespace<'a>(reporting: &Reporting<'a>) -> &'a str {
    match reporting.object.namespace() {
        "" => "default",
        namespace => namespace,
    }
}

fn describe(
    reporting: &Reporting<'_>,
    name: &str,
    (controller, instance): (&str, &str),
    now: Timestamp,
) -> ApiEvent {
    let (group, version, regarded) = regarded(reporting.of);
    let kind = if reporting.warning {
        "Warning"
    } else {
        "Normal"
    };
    ApiEvent {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some(namespace(reporting).to_owned()),
            ..ObjectMeta::default()
        },
        action: Some(reporting.action.to_owned()),
        reason: Some(reporting.reason.to_owned()),
        note: Some(clip(reporting.note).to_owned()),
        type_: Some(kind.to_owned()),
        event_time: Some(MicroTime(now)),
        reporting_controller: Some(controller.to_owned()),
        reporting_instance: Some(instance.to_owned()),
        regarding: Some(ObjectReference {
            api_version: Some(match group {
                "" => version.to_owned(),
                group => format!("{group}/{version}"),
            }),
            kind: Some(regarded.to_owned()),
            namespace: Some(reporting.object.namespace().to_owned()).filter(|n| !n.is_empty()),
            name: Some(reporting.object.name().to_owned()),
            uid: Some(reporting.uid.to_owned()).filter(|uid| !uid.is_empty()),
            ..ObjectReference::default()
        }),
        ..ApiEvent::default()
    }
}

/// Identifies an event series: the object's kind, key and UID, the reason, and the note.
type Identity = (Kind, ObjectKey, String, String, String);

fn identity(reporting: &Reporting<'_>) -> Identity {
    (
        reporting.of,
        reporting.object.clone(),
        reporting.uid.to_owned(),
        reporting.reason.to_owned(),
        clip(reporting.note).to_owned(),
    )
}

/// Recent event series, each with its Event object's name, its count, and its last occurrence.
#[derive(Debug, Default)]
struct Series(BTreeMap<Identity, (String, i32, Instant)>);

impl Series {
    /// The Event name and next count of the series that `identity` continues, if any.
    fn next(&self, identity: &Identity, now: Instant) -> Option<(String, i32)> {
        let (name, count, last) = self.0.get(identity)?;
        let lasts = now.saturating_duration_since(*last) < SERIES_WINDOW;
        lasts.then(|| (name.clone(), count.saturating_add(1)))
    }

    fn remember(&mut self, identity: Identity, name: String, count: i32, now: Instant) {
        self.0
            .retain(|_, (_, _, last)| now.saturating_duration_since(*last) < SERIES_WINDOW);
        if self.0.len() >= MAX_SERIES && !self.0.contains_key(&identity) {
            let oldest = self.0.iter().min_by_key(|(_, (_, _, last))| *last);
            if let Some(oldest) = oldest.map(|(identity, _)| identity.clone()) {
                self.0.remove(&oldest);
            }
        }
        self.0.insert(identity, (name, count, now));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;
    use crate::testing::key;

    fn reported(uid: &str, note: &str) -> Identity {
        let service = key("default/web");
        identity(&Reporting {
            of: Kind::Service,
            object: &service,
            uid,
            warning: false,
            reason: "nodeAssigned",
            action: "Announce",
            note,
        })
    }

    #[test]
    fn an_event_names_the_service_by_its_uid() {
        let service = key("default/web");
        let reporting = Reporting {
            of: Kind::Service,
            object: &service,
            uid: "1-2",
            warning: true,
            reason: "AllocationFailed",
            action: "Allocate",
            note: &"é".repeat(1000),
        };
        let who = ("ferrolb-controller", "pod-1");
        let event = describe(&reporting, "web.1", who, Timestamp::UNIX_EPOCH);
        let regarding = event.regarding.unwrap();
        assert_eq!(regarding.uid.as_deref(), Some("1-2"));
        assert_eq!(regarding.kind.as_deref(), Some("Service"));
        assert_eq!(event.metadata.namespace.as_deref(), Some("default"));
        assert_eq!(event.type_.as_deref(), Some("Warning"));
        assert_eq!(event.reason.as_deref(), Some("AllocationFailed"));
        assert!(event.note.unwrap().len() <= 1024);
    }

    #[test]
    fn an_event_that_comes_again_soon_is_one_of_a_series() {
        let start = Instant::now();
        let mut series = Series::default();
        let web = reported("1", "announcing 172.17.255.1");
        assert_eq!(series.next(&web, start), None);
        series.remember(web.clone(), "web.1".into(), 1, start);
        assert_eq!(series.next(&web, start), Some(("web.1".into(), 2)));
        assert_eq!(series.next(&web, start + SERIES_WINDOW), None);
    }

    #[test]
    fn an_event_about_another_address_or_another_service_is_another_event() {
        let now = Instant::now();
        let mut series = Series::default();
        series.remember(
            reported("1", "announcing 172.17.255.1"),
            "web.1".into(),
            1,
            now,
        );
        assert_eq!(
            series.next(&reported("1", "announcing 172.17.255.2"), now),
            None
        );
        assert_eq!(series.next(&reported("1", "announcing fd00::1"), now), None);
        assert_eq!(
            series.next(&reported("2", "announcing 172.17.255.1"), now),
            None
        );
    }

    #[test]
    fn of_too_many_series_the_oldest_is_forgotten() {
        let start = Instant::now();
        let mut series = Series::default();
        for i in 0..=MAX_SERIES {
            let now = start + Duration::from_millis(i as u64);
            series.remember(reported(&i.to_string(), "so"), "web.1".into(), 1, now);
        }
        assert_eq!(series.0.len(), MAX_SERIES);
        let now = start + Duration::from_secs(2);
        assert_eq!(series.next(&reported("0", "so"), now), None);
        assert!(series.next(&reported("1", "so"), now).is_some());
    }
}
