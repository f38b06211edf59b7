//! Starts a node's proxy and speaker, and holds the agent's ends of their channels.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::delta;
use ferrolb_api::internal::{PeerFeed, Peers, peer_channels};
use ferrolb_api::problem::Problem;
use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_host::{Addresses, Gateways, HostSnapshot, Mac};
use ferrolb_proxy::config::{Config as ProxySettings, ExternalIps, Nodes};
use ferrolb_proxy::datapath::Kind;
use ferrolb_proxy::internal::{LinuxConfig, ipvs_table};
use ferrolb_proxy::meter::Meter;
use ferrolb_proxy::report::Reporter;
use ferrolb_proxy::run::Proxy;
use ferrolb_proxy::snapshot::{ServiceStatus as Proxied, Snapshot as ProxySnapshot};
use ferrolb_proxy::sync_loop::Watchdog;
use ferrolb_speaker::internal::{SpeakerConfig, SpeakerWiring, run_speaker};
use ferrolb_speaker::layer2::meter::Meter as SpeakerMeter;
use ferrolb_speaker::ownership::message::NodeName;
use ferrolb_speaker::ownership::timers::Timers;
use ferrolb_speaker::ownership::wire::key::Key;
use ferrolb_speaker::run::{Spreader, Stop};
use ferrolb_speaker::snapshot::{Address, Snapshot as SpeakerSnapshot};
use futures_util::future::OptionFuture;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::warn;

use crate::bgp::{self, BgpPart};
use crate::coexist::launch::Launch;
use crate::config::{AgentConfig, ProxyMode};
use crate::error::Error;
use crate::hand_back::HandBackPart;
use crate::identity::Identity;
use crate::membership::Members;
use crate::outbox::Outbox;
use crate::proxy_choice::with_alternative;
use crate::stale_rules::{self, OtherProxy};
use crate::tasks::Tasks;
use crate::{key_file, orders, other_proxy, spread, thread, verdicts};

/// How many batches of changes may be queued for the proxy or the speaker before the sender has to wait.
const MAX_QUEUED_BATCHES: usize = 64;

/// The agent's handle to the running proxy.
pub(crate) struct ProxyPart {
    pub(crate) changes: Outbox,
    /// The IPs of this node and of the other agents. Each update also signals that the interface addresses may have changed.
    pub(crate) nodes: watch::Sender<Nodes>,
    /// Incremental updates to each Service's proxy status.
    pub(crate) services: delta::Receiver<ObjectKey, Arc<Proxied>>,
    pub(crate) snapshot: watch::Receiver<ProxySnapshot>,
    pub(crate) stop: oneshot::Sender<()>,
    /// The proxy's Prometheus metrics.
    pub(crate) meter: Meter,
    /// Whether the kernel supports direct forwarding (DSR).
    pub(crate) can_steer: bool,
    pub(crate) watchdog: Watchdog,
}

/// The agent's handle to the running speaker.
pub(crate) struct SpeakerPart {
    pub(crate) changes: Outbox,
    /// The names and addresses of the members.
    pub(crate) members: watch::Sender<Members>,
    pub(crate) to_members: mpsc::Sender<(NodeName, Vec<u8>)>,
    pub(crate) from_members: mpsc::Receiver<(NodeName, Vec<u8>)>,
    /// Incremental updates to each VIP's status.
    pub(crate) addresses: delta::Receiver<IpAddr, Arc<Address>>,
    pub(crate) snapshot: watch::Receiver<SpeakerSnapshot>,
    /// Whether the speaker has claimed and reported its VIPs after startup.
    pub(crate) has_started: watch::Receiver<bool>,
    pub(crate) stop: watch::Sender<Option<Stop>>,
    /// The speaker's Prometheus metrics.
    pub(crate) meter: SpeakerMeter,
}

