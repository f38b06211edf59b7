//! The listening sockets, over sock_diag (`linux/inet_diag.h`; `man 7 sock_diag`), or from `/proc/net` where its modules are missing.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;

use ferrolb_api::view::Protocol;
use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use nix::errno::Errno;

use crate::linux::KernelError;
use crate::linux::netlink::diag::{self, LISTENING, UNCONNECTED};
use crate::linux::netlink::{Channel, NetlinkSocket, attr, refused};
use crate::linux::sysctl::NET;
use crate::surroundings::Listeners;

/// The sock_diag netlink socket, opened on first use.
#[derive(Debug, Default)]
pub(super) struct Sockets(Option<Channel<NetlinkSocket>>);

impl Sockets {
    /// Lists the listening TCP and SCTP sockets, and the unconnected UDP sockets.
    pub(super) async fn read(&mut self) -> Result<Listeners, KernelError> {
        self.list(&[Protocol::Tcp, Protocol::Udp, Protocol::Sctp])
            .await
    }

    /// Lists the listening sockets of some protocols.
    pub(super) async fn list(&mut self, protocols: &[Protocol]) -> Result<Listeners, KernelError> {
        let channel = match &mut self.0 {
            Some(channel) => channel,
            none => none.insert(Channel::open(NETLINK_SOCK_DIAG, "sock_diag", false)?),
        };
        let mut listeners = Listeners::new(sources());
        for &protocol in protocols {
            let states = match protocol {
                Protocol::Udp => UNCONNECTED,
                _ => LISTENING,
            };
            let found = match diag::list(channel, protocol.number(), states, |_| true).await {
                Err(KernelError::Refused { source, .. }) if is_absent(&source) => {
                    read_proc(protocol, &mut listeners)
                        .map_err(|e| refused("read /proc/net", e))?;
                    continue;
                }
                found => found?,
            };
            for socket in found {
                listeners.add(socket.ends()[0], protocol, socket.only_v6);
            }
        }
        Ok(listeners)
    }
}

/// Adds the listening sockets in `/proc/net` (proc_net(5)). The files omit `IPV6_V6ONLY`, so a socket on `::` counts for IPv4 too.
fn read_proc(protocol: Protocol, listeners: &mut Listeners) -> io::Result<()> {
    let (name, listening) = match protocol {
        Protocol::Tcp => ("tcp", "0A"),
        Protocol::Udp => ("udp", "07"),
        // If SCTP is not loaded, it has no sockets.
        Protocol::Sctp => return Ok(()),
    };
    let open = |suffix| File::open(format!("/proc/thread-self/net/{name}{suffix}"));
    // `tcp6` or `udp6` is missing without IPv6.
    for file in [open("")?].into_iter().chain(open("6")) {
        for line in BufReader::new(file).lines().skip(1) {
            match listener(&line?, listening) {
                Some(local) => listeners.add(local, protocol, false),
                // `/proc/net/tcp` lists listening sockets first, so stop at the first socket in another state.
                None if protocol == Protocol::Tcp => break,
                None => {}
            }
        }
    }
    Ok(())
}

/// The local address in a line of `/proc/net`, if the socket is in `state`. An IP is printed as 32-bit words in host byte order.
fn listener(line: &str, state: &str) -> Option<SocketAddr> {
    let mut fields = line.split_whitespace();
    let (ip, port) = fields.nth(1)?.split_once(':')?;
    let mut bytes = Vec::new();
    for at in (0..ip.len()).step_by(8) {
        let word = u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let local = SocketAddr::new(attr::address(&bytes)?, u16::from_str_radix(port, 16).ok()?);
    (fields.nth(1)? == state).then_some(local)
}

/// The ephemeral port range, `net.ipv4.ip_local_port_range`, which applies to IPv6 too. Returns 32768-65535 if the sysctl is unreadable.
fn sources() -> RangeInclusive<u16> {
    let text = std::fs::read_to_string(Path::new(NET).join("ipv4/ip_local_port_range"));
    let range = |text: &str| {
        let (first, last) = text.trim().split_once('\t')?;
        Some(first.trim().parse().ok()?..=last.trim().parse().ok()?)
    };
    text.ok()
        .and_then(|text| range(&text))
        .unwrap_or(32768..=u16::MAX)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error().map(Errno::from_raw),
        Some(Errno::ENOENT | Errno::EOPNOTSUPP | Errno::EPROTONOSUPPORT)
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[tokio::test]
    async fn the_kernel_names_the_sockets_of_this_process() {
        // Stay below the ephemeral port range.
        let mut ports = 20_000..30_000;
        let tcp = ports.find_map(|port| std::net::TcpListener::bind(("127.0.0.1", port)).ok());
        let udp = ports.find_map(|port| std::net::UdpSocket::bind(("127.0.0.1", port)).ok());
        let (tcp, udp) = (tcp.unwrap(), udp.unwrap());
        let found = Sockets::default().read().await.unwrap();
        let (tcp, udp) = (tcp.local_addr().unwrap(), udp.local_addr().unwrap());
        assert!(found.has(tcp, Protocol::Tcp));
        assert!(found.has(udp, Protocol::Udp));
        assert!(!found.has(SocketAddr::new(tcp.ip(), 1), Protocol::Tcp));
        let client = std::net::TcpStream::connect(tcp).unwrap();
        let port = client.local_addr().unwrap().port();
        assert!(found.connects_from(port).is_some(), "{port}");
    }
}
