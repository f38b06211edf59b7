//! Runtime inputs that affect which VIPs this node announces: drain and rebalance requests, and the health of the other proxy on this node.
//!
//! The drain and rebalance commands write files in the state directory, so a node that reboots during maintenance stays drained, and the
//! commands work whether or not the agent is running.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use ferrolb_api::state_file::{self, FileError};
use ferrolb_speaker::run::Orders;
use futures_util::StreamExt;
use inotify::{EventStream, Inotify, WatchMask};
use tokio::sync::watch;
use tracing::info;

/// How often the drain and rebalance files are read without inotify, or while a rebalance request may expire.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the drain and rebalance files are read despite inotify, which misses changes on some file systems and in a replaced directory.
const RESCAN_INTERVAL: Duration = Duration::from_secs(5);
/// This machine is drained while this file exists.
const DRAINED_FILE: &str = "drained";
/// The file that requests VIP rebalancing. Holds an expiry as Unix time in seconds, so that a killed command's request does not last
/// forever.
const REBALANCE_FILE: &str = "rebalance";
/// The size limit of the rebalance file, ample for any timestamp.
const MAX_TIMESTAMP_BYTES: u64 = 64;

/// Drains or undrains this node. `state` is the agent's state directory, which must exist.
pub fn drain(state: &Path, drained: bool) -> io::Result<()> {
    set(state, DRAINED_FILE, drained.then(String::new))
}

/// Requests that VIPs be spread evenly across nodes until the given Unix time in seconds. `None` cancels the request.
pub fn rebalance(state: &Path, until: Option<i64>) -> io::Result<()> {
    set(state, REBALANCE_FILE, until.map(|until| until.to_string()))
}

fn set(state: &Path, file: &str, content: Option<String>) -> io::Result<()> {
    let file = state.join(file);
    if let Some(content) = content {
        return state_file::replace(&file, content.as_bytes());
    }
    match std::fs::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => state.metadata().map(|_| ()),
        other => other,
    }
}

/// Reads the current drain and rebalance requests from the state directory.
fn read(state: &Path) -> io::Result<Orders> {
    let until = match state_file::read(&state.join(REBALANCE_FILE), MAX_TIMESTAMP_BYTES) {
        Ok(Some(text)) => String::from_utf8_lossy(&text).trim().parse().unwrap_or(0),
        Ok(None) | Err(FileError::Strange(_)) => 0,
        Err(FileError::Io(error)) => return Err(error),
    };
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Ok(Orders {
        drained: state.join(DRAINED_FILE).try_exists()?,
        rebalance: until > now.as_secs(),
        unserved: false,
    })
}

/// Watches the drain and rebalance requests. `served` reports whether the other proxy on this node is healthy.
pub(crate) fn watch(
    state: &Path,
    served: Option<watch::Receiver<bool>>,
) -> watch::Receiver<Orders> {
    let state = state.to_owned();
    let mut served = served.unwrap_or_else(|| watch::channel(true).1);
    let mut events = events(&state).ok();
    let (tell, orders) = watch::channel(read(&state).unwrap_or_default());
    tokio::spawn(async move {
        let mut pause = POLL_INTERVAL;
        loop {
            tokio::select! {
                () = tell.closed() => return,
                () = wait_for_change(&mut events) => {}
                Ok(()) = served.changed() => {}
                () = tokio::time::sleep(pause) => {}
            }
            pause = POLL_INTERVAL;
            let folder = state.clone();
            // Keep the previous drain and rebalance requests if the state directory cannot be read.
            let Ok(Ok(mut now)) = tokio::task::spawn_blocking(move || read(&folder)).await else {
                continue;
            };
            if events.is_some() && !now.rebalance {
                pause = RESCAN_INTERVAL;
            }
            now.unserved = !*served.borrow();
            let before = *tell.borrow();
            if before.drained != now.drained {
                let command = if now.drained { "drain" } else { "undrain" };
                info!(drained = now.drained, "changed by `ferrolb {command}`");
            }
            if before != now {
                tell.send_replace(now);
            }
        }
    });
    orders
}

/// The inotify events for files created, deleted or moved in the state directory.
type Events = EventStream<[u8; 1024]>;

fn events(state: &Path) -> io::Result<Events> {
    let inotify = Inotify::init()?;
    inotify.watches().add(
        state,
        WatchMask::CREATE | WatchMask::DELETE | WatchMask::MOVE,
    )?;
    inotify.into_event_stream([0; _])
}

/// Waits until the drain or rebalance file may have changed. Cancel safe.
async fn wait_for_change(events: &mut Option<Events>) {
    let Some(stream) = events else {
        return std::future::pending().await;
    };
    while let Some(Ok(event)) = stream.next().await {
        if event
            .name
            .is_none_or(|name| name == DRAINED_FILE || name == REBALANCE_FILE)
        {
            return;
        }
    }
    *events = None;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[tokio::test]
    async fn a_machine_is_drained_until_that_is_taken_back() {
        let state = tempfile::tempdir().unwrap();
        drain(state.path(), false).unwrap();
        drain(state.path(), true).unwrap();
        let mut orders = watch(state.path(), None);
        assert!(orders.borrow_and_update().drained, "from the first moment");
        drain(state.path(), false).unwrap();
        orders.changed().await.unwrap();
        assert_eq!(*orders.borrow_and_update(), Orders::default());
        drain(state.path(), true).unwrap();
        drain(state.path(), true).unwrap();
        orders.changed().await.unwrap();
        assert!(orders.borrow_and_update().drained);
    }

    #[test]
    fn a_command_that_was_killed_has_the_addresses_spread_for_a_limited_time() {
        let state = tempfile::tempdir().unwrap();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let now = i64::try_from(now).unwrap();
        for (until, asked) in [
            (Some(now + 60), true),
            (Some(now - 1), false),
            (None, false),
        ] {
            rebalance(state.path(), until).unwrap();
            assert_eq!(read(state.path()).unwrap().rebalance, asked, "{until:?}");
        }
        std::fs::write(state.path().join(REBALANCE_FILE), "soon").unwrap();
        assert_eq!(read(state.path()).unwrap(), Orders::default());
    }

    #[test]
    fn a_folder_that_is_not_there_is_an_error() {
        let state = tempfile::tempdir().unwrap();
        let wrong = state.path().join("none");
        assert!(drain(&wrong, true).is_err() && drain(&wrong, false).is_err());
    }

    #[tokio::test]
    async fn every_order_is_noticed_without_a_timer() {
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path();
        for (file, given) in [
            (DRAINED_FILE, true),
            (DRAINED_FILE, false),
            (REBALANCE_FILE, true),
            (REBALANCE_FILE, true),
            (REBALANCE_FILE, false),
        ] {
            let mut events = events(state).ok();
            set(state, file, given.then(String::new)).unwrap();
            tokio::time::timeout(Duration::from_secs(60), wait_for_change(&mut events))
                .await
                .unwrap();
            assert!(events.is_some());
        }
    }
}
