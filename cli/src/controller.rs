//! `ferrolb controller`: connects the Kubernetes API watches, the IP allocation loop and the Service status writer.

mod page;
mod pools;
mod port;
mod probe;
mod standby;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ferrolb_api::random;
use ferrolb_api::wait::or_pending;
use ferrolb_controller::cluster::api::KubeWriter;
use ferrolb_controller::cluster::leader::{Candidate, Fenced, KubeLease, LEASE_DURATION, Leader};
use ferrolb_controller::cluster::meter::Meter;
use ferrolb_controller::cluster::{Reports, key, known, lease, unused};
use ferrolb_controller::internal::{
    Mandate, ProblemSlot, ReportingLease, STARTUP_GRACE, run_controller,
};
use ferrolb_controller::state::Settings;
use ferrolb_source::cluster::access::{AccessError, Connection};
use ferrolb_source::cluster::{ClusterSource, Settings as SourceSettings, api_server, nodes};
use ferrolb_source::internal::publish_api_servers;
use prometheus_client::registry::Registry;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{info, warn};

use self::standby::{Duty, Standby};
use crate::args::ClusterArgs;
use crate::error::Error;
use crate::headings::STATUS_HEADING;
use crate::lease::lease_name;
use crate::status::args::Scope;
use crate::ui::site::Site;

/// The file in which a pod finds its own namespace.
const NAMESPACE_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";
/// The namespace of the `ferrolb-roles` ConfigMap, for a controller outside a pod.
const DEFAULT_NAMESPACE: &str = "ferrolb-system";

const EXAMPLES: &str = "\
Examples:
  In a pod (deploy/kustomize/base/controller.yaml):
    ferrolb controller
  Anywhere, with a kubeconfig:
    ferrolb controller --kubeconfig /etc/kubernetes/ferrolb.conf
  Alongside another load balancer, for Services of class example.com/lan:
    ferrolb controller --lb-class example.com/lan

Controller pods elect a leader through the Lease `ferrolb-controller`. Another
replica takes over within a second of a shutdown, or within --lease-duration of
a crash. Outside a pod, set POD_NAMESPACE to the Lease's namespace, or run only
one controller. Services keep their IPs while no controller is running.

Exit codes: 0 stopped by SIGTERM or SIGINT, 1 no access to the API server,
2 invalid arguments.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ControllerArgs {
    #[command(flatten)]
    cluster: ClusterArgs,

    /// Secret with the agents' shared key. If it is missing, the controller creates it in the pod's
    /// namespace. An empty name disables this
    #[arg(long, value_name = "NAME", default_value = "ferrolb-members")]
    key_secret: String,

    /// Seconds before another replica replaces a crashed leader; at least 15 while the API server
    /// is slow. Increase it if leadership keeps changing
    #[arg(long, value_name = "SECONDS", default_value_t = LEASE_DURATION.as_secs(), value_parser = clap::value_parser!(u64).range(LEASE_DURATION.as_secs()..=300))]
    lease_duration: u64,

    /// Pools to create and advertise on layer 2. The JSON object maps each name to a list of IP
    /// ranges. Pools created by this option are deleted when no longer listed
    #[arg(long, value_name = "JSON", env = "FERROLB_POOLS", value_parser = pools::parse)]
    pools: Option<pools::Pools>,

    /// Use the node IPs as the load-balancer IPs of Services that neither have nor request a pool IP
    #[arg(long)]
    node_ips: bool,

    /// Unix socket that serves --probe
    #[arg(long, value_name = "FILE", env = "FERROLB_PROBE_SOCKET", help_heading = STATUS_HEADING)]
    probe_socket: Option<PathBuf>,

    /// Probe the controller at --probe-socket and exit
    #[arg(long, value_enum, value_name = "WHAT", requires = "probe_socket", help_heading = STATUS_HEADING)]
    probe: Option<probe::Probe>,

    /// Listen address for /metrics, /healthz and /readyz [default: disabled]
    #[arg(long, value_name = "IP:PORT", help_heading = STATUS_HEADING)]
    metrics_bind_address: Option<SocketAddr>,

    /// Serve the web UI on this port of 127.0.0.1, and log its URL. Requires the ClusterRole
    /// ferrolb-view [default: disabled]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..), help_heading = STATUS_HEADING)]
    ui_port: Option<u16>,

    #[command(flatten)]
    log: crate::log::LogArgs,
}

