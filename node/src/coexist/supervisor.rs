//! Runs an agent, and restarts it in-process when its role changes. As in the restart for an upgrade,
//! the kernel keeps forwarding meanwhile. Exiting the container instead would incur the kubelet's restart backoff.

use std::sync::OnceLock;

use ferrolb_api::crd::l2_status::L2Status;
use ferrolb_source::cluster::l2_status_kind;
use ferrolb_speaker::layer2::cleanup::remove_leftovers;
use ferrolb_speaker::run::Stop;
use kube::api::{DynamicObject, ListParams};
use kube::{Api, Client};
use tracing::{info, warn};

use super::launch::{Inheritance, Launch};
use super::observer::{Observer, POLL_INTERVAL};
use super::role::{ProxyRole, Role};
use crate::config::AgentConfig;
use crate::error::Error;
use crate::lock::StateLock;
use crate::proxy_choice::ProxyChoice;
use crate::signals::Signals;
use crate::socket::StatusSocket;
use crate::{identity, other_proxy, start, waiting};

/// The stack size for the agent's loop, equal to a main thread's.
const STACK_BYTES: usize = 8 << 20;

/// Runs the node agent until SIGTERM or SIGINT.
pub fn run_agent(args: &AgentConfig) -> Result<(), Error> {
    start::check(args)?;
    let _lock = StateLock::take(&args.state)?;
    crate::descriptors::raise();
    if !args.coexist || args.manifests.is_some() {
        return start::agent(args, Launch::default(), Signals::new);
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .thread_stack_size(STACK_BYTES)
        .enable_all()
        .build()
        .map_err(Error::failed)?;
    let ended = runtime.block_on(supervise(args));
    runtime.shutdown_background();
    ended
}

async fn supervise(args: &AgentConfig) -> Result<(), Error> {
    let mut signals = Signals::new()?;
    let config = start::given_config(args)?.map(|(config, _)| config);
    let access = start::access(args, config.as_ref());
    let has_kubeconfig =
        access.usual || access.kubeconfig.is_some() || access.proxy_kubeconfig.is_some();
    let has_server = has_kubeconfig || access.server.is_some() || access.master.is_some();
    if !has_server && !ferrolb_source::internal::knows_api_servers() {
        info!(
            "connecting through the API server's ClusterIP. If this cluster has never had a service proxy, set --server (Helm: server)"
        );
    }
    let client = access.connect().await.map_err(Error::failed)?.client;
    let host = nix::unistd::gethostname().map_err(Error::failed)?;
    let me = identity::name(args, config.as_ref(), &host.to_string_lossy());
    let mut observer = Observer::start(&client, args, &me, has_server);
    let Some(mut role) = signals
        .unless_stopped(first_role(&mut observer, args, &me))
        .await
        .transpose()?
    else {
        return Ok(());
    };
    let mut inheritance = None;
    let mut was_proxy = other_proxy::has_own_rules().await;
    loop {
        let launch = Launch {
            role: Some(role),
            reason: role.reason(args.proxy.is_ours()),
            has_server,
            keeps_foreign: Some(observer.keeps_foreign()),
            has_speaker: Some(observer.has_speaker()),
            inheritance: inheritance.take(),
            replaces_kube_proxy: matches!(role.proxy, ProxyRole::Ours | ProxyRole::Fallback)
                && !was_proxy,
        };
        info!(proxy = ?role.proxy, announces = role.announces, "{}", launch.reason.unwrap_or("ferrolb is not on standby for any other component"));
        let config = launch.restrict(args.clone());
        let (stop, stopped) = Signals::channel();
        let mut agent =
            tokio::task::spawn_blocking(move || start::agent(&config, launch, || Ok(stopped)));
        let next = tokio::select! {
            ended = &mut agent => return ended.map_err(Error::failed)?,
            signal = signals.stop() => {
                let _ = stop.try_send(signal);
                return agent.await.map_err(Error::failed)?;
            }
            next = observer.next_role(role) => next,
        };
        if next.announces && !role.announces && *observer.has_speaker().borrow() {
            inheritance = announced_here(&client, &args.namespace, &me).await;
        }
        let _ = stop.try_send(("none: the role changes", Stop::Restart));
        agent.await.map_err(Error::failed)??;
        // Remove leftover VIPs from the interfaces. The kernel would answer ARP for VIPs that MetalLB now announces, and kube-proxy would
        // mistake them for node IPs.
        if (!next.announces || next.proxy != ProxyRole::Ours)
            && let Err(error) = remove_leftovers().await
        {
            warn!("{error}");
        }
        was_proxy = role.proxy == ProxyRole::Ours;
        role = next;
    }
}

/// Waits until the agent's `--coexist` role is known. Meanwhile answers `ferrolb status` with the objects that are still unread.
async fn first_role(
    observer: &mut Observer<'_>,
    args: &AgentConfig,
    me: &str,
) -> Result<Role, Error> {
    let (socket, _file) = StatusSocket::bind(&args.socket, args.socket_group.as_deref()).await?;
    let (ask, mut requests) = tokio::sync::mpsc::channel(1);
    let no_proxy = OnceLock::new();
    let mut serve = std::pin::pin!(socket.serve(ask, &no_proxy));
    loop {
        let unread = match observer.role(None).await {
            Ok(role) => return Ok(role),
            Err(unread) => unread,
        };
        tokio::select! {
            () = observer.changed() => {}
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = &mut serve => return Err(Error::failed("the socket for `ferrolb status` was closed")),
            Some(request) = requests.recv() => waiting::answer(request, me, ProxyChoice::named(None), vec![unread]),
        }
    }
}

/// The Services that MetalLB announces from this node. `None` without ServiceL2Status objects, as before its version 0.14.
async fn announced_here(client: &Client, namespace: &str, me: &str) -> Option<Inheritance> {
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &l2_status_kind());
    let all = api.list(&ListParams::default()).await.ok()?.items;
    let statuses = all.iter().filter_map(|object| L2Status::of(&object.data));
    let own = statuses
        .filter(|status| status.node == me)
        .map(|status| status.service());
    (!all.is_empty()).then(|| Inheritance::of(own.collect()))
}
