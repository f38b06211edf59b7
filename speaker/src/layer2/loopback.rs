//! Makes the address of a control plane local on the machine that holds it. Internal to ferrolb.
//!
//! The address is on the loopback interface, where no kubelet or network plugin looks for a node's address. It has a short lifetime that
//! the speaker renews, so it ends by itself when the speaker does.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_host::LOOPBACK;
use tokio::sync::watch;

use super::apply::linger::{connect, leave, remove};

/// Gives the address each lifetime that arrives, and removes it for `None`. Run it on a thread of its own: the kernel may keep a
/// request waiting for longer than a heartbeat may.
///
/// # Errors
///
/// The kernel refuses the address. Then this machine must not go on announcing it.
pub async fn keep(
    address: IpAddr,
    mut lifetimes: watch::Receiver<Option<Duration>>,
) -> io::Result<()> {
    let handle = connect()?;
    let failed = |error| {
        io::Error::other(format!(
            "{address} cannot be put on the loopback interface ({error}): run as root or with CAP_NET_ADMIN, and leave IPv6 enabled for \
             an IPv6 address"
        ))
    };
    // No interface has this index. A missing right must show now, and not when the holder dies.
    match remove(&handle, (address, i32::MAX.cast_unsigned())).await {
        Err(rtnetlink::Error::NetlinkError(error)) if error.raw_code() == -libc::ENODEV => {}
        other => _ = other.map_err(failed)?,
    }
    while lifetimes.changed().await.is_ok() {
        let lifetime = *lifetimes.borrow_and_update();
        match lifetime {
            Some(lifetime) => leave(&handle, (address, LOOPBACK), lifetime)
                .await
                .map_err(failed)?,
            None => _ = remove(&handle, (address, LOOPBACK)).await.map_err(failed)?,
        }
    }
    Ok(())
}
