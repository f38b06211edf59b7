//! Runs the watch for one kind: requests, decoding, error classification and backoff.

use std::time::Duration;

use ferrolb_api::object::Kind;
use ferrolb_api::refusal::Refusal;
use ferrolb_api::{Backoff, ObjectKey, random};
use futures_util::StreamExt;
use kube::api::ListParams;
use kube::core::{ApiResource, GroupVersionKind};
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{Config, Error as WatchError, Event};
use kube::{Api, Client};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Right;
use super::access::{self, custom_resource_refusal, refused, unanswered};
use super::list_watch::WatchGroup;
use super::merge::WatchEvent;
use super::object::{Decoder, Watched};
use crate::decode::METALLB_NAMESPACE;

/// Selects the objects and fields that a cluster source watches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Namespace of MetalLB's objects.
    pub namespace: String,
    /// A label selector for the Pods whose weights apply to endpoints; an empty selector matches all. `None` disables the Pod watch.
    pub pod_weights: Option<String>,
    /// Whether decoded Services keep their `resourceVersion`.
    pub versions: bool,
    /// Whether to watch the Secrets that hold BGP passwords.
    pub passwords: bool,
}

impl Default for Settings {
    /// The default settings, which read MetalLB's objects from `metallb-system`.
    fn default() -> Self {
        Self {
            namespace: METALLB_NAMESPACE.to_owned(),
            pod_weights: None,
            versions: false,
            passwords: false,
        }
    }
}

/// A Kubernetes kind to watch, with its namespace, selectors and decoder.
#[derive(Debug, Clone)]
pub(super) struct Resource {
    kind: Kind,
    resource: ApiResource,
    /// The namespace to watch. `None` for all namespaces, or for a cluster-scoped kind.
    namespace: Option<String>,
    /// The name of the single object to watch, if the watch is limited to one.
    only: Option<String>,
    config: Config,
    decoder: Decoder,
}

/// The list page size for a kind. Each page makes the API server scan the remaining objects, but a whole page is held in memory, so kinds
/// with larger objects use smaller pages.
fn page(kind: Kind) -> u32 {
    match kind {
        Kind::Service => 5000,
        Kind::EndpointSlice => 2000,
        _ => 500,
    }
}

/// An API group and its version.
type GroupVersion = (&'static str, &'static str);

const CORE: GroupVersion = ("", "v1");
const DISCOVERY: GroupVersion = ("discovery.k8s.io", "v1");
const NETWORKING: GroupVersion = ("networking.k8s.io", "v1");
pub(super) const METALLB: GroupVersion = ("metallb.io", "v1beta1");

pub(super) fn api_resource((group, version): GroupVersion, kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind))
}

pub(super) fn resources(settings: &Settings) -> Vec<Resource> {
    let global = |kind, group, name| Resource::new(kind, api_resource(group, name), settings);
    let namespaced = |kind, group, name| Resource {
        namespace: Some(settings.namespace.clone()),
        ..global(kind, group, name)
    };
    // The slices of headless Services are included: they show which IPs belong to pods, and where the other agents run.
    let mut slices = global(Kind::EndpointSlice, DISCOVERY, "EndpointSlice");
    // EndpointSlices without `kubernetes.io/service-name` are valid, but serve other consumers, such as multi-cluster Services.
    slices.config = slices.config.labels(crate::decode::endpoints::SERVICE_NAME);
    let mut all = vec![
        global(Kind::Service, CORE, "Service"),
        Resource::nodes(),
        global(Kind::Namespace, CORE, "Namespace"),
        global(Kind::ServiceCidr, NETWORKING, "ServiceCIDR"),
        namespaced(Kind::IpAddressPool, METALLB, "IPAddressPool"),
        // With this field selector, an RBAC rule for this one ConfigMap is enough to list it.
        namespaced(Kind::LegacyConfig, CORE, "ConfigMap").named("config"),
        slices,
        namespaced(Kind::L2Advertisement, METALLB, "L2Advertisement"),
        namespaced(Kind::BgpPeer, ("metallb.io", "v1beta2"), "BGPPeer"),
        namespaced(Kind::BgpAdvertisement, METALLB, "BGPAdvertisement"),
        namespaced(Kind::BfdProfile, METALLB, "BFDProfile"),
        namespaced(Kind::Community, METALLB, "Community"),
    ];
    if settings.passwords {
        let mut secrets = namespaced(Kind::Secret, CORE, "Secret");
        secrets.config = secrets
            .config
            .fields(&format!("type={}", crate::decode::bgp::SECRET_TYPE));
        all.push(secrets);
    }
    if let Some(selector) = &settings.pod_weights {
        let mut pods = global(Kind::Pod, CORE, "Pod");
        pods.config = pods.config.labels(selector);
        all.push(pods);
    }
    all
}

