//! Answers the kubelet's probes through a Unix socket in the pod. With a host port, one controller would answer for another on the same
//! node.

use std::io::Read;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::ValueEnum;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;

use crate::error::Error;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Probe {
    Live,
    Ready,
}

fn failed(socket: &Path, error: &std::io::Error) -> Error {
    Error::Failed(format!("--probe-socket {}: {error}", socket.display()))
}

/// Answers each probe on `socket` with one byte. `ready` is whether this controller leads or could take over; `None` means always ready.
pub(super) fn answer(socket: &Path, ready: Option<Arc<AtomicBool>>) -> Result<(), Error> {
    // Remove the socket that an earlier container of this pod has left.
    if socket
        .symlink_metadata()
        .is_ok_and(|file| file.file_type().is_socket())
    {
        let _ = std::fs::remove_file(socket);
    }
    let listener = UnixListener::bind(socket).map_err(|error| failed(socket, &error))?;
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let is_ready = ready
                .as_ref()
                .is_none_or(|ready| ready.load(Ordering::Relaxed));
            let _ = stream.write_u8(is_ready.into()).await;
        }
    });
    Ok(())
}

pub(super) fn query(socket: &Path, probe: Probe) -> Result<(), Error> {
    let mut is_ready = [0];
    let asked = UnixStream::connect(socket).and_then(|mut stream| stream.read_exact(&mut is_ready));
    asked.map_err(|error| failed(socket, &error))?;
    if probe == Probe::Ready && is_ready == [0] {
        return Err(Error::failed(super::port::UNREADY));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn each_controller_answers_only_for_itself() {
        let folder = tempfile::tempdir().unwrap();
        let passes = |name| {
            [Probe::Live, Probe::Ready].map(|probe| query(&folder.path().join(name), probe).is_ok())
        };
        for (name, is_ready) in [("good", false), ("good", true), ("new", false)] {
            answer(&folder.path().join(name), Some(Arc::new(is_ready.into()))).unwrap();
        }
        assert_eq!(
            ["good", "new", "gone"].map(passes),
            [[true, true], [true, false], [false, false]]
        );
    }
}
