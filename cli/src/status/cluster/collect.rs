//! Lists the objects for the status of a cluster. Only the watched kinds are required: any other failed list just leaves a gap.

use std::time::{Duration, Instant};

use ferrolb_api::change::{Batch, Change};
use ferrolb_api::crd::l2_status::{self, L2Status};
use ferrolb_api::object::Object;
use ferrolb_api::problem::Consequence::{self, UnknownAgents, UnknownAnnouncers, UnknownReasons};
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::refusal::Refusal;
use ferrolb_controller::cluster::unused;
use ferrolb_source::Source;
use ferrolb_source::cluster::access::{Connection, refusal, refusal_of_custom};
use ferrolb_source::cluster::{
    ClusterSource, Settings as Watched, bgp_status_kind, l2_status_kind,
};
use k8s_openapi::api::core::v1::Node;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, Client, ResourceExt};

use super::facts::ClusterReports;
use super::{controller, events, heartbeat, pods};
use crate::status::args::Scope;

/// The timeout for listing all watched kinds from the API server.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to check whether the API server refused a list request.
const REFUSAL_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Lists all watched kinds. The error names the lists that were refused or timed out.
pub(super) async fn list_all(client: &Client, namespace: &str) -> Result<Batch, Vec<String>> {
    let mut watched = Watched::default();
    namespace.clone_into(&mut watched.namespace);
    let mut source = ClusterSource::new(client, &watched);
    let began = Instant::now();
    while began.elapsed() < LIST_TIMEOUT {
        match tokio::time::timeout(REFUSAL_POLL_INTERVAL, source.next()).await {
            Ok(Some(first)) => return Ok(first),
            Ok(None) => break,
            Err(_) => {}
        }
        // Fail at once: waiting does not fix a missing RBAC permission.
        if source.is_refused() {
            return Err(source.refusals());
        }
    }
    let mut missing = vec![format!("gave up after {} s", LIST_TIMEOUT.as_secs())];
    missing.extend(source.waits_for());
    Err(missing)
}

/// Lists the Leases, events, agent pods and announcement statuses for `ferrolb status`. `first` is the initial list of watched objects.
pub(super) async fn reports(
    connection: &Connection,
    args: &Scope,
    first: &Batch,
) -> ClusterReports {
    let (client, namespace) = (&connection.client, &args.pool_namespace);
    let mut reports = ClusterReports {
        server: connection.server.clone(),
        problems: unused::problems(client, namespace).await,
        ..ClusterReports::default()
    };
    let problems = &mut reports.problems;
    for (status, object) in statuses(client, namespace, l2_status_kind(), problems).await {
        let of_service = reports.announcers.entry(status.service()).or_default();
        of_service.push((object.name_any(), status));
    }
    if first.changes.iter().any(configures_bgp) {
        for (status, object) in statuses(client, namespace, bgp_status_kind(), problems).await {
            let of_service = reports.routers.entry(status.service()).or_default();
            of_service.push((status.node, l2_status::peers(&object.data)));
        }
    }
    let controller = controller::heartbeat(client, args.lb_class.as_deref());
    match tokio::try_join!(heartbeat::heartbeats(client), controller) {
        Ok(found) => (reports.heartbeats, reports.controller) = Some(found).unzip(),
        Err(error) => {
            let refusal = refusal(&error, "list leases.coordination.k8s.io");
            problems.push(list_failure("Lease", refusal, UnknownAgents));
        }
    }
    match events::warnings(client).await {
        Ok(warnings) => reports.warnings = warnings,
        Err(error) => problems.push(list_failure(
            "Event",
            refusal(&error, "list events"),
            UnknownReasons,
        )),
    }
    if let Some(namespace) = heartbeat::agents_namespace(first, reports.heartbeats.as_ref()) {
        let permission = format!("list pods in namespace {namespace}");
        match pods::list(client, &namespace).await {
            Ok(pods) => reports.pods = Some(pods),
            Err(error) => reports.pods_error = Some(refusal(&error, &permission).to_string()),
        }
    }
    // Errors in listing the cordoned Nodes are ignored, because the status still shows those Nodes as draining.
    let cordoned = ListParams::default().fields("spec.unschedulable=true");
    let nodes = Api::<Node>::all(client.clone());
    let cordoned = nodes.list_metadata(&cordoned).await.into_iter().flatten();
    reports.cordoned = cordoned.map(|node| node.name_any()).collect();
    reports
}

fn configures_bgp(change: &Change) -> bool {
    change.kind().is_bgp()
        || matches!(change, Change::Upsert(Object::LegacyConfig(config)) if !config.routes.is_empty())
}

/// The problem to report if listing `kind` from the API server failed.
fn list_failure(kind: &str, refusal: Refusal, consequence: Consequence) -> Problem {
    Problem::new(Subject::titled(kind), Cause::Api { refusal }).so(consequence)
}

/// The ServiceL2Status or ServiceBGPStatus objects that name a node. A failure is added to `problems`.
async fn statuses(
    client: &Client,
    namespace: &str,
    kind: ApiResource,
    problems: &mut Vec<Problem>,
) -> Vec<(L2Status, DynamicObject)> {
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &kind);
    let list = api.list(&ListParams::default()).await.inspect_err(|error| {
        let crd = format!("{}.{}", kind.plural, kind.group);
        let refusal = refusal_of_custom(error, &format!("list {crd}"), &crd);
        problems.push(list_failure(&kind.kind, refusal, UnknownAnnouncers));
    });
    let objects = list.into_iter().flatten();
    let all = objects.filter_map(|object| Some((L2Status::of(&object.data)?, object)));
    all.filter(|(status, _)| !status.node.is_empty()).collect()
}
