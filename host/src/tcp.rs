//! Lists and aborts the TCP connections of this network namespace, by sock_diag(7), and asks other machines by a SYN. Internal to ferrolb.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use nix::errno::Errno;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpSocket;

use crate::netlink::{Attributes, Client};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
/// `TCP_ESTABLISHED` and `TCP_CLOSE_WAIT`, in which the other end may wait for data.
const OPEN_STATES: u32 = 1 << 1 | 1 << 8;
/// `TCP_LISTEN`.
const LISTENING: u32 = 1 << 10;

/// This machine's end of a connection.
#[derive(Debug)]
pub struct Connection {
    family: u8,
    /// `struct inet_diag_sockid`: two ports, two addresses, the interface and a cookie.
    id: [u8; 48],
}

impl Connection {
    /// The local and the remote address. IPv4-mapped addresses are returned as IPv4.
    pub fn ends(&self) -> [SocketAddr; 2] {
        [(0, 4), (2, 20)].map(|(port, ip)| {
            let ip = match i32::from(self.family) {
                libc::AF_INET => IpAddr::from(self.field::<4>(ip)),
                _ => IpAddr::from(self.field::<16>(ip)).to_canonical(),
            };
            SocketAddr::new(ip, u16::from_be_bytes(self.field(port)))
        })
    }

    fn field<const N: usize>(&self, offset: usize) -> [u8; N] {
        std::array::from_fn(|at| self.id[offset + at])
    }
}

/// `struct inet_diag_req_v2`.
fn request(family: u8, states: u32, id: &[u8; 48]) -> Vec<u8> {
    let header = [family, libc::IPPROTO_TCP as u8, 0, 0];
    [&header[..], &states.to_ne_bytes(), id].concat()
}

/// The open connections whose [`Connection::ends`] are wanted. Fails without `CONFIG_INET_DIAG`.
pub async fn list(is_wanted: impl Fn([SocketAddr; 2]) -> bool) -> io::Result<Vec<Connection>> {
    sockets(OPEN_STATES, is_wanted).await
}

/// The addresses at which programs listen on this port. Fails without `CONFIG_INET_DIAG`.
pub async fn listeners(port: u16) -> io::Result<Vec<IpAddr>> {
    let all = sockets(LISTENING, |[local, _]| local.port() == port).await?;
    Ok(all.iter().map(|socket| socket.ends()[0].ip()).collect())
}

async fn sockets(
    states: u32,
    is_wanted: impl Fn([SocketAddr; 2]) -> bool,
) -> io::Result<Vec<Connection>> {
    let (mut client, mut found) = (Client::with_protocol(NETLINK_SOCK_DIAG)?, Vec::new());
    for family in [libc::AF_INET, libc::AF_INET6] {
        let each = |message: &[u8]| {
            let ([family, _, _, _, id @ ..], _) = Attributes::behind::<52>(message)?;
            let connection = Connection { family, id };
            if is_wanted(connection.ends()) {
                found.push(connection);
            }
            Ok(())
        };
        let all = request(family as u8, states, &[0; 48]);
        client.dump(SOCK_DIAG_BY_FAMILY, &all, each).await??;
    }
    Ok(found)
}

/// Gives the owner of each connection an error, and its other end a reset. Fails without CAP_NET_ADMIN or `CONFIG_INET_DIAG_DESTROY`.
pub fn abort(connections: &[Connection]) -> io::Result<()> {
    let mut client = Client::with_protocol(NETLINK_SOCK_DIAG)?;
    for Connection { family, id } in connections {
        match client.command(SOCK_DESTROY, &request(*family, OPEN_STATES, id))? {
            // The connection has ended meanwhile.
            Err(Errno::ENOENT | Errno::ESTALE) => {}
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Whether the target answers a SYN, with SYN-ACK or a reset. A reset replaces the last ACK of the handshake, so the server's program sees
/// no connection: some servers log each empty connection, or ban its sender.
pub async fn answers_syn(to: SocketAddr) -> bool {
    let connect = async {
        let socket = Socket::new(Domain::for_address(to), Type::STREAM.nonblocking(), None)?;
        socket.set_tcp_quickack(false)?;
        socket.set_linger(Some(Duration::ZERO))?;
        TcpSocket::from_std_stream(socket.into()).connect(to).await
    };
    let error = connect.await.err();
    error.is_none_or(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_answers_a_syn_and_sees_no_connection() -> io::Result<()> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let (to, mut seen) = (listener.local_addr()?, 0);
        for _ in 0..10 {
            assert!(answers_syn(to).await);
            seen += u8::from(listener.accept().is_ok());
        }
        // The kernel sends the ACK after all if this thread is kept waiting for 200 ms.
        assert!(seen < 5, "{seen}");
        drop(listener);
        assert!(answers_syn(to).await);
        Ok(())
    }
}
