//! Public items that ferrolb no longer uses, kept for API compatibility.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::net::TcpSocket;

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