/// Handles to the agent's running components.
pub(crate) struct Parts {
    /// The handle to ferrolb's service proxy. `None` if another proxy serves the traffic.
    pub(crate) proxy: Option<ProxyPart>,
    pub(crate) speaker: SpeakerPart,
    pub(crate) bgp: BgpPart,
    pub(crate) hand_back: HandBackPart,
    /// Whether this node owns more than its share of the VIPs, because it started before other nodes.
    pub(crate) has_surplus: watch::Receiver<bool>,
    /// The host's addresses and bridges, for the proxy.
    pub(crate) interfaces: watch::Receiver<Interfaces>,
    /// The problem to report while no proxy is in charge of this node.
    pub(crate) no_proxy: watch::Receiver<Option<Problem>>,
    /// The current problem with the key file. `None` if no key file is configured.
    pub(crate) key_file: Option<watch::Receiver<Option<Problem>>>,
}

/// The interface properties whose changes must reach the proxy immediately.
#[derive(Default, PartialEq)]
pub(crate) struct Interfaces {
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// The MAC addresses of bridges, by which the proxy's rules tell frames for this node from bridged ones.
    pub(crate) bridge_macs: Vec<Mac>,
}

fn interfaces_of(host: &HostSnapshot) -> Interfaces {
    let is_bridge = |index| host.get(index).is_some_and(|link| link.is_bridge);
    let own = host
        .iter()
        .filter(|link| link.is_bridge || link.lower.is_some_and(is_bridge));
    Interfaces {
        addresses: host.ips(),
        bridge_macs: own.filter_map(|link| link.mac).collect(),
    }
}

