//! `ferrolb status`: queries the node over its Unix socket, or a cluster's API, and prints the result.

pub(crate) mod args;
pub(crate) mod cluster;
pub(crate) mod table;
#[cfg(test)]
pub(crate) mod tests;

use std::io::{IsTerminal, Read};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use ferrolb_node::config::{DEFAULT_SOCKET, STATUS_TIMEOUT};
use ferrolb_node::internal::status::{Health, NodeStatus, ServiceStatus};
use serde::Serialize;

use self::args::{StatusArgs, Target};
use crate::error::{Error, print};
use crate::output::{Output, encode};

/// The size limit of an agent's status response.
const MAX_STATUS_BYTES: u64 = 256 << 20;

/// How long an agent may take to count the connections that still pass through its drained node.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);
const COUNT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The refresh interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// Clears a terminal (ECMA-48: cursor home, erase display).
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// Prints the status of the node behind the socket, or of the cluster behind the kubeconfig.
pub(crate) fn main(args: &StatusArgs) -> Result<(), Error> {
    if args.kept_connections {
        let count = kept_connections(&args.target.socket)?;
        return print(format!("{count}\n").as_bytes());
    }
    let (shown, well) = fetch_and_render(args)?;
    print(shown.as_bytes())?;
    if args.watch {
        return watch(args, shown);
    }
    if args.exit_code && !well {
        Err(Error::NotWell)
    } else {
        Ok(())
    }
}

/// Prints the status again whenever it differs from what was shown last.
fn watch(args: &StatusArgs, mut shown: String) -> Result<(), Error> {
    let is_terminal = std::io::stdout().is_terminal();
    loop {
        std::thread::sleep(WATCH_INTERVAL);
        let (now, _) = fetch_and_render(args)?;
        if now != shown {
            let before = if is_terminal { CLEAR_SCREEN } else { "\n" };
            print(format!("{before}{now}").as_bytes())?;
            shown = now;
        }
    }
}

/// Fetches and renders the status. Also returns whether it is healthy.
fn fetch_and_render(args: &StatusArgs) -> Result<(String, bool), Error> {
    let is_shown = |s: &ServiceStatus| {
        let namespace = args.namespace.as_deref();
        namespace.is_none_or(|namespace| s.key.namespace() == namespace)
    };
    if targets_cluster(&args.target) {
        let mut status = cluster::fetch(&args.target)?;
        status.services.retain(is_shown);
        let text = show(&status, args.output, table::render_cluster)?;
        return Ok((text, is_healthy(&Health::of_cluster(&status))));
    }
    let mut status = node(&args.target.socket)?;
    status.services.retain(|service| is_shown(service));
    let text = show(&status, args.output, table::render)?;
    Ok((text, is_healthy(&Health::of_node(&status))))
}

fn is_healthy(health: &Health) -> bool {
    health.findings().next().is_none()
}

/// The JSON status of a node or a cluster, for the web UI.
pub(crate) fn json(target: &Target) -> Result<String, Error> {
    if targets_cluster(target) {
        page_json(&cluster::fetch(target)?, Health::of_cluster)
    } else {
        page_json(&node(&target.socket)?, Health::of_node)
    }
}

/// The output of `ferrolb status -o json`, plus the `health` field that the web UI renders.
pub(crate) fn page_json<S: Serialize>(
    status: &S,
    assess: fn(&S) -> Health,
) -> Result<String, Error> {
    let mut json = serde_json::to_value(status).map_err(Error::failed)?;
    json["health"] = serde_json::to_value(assess(status)).map_err(Error::failed)?;
    Ok(encode(&json, Output::Json)?.unwrap_or_default())
}

/// Reads the local agent's status from its Unix socket.
pub(crate) fn node(socket: &Path) -> Result<NodeStatus, Error> {
    let path = || socket.to_owned();
    let stream = UnixStream::connect(socket);
    let of_control_plane = Path::new(ferrolb_node::control_plane::DEFAULT_SOCKET);
    let stream = stream.map_err(|source| match () {
        () if socket == of_control_plane => Error::Failed(format!(
            "`ferrolb control-plane` does not answer on {}: {source}; is it running with this --socket, and are you root?",
            socket.display()
        )),
        () if socket == Path::new(DEFAULT_SOCKET) && !socket.exists() && of_control_plane.exists() => {
            Error::Failed("no agent runs on this machine, but `ferrolb control-plane` does: add --control-plane to query it".to_owned())
        }
        () => Error::NoNode { path: path(), source },
    })?;
    let text = read(stream).map_err(|_| Error::Busy { path: path() })?;
    serde_json::from_str(&text).map_err(|e| {
        Error::Failed(format!(
            "the agent's response cannot be read ({e}); are the agent and this binary the same version?"
        ))
    })
}

/// Queries the agent at `socket` for the number of connections that still pass through its node after a drain.
pub(crate) fn kept_connections(socket: &Path) -> Result<usize, Error> {
    let began = Instant::now();
    while began.elapsed() < COUNT_TIMEOUT {
        match node(socket)?.kept_connections {
            Some(count) => return Ok(count),
            None => std::thread::sleep(COUNT_POLL_INTERVAL),
        }
    }
    Err(Error::Failed(
        "the node still announces a VIP, or is still counting connections: drain the node and retry".into(),
    ))
}

/// Whether to query a cluster: the user selected one, or no agent runs here and `$KUBECONFIG` is set.
pub(crate) fn targets_cluster(args: &Target) -> bool {
    let named = std::env::var_os("KUBECONFIG").is_some();
    args.names_cluster() || named && args.has_usual_socket() && !args.socket.exists()
}

/// Renders a status in the chosen format. The flag passed to `table` selects wide output.
fn show<S: Serialize>(
    status: &S,
    output: Output,
    table: fn(&S, bool) -> String,
) -> Result<String, Error> {
    let encoded = encode(status, output)?;
    Ok(encoded.unwrap_or_else(|| table(status, output == Output::Wide)))
}

/// Reads the agent's whole response.
fn read(stream: UnixStream) -> std::io::Result<String> {
    // Wait longer than the agent's own timeout for building its status response.
    stream.set_read_timeout(Some(STATUS_TIMEOUT + Duration::from_secs(1)))?;
    let mut text = String::new();
    stream.take(MAX_STATUS_BYTES).read_to_string(&mut text)?;
    if text.is_empty() {
        return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof));
    }
    Ok(text)
}
