//! Removes what a stopped speaker left on the LAN interfaces, before it expires by itself.

use std::io;

use crate::layer2::apply::linger;
use crate::layer2::link::monitor::{Addresses, Gateways, Monitor};

/// Removes the addresses that a speaker left to the kernel for its restart. kube-proxy would take them for the node's own, and would not
/// put them on `kube-ipvs0` (kubernetes#114815).
pub async fn remove_leftovers() -> io::Result<()> {
    let (_, links) = Monitor::start(Addresses::OF_NODE, Gateways::Ignored).await?;
    let handle = linger::connect()?;
    for (address, interface) in links.leftovers() {
        let done = linger::remove(&handle, (address, interface)).await;
        done.map_err(|e| io::Error::other(format!("{address} stays on its interface: {e}")))?;
    }
    Ok(())
}
