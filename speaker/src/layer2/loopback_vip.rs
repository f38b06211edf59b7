//! Adds the control-plane VIP to the loopback interface of the machine that holds it.
//!
//! The VIP is on the loopback interface, where no kubelet or CNI plugin looks for a node's address. It has a short lifetime that the
//! speaker renews, so it ends by itself when the speaker does.
//!
//! A move strands the connections to the VIP, and a client that only listens, as a watch does, would not notice. So the connections are
//! aborted.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ferrolb_host::{LOOPBACK, neighbour, tcp};
use rtnetlink::Handle;
use tokio::sync::watch;

use super::apply::linger::{connect, leave, remove};
use crate::ownership::Machine;

/// This member's view of who holds the control-plane VIP. The default means that no holder is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holding {
    /// Another member holds the control-plane VIP, and this one no longer does.
    pub(crate) is_elsewhere: bool,
    /// A majority has confirmed the holder, so the control-plane VIP does not move back when a partition heals.
    pub(crate) is_confirmed: bool,
}

/// The desired state of the control-plane VIP on this machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoopbackVip {
    /// How long the VIP stays on the loopback interface unless it is renewed. `None`: it is removed.
    pub(crate) lifetime: Option<Duration>,
    pub(crate) holding: Holding,
}

impl LoopbackVip {
    /// The desired state of the control-plane VIP on the loopback interface. `is_here`: this node announces the VIP.
    pub(crate) fn desired(machine: &Machine, is_here: bool, lifetime: Duration) -> Self {
        // Ignore a recorded VIP owner that contradicts `is_here`: at startup or in a handover, ownership changes before the announcements
        // do.
        let mut claims = machine.owners().map(|(_, claim)| claim);
        let claim = claims.find(|c| machine.is_settled() && (c.node == *machine.me()) == is_here);
        Self {
            lifetime: is_here.then_some(lifetime),
            holding: Holding {
                is_elsewhere: claim.is_some() && !is_here,
                is_confirmed: claim.is_some_and(|claim| !claim.provisional),
            },
        }
    }
}

/// Adds, renews or removes the control-plane VIP on loopback as `states` changes, and aborts the connections to `ports` after a move. Run
/// this on its own thread: a netlink request may block for long enough to delay a heartbeat.
///
/// # Errors
///
/// The kernel rejects the VIP. This machine must then stop announcing it.
pub async fn keep_on_loopback(
    address: IpAddr,
    ports: &[u16],
    mut states: watch::Receiver<LoopbackVip>,
) -> io::Result<()> {
    let handle = connect()?;
    let failed = |error| {
        io::Error::other(format!(
            "cannot add {address} to the loopback interface ({error}): run as root or with CAP_NET_ADMIN, and leave IPv6 enabled for an \
             IPv6 address"
        ))
    };
    // Test for CAP_NET_ADMIN on an interface that does not exist, so that a missing capability shows now and not at failover.
    match remove(&handle, (address, i32::MAX.cast_unsigned())).await {
        Err(rtnetlink::Error::NetlinkError(error)) if error.raw_code() == -libc::ENODEV => {}
        other => _ = other.map_err(failed)?,
    }
    let is_server = |end: SocketAddr| end.ip() == address && ports.contains(&end.port());
    let is_served_here =
        |ends: [SocketAddr; 2]| ends[0].ip() == address && ends.into_iter().any(is_server);
    let is_served_elsewhere =
        |[local, remote]: [SocketAddr; 2]| local.ip() != address && is_server(remote);
    let mut was_elsewhere = false;
    while states.changed().await.is_ok() {
        let LoopbackVip { lifetime, holding } = *states.borrow_and_update();
        let has_moved = holding.is_confirmed && holding.is_elsewhere != was_elsewhere;
        if has_moved && holding.is_elsewhere {
            warn_if_failed(reset_clients(&handle, address, is_served_here).await);
        }
        match lifetime {
            Some(lifetime) => leave(&handle, (address, LOOPBACK), lifetime)
                .await
                .map_err(failed)?,
            None => _ = remove(&handle, (address, LOOPBACK)).await.map_err(failed)?,
        }
        if has_moved {
            was_elsewhere = holding.is_elsewhere;
            let stranded = if holding.is_elsewhere {
                // List the connections to the VIP again: a local client may have reconnected before the VIP was removed from loopback.
                tcp::list(is_served_here).await
            } else {
                // Abort local clients' connections to the VIP's previous holder. The kernel drops that holder's TCP resets, because their
                // source IP, the VIP, is now local.
                tcp::list(is_served_elsewhere).await
            };
            warn_if_failed(stranded.and_then(|all| tcp::abort(&all)));
        }
    }
    Ok(())
}

/// Resets the TCP connections stranded by a VIP move. The kernel sends resets only from a local address, so this first adds the VIP for a
/// second: it may have expired while the process was paused.
async fn reset_clients(
    handle: &Handle,
    address: IpAddr,
    is_stranded: impl Fn([SocketAddr; 2]) -> bool,
) -> io::Result<()> {
    let stranded = tcp::list(is_stranded).await?;
    if stranded.is_empty() {
        return Ok(());
    }
    // Resolve the clients' MAC addresses first. An ARP request triggered by a TCP reset would have the VIP as its sender IP, and draw the
    // VIP's traffic back to this node.
    let clients = stranded.iter().map(|connection| connection.ends()[1].ip());
    neighbour::probe(&Vec::from_iter(clients.filter(|ip| *ip != address)));
    let added = leave(handle, (address, LOOPBACK), Duration::from_secs(1)).await;
    added.map_err(io::Error::other)?;
    tcp::abort(&stranded)
}

fn warn_if_failed(aborted: io::Result<()>) {
    if let Err(error) = aborted {
        tracing::warn!(%error, "cannot reset connections to the VIP's previous owner, so watches detect the failover late: check that the kernel has CONFIG_INET_DIAG_DESTROY");
    }
}