/// Runs a controller until SIGTERM or SIGINT.
pub(crate) fn main(args: &ControllerArgs) -> Result<(), Error> {
    if let (Some(probe), Some(socket)) = (args.probe, &args.probe_socket) {
        return probe::query(socket, probe);
    }
    let _log = crate::log::init(&args.log);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(Error::failed)?;
    let ended = runtime.block_on(start(args));
    runtime.shutdown_background();
    ended
}

/// Returns a channel that becomes true on SIGTERM or SIGINT.
fn stopping() -> Result<watch::Receiver<bool>, Error> {
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::failed)?;
    let (tell, stop) = watch::channel(false);
    tokio::spawn(async move {
        let name = tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        info!(
            signal = name,
            "stopping; Services keep their load-balancer IPs"
        );
        tell.send_replace(true);
    });
    Ok(stop)
}

async fn stopped(stop: &watch::Receiver<bool>) {
    let _ = stop.clone().wait_for(|stop| *stop).await;
}

async fn start(args: &ControllerArgs) -> Result<(), Error> {
    let stop = stopping()?;
    let access = args.cluster.access(None);
    let connection = tokio::select! {
        () = stopped(&stop) => return Ok(()),
        connection = access.connect() => connection.map_err(refusal)?,
    };
    let class = args.cluster.class();
    info!(
        server = connection.server,
        namespace = args.cluster.namespace,
        class = class.as_deref().unwrap_or("<none>"),
        "starting"
    );
    let meter = Meter::default();
    let slot = || meter.problems().slot();
    make_key(args, &connection, slot());
    let host = nix::unistd::gethostname().unwrap_or_default();
    let host = host.to_string_lossy();
    let (tell, found) = watch::channel(lease::ReportedOwners::new());
    let mut candidate = match own_namespace() {
        Some(namespace) => {
            let client = &connection.client;
            tokio::spawn(lease::poll(client.clone(), namespace.clone(), tell, slot()));
            let lease = KubeLease::new(client.clone(), &namespace, &lease_name(class.as_deref()));
            let lease = ReportingLease(lease, meter.problems().clone());
            // Two controllers on one host need distinct Lease identities.
            let me = format!("{host}_{:016x}", random::number());
            Some(Candidate::new(lease, me).lasting(Duration::from_secs(args.lease_duration)))
        }
        None => {
            warn!(
                "the controller is not running in a pod and POD_NAMESPACE is not set, so it cannot detect IPs that other LAN hosts use. \
                 Do not run a second controller"
            );
            None
        }
    };
    let ready = candidate.as_ref().map(Candidate::known);
    if let Some(socket) = &args.probe_socket {
        probe::answer(socket, ready.clone())?;
    }
    let mut standby = args.cluster.coexist.then(|| {
        let own = own_namespace().unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned());
        Standby::follow(
            &connection.client,
            &own,
            &args.cluster.namespace,
            class.clone(),
        )
    });
    if let Some(at) = args.metrics_bind_address {
        let mut registry = Registry::default();
        meter.register(&mut registry);
        connection.requests.register(&mut registry);
        tokio::spawn(port::show(at, registry, ready));
    }
    if let Some(port) = args.ui_port {
        let scope = Scope {
            pool_namespace: args.cluster.namespace.clone(),
            lb_class: class.clone(),
        };
        tokio::spawn(page::show(Site::new()?, port, connection.clone(), scope));
    }
    let writer = KubeWriter::new(connection.client.clone(), &host, &args.cluster.namespace);
    let settings = Settings {
        class,
        api_servers: api_server::addresses(&connection.server).await,
        pool_namespace: Some(args.cluster.namespace.clone()),
        ..Settings::default()
    };
    let watched = SourceSettings {
        pod_weights: None,
        versions: true,
        passwords: false,
        namespace: args.cluster.namespace.clone(),
    };
    loop {
        let leader = match candidate.take() {
            None => None,
            Some(mut candidate) => {
                let term = tokio::select! {
                    () = stopped(&stop) => None,
                    term = candidate.elected() => Some(term),
                };
                let Some(term) = term else {
                    // Release the leader election Lease on shutdown: a cancelled request may have acquired it before the response was read.
                    candidate.resign().await;
                    return Ok(());
                };
                Some(Leader::of(candidate, term))
            }
        };
        meter.lead();
        let term = leader.as_ref().map(Leader::term);
        let over = or_pending(term.as_ref().map(|term| term.over()));
        let fenced = Fenced {
            writer: &writer,
            term: term.clone(),
        };
        // Poll for configuration objects in the wrong namespace. The task stops when leadership ends, which drops the receiver `unused`.
        let (tell, unused) = watch::channel(Vec::new());
        let (client, namespace) = (&connection.client, &args.cluster.namespace);
        tokio::spawn(unused::follow(client.clone(), namespace.clone(), tell));
        let mut publishers = JoinSet::new();
        if let Some(namespace) = own_namespace() {
            publishers.spawn(publish_api_servers(client.clone(), namespace.clone()));
            publishers.spawn(nodes::publish(client.clone(), namespace));
        }
        let serve = async |duty: Duty| {
            let mut own_pools = JoinSet::new();
            if let Some(wanted) = &args.pools {
                own_pools.spawn(pools::apply(
                    client.clone(),
                    namespace.clone(),
                    wanted.clone(),
                    slot(),
                ));
            }
            // List the objects only after becoming leader, to see everything that the previous controller wrote.
            let source = ClusterSource::new(client, &watched);
            let (mut settings, class) = (settings.clone(), settings.class.as_deref());
            let recall = async {
                (
                    writer.recently_used().await,
                    known::read(client, namespace, class).await,
                )
            };
            let (recently_used, known) = tokio::select! {
                recalled = recall => recalled,
                never = report_slow_start(slot()) => match never {},
                () = stopped(&stop) => return,
            };
            settings.recently_used = recently_used;
            settings.known = known;
            let reports = Reports {
                found: found.clone(),
                unused: unused.clone(),
            };
            let mandate = Mandate {
                keeps_foreign: duty == Duty::Unclaimed,
                node_ips: args.node_ips,
            };
            let end = stopped(&stop);
            run_controller(source, &fenced, settings, reports, &meter, end, mandate).await;
        };
        tokio::select! {
            () = serve_while_active(standby.as_mut(), serve, &stop) => {}
            () = over => {}
        }
        drop(publishers);
        meter.rest();
        candidate = match leader {
            Some(leader) => leader.end().await,
            None => None,
        };
        match &mut candidate {
            Some(candidate) if *stop.borrow() => {
                candidate.resign().await;
                return Ok(());
            }
            Some(_) => {}
            None => return Ok(()),
        }
    }
}

