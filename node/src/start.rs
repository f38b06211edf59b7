//! Starts `ferrolb node`: connects a source, the IP assignment authority, the proxy and the speaker.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::proxy_config::{DetectLocal, ProxyConfig};
use ferrolb_api::state_file;
use ferrolb_controller::cluster::known;
use ferrolb_controller::cluster::lease::ReportedOwners;
use ferrolb_controller::state::Settings;
use ferrolb_host::route::default_sources;
use ferrolb_host::{Addresses, Gateways, Reader};
use ferrolb_source::Source;
use ferrolb_source::cluster::access::Access;
use ferrolb_source::cluster::nodes::Agent;
use ferrolb_source::cluster::requests::Requests;
use ferrolb_source::cluster::{ClusterSource, Settings as ClusterSettings, api_server};
use ferrolb_source::cluster::{bgp_status_kind, l2_status_kind};
use ferrolb_source::files::{FilesSource, Settings as FilesSettings};
use ferrolb_source::probes::Probed;
use kube::Client;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::authority::Authority;
use crate::coexist::launch::Launch;
use crate::config::AgentConfig;
use crate::config_override::{ConfigOverride, ParsedConfig};
use crate::error::Error;
use crate::health::HealthServer;
use crate::identity::Host;
use crate::inherited::Inherited;
use crate::lock::lock_datapath;
use crate::metrics::{Exporter, MetricSources};
use crate::observed::Observed;
use crate::proxy_choice::ProxyChoice;
use crate::publish::events::publish::Publisher;
use crate::publish::l2_status::write::Writer;
use crate::publish::{ToApi, heartbeat};
use crate::report::no_effect;
use crate::run::{Started, feed, run};
use crate::signals::Signals;
use crate::standalone::Standalone;
use crate::store::{Background, DirStore};
use crate::tasks::Tasks;
use crate::{agents, identity, parts, socket, waiting};

/// How long the tasks of an agent may take to end. After a role change, the restarted agent needs their sockets.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs an agent on a runtime of its own, until one of the signals arrives.
pub(crate) fn agent(
    args: &AgentConfig,
    launch: Launch,
    signals: impl FnOnce() -> Result<Signals, Error>,
) -> Result<(), Error> {
    let patience = launch
        .role
        .map_or(Duration::ZERO, |_| RUNTIME_SHUTDOWN_TIMEOUT);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(Error::failed)?;
    let ended = runtime.block_on(async { start(args, launch, signals()?).await });
    // A hung file system must not prevent the agent from exiting.
    runtime.shutdown_timeout(patience);
    ended
}

/// Validates combinations of arguments, which the parser cannot check individually.
pub(crate) fn check(args: &AgentConfig) -> Result<(), Error> {
    let place = |path: &Path| std::fs::canonicalize(path).ok();
    if let Some(state) = place(&args.state)
        && args.manifests.as_deref().and_then(place) == Some(state)
    {
        return Err(Error::Usage(
            "--state and --manifests name the same directory: use a separate directory for --state, because state files are not manifests".into(),
        ));
    }
    let v4 = args
        .service_cidrs
        .iter()
        .filter(|net| net.addr().is_ipv4())
        .count();
    if v4 > 1 || args.service_cidrs.len() - v4 > 1 {
        return Err(Error::Usage(
            "--service-cidr is given twice for one family: give at most one for IPv4 and one for IPv6".into(),
        ));
    }
    Ok(())
}

/// Reads the KubeProxyConfiguration from `--config`, or else from the kube-proxy flags.
pub(crate) fn given_config(args: &AgentConfig) -> Result<Option<ParsedConfig>, Error> {
    match (&args.proxy_config, &args.proxy_flags) {
        (Some(file), _) => read_config(file).map(Some),
        (None, Some(flags)) => read_flags(flags).map(Some),
        (None, None) => Ok(None),
    }
}

