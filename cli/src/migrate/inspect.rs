//! `ferrolb migrate inspect`: reports a node's state to a migration, which runs this command through pod exec.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use ferrolb_api::problem::kinds;
use ferrolb_api::reason::Reason;
use ferrolb_bgp::status::SessionState;
use ferrolb_node::config::DEFAULT_SOCKET;
use ferrolb_node::internal::status::{AddressStatus, absent_members};
use ferrolb_proxy::internal::{KubeProxy, leftover_table};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::args::Proxy;
use crate::error::{Error, print};
use crate::problem::is_reported_as;
use crate::steps::Mark;
use crate::{api, check, status};

/// How many test connections a Service port must accept. The connections may go to different endpoints.
const CONNECTIONS_PER_TARGET: usize = 3;
/// The timeout for all test connections to one Service port together.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Debug, Args)]
pub(crate) struct InspectArgs {
    /// Check whether the machine can run this proxy
    #[arg(long, value_enum)]
    proxy: Option<Proxy>,
    /// Addresses to test connectivity to
    targets: Vec<SocketAddr>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Inspection {
    pub(super) is_proxy: bool,
    pub(super) announces: bool,
    pub(super) speaks_bgp: bool,
    pub(super) knows_server: bool,
    pub(super) has_own_rules: bool,
    /// False for agents of earlier releases, which do not read the `ferrolb-roles` ConfigMap.
    pub(super) follows_record: bool,
    /// The kernel has kube-proxy's rules.
    pub(super) has_kube_proxy: bool,
    /// The datapath that the agent would use with the requested `--proxy`.
    pub(super) datapath: Option<String>,
    pub(super) datapath_reason: Option<String>,
    /// Why `--proxy auto` finds no datapath that the host supports.
    pub(super) no_datapath: Option<String>,
    /// Why the agent is not ready.
    pub(super) unready: Option<String>,
    pub(super) no_proxy: Option<String>,
    /// Why the agent has no session with any of its BGP peers.
    pub(super) no_session: Option<String>,
    /// A Service that no node announces, although it has endpoints and an advertisement.
    pub(super) unannounced: Option<String>,
    pub(super) faults: Vec<String>,
    pub(super) firewall: Option<String>,
    pub(super) reachable: BTreeSet<SocketAddr>,
}

pub(crate) fn main(args: &InspectArgs) -> Result<(), Error> {
    let socket = Path::new(DEFAULT_SOCKET);
    let node = status::node(socket)?;
    let problem = |word| {
        node.problems
            .iter()
            .find(|p| is_reported_as(p, word))
            .map(ToString::to_string)
    };
    let is_missing = |a: &AddressStatus| {
        !a.is_announced()
            && !a.is_lent()
            && !matches!(a.reason, Reason::NoAdvertisement | Reason::NodeNotSelected)
    };
    let unannounced = node
        .services
        .iter()
        .find(|s| s.endpoints.ready > 0 && s.addresses.iter().any(is_missing));
    let has_session = node
        .peers
        .iter()
        .any(|peer| peer.session.state == SessionState::Established);
    let mut found = Inspection {
        is_proxy: node.proxy != "none",
        announces: node.announces,
        speaks_bgp: node.speaks_bgp,
        knows_server: node.knows_server,
        follows_record: true,
        no_proxy: problem(kinds::NO_PROXY),
        no_session: node.peers.first().filter(|_| !has_session).map(|peer| {
            let why = peer
                .session
                .last_error
                .as_deref()
                .unwrap_or("the peer has not responded");
            format!("no session with BGPPeer {}: {why}", peer.name)
        }),
        unannounced: unannounced.map(|s| format!("Service {}: {}", s.key, s.message)),
        ..Inspection::default()
    };
    if !node.settled || node.is_proxy_starting {
        found.unready = Some(
            node.problems
                .first()
                .map_or("its agent is starting".to_owned(), ToString::to_string),
        );
    }
    found
        .faults
        .extend(absent_members(&node).map(|finding| finding.text));
    api::runtime()?.block_on(async {
        found.has_own_rules = matches!(leftover_table().await, Ok(Some(_)));
        found.reachable = reachable(&args.targets).await;
        match args.proxy {
            Some(proxy) if !found.is_proxy => check_host(&mut found, proxy).await,
            Some(proxy @ (Proxy::Ipvs | Proxy::Nftables)) if proxy.mode().name() != node.proxy => {
                let fault = "a migration does not change the datapath: use the chart's value `proxy` for that";
                found.faults.push(format!("ferrolb already serves with {}, and {fault}", node.proxy));
            }
            _ => {}
        }
    });
    print(&serde_json::to_vec(&found).map_err(Error::failed)?)
}

/// Adds the results of `ferrolb check` for a datapath.
async fn check_host(found: &mut Inspection, proxy: Proxy) {
    let rules = async { KubeProxy::open()?.find().await };
    found.has_kube_proxy = rules.await.is_ok_and(|rules| !rules.is_empty());
    let (steps, choice) = check::host(proxy).await;
    found.datapath = choice.map(|choice| choice.name().to_owned());
    found.datapath_reason = choice.and_then(|choice| choice.reason).map(str::to_owned);
    for step in steps {
        match step.mark {
            Mark::Fault if choice.is_none() && proxy == Proxy::Auto => {
                found.no_datapath = Some(step.says)
            }
            Mark::Fault => found.faults.push(step.says),
            Mark::Warning if step.title == check::FIREWALL => found.firewall = Some(step.says),
            _ => {}
        }
    }
}

/// The targets that accept TCP connections from this machine.
pub(super) async fn reachable(targets: &[SocketAddr]) -> BTreeSet<SocketAddr> {
    let attempts = targets.iter().map(|&target| {
        tokio::time::timeout(CONNECT_TIMEOUT, async move {
            for _ in 0..CONNECTIONS_PER_TARGET {
                TcpStream::connect(target).await.ok()?;
            }
            Some(target)
        })
    });
    JoinSet::from_iter(attempts)
        .join_all()
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect()
}
