//! Executes and verifies the steps of a migration in a cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_node::ProxyMode;
use ferrolb_node::coexist::follow;
use ferrolb_source::cluster::access::{Connection, refusal};
use kube::Api;
use kube::api::{Patch, PatchParams};
use kube::core::DynamicObject;

use super::inspect::{self, Inspection};
use super::plan::{Change, Goal, Side, Step};
use super::session::{Session, SessionArgs};
use crate::explain::run_on_node;
use crate::survey;
use crate::survey::facts::{Survey, unadopted};
use crate::survey::workload::{self, Workload};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of one command on a node. A slow node takes seconds to start it.
const EXEC_TIMEOUT: Duration = Duration::from_secs(30);
/// How long connections may fail after a migration step before the step is rolled back.
const MAX_FAILURE_TIME: Duration = Duration::from_secs(5);

/// The Service IPs and ports that accepted connections, each with the machine from which it was tested.
type Reached = BTreeSet<(String, SocketAddr)>;

/// The cluster that is being migrated.
pub(super) struct Cluster<'a> {
    pub(super) connection: &'a Connection,
    pub(super) survey: &'a Survey,
    /// The headless Service that selects the agent pods.
    pub(super) agents: ObjectKey,
    /// The nodes whose agents do not answer. Migration steps change these nodes without waiting for the result.
    pub(super) absent: BTreeSet<String>,
    pub(super) has_agents: bool,
    pub(super) timeout: Duration,
}