/// Starts the proxy, the speaker, BGP and hand-back. Fails if permissions or the datapath's kernel features are missing.
pub(crate) async fn start(
    args: &AgentConfig,
    launch: &Launch,
    first: &[Change],
    datapath: Option<Kind>,
    identity: &Identity,
    config: ProxyConfig,
    tasks: &mut Tasks,
) -> Result<Parts, Error> {
    let key = match &args.key_file {
        Some(file) => {
            let key = Key::read(file).map_err(Error::failed)?;
            warn_if_open(file);
            key
        }
        None => Key::random().map_err(Error::failed)?,
    };
    let (peers, peer_feed) = peer_channels(Peers::new());
    let judges_endpoints = datapath.is_some() && !args.keep_unreachable_endpoints;
    let verdicts = judges_endpoints.then(|| verdicts::restore_and_keep(&args.state, &peers.peers));
    let mut interfaces = watch::Sender::default().subscribe();
    let (tell_kept, kept) = watch::channel(None);
    let (proxy, programmed) = match datapath {
        Some(datapath) => {
            let ips = ferrolb_host::watch(Addresses::OF_NODE, Gateways::Ignored, interfaces_of);
            interfaces = ips.await.map_err(Error::failed)?;
            // Treat the initial interface IPs as a change, so that the main loop checks the node's IPs against them once.
            interfaces.mark_changed();
            let (part, programmed) = proxy(
                args,
                datapath,
                identity,
                config,
                tell_kept,
                peer_feed.clone(),
                tasks,
            )
            .await?;
            if launch.has_proxy_ports() {
                let (snapshot, removes) = (part.snapshot.clone(), launch.replaces_kube_proxy);
                tokio::spawn(stale_rules::log_kube_proxy(snapshot, removes));
            }
            if launch.replaces_kube_proxy {
                tokio::spawn(stale_rules::remove_kube_proxy_rules(part.snapshot.clone()));
            }
            (Some(part), Some(programmed))
        }
        None => {
            // Warn about leftover ferrolb proxy rules, except with `--coexist`, which removes them. Ignore errors, because an announce-only
            // agent may have no permission to read the rules.
            if launch.role.is_none()
                && let Ok(Some(leftover)) = ferrolb_proxy::internal::leftover_table().await
            {
                warn!("{leftover}");
            }
            (None, None)
        }
    };
    let (tell_key, new_key) = watch::channel(key.clone());
    let key_file = args.key_file.clone();
    let key_file = key_file.map(|file| key_file::watch(file, tell_key, |key| key));
    let mut settings = SpeakerConfig::new(identity.me(), key);
    settings.port = args.port;
    settings.timers = Timers::default().scaled(args.timer_scale);
    settings.leave_addresses = args.proxy.is_ours();
    settings.external_ips = args.proxy.is_ours() && args.external_ips != ExternalIps::Off;
    settings.can_steer = proxy.as_ref().is_some_and(|proxy| proxy.can_steer);
    settings.forwarding = args.forwarding;
    settings.class = args.class.clone();
    settings.ignore_exclusion = args.ignore_exclusion;
    settings.listed = args.manifests.is_some() && !args.members.is_empty();
    settings.probes = args.probes;
    settings.exclude = args.exclude.clone();
    settings.pace = args.pace;
    settings.arp_limit = args.arp_limit;
    if args.proxy == ProxyMode::None {
        // With `--proxy none`, nothing answers ARP or NDP for this node's VIPs while the agent restarts, so cut the restart grace period to
        // the dead-node timeout. After a crash it is one heartbeat interval shorter, because other nodes notice a crash that much later.
        let timers = &mut settings.timers;
        timers.crash_hold = timers.declare.saturating_sub(timers.heartbeat);
        timers.hold = timers.declare;
    }
    let beside = other_proxy::of(args);
    let serves = OptionFuture::from(beside.map(other_proxy::watch)).await;
    let (tell_no_proxy, no_proxy) = watch::channel(None);
    if proxy.is_some() && launch.role.is_some() && !launch.knows_server() {
        tell_no_proxy.send_replace(Some(stale_rules::no_server(identity.me())));
    }
    if let Some(healthz) = beside {
        let other = OtherProxy {
            node: identity.me().to_owned(),
            healthz,
            api_service: launch.role.and_then(|_| stale_rules::api_service()),
            linux: linux_config(
                args,
                &ProxySettings::new(identity.me(), ProxyConfig::default()),
            ),
        };
        tokio::spawn(stale_rules::watch(other, tell_no_proxy));
    }
    let mut wiring = SpeakerWiring::new(new_key);
    wiring.programmed = programmed;
    wiring.kept = kept;
    wiring.orders = orders::watch(&args.state, serves);
    let (checks, checked) = other_proxy::checks();
    wiring.checked = checked;
    wiring.checks = beside.map(|_| checks);
    let members = identity.membership().members();
    let (to_bgp, inputs) = delta::channel();
    let routers = watch::Sender::default();
    wiring.bgp = launch.speaks_bgp().then(|| Arc::new(to_bgp));
    wiring.routers = routers.subscribe();
    let hand_back = HandBackPart::default();
    if let Some(inheritance) = &launch.inheritance {
        settings.inherited = inheritance.addresses(first);
    }
    if !args.hand_back || !launch.announces() {
        ferrolb_proxy::hand_back::switch_off().await;
    } else {
        wiring.hand_back =
            Some(hand_back.start(identity.me(), args.timer_scale, peer_feed.clone(), launch)?);
    }
    wiring.peers = peers;
    wiring.verdicts = verdicts;
    let routers = ferrolb_bgp::run::Sessions {
        own: wiring.own_sessions.clone(),
        own_bits: routers,
        others: wiring.other_sessions.subscribe(),
    };
    let (ask_for_flows, flow_checks) = mpsc::channel(1);
    let (tell_surplus, has_surplus) = watch::channel(false);
    // Automatic VIP rebalancing is meant for a cluster-wide restart. A takeover from MetalLB also starts all agents at once, but there each
    // VIP must stay on the node from which MetalLB still announces it.
    if launch.inheritance.is_none() {
        wiring.spreader = Some(Spreader::new(ask_for_flows, tell_surplus));
    }
    let speaker = speaker(settings, wiring, members, tasks)?;
    spread::start(args, flow_checks, speaker.snapshot.clone());
    Ok(Parts {
        proxy,
        bgp: bgp::start(
            identity.me(),
            args,
            launch,
            inputs,
            routers,
            speaker.stop.subscribe(),
            tasks,
        ),
        speaker,
        hand_back,
        has_surplus,
        interfaces,
        no_proxy,
        key_file,
    })
}

/// Warns about a key file that others can read: such a key protects nothing.
pub(crate) fn warn_if_open(file: &Path) {
    if std::fs::metadata(file).is_ok_and(|m| m.permissions().mode() & 0o077 != 0) {
        warn!(
            "{0}: other users can read this key; run `chmod 600 {0}`",
            file.display()
        );
    }
}

