//! Keeps a control-plane VIP on the loopback interface, with separate channels for its lifetime and its holder.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::watch;

pub use crate::layer2::loopback_vip::Holding;
use crate::layer2::loopback_vip::{LoopbackVip, keep_on_loopback};

/// Adds or renews the control-plane VIP on loopback with each lifetime that arrives, and removes the VIP for `None`. Run this on its own
/// thread: a netlink request may block for long enough to delay a heartbeat.
///
/// # Errors
///
/// The kernel rejects the VIP. This machine must then stop announcing it.
pub async fn keep(address: IpAddr, lifetimes: watch::Receiver<Option<Duration>>) -> io::Result<()> {
    keep_and_reset(
        address,
        &[],
        lifetimes,
        watch::Sender::default().subscribe(),
    )
    .await
}

/// Keeps the control-plane VIP on loopback like [`keep`], and also aborts the TCP connections to `ports` after the VIP moves. Change
/// `holdings` only while holding the lock of the `lifetimes` channel.
pub async fn keep_and_reset(
    address: IpAddr,
    ports: &[u16],
    mut lifetimes: watch::Receiver<Option<Duration>>,
    holdings: watch::Receiver<Holding>,
) -> io::Result<()> {
    let (sender, states) = watch::channel(LoopbackVip::default());
    let forward = async move {
        while lifetimes.changed().await.is_ok() {
            let (lifetime, holding) = (*lifetimes.borrow_and_update(), *holdings.borrow());
            sender.send_replace(LoopbackVip { lifetime, holding });
        }
        Ok(())
    };
    tokio::try_join!(keep_on_loopback(address, ports, states), forward).map(drop)
}
