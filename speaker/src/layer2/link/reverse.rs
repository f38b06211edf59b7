//! Whether reverse path filtering drops a client's packets (RFC 3704; `rp_filter` in the kernel's `ip-sysctl.rst`).

use std::io;
use std::net::{Ipv4Addr, UdpSocket};

use futures_util::TryStreamExt;
use nix::errno::Errno;
use nix::net::if_::if_nametoindex;
use rtnetlink::RouteMessageBuilder;

use crate::layer2::apply::linger::connect;

/// Whether the kernel drops a packet from `client` to `address` that arrives on an interface, because its route back leads elsewhere.
/// It asks as `ip route get ADDRESS from CLIENT iif INTERFACE` does, and needs no right.
///
/// # Errors
///
/// The interface does not exist, or the kernel cannot be asked.
pub async fn drops(client: Ipv4Addr, address: Ipv4Addr, interface: &str) -> io::Result<bool> {
    let filters = |of: &str| {
        let value = std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{of}/rp_filter"))?;
        io::Result::Ok(value.trim() != "0")
    };
    let index = if_nametoindex(interface)?;
    // The packets of this machine itself do not arrive on the interface.
    if !(filters("all")? || filters(interface)?) || UdpSocket::bind((client, 0)).is_ok() {
        return Ok(false);
    }
    let packet = RouteMessageBuilder::<Ipv4Addr>::new()
        .source_prefix(client, 32)
        .destination_prefix(address, 32)
        .input_interface(index);
    let answer = connect()?
        .route()
        .get(packet.build())
        .execute()
        .try_next()
        .await;
    match answer {
        Ok(_) => Ok(false),
        // Newer kernels answer EINVAL, whatever the reason is.
        Err(rtnetlink::Error::NetlinkError(error)) => match Errno::from_raw(-error.raw_code()) {
            Errno::EXDEV | Errno::EINVAL => Ok(true),
            other => Err(other.into()),
        },
        Err(error) => Err(io::Error::other(error)),
    }
}