/// The IPs of this node and of the members, for the proxy.
pub(crate) fn nodes(identity: &Identity) -> Nodes {
    let members = identity.membership().members().into_iter();
    Nodes {
        own: identity.addresses().to_vec(),
        members: members.filter_map(|(name, ip)| Some((ip?, name))).collect(),
        ..Nodes::default()
    }
}

fn linux_config(args: &AgentConfig, settings: &ProxySettings) -> LinuxConfig {
    let marks = settings.marks.start..=settings.marks.end - 1;
    let mut linux = LinuxConfig::new(args.state.clone(), marks, ipvs_table());
    linux.net_sysctls.clone_from(&args.net_sysctls);
    linux.meter = settings.meter.clone();
    linux.arp_limit = args.arp_limit;
    linux
}

type Programmed = delta::Receiver<IpAddr, ()>;

async fn proxy(
    args: &AgentConfig,
    datapath: Kind,
    identity: &Identity,
    config: ProxyConfig,
    kept: watch::Sender<Option<ferrolb_api::forwarding::KeptFlows>>,
    peer_feed: PeerFeed,
    tasks: &mut Tasks,
) -> Result<(ProxyPart, Programmed), Error> {
    let mut settings = ProxySettings::new(identity.me(), config.clone());
    let tell_nodes = watch::Sender::new(nodes(identity));
    settings.nodes = tell_nodes.subscribe();
    settings.service_cidrs.clone_from(&args.service_cidrs);
    settings.assumed_service_cidr = args.assumed_range();
    settings.kept = kept;
    settings.audit = args.audit;
    settings.bridged_pods = args.bridged_pods;
    settings.forwarding = args.forwarding;
    settings.external_ips = args.external_ips;
    settings.protected.clone_from(&args.protected);
    let meter = settings.meter.clone();
    let linux = linux_config(args, &settings);
    let mut proxy = Proxy::open(datapath, linux.tuned(&config))
        .await
        .map_err(with_alternative)
        .map_err(Error::failed)?;
    proxy.follow_peers(peer_feed);
    if !args.accounting {
        proxy.disable_accounting();
    }
    if !args.flush_guard {
        proxy.disable_flush_guard();
    }
    let can_steer = proxy.can_steer();
    let (batches, changes) = mpsc::channel(MAX_QUEUED_BATCHES);
    let (tell_programmed, programmed) = delta::channel();
    let (tell_snapshot, snapshot) = watch::channel(ProxySnapshot::default());
    let (tell_services, services) = delta::channel();
    let (stop, stopped) = oneshot::channel();
    let reporter = Reporter::new(tell_programmed, tell_snapshot, tell_services);
    let watchdog = reporter.watchdog();
    tasks.spawn(async move {
        let stopped = async {
            let _ = stopped.await;
        };
        proxy
            .run(settings, changes, reporter, stopped)
            .await
            .map_err(Error::failed)
    });
    Ok((
        ProxyPart {
            changes: Outbox::new(batches),
            nodes: tell_nodes,
            services,
            snapshot,
            stop,
            meter,
            can_steer,
            watchdog,
        },
        programmed,
    ))
}

/// Connects the channels that every speaker needs, and starts the speaker's thread.
pub(crate) fn speaker(
    settings: SpeakerConfig,
    mut wiring: SpeakerWiring,
    members: Members,
    tasks: &mut Tasks,
) -> Result<SpeakerPart, Error> {
    let (batches, to_members, from_members, addresses);
    (batches, wiring.batches) = mpsc::channel(MAX_QUEUED_BATCHES);
    (to_members, wiring.opaque_out) = mpsc::channel(1024);
    (wiring.opaque_in, from_members) = mpsc::channel(1024);
    (wiring.addresses, addresses) = delta::channel();
    let part = SpeakerPart {
        changes: Outbox::new(batches),
        members: watch::Sender::new(members),
        to_members,
        from_members,
        addresses,
        has_started: wiring.has_started.subscribe(),
        snapshot: wiring.snapshot.subscribe(),
        stop: watch::Sender::default(),
        meter: settings.meter.clone(),
    };
    wiring.members = part.members.subscribe();
    wiring.stop = part.stop.subscribe();
    let run = || async { run_speaker(settings, wiring).await.map_err(Error::failed) };
    tasks.spawn(thread::spawn("speaker", run)?.wait());
    Ok(part)
}
