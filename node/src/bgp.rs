//! Starts BGP and BFD, each on a thread of its own, when the configuration first asks for them.

pub(crate) mod readiness;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::bgp::{Input, InputKey};
use ferrolb_api::delta;
use ferrolb_bgp::run::{Config, Wiring};
use ferrolb_bgp::status::{RouteStatus, Snapshot};
use ferrolb_speaker::run::Stop;
use tokio::sync::watch;

use crate::coexist::launch::Launch;
use crate::config::AgentConfig;
use crate::error::Error;
use crate::tasks::Tasks;
use crate::{remembered, thread};

/// How long a draining node marks its routes for graceful shutdown before it withdraws them.
const DRAIN_TIME: Duration = Duration::from_secs(5);
/// The file in the state directory that stores the longer BGP hold times that routers require.
const HOLD_TIMES_FILE: &str = "hold-times.json";

/// The agent's ends of the BGP status channels.
pub(crate) struct BgpPart {
    pub(crate) routes: delta::Receiver<IpAddr, Arc<RouteStatus>>,
    pub(crate) snapshot: watch::Receiver<Snapshot>,
}

/// Waits for the shutdown request. Returns whether the agent is expected to restart.
async fn stopped(mut stop: watch::Receiver<Option<Stop>>) -> bool {
    !stop
        .wait_for(Option::is_some)
        .await
        .is_ok_and(|why| *why == Some(Stop::Leave))
}

pub(crate) fn start(
    node: &str,
    args: &AgentConfig,
    launch: &Launch,
    inputs: delta::Receiver<InputKey, Input>,
    routers: ferrolb_bgp::run::Sessions,
    stop: watch::Receiver<Option<Stop>>,
    tasks: &mut Tasks,
) -> BgpPart {
    let config = Config {
        node: node.into(),
        drain_time: DRAIN_TIME,
        restart_time: args.bgp_restart_time,
    };
    let has_speaker = launch.has_speaker.clone();
    let (tell_routes, routes) = delta::channel();
    let (tell_snapshot, snapshot) = watch::channel(Snapshot::default());
    let (watched, mut wanted) = watch::channel(Default::default());
    let (report, bfd) = watch::channel(Default::default());
    let file = args.state.join(HOLD_TIMES_FILE);
    let hold_times = remembered::read(&file);
    let wiring = Wiring {
        inputs,
        routes: tell_routes,
        snapshot: tell_snapshot,
        routers,
        hold_times: remembered::keep(file, hold_times),
        watched,
        bfd,
    };
    tasks.spawn(async move {
        tokio::select! {
            () = wiring.inputs.changed() => {}
            _ = stopped(stop.clone()) => return Ok(()),
        }
        let run = || async {
            // Do not use BGP graceful restart when handing the sessions back to MetalLB. Routers would keep ferrolb's routes, so `ferrolb
            // migrate undo` could not detect that MetalLB fails to announce.
            let has_successor =
                async { stopped(stop).await && !has_speaker.is_some_and(|has| *has.borrow()) };
            ferrolb_bgp::run::run(config, wiring, has_successor)
                .await
                .map_err(Error::failed)
        };
        let bgp = thread::spawn_ordinary("bgp", run)?.wait();
        let bfd = async {
            if wanted.wait_for(|peers| !peers.is_empty()).await.is_err() {
                return Ok(());
            }
            let run = || async {
                ferrolb_bgp::bfd::run(wanted, report).await;
                Ok(())
            };
            thread::spawn("bfd", run)?.wait().await
        };
        tokio::try_join!(bgp, bfd).map(drop)
    });
    BgpPart { routes, snapshot }
}
