//! Lists and aborts the TCP connections of this network namespace, by sock_diag(7). Internal to ferrolb.

use std::io;
use std::net::{IpAddr, SocketAddr};

use netlink_sys::protocols::NETLINK_SOCK_DIAG;

pub use crate::compat::answers_syn;
use crate::netlink::diag::{self, InetSocket, LISTENING};
use crate::netlink::{Channel, Outcome};

const TCP: u8 = libc::IPPROTO_TCP as u8;
/// `TCP_ESTABLISHED` and `TCP_CLOSE_WAIT`, in which the other end may wait for data.
const OPEN_STATES: u32 = 1 << 1 | 1 << 8;

/// This machine's end of a TCP connection.
#[derive(Debug)]
pub struct Connection {
    socket: InetSocket,
}

impl Connection {
    /// The local and the remote address. IPv4-mapped addresses are returned as IPv4.
    pub fn ends(&self) -> [SocketAddr; 2] {
        canonical_ends(&self.socket)
    }
}

fn canonical_ends(socket: &InetSocket) -> [SocketAddr; 2] {
    let canonical = |end: SocketAddr| (end.ip().to_canonical(), end.port()).into();
    socket.ends().map(canonical)
}

fn open() -> io::Result<Channel> {
    Channel::open(NETLINK_SOCK_DIAG, "sock_diag", false).map(Channel::yielding)
}

/// Lists the open TCP connections whose local and remote addresses match `is_wanted`. Fails without `CONFIG_INET_DIAG`.
pub async fn list(is_wanted: impl Fn([SocketAddr; 2]) -> bool) -> io::Result<Vec<Connection>> {
    sockets(OPEN_STATES, is_wanted).await
}

/// The local IPs that have a TCP listener on `port`. Fails without `CONFIG_INET_DIAG`.
pub async fn listeners(port: u16) -> io::Result<Vec<IpAddr>> {
    let all = sockets(LISTENING, |[local, _]| local.port() == port).await?;
    Ok(all.iter().map(|socket| socket.ends()[0].ip()).collect())
}

async fn sockets(
    states: u32,
    is_wanted: impl Fn([SocketAddr; 2]) -> bool,
) -> io::Result<Vec<Connection>> {
    let is_wanted = |socket: &InetSocket| is_wanted(canonical_ends(socket));
    let found = diag::list(&mut open()?, TCP, states, is_wanted).await?;
    let connection = |socket| Connection { socket };
    Ok(found.into_iter().map(connection).collect())
}

/// Aborts TCP connections: the local process gets an error, and the peer a RST. Fails without CAP_NET_ADMIN or `CONFIG_INET_DIAG_DESTROY`.
pub fn abort(connections: &[Connection]) -> io::Result<()> {
    let mut channel = open()?;
    for Connection { socket } in connections {
        match diag::destroy(&mut channel, TCP, socket) {
            Outcome::Done => {}
            // The TCP connection has already closed, so there is nothing to abort.
            Outcome::Refused(e)
                if matches!(e.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => {}
            Outcome::Refused(error) => return Err(error),
            _ => return Err(io::Error::other("sock_diag did not answer")),
        }
    }
    Ok(())
}
