//! Accepts TCP connections, and relays their bytes, half-closes and resets to a fixed address.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit};
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;

/// The limit on listeners, and separately on connections, which bounds the memory for buffers.
const MAX_SOCKETS: u64 = 4096;
/// How many connections may wait for each listener.
const BACKLOG: u32 = 1024;
/// The pause after a failed `accept`, which would fail again at once if the node is out of memory or file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Keeps listeners and connections from using the file descriptors that the rest of the agent needs.
#[derive(Debug)]
pub(super) struct Limits {
    listeners: Arc<Semaphore>,
    connections: Arc<Semaphore>,
}

impl Default for Limits {
    fn default() -> Self {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
        let share = || Arc::new(Semaphore::new((files / 8).min(MAX_SOCKETS) as usize));
        Self {
            listeners: share(),
            connections: share(),
        }
    }
}

/// A listening socket. Dropping it frees the port at once, because the accepting task has only a weak reference.
#[derive(Debug)]
pub(super) struct Listener {
    target: SocketAddr,
    task: JoinHandle<()>,
    _socket: Arc<TcpListener>,
    _permit: OwnedSemaphorePermit,
}

impl Listener {
    /// Starts relaying connections from `addr` to `target`. The error has the cause and the fix.
    pub(super) fn open(
        addr: SocketAddr,
        target: SocketAddr,
        limits: &Limits,
    ) -> Result<Self, String> {
        let Ok(permit) = Arc::clone(&limits.listeners).try_acquire_owned() else {
            return Err(format!(
                "localhost serves at most {MAX_SOCKETS} NodePorts, or an eighth of `ulimit -Hn`. Connect to a node IP"
            ));
        };
        let socket = Arc::new(bind(addr).map_err(|error| {
            format!("{error}. Stop any process that uses the port, or choose another nodePort")
        })?);
        let connections = Arc::clone(&limits.connections);
        Ok(Self {
            target,
            task: tokio::spawn(accept(Arc::downgrade(&socket), target, connections)),
            _socket: socket,
            _permit: permit,
        })
    }

    pub(super) fn target(&self) -> SocketAddr {
        self.target
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = match addr {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

async fn accept(socket: Weak<TcpListener>, target: SocketAddr, connections: Arc<Semaphore>) {
    loop {
        let next = poll_fn(|cx| {
            socket
                .upgrade()
                .map_or(Poll::Pending, |socket| socket.poll_accept(cx))
        });
        let Ok((mut client, _)) = next.await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let permit = Arc::clone(&connections).acquire_owned().await;
        tokio::spawn(async move {
            if let Err(error) = relay(&mut client, target).await {
                tracing::debug!(%target, %error, "a connection to a NodePort on localhost failed");
            }
            drop(permit);
        });
    }
}

async fn relay(client: &mut TcpStream, target: SocketAddr) -> io::Result<()> {
    set_reset_on_close(client, true)?;
    let mut server = TcpStream::connect(target).await?;
    set_reset_on_close(&server, true)?;
    for stream in [&*client, &server] {
        stream.set_nodelay(true)?;
        // Keepalives end a half-closed connection whose other end is gone.
        setsockopt(stream, sockopt::KeepAlive, &true)?;
    }
    tokio::io::copy_bidirectional(client, &mut server).await?;
    set_reset_on_close(client, false)?;
    set_reset_on_close(&server, false)
}

/// Sets whether closing the socket sends a TCP reset. After an error or the agent's exit, a FIN would make a truncated stream look complete.
fn set_reset_on_close(stream: &TcpStream, is_on: bool) -> io::Result<()> {
    let linger = nix::libc::linger {
        l_onoff: is_on.into(),
        l_linger: 0,
    };
    Ok(setsockopt(stream, sockopt::Linger, &linger)?)
}