/// How long a kind must be missing from the API server before it is treated as an empty list. `None` if every cluster has the kind.
fn missing_after(kind: Kind) -> Option<Duration> {
    match kind {
        // An API server that is starting serves only built-in kinds at first.
        Kind::IpAddressPool | Kind::L2Advertisement => Some(Duration::from_secs(5)),
        // ServiceCIDR is built in since Kubernetes 1.33, so there is no CRD to wait for.
        Kind::ServiceCidr => Some(Duration::ZERO),
        // A cluster without BGP may not have the BGP CRDs, so startup does not wait for them.
        _ if kind.is_bgp() => Some(Duration::ZERO),
        _ => None,
    }
}

/// The retry interval while the cluster has no ServiceCIDR API, which only a Kubernetes upgrade adds.
const UPGRADE_PAUSE: Duration = Duration::from_secs(60);

/// The pause before a BGP kind that is missing or forbidden is requested again.
const BGP_PAUSE: Duration = Duration::from_secs(20);

/// How long a watch must run without errors to count as recovered, since a resumed watch is silent until the first change. Exceeds the
/// maximum backoff plus the connection timeout.
const RECOVERY_PERIOD: Duration = Duration::from_secs(25);

/// The maximum number of listed objects per channel message. Each message may wake another thread.
const MAX_OBJECTS_PER_MESSAGE: usize = 256;

/// Watches `resource` and sends its events to `sender`, tagged with `number`, until the receiver is dropped.
pub(super) async fn follow(
    client: Client,
    group: WatchGroup,
    resource: Resource,
    number: usize,
    sender: mpsc::Sender<(usize, Vec<WatchEvent>)>,
) {
    let decoder = resource.decoder.clone();
    decoder
        .scope(forward_events(client, group, resource, number, sender))
        .await;
}

async fn forward_events(
    client: Client,
    group: WatchGroup,
    resource: Resource,
    number: usize,
    sender: mpsc::Sender<(usize, Vec<WatchEvent>)>,
) {
    let api = resource.api(client);
    let events = group
        .watch(api, resource.config.clone())
        .backoff(WatchBackoff::default());
    let mut events = std::pin::pin!(events);
    let mut unknown: Option<Instant> = None;
    let (mut failing, mut collected) = (false, Vec::new());
    loop {
        let quiet = if failing {
            RECOVERY_PERIOD
        } else {
            Duration::MAX
        };
        let Ok(event) = tokio::time::timeout(quiet, events.next()).await else {
            failing = false;
            if sender
                .send((number, vec![WatchEvent::Recovered]))
                .await
                .is_err()
            {
                return;
            }
            continue;
        };
        let Some(event) = event else { return };
        let news = match event {
            Ok(event) => {
                // `Init` is emitted before the list request, so it does not prove that the kind exists.
                if !matches!(event, Event::Init) {
                    unknown = None;
                }
                let news = to_watch_event(event);
                super::endpoints::learn(&news);
                news
            }
            Err(error) => {
                failing = true;
                let why = refusal(&error, &resource);
                if matches!(why, Refusal::UnknownKind { .. }) {
                    let since = *unknown.get_or_insert_with(Instant::now);
                    if missing_after(resource.kind).is_some_and(|after| since.elapsed() >= after) {
                        WatchEvent::Unknown(why)
                    } else {
                        WatchEvent::Failed(why)
                    }
                } else {
                    unknown = None;
                    WatchEvent::Failed(why)
                }
            }
        };
        let can_wait =
            matches!(news, WatchEvent::Listed(..)) && collected.len() < MAX_OBJECTS_PER_MESSAGE;
        let pause = match &news {
            WatchEvent::Unknown(_) if resource.kind == Kind::ServiceCidr => Some(UPGRADE_PAUSE),
            WatchEvent::Unknown(_) => resource.kind.is_bgp().then_some(BGP_PAUSE),
            WatchEvent::Failed(why) => {
                (resource.kind.is_bgp() && why.lacks_right()).then_some(BGP_PAUSE)
            }
            _ => None,
        };
        collected.push(news);
        if !can_wait
            && sender
                .send((number, std::mem::take(&mut collected)))
                .await
                .is_err()
        {
            return;
        }
        if let Some(pause) = pause {
            tokio::time::sleep(pause).await;
        }
    }
}

impl Resource {
    fn new(kind: Kind, resource: ApiResource, settings: &Settings) -> Self {
        Self {
            decoder: Decoder::new(
                kind,
                resource.clone(),
                settings.namespace.clone(),
                settings.versions,
            ),
            kind,
            resource,
            namespace: None,
            only: None,
            config: Config::default().page_size(page(kind)),
        }
    }

    /// The watch target for all Nodes, which does not depend on `Settings`.
    pub(super) fn nodes() -> Self {
        let resource = api_resource(CORE, "Node");
        Self::new(Kind::Node, resource, &Settings::default())
    }