pub(crate) fn access(args: &AgentConfig, config: Option<&ProxyConfig>) -> Access {
    let mut access = args.access.clone();
    access.proxy_kubeconfig = config
        .and_then(|c| c.kubeconfig.as_ref())
        .map(PathBuf::from);
    access
}

async fn start(args: &AgentConfig, launch: Launch, signals: Signals) -> Result<(), Error> {
    if args.proxy.is_ours() {
        lock_datapath().await?;
    }
    let given = given_config(args)?;
    match &args.manifests {
        Some(folder) => from_files(args, launch, folder, given, signals).await,
        None => from_cluster(args, launch, given, signals).await,
    }
}

async fn from_files(
    args: &AgentConfig,
    launch: Launch,
    folder: &Path,
    given: Option<ParsedConfig>,
    signals: Signals,
) -> Result<(), Error> {
    let source = FilesSource::new(folder, FilesSettings::default()).map_err(Error::failed)?;
    let settings = Settings {
        class: args.class.clone(),
        service_cidrs: args.cluster_ip_ranges(),
        service_cidrs_are_assumed: args.service_cidrs.is_empty(),
        api_servers: args.protected.clone(),
        ..Settings::default()
    };
    let disk = DirStore::open(&args.state).map_err(Error::failed)?;
    let store = Background::start(disk).map_err(Error::failed)?;
    let boot = ferrolb_speaker::ownership::wire::key::random_u64().map_err(Error::failed)?;
    start_with(
        args,
        launch,
        ConfigOverride::new(Probed::new(source), given).for_proxy(args.proxy),
        None,
        signals,
        async |me| {
            let node = Standalone::new(me, boot, settings, store).map_err(Error::failed)?;
            Ok(node.scaled(args.timer_scale))
        },
    )
    .await
}

async fn from_cluster(
    args: &AgentConfig,
    launch: Launch,
    given: Option<ParsedConfig>,
    mut signals: Signals,
) -> Result<(), Error> {
    let config = given.as_ref().map(|(config, _)| config);
    let access = access(args, config);
    let Some(connection) = signals.unless_stopped(access.connect()).await else {
        return Ok(());
    };
    let connection = connection.map_err(Error::failed)?;
    info!(server = connection.server, "connecting to the API server");
    let mut watched = ClusterSettings::default();
    watched.namespace.clone_from(&args.namespace);
    watched.pod_weights.clone_from(&args.pod_weights);
    watched.passwords = true;
    let host = nix::unistd::gethostname().map_err(Error::failed)?;
    let agent = args.agents.as_ref().map(|agents| Agent {
        node: identity::name(args, config, &host.to_string_lossy()),
        namespace: agents.namespace().to_owned(),
    });
    let source = ClusterSource::of_agent(&connection.client, &watched, agent.as_ref());
    let (found, client) = (watch::Sender::default(), connection.client.clone());
    let cluster = Some(Cluster {
        client: connection.client,
        requests: connection.requests,
        found: found.subscribe(),
    });
    let mut args = args.clone();
    let named = args.access.server.clone();
    for url in std::iter::once(connection.server).chain(named) {
        args.protected.extend(api_server::addresses(&url).await);
    }
    let settings = Settings {
        class: args.class.clone(),
        api_servers: args.protected.clone(),
        pool_namespace: Some(args.namespace.clone()),
        ..Settings::default()
    };
    let keeps_foreign = launch.keeps_foreign.clone();
    let keeps_foreign = keeps_foreign.unwrap_or_else(|| watch::channel(false).1);
    let inherits = args.inherit && args.proxy.is_ours() && args.proxy_config.is_none();
    let (source, from) = (
        ConfigOverride::new(source, given).for_proxy(args.proxy),
        inherits.then(|| client.clone()),
    );
    start_with(
        &args,
        launch,
        Inherited::new(source, from, args.proxy_flags.clone()),
        cluster,
        signals,
        async |me| {
            // This closure runs after the initial list of objects has arrived, so the API server is known to be reachable for this read.
            let known = known::read(&client, &args.namespace, args.class.as_deref()).await;
            let settings = Settings { known, ..settings };
            let observed = Observed::new(settings).keeping_foreign(keeps_foreign);
            Ok(observed.on(me).telling(found))
        },
    )
    .await
}