/// Reports a slow controller startup as a problem, from the end of `STARTUP_GRACE` until the future is dropped.
async fn report_slow_start(problems: ProblemSlot) -> std::convert::Infallible {
    tokio::time::sleep(STARTUP_GRACE).await;
    problems.set_waiting("the status of the pools: see the controller's log");
    std::future::pending().await
}

/// Runs `serve` while this controller may assign IPs, and cancels it when the controller's `Duty` (which Services it handles) changes.
async fn serve_while_active(
    standby: Option<&mut Standby>,
    serve: impl AsyncFn(Duty),
    stop: &watch::Receiver<bool>,
) {
    let Some(standby) = standby else {
        return serve(Duty::All).await;
    };
    loop {
        let duty = tokio::select! {
            duty = standby.ended() => duty,
            () = stopped(stop) => return,
        };
        tokio::select! {
            () = serve(duty) => return,
            _ = standby.next(Some(duty)) => {}
        }
    }
}

/// Starts a background task that maintains the Secret with the agents' key.
fn make_key(args: &ControllerArgs, connection: &Connection, problems: ProblemSlot) {
    let client = connection.client.clone();
    let name = args.key_secret.clone();
    if name.is_empty() {
        return;
    }
    match own_namespace() {
        Some(namespace) => {
            tokio::spawn(async move { key::maintain(&client, &namespace, &name, problems).await });
        }
        None => info!(
            "Secret {name} is not created: the controller does not run in a pod, and POD_NAMESPACE is not set"
        ),
    }
}

fn own_namespace() -> Option<String> {
    std::env::var("POD_NAMESPACE")
        .or_else(|_| std::fs::read_to_string(NAMESPACE_FILE))
        .ok()
        .map(|name| name.trim().to_owned())
        .filter(|name| !name.is_empty())
}

fn refusal(error: AccessError) -> Error {
    match error {
        AccessError::Server(_) => Error::Usage(error.to_string()),
        AccessError::NoPod(why) => Error::Failed(format!(
            "the address of the API server is unknown ({why}): give --kubeconfig FILE, or run the controller in a pod with a service account"
        )),
        other => Error::failed(other),
    }
}
