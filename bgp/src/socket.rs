//! The TCP connection to a router.
#![allow(unsafe_code)] // TCP_MD5SIG has no safe wrapper.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use ferrolb_api::crd::bgp::Password;
use nix::sys::socket::{SockaddrLike, SockaddrStorage, setsockopt, sockopt};
use tokio::net::{TcpSocket, TcpStream};

use crate::session::Settings;

/// How long a router may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// The TTL of all BGP and BFD packets. 255 passes a router's TTL security check (RFC 5082), and also reaches a multihop peer.
pub(crate) const MAX_TTL: u8 = 255;
/// The DSCP for network control, CS6 (RFC 4594), as a TOS byte.
const NETWORK_CONTROL: i32 = 0xc0;

/// `struct tcp_md5sig` of `linux/tcp.h`.
#[repr(C)]
struct Md5Signature {
    address: [u8; 128],
    flags_and_prefix: [u8; 2],
    key_length: u16,
    interface: i32,
    key: [u8; Password::MAX_BYTES],
}

fn sign(socket: &TcpSocket, peer: SocketAddr, key: &[u8]) -> io::Result<()> {
    let mut option = Md5Signature {
        address: [0; 128],
        flags_and_prefix: [0; 2],
        key_length: 0,
        interface: 0,
        key: [0; Password::MAX_BYTES],
    };
    let peer = SockaddrStorage::from(peer);
    // SAFETY: `len` is the number of initialised bytes at `as_ptr`.
    let peer =
        unsafe { std::slice::from_raw_parts(peer.as_ptr().cast::<u8>(), peer.len() as usize) };
    option
        .address
        .iter_mut()
        .zip(peer)
        .for_each(|(to, from)| *to = *from);
    option.key_length = option
        .key
        .iter_mut()
        .zip(key)
        .map(|(to, from)| *to = *from)
        .count() as u16;
    let (value, size) = (
        (&raw const option).cast(),
        size_of::<Md5Signature>() as libc::socklen_t,
    );
    // SAFETY: the kernel reads `size` bytes at `value` during the call.
    match unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_MD5SIG,
            value,
            size,
        )
    } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Sets the TTL and the DSCP of a socket's packets.
pub(crate) fn mark(socket: &impl AsFd, is_v4: bool) -> io::Result<()> {
    if is_v4 {
        setsockopt(socket, sockopt::Ipv4Ttl, &MAX_TTL.into()).and(setsockopt(
            socket,
            sockopt::Ipv4Tos,
            &NETWORK_CONTROL,
        ))?
    } else {
        setsockopt(socket, sockopt::Ipv6Ttl, &MAX_TTL.into()).and(setsockopt(
            socket,
            sockopt::Ipv6TClass,
            &NETWORK_CONTROL,
        ))?
    }
    Ok(())
}

/// Connects to the router. The connection fails later if data stay unacknowledged for `hold_time` seconds. The error is a message for the
/// administrator.
pub(crate) async fn dial(settings: Settings, hold_time: u16) -> Result<TcpStream, String> {
    let (address, password) = (settings.address, settings.password.expose());
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    };
    let socket = socket.and_then(|socket| {
        let milliseconds = u32::from(hold_time) * 1000;
        setsockopt(&socket, sockopt::TcpUserTimeout, &milliseconds)?;
        mark(&socket, address.is_ipv4())
            .and(socket.set_nodelay(true))
            .map(|()| socket)
    });
    let socket = socket.map_err(|error| format!("cannot open a socket: {error}"))?;
    if let Some(source) = settings.source {
        let advice =
            "Give each node a BGPPeer with its own address, and select the node in nodeSelectors";
        socket.bind((source, 0).into()).map_err(|error| {
            format!("sourceAddress {source} cannot be used here: {error}. {advice}")
        })?;
    }
    if !password.is_empty() {
        sign(&socket, address, password).map_err(|error| {
            format!("the password cannot be set: {error}. The kernel needs CONFIG_TCP_MD5SIG")
        })?;
    }
    let silence = match password {
        [] => {
            "the router does not answer. Check peerAddress, firewalls, and whether the router expects a password"
        }
        _ => {
            "the router does not answer. Check peerAddress, firewalls, and that the router has the same password for this node"
        }
    };
    match tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(address)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Err(
            "the router refuses the connection. Check peerPort, and that BGP is enabled on the router".to_owned(),
        ),
        Ok(Err(error)) if error.kind() != io::ErrorKind::TimedOut => Err(format!(
            "the router cannot be reached: {error}. Check peerAddress and this node's routes"
        )),
        _ => Err(silence.to_owned()),
    }
}