/// The agent's API client, its request metrics, and the IP conflicts to publish in the Lease.
struct Cluster {
    client: Client,
    requests: Requests,
    found: watch::Receiver<ReportedOwners>,
}

/// The startup shared by cluster and standalone mode: waits for the initial list of objects, determines which node this is, and starts the
/// components.
async fn start_with<Src: Source + 'static, A: Authority>(
    args: &AgentConfig,
    launch: Launch,
    mut source: Src,
    cluster: Option<Cluster>,
    mut signals: Signals,
    authority: impl AsyncFnOnce(&str) -> Result<A, Error>,
) -> Result<(), Error> {
    let mut proxy = ProxyChoice::for_agent(args).await.map_err(Error::failed)?;
    proxy.reason = launch.reason.or(proxy.reason);
    let (socket, _file) =
        socket::StatusSocket::bind(&args.socket, args.socket_group.as_deref()).await?;
    let (ask, mut requests) = tokio::sync::mpsc::channel(16);
    let mut tasks = Tasks::new();
    let inspections = Arc::new(OnceLock::new());
    let of_proxy = Arc::clone(&inspections);
    tasks.spawn(async move {
        socket.serve(ask, &of_proxy).await;
        Ok(())
    });
    let name = nix::unistd::gethostname().map_err(Error::failed)?;
    let name = name.to_string_lossy().into_owned();
    let me = args.node_name.as_ref().unwrap_or(&name);
    let first = waiting::first(&mut source, &mut requests, me, proxy);
    let Some(first) = signals.unless_stopped(first).await.flatten() else {
        return Ok(());
    };
    let config = first.changes.iter().find_map(|c| match c {
        Change::Upsert(Object::ProxyConfig(config)) => Some((**config).clone()),
        _ => None,
    });
    let host = Host {
        name,
        address: args
            .manifests
            .as_ref()
            .and_then(|_| default_sources().into_iter().next()),
    };
    let mut identity = identity::identify(args, config.as_ref(), &host, &first.changes)?;
    identity.remember(crate::remembered::read(&args.state.join(agents::FILE)));
    let local = Reader::once(Addresses::All, Gateways::Ignored).await;
    let local = Vec::from_iter(local.map_err(Error::failed)?.ips());
    identity::on_this_machine(args, identity.me(), &local)?;
    info!(node = identity.me(), addresses = ?identity.addresses(), members = identity.membership().members().len(), "starting");
    // If ferrolb is not the proxy, warn that it mostly ignores the KubeProxyConfiguration.
    let ours = args.proxy.is_ours();
    let configuration = config
        .iter()
        .filter(|_| !ours)
        .map(|_| no_effect::configuration());
    for problem in no_effect::arguments(args).chain(configuration) {
        warn!("{problem}");
    }
    let (healthz, metrics) = ports(args, config.as_ref());
    let [healthz, metrics] = [healthz, metrics].map(|at| at.filter(|at| launch.may_open(*at)));
    let mut health_server = HealthServer::at(healthz);
    let Some(authority) = signals.unless_stopped(authority(identity.me())).await else {
        return Ok(());
    };
    let authority = authority?;
    let config = config.unwrap_or_default();
    // With `--coexist`, the agent has its own health port for the kubelet. While it is the proxy, it must also serve kube-proxy's health
    // port, which external load balancers check.
    let of_kube_proxy = config.healthz_address();
    if ours && launch.role.is_some() && launch.may_open(of_kube_proxy) {
        health_server.answer_at(of_kube_proxy);
    }
    if ours {
        // Log the local traffic detection mode in kube-proxy's wording, which its users search for.
        let detector = match &config.detect_local {
            DetectLocal::ClusterCidr if config.cluster_cidrs.is_empty() => {
                "none, because clusterCIDR is not set".to_owned()
            }
            detector => detector.to_string(),
        };
        let (mode, reason) = (proxy.name(), proxy.reason);
        info!(mode, scheduler = %config.scheduler, detector, reason, "Using {mode} Proxier");
    }
    let parts = parts::start(
        args,
        &launch,
        &first.changes,
        proxy.datapath,
        &identity,
        config.clone(),
        &mut tasks,
    );
    let Some(parts) = signals.unless_stopped(parts).await else {
        return Ok(());
    };
    let parts = parts?;
    if let Some(proxy) = &parts.proxy {
        inspections.get_or_init(|| proxy.meter.inspections().clone());
    }
    let exporter = metrics.map(|at| {
        let sources = MetricSources {
            meter: parts.proxy.as_ref().map(|p| &p.meter),
            speaker: parts.speaker.snapshot.clone(),
            addresses: &parts.speaker.meter,
            bgp: parts.bgp.snapshot.clone(),
            node: identity.me(),
            health_checks: health_server.health_checks(),
            requests: cluster.as_ref().map(|cluster| &cluster.requests),
        };
        Exporter::new(at, healthz, sources, proxy.name(), &config)
    });
    let to_api = cluster.map(|cluster| {
        let Cluster { client, found, .. } = cluster;
        let lease = args.agents.as_ref().map(|agents| {
            let uid = identity.uid().map(str::to_owned);
            let (client, namespace) = (client.clone(), agents.namespace());
            heartbeat::start(client, namespace, identity.me(), uid, proxy, found)
        });
        let publisher = Publisher::start(client.clone(), identity.me());
        let writer = |kind| {
            Writer::start(
                client.clone(),
                &args.namespace,
                identity.me(),
                kind,
                launch.may_write_statuses(),
            )
        };
        ToApi::new(
            publisher,
            lease,
            [l2_status_kind(), bgp_status_kind()].map(writer),
        )
    });
    let started = Started {
        source: feed(source),
        authority,
        identity,
        proxy,
        parts,
        tasks,
        requests,
        health_server,
        exporter,
        to_api,
        launch,
    };
    run(args, started, first, signals).await
}

