//! Locks that give one process exclusive use of a state directory, and of a network namespace's datapath. The agent holds both, and cleanup
//! refuses to run meanwhile.

use std::fs::OpenOptions;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::Path;

use ferrolb_api::state_file::{self, FileError};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use tokio::net::unix::UCred;
use tokio::net::{UnixListener, UnixStream};

use crate::error::Error;

/// An exclusive lock on a state directory, released on drop or on any process exit.
#[derive(Debug)]
pub struct StateLock {
    _file: Flock<std::fs::File>,
}

impl StateLock {
    /// Takes the lock of a state directory. Creates the directory if it does not exist.
    pub fn take(state: &Path) -> Result<Self, Error> {
        let file_error = |source| Error::State {
            path: state.to_owned(),
            source,
        };
        std::fs::create_dir_all(state).map_err(file_error)?;
        let path = state.join("lock");
        let mut how = OpenOptions::new();
        how.create(true).truncate(false).write(true);
        let file = state_file::open(&path, &mut how).map_err(|error| match error {
            FileError::Strange(why) => {
                let path = path.display();
                Error::Failed(format!("{path}: {why}: delete it, and start again"))
            }
            FileError::Io(error) => file_error(error),
        })?;
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(file) => Ok(Self { _file: file }),
            Err((_, Errno::EWOULDBLOCK)) => Err(Error::InUse {
                path: state.to_owned(),
            }),
            Err((_, errno)) => Err(file_error(errno.into())),
        }
    }
}

/// The abstract Unix socket that acts as the datapath lock. Like nftables tables, it belongs to the network namespace, regardless of a
/// container's mounts.
const DATAPATH_SOCKET: &str = "ferrolb-datapath";

/// Takes the datapath lock, which is held until the listener is dropped.
pub(crate) fn bind_datapath() -> std::io::Result<UnixListener> {
    let name = SocketAddr::from_abstract_name(DATAPATH_SOCKET)?;
    let listener = std::os::unix::net::UnixListener::bind_addr(&name)?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

/// The process that holds the datapath's lock. Only root and our own user count, because anybody can bind the lock's abstract socket name.
/// Internal.
#[doc(hidden)]
pub async fn datapath_holder() -> Option<UCred> {
    let holder = UnixStream::connect(format!("\0{DATAPATH_SOCKET}")).await;
    let holder = holder.ok()?.peer_cred().ok();
    holder.filter(|holder| [0, nix::unistd::geteuid().as_raw()].contains(&holder.uid()))
}

/// Keeps other processes from changing the datapath for as long as the tokio runtime lives. Two agents would remove each other's rules.
pub async fn lock_datapath() -> Result<(), Error> {
    if let Ok(listener) = bind_datapath() {
        tokio::spawn(async move {
            loop {
                // Connections that nobody accepts would fill the lock socket's listen backlog, and hide who holds the lock.
                let _ = listener.accept().await;
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        });
        return Ok(());
    }
    match datapath_holder().await {
        Some(holder) => {
            let process = holder.pid().filter(|pid| *pid > 0);
            let process = process.map_or_else(String::new, |pid| format!(" (process {pid})"));
            Err(Error::Failed(format!(
                "another ferrolb{process} manages the datapath of this machine: stop that process first. A second agent can run with \
                 --proxy none"
            )))
        }
        None => {
            tracing::warn!(
                "cannot bind the socket @{DATAPATH_SOCKET}, so a second agent on this machine would go undetected"
            );
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[test]
    fn a_state_folder_is_used_by_one_process_at_a_time() {
        let dir = std::env::temp_dir().join(format!("ferrolb-lock-{}", std::process::id()));
        let first = StateLock::take(&dir).unwrap();
        assert!(matches!(StateLock::take(&dir), Err(Error::InUse { .. })));
        drop(first);
        assert!(StateLock::take(&dir).is_ok());
        std::fs::remove_dir_all(dir).unwrap();
    }
}