/// Retries `attempt` until it succeeds. After `limit`, returns the last error.
pub(super) async fn within<T>(
    limit: Duration,
    attempt: impl AsyncFn() -> Result<T, String>,
) -> Result<T, String> {
    let end = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < end => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

impl<'a> Cluster<'a> {
    pub(super) fn new(session: &'a Session, args: &SessionArgs) -> Self {
        Self {
            connection: &session.connection,
            survey: &session.survey,
            agents: args.agents_service.clone(),
            absent: BTreeSet::new(),
            has_agents: session.agents().is_some(),
            timeout: args.timeout,
        }
    }

    /// Applies a migration step and waits for its goal. A reversible step fails if a Service port that accepted connections before no
    /// longer does.
    pub(super) async fn apply_step(&self, step: &Step) -> Result<(), String> {
        let node = match &step.goal {
            Goal::Proxy(_, node) | Goal::Session(_, node, _) => {
                self.present_nodes().find(|present| present == node)
            }
            _ => self.present_nodes().next(),
        };
        let judged = node.filter(|_| step.rollback.is_some());
        let before = self.probe_connectivity(judged).await?;
        for change in &step.changes {
            self.patch(change).await?;
        }
        // Pause between patches: Nodes and workloads have separate watches, so quick changes could be observed out of order.
        tokio::time::sleep(POLL_INTERVAL).await;
        // Multiply the timeout by the node count if a DaemonSet may roll out, because it restarts its pods one at a time.
        let turns = match &step.goal {
            Goal::Workloads(all)
                if step.rollback.is_none() && all.iter().any(|w| w.kind == "DaemonSet") =>
            {
                self.survey.nodes.len()
            }
            _ => 1,
        };
        let limit = self
            .timeout
            .saturating_mul(u32::try_from(turns).unwrap_or(u32::MAX));
        within(limit, async || self.check(&step.goal).await).await?;
        within(MAX_FAILURE_TIME, async || {
            match before
                .difference(&self.probe_connectivity(judged).await?)
                .next()
            {
                Some((from, to)) => Err(format!(
                    "connections from {from} to {to} worked before this step, and fail after it"
                )),
                None => Ok(()),
            }
        })
        .await
    }

    fn present_nodes(&self) -> impl Iterator<Item = &str> {
        let names = self.survey.nodes.iter().map(|node| node.name.as_str());
        names.filter(|name| !self.absent.contains(*name))
    }

    fn api(&self, kind: &str, namespace: &str) -> Api<DynamicObject> {
        let version = match kind {
            "DaemonSet" | "Deployment" => "apps/v1",
            "ValidatingWebhookConfiguration" => "admissionregistration.k8s.io/v1",
            _ => "v1",
        };
        follow::api(&self.connection.client, version, kind, namespace)
    }

    async fn patch(&self, Change { kind, key, patch }: &Change) -> Result<(), String> {
        let api = self.api(kind, key.namespace());
        let patched = api
            .patch(
                key.name(),
                &PatchParams::default(),
                &Patch::Strategic(patch),
            )
            .await;
        patched
            .map(drop)
            .map_err(|error| refusal(&error, &format!("patch {kind} {key}")).to_string())
    }

    async fn run(&self, node: &str, arguments: &[&str]) -> Result<String, String> {
        let command = [&["/ferrolb", "migrate"], arguments].concat();
        let output = run_on_node(
            &self.connection.client,
            &self.agents,
            node,
            &command,
            EXEC_TIMEOUT,
        )
        .await;
        output.map_err(|why| format!("node {node}: {why}"))
    }

    /// Runs `ferrolb migrate inspect` on a node. Fails while its agent is not ready.
    pub(super) async fn inspect(
        &self,
        node: &str,
        arguments: &[String],
    ) -> Result<Inspection, String> {
        let arguments = Vec::from_iter(
            ["inspect"]
                .into_iter()
                .chain(arguments.iter().map(String::as_str)),
        );
        let found = serde_json::from_str::<Inspection>(&self.run(node, &arguments).await?);
        let found = found.map_err(|error| {
            format!("node {node}: the agent's response cannot be read: {error}")
        })?;
        match &found.unready {
            Some(why) => Err(format!("node {node}: {why}")),
            None => Ok(found),
        }
    }

    /// Inspects a node, including its support for a datapath. Fails on a fault that forbids migrating the node to ferrolb.
    pub(super) async fn preflight(
        &self,
        node: &str,
        proxy: ProxyMode,
    ) -> Result<Inspection, String> {
        // Without `--server`, an agent can start after a reboot only if it reaches one of the stored API server endpoints.
        let maps = self.api("ConfigMap", self.agents.namespace());
        let stored = maps.get("ferrolb-api-servers").await.ok();
        let servers = stored
            .iter()
            .filter_map(|map| map.data["data"]["endpoints"].as_str());
        let mut arguments = vec![format!("--proxy={}", proxy.name())];
        arguments.extend(
            servers
                .flat_map(|text| text.split_terminator(','))
                .map(str::to_owned),
        );
        let mut found = self.inspect(node, &arguments).await?;
        found.knows_server |= !found.reachable.is_empty();
        if !found.follows_record {
            return Err(format!(
                "node {node}: its agent runs an earlier version: upgrade the image"
            ));
        }
        if !found.faults.is_empty() {
            return Err(format!("node {node}: {}", found.faults.join(". ")));
        }
        Ok(found)
    }

    /// Tests Service connections through a node: from the node itself, from another node, and from this machine. Returns the targets that
    /// accepted.
    async fn probe_connectivity(&self, node: Option<&str>) -> Result<Reached, String> {
        let Some(node) = self
            .survey
            .nodes
            .iter()
            .find(|known| Some(&*known.name) == node)
        else {
            return Ok(Reached::new());
        };
        let targets = &self.survey.targets;
        let node_ports = Vec::from_iter(
            targets
                .node_ports
                .iter()
                .filter_map(|port| Some(SocketAddr::new(node.address?, *port))),
        );
        let outside = inspect::reachable(&[&*targets.load_balancers, &node_ports].concat()).await;
        let mut reached = Reached::from_iter(
            outside
                .into_iter()
                .map(|to| ("this machine".to_owned(), to)),
        );
        let neighbour = self.present_nodes().find(|other| *other != node.name);
        for (from, targets) in [
            (Some(&*node.name), &targets.cluster_ips),
            (neighbour, &node_ports),
        ] {
            let Some(from) = from else { continue };
            let targets = Vec::from_iter(targets.iter().map(ToString::to_string));
            let found = within(self.timeout, async || self.inspect(from, &targets).await).await?;
            reached.extend(
                found
                    .reachable
                    .into_iter()
                    .map(|to| (format!("node {from}"), to)),
            );
        }
        Ok(reached)
    }

    /// Checks whether a migration step's goal is reached. The error says what is missing.
    pub(super) async fn check(&self, goal: &Goal) -> Result<(), String> {
        match goal {
            Goal::Workloads(all) => self.check_workloads(all).await,
            Goal::Proxy(_, node) | Goal::Session(_, node, _) if self.absent.contains(node) => {
                Ok(())
            }
            Goal::Proxy(Side::Ferrolb, node) => {
                if self.inspect(node, &[]).await?.is_proxy {
                    self.run(node, &["clean", "--yes"]).await.map(drop)
                } else {
                    Err(format!(
                        "node {node}: another proxy still answers, or its DaemonSet was changed back"
                    ))
                }
            }
            Goal::Proxy(Side::Others, node) => {
                let found = self.inspect(node, &[]).await?;
                if found.is_proxy || found.has_own_rules {
                    return Err(format!(
                        "node {node}: kube-proxy does not serve: check that it runs there, and see its log"
                    ));
                }
                found.no_proxy.map_or(Ok(()), Err)
            }
            Goal::Session(side, node, speakers) => {
                self.check_workloads(speakers).await?;
                let found = self.inspect(node, &[]).await?;
                if found.speaks_bgp != (*side == Side::Ferrolb) {
                    return Err(format!(
                        "node {node}: its agent does not follow MetalLB's DaemonSet: see its log"
                    ));
                }
                found
                    .no_session
                    .map_or(Ok(()), |why| Err(format!("node {node}: {why}")))
            }
            Goal::Allocation(class) => {
                let now = survey::collect(self.connection, &self.survey.pool_namespace).await;
                let now = now.map_err(|error| error.to_string())?;
                let contested = unadopted(&now, class.as_deref());
                contested.map_or(Ok(()), |one| {
                    Err(format!(
                        "Service {} still has the status that {} wrote: stop that controller",
                        one.service, one.manager
                    ))
                })
            }
            Goal::Announcements(side) => {
                let mut unannounced = Vec::new();
                for node in self.present_nodes() {
                    unannounced.push(self.announcer(*side, node).await?.unannounced);
                }
                // Fail only if every node reports an unannounced Service: a node that is not allowed to announce VIPs cannot tell whether a
                // VIP is unannounced on purpose.
                let by_all = unannounced.into_iter().min().flatten();
                by_all
                    .filter(|_| *side == Side::Ferrolb)
                    .map_or(Ok(()), Err)
            }
        }
    }

    async fn announcer(&self, side: Side, node: &str) -> Result<Inspection, String> {
        let found = self.inspect(node, &[]).await?;
        if found.announces != (side == Side::Ferrolb) {
            return Err(format!(
                "node {node}: its agent has not applied the change, or MetalLB's DaemonSet was changed back"
            ));
        }
        Ok(found)
    }

    async fn check_workloads(&self, all: &[Workload]) -> Result<(), String> {
        for before in all {
            let object = self
                .api(before.kind, before.key.namespace())
                .get(before.key.name())
                .await;
            let object =
                object.map_err(|error| refusal(&error, &format!("get {before}")).to_string())?;
            let now = workload::read(before.kind, &object)
                .ok_or(format!("{before} runs a different binary now"))?;
            // Tolerate one unready DaemonSet pod for each unresponsive ferrolb agent, because that agent's node is probably down. After an
            // uninstall no agent responds, so tolerate none.
            let excused = if now.kind == "DaemonSet" && self.has_agents {
                self.absent.len() as u64
            } else {
                0
            };
            // A rolling update stalls at a node that is down, so do not wait for the rollout while an agent is absent.
            let rolls = now.updated < now.wanted
                && excused == 0
                && now.update_strategy["type"] != "OnDelete";
            if !now.is_observed
                || rolls
                || now.ready + excused < now.wanted
                || now.pods > now.wanted + excused
            {
                let namespace = now.key.namespace();
                return Err(format!(
                    "{} of {} pods of {now} are ready: see `kubectl -n {namespace} get pods -o wide`, and the events there",
                    now.ready, now.wanted
                ));
            }
        }
        Ok(())
    }
}