/// The bind addresses for health checks and for metrics. Alongside another proxy, the KubeProxyConfiguration's ports are left to that
/// proxy.
fn ports(
    args: &AgentConfig,
    config: Option<&ProxyConfig>,
) -> (Option<SocketAddr>, Option<SocketAddr>) {
    let ours = args.proxy.is_ours();
    let healthz = config.filter(|_| ours).map(ProxyConfig::healthz_address);
    let usual = ProxyConfig::default();
    let metrics = ours.then(|| config.unwrap_or(&usual).metrics_address());
    let opened = |at: &SocketAddr| at.port() != 0;
    (
        args.healthz.or(healthz).filter(opened),
        args.metrics.or(metrics).filter(opened),
    )
}

/// The largest KubeProxyConfiguration that is read, in bytes. An API server accepts no larger ConfigMap.
const MAX_CONFIG_BYTES: u64 = 1 << 20;

fn read_config(path: &Path) -> Result<ParsedConfig, Error> {
    let file = state_file::open_named(path).map_err(std::io::Error::from);
    let text = file.and_then(|file| ferrolb_source::text::read(file, MAX_CONFIG_BYTES));
    let text = text.map_err(|source| Error::File {
        path: path.to_owned(),
        source,
    })?;
    ferrolb_source::proxy_config::parse_file(&path.display().to_string(), &text)
        .map_err(Error::failed)
}

/// The origin shown in messages about a configuration built from flags.
const FLAGS_ORIGIN: &str = "the flags";

