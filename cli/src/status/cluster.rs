//! `ferrolb status --kubeconfig FILE`: the state of a whole cluster, as its API shows it.
//!
//! `collect` lists the objects once, and the pure `compose` turns them into a status. Announcers come from ServiceL2Status and
//! ServiceBGPStatus objects, problems from Leases, and the reason for a missing announcement from events. No report of a dead agent or
//! controller counts.

mod bgp;
mod collect;
mod compose;
mod controller;
mod events;
mod facts;
mod heartbeat;
mod nodes;
mod pods;
mod service;
#[cfg(test)]
mod tests;

use ferrolb_controller::state::Settings;
use ferrolb_node::internal::status::ClusterStatus;
use ferrolb_source::cluster::access::Connection;

pub(crate) use self::heartbeat::heartbeats;
use crate::api;
use crate::error::Error;
use crate::status::args::{Scope, Target};

/// Builds the cluster-wide status from the API server.
pub(crate) fn fetch(args: &Target) -> Result<ClusterStatus, Error> {
    api::runtime()?.block_on(async { gather(&connect(args).await?, &args.scope()).await })
}

/// Connects, and checks that the API server answers. The watches in [`gather`] would wait for an unreachable server to return, but a user
/// of this command needs the answer at once.
pub(crate) async fn connect(args: &Target) -> Result<Connection, Error> {
    api::connect(args.kubeconfig.clone().flatten(), args.context.clone()).await
}

/// Lists the cluster's objects, and builds the cluster-wide status from them.
pub(crate) async fn gather(connection: &Connection, args: &Scope) -> Result<ClusterStatus, Error> {
    let first = collect::list_all(&connection.client, &args.pool_namespace).await;
    let first = first.map_err(|missing| Error::ApiServer {
        server: connection.server.clone(),
        why: missing.join("; "),
    })?;
    let reports = collect::reports(connection, args, &first).await;
    let settings = Settings {
        class: args.lb_class.clone(),
        api_servers: ferrolb_source::cluster::api_server::addresses(&connection.server).await,
        pool_namespace: Some(args.pool_namespace.clone()),
        ..Settings::default()
    };
    Ok(compose::compose(first, reports, settings))
}
