//! Sends ICMP echo requests (RFC 792, RFC 4443) to other nodes, whose kernels answer whether or not an agent runs. Internal.
//!
//! Uses a raw socket, because the unprivileged kind depends on a sysctl. A raw socket receives every ICMP message of the host, so
//! an answer counts only with our identifier and our random cookie.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrStorage, sendto, setsockopt,
    socket, sockopt,
};
use pnet::util::checksum;
use tokio::net::UdpSocket;

use crate::bpf;

/// The length of an ICMP echo message: type, code, checksum, identifier, sequence number and cookie.
const ECHO_BYTES: usize = 16;

/// The send buffer is large, because a ping to a powered-off host stays queued for three seconds while the kernel waits for ARP.
const SEND_BUFFER_BYTES: usize = 4 << 20;

/// Why nodes can't be pinged.
#[derive(Debug, thiserror::Error)]
pub enum PingError {
    /// The process is missing `CAP_NET_RAW`.
    #[error(
        "no permission to ping other nodes: run as root or give the process the capability CAP_NET_RAW"
    )]
    NoRight,
    /// Opening or configuring the socket failed.
    #[error("cannot open an ICMP socket: {0}")]
    Io(#[from] io::Error),
}

/// Sends ICMP echo requests and receives the replies, for one IP family.
#[derive(Debug)]
pub struct KernelPing {
    /// A raw ICMP socket, wrapped in `UdpSocket` because it uses the same system calls.
    socket: UdpSocket,
    v6: bool,
    cookie: [u8; 12],
}

impl KernelPing {
    /// Opens a raw ICMP socket for the IP family of `local`; needs a tokio runtime. `cookie` is random and identifies our echo replies.
    pub fn open(local: IpAddr, cookie: [u8; 12]) -> Result<Self, PingError> {
        let v6 = local.is_ipv6();
        let (family, protocol) = if v6 {
            (AddressFamily::Inet6, SockProtocol::IcmpV6)
        } else {
            (AddressFamily::Inet, SockProtocol::Icmp)
        };
        let fd = socket(
            family,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK,
            protocol,
        )
        .map_err(|e| match e {
            nix::Error::EPERM | nix::Error::EACCES => PingError::NoRight,
            e => PingError::Io(e.into()),
        })?;
        // `SO_SNDBUFFORCE` needs CAP_NET_ADMIN. An agent without that capability pings few hosts, so the default buffer is enough.
        let _ = setsockopt(&fd, sockopt::SndBufForce, &SEND_BUFFER_BYTES);
        let [a, b, c, d, ..] = cookie;
        bpf::attach(&fd, &bpf::echoes_with([a, b, c, d], v6))?;
        Ok(Self {
            socket: UdpSocket::from_std(fd.into())?,
            v6,
            cookie,
        })
    }

    fn types(&self) -> (u8, u8) {
        if self.v6 { (128, 129) } else { (8, 0) }
    }

    fn echo(&self, kind: u8) -> [u8; ECHO_BYTES] {
        let mut echo = [0; ECHO_BYTES];
        for (octet, value) in echo
            .iter_mut()
            .zip([kind, 0, 0, 0].into_iter().chain(self.cookie))
        {
            *octet = value;
        }
        if !self.v6 {
            // For ICMPv6 the kernel fills in the checksum, which also covers the addresses.
            let [high, low] = checksum(&echo, 1).to_be_bytes();
            (echo[2], echo[3]) = (high, low);
        }
        echo
    }

    /// Sends an echo request without retries. The caller detects a missing reply.
    pub fn ping(&self, to: IpAddr) -> io::Result<()> {
        let to = SockaddrStorage::from(SocketAddr::new(to, 0));
        sendto(
            self.socket.as_raw_fd(),
            &self.echo(self.types().0),
            &to,
            MsgFlags::MSG_DONTWAIT,
        )?;
        Ok(())
    }

    /// Waits for the next echo reply and returns its source IP. Cancel safe.
    pub async fn answered(&self) -> io::Result<IpAddr> {
        let mut packet = [0u8; 128];
        loop {
            let (length, from) = self.socket.recv_from(&mut packet).await?;
            if self.is_answer(packet.get(..length).unwrap_or_default()) {
                return Ok(from.ip());
            }
        }
    }

    fn is_answer(&self, packet: &[u8]) -> bool {
        // An IPv4 raw socket also delivers the IP header. Its length is in the low half of the first octet.
        let skip = if self.v6 {
            0
        } else {
            packet.first().map_or(0, |b| usize::from(b & 15) * 4)
        };
        let answer = packet.get(skip..).unwrap_or_default();
        answer.first() == Some(&self.types().1)
            && answer.get(4..ECHO_BYTES) == Some(self.cookie.as_slice())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn the_kernel_of_this_machine_answers() {
        for local in ["127.0.0.1", "::1"].map(|ip| ip.parse().unwrap()) {
            let ping = match KernelPing::open(local, [7; 12]) {
                Err(PingError::NoRight) if !nix::unistd::geteuid().is_root() => return,
                opened => opened.unwrap(),
            };
            ping.ping(local).unwrap();
            let answer = tokio::time::timeout(Duration::from_secs(60), ping.answered());
            assert_eq!(answer.await.unwrap().unwrap(), local);
        }
    }
}