    /// The watch target for the EndpointSlice `default/kubernetes`, which lists the API servers.
    pub(super) fn api_servers() -> Self {
        let resource = api_resource(DISCOVERY, "EndpointSlice");
        Self {
            namespace: Some("default".to_owned()),
            ..Self::new(Kind::EndpointSlice, resource, &Settings::default()).named("kubernetes")
        }
    }

    /// Limits the watch to the object with this name.
    pub(super) fn named(mut self, name: &str) -> Self {
        self.only = Some(name.to_owned());
        self.config = self.config.fields(&format!("metadata.name={name}"));
        self
    }

    pub(super) fn kind(&self) -> Kind {
        self.kind
    }

    fn api(&self, client: Client) -> Api<Watched> {
        match &self.namespace {
            Some(namespace) => Api::namespaced_with(client, namespace, &self.resource),
            None => Api::all_with(client, &self.resource),
        }
    }

    /// Fetches one object's current state. Uses list instead of get, so that the watch's RBAC permissions are enough.
    pub(super) async fn read(self, client: &Client, name: &str) -> Result<WatchEvent, kube::Error> {
        let key = ObjectKey::new(self.namespace.as_deref().unwrap_or_default(), name);
        let params = ListParams::default().fields(&format!("metadata.name={name}"));
        let api = self.api(client.clone());
        let listed = self.decoder.scope(api.list(&params)).await?;
        let found = listed
            .into_iter()
            .map(Watched::into_parts)
            .find(|(of, _)| *of == key);
        Ok(match found {
            Some((_, decoded)) => WatchEvent::Applied(key, decoded),
            None => WatchEvent::Deleted(key),
        })
    }

    pub(super) fn permission(&self) -> Right {
        Right {
            group: self.resource.group.clone(),
            resource: self.resource.plural.clone(),
            namespace: self.namespace.clone(),
            name: self.only.clone(),
        }
    }
}

fn to_watch_event(event: Event<Watched>) -> WatchEvent {
    match event {
        Event::Init => WatchEvent::ListBegins,
        Event::InitApply(object) => {
            let (key, decoded) = object.into_parts();
            WatchEvent::Listed(key, decoded)
        }
        Event::InitDone => WatchEvent::ListEnds,
        Event::Apply(object) => {
            let (key, decoded) = object.into_parts();
            WatchEvent::Applied(key, decoded)
        }
        Event::Delete(object) => WatchEvent::Deleted(object.into_parts().0),
    }
}

/// Classifies a watch error, naming the missing RBAC permission or CRD where that is the cause.
pub(super) fn refusal(error: &WatchError, resource: &Resource) -> Refusal {
    let plural = &resource.resource.plural;
    let of_group = match resource.resource.group.as_str() {
        "" => plural.clone(),
        group => format!("{plural}.{group}"),
    };
    match error {
        WatchError::InitialListFailed(kube::Error::Api(status))
        | WatchError::WatchStartFailed(kube::Error::Api(status))
        | WatchError::WatchFailed(kube::Error::Api(status))
        | WatchError::WatchError(status) => {
            let place = resource.namespace.as_ref();
            let place = place.map(|n| format!(" in namespace {n}"));
            let place = place.unwrap_or_default();
            let permission = format!("list and watch {of_group}{place}");
            match resource.kind {
                _ if resource.resource.group == "metallb.io" => {
                    custom_resource_refusal(status, &permission, &of_group)
                }
                Kind::ServiceCidr => refused(status, &permission).of_kind(&of_group),
                _ => match refused(status, &permission) {
                    Refusal::NotFound { .. } => Refusal::NotFound {
                        said: format!(
                            "the server does not know {of_group}, which every cluster has: check the API server address and any proxy in front of it"
                        ),
                    },
                    other => other,
                },
            }
        }
        WatchError::InitialListFailed(inner)
        | WatchError::WatchStartFailed(inner)
        | WatchError::WatchFailed(inner) => access::refusal(inner, ""),
        other => unanswered(other),
    }
}

/// The backoff between watch attempts, with jitter so that nodes do not all reconnect at once. Resets after a minute without errors.
#[derive(Debug)]
pub(super) struct WatchBackoff {
    backoff: Backoff,
    last: Option<Instant>,
}

impl Default for WatchBackoff {
    fn default() -> Self {
        Self {
            backoff: Backoff::new(Duration::from_millis(500), Duration::from_secs(8)),
            last: None,
        }
    }
}

impl Iterator for WatchBackoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        let now = Instant::now();
        if self
            .last
            .is_some_and(|last| now - last > Duration::from_secs(60))
        {
            self.backoff.reset();
        }
        self.last = Some(now);
        Some(self.backoff.next(random::number()))
    }
}

impl kube::runtime::utils::Backoff for WatchBackoff {
    /// Does nothing. The watcher emits `Init` before each list request, so `kube` calls this even while every list fails. Only a minute
    /// without errors resets the backoff.
    fn reset(&mut self) {}
}