fn read_flags(flags: &serde_json::Value) -> Result<ParsedConfig, Error> {
    let read = ferrolb_source::proxy_config::parse(&flags.to_string());
    let (config, problems) =
        read.map_err(|problem| Error::Usage(problem.at(FLAGS_ORIGIN).to_string()))?;
    let problems = problems.into_iter().map(|problem| problem.at(FLAGS_ORIGIN));
    Ok((config, problems.collect()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;
    use crate::config::ProxyMode;

    #[test]
    fn a_mistake_in_a_flag_of_kube_proxy_is_a_mistake_in_the_arguments() {
        let flags = |scheduler: &str| {
            serde_json::json!({
                "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
                "kind": "KubeProxyConfiguration",
                "mode": "ipvs",
                "ipvs": {"scheduler": scheduler},
            })
        };
        assert_eq!(read_flags(&flags("wlc")).unwrap().0.scheduler.name, "wlc");
        let error = read_flags(&flags("foo")).unwrap_err();
        let Error::Usage(text) = error else {
            panic!("{error}");
        };
        assert!(
            text.starts_with(
                "the flags: KubeProxyConfiguration: ipvs.scheduler: \"foo\" is unknown"
            ),
            "{text}"
        );
    }

    #[test]
    fn a_configuration_opens_kube_proxys_ports_unless_another_proxy_has_them() {
        let unset = ProxyConfig::default();
        let named = ProxyConfig {
            healthz: "192.0.2.1:1".parse().ok(),
            ..ProxyConfig::default()
        };
        let six = ProxyConfig {
            bind_address: std::net::Ipv6Addr::UNSPECIFIED.into(),
            ..ProxyConfig::default()
        };
        let (all, here) = ("0.0.0.0:10256", "127.0.0.1:10249");
        for (proxy, flag, config, expected) in [
            (ProxyMode::Ipvs, None, None, ["", here]),
            (ProxyMode::Ipvs, None, Some(&unset), [all, here]),
            (ProxyMode::Ipvs, None, Some(&named), ["192.0.2.1:1", here]),
            (
                ProxyMode::Ipvs,
                None,
                Some(&six),
                ["[::]:10256", "[::1]:10249"],
            ),
            (
                ProxyMode::Ipvs,
                Some("[::]:2"),
                Some(&named),
                ["[::]:2", here],
            ),
            (ProxyMode::Ipvs, Some("0.0.0.0:0"), Some(&named), ["", here]),
            (ProxyMode::Nftables, None, Some(&unset), [all, here]),
            (ProxyMode::Auto, None, Some(&unset), [all, here]),
            (ProxyMode::None, None, Some(&named), ["", ""]),
            (ProxyMode::None, Some("[::]:2"), None, ["[::]:2", ""]),
        ] {
            let mut args = AgentConfig::new("s");
            args.proxy = proxy;
            args.healthz = flag.map(|at| at.parse().unwrap());
            let [healthz, metrics] = expected.map(|at| at.parse().ok());
            assert_eq!(ports(&args, config), (healthz, metrics), "{expected:?}");
        }
    }

    #[test]
    fn settings_that_contradict_each_other_are_refused_before_anything_is_touched() {
        let dir = tempfile::tempdir().unwrap();
        let mut same = AgentConfig::new(dir.path().join("."));
        same.manifests = Some(dir.path().to_owned());
        let same = check(&same).unwrap_err().to_string();
        assert!(
            same.starts_with("--state and --manifests name the same directory"),
            "{same}"
        );
        let mut twice = AgentConfig::new(dir.path().join("s"));
        twice.service_cidrs = ["10.96.0.0/12", "10.0.0.0/16"]
            .map(|c| c.parse().unwrap())
            .into();
        let twice = check(&twice).unwrap_err().to_string();
        assert!(
            twice.starts_with("--service-cidr is given twice for one family"),
            "{twice}"
        );
    }
}
