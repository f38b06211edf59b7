//! Removes the VIPs that a stopped speaker left on the LAN interfaces, before they expire.

use std::io;

use ferrolb_host::{Addresses, Gateways, Reader};

use crate::layer2::apply::linger;

/// Removes the VIPs that a speaker left on the interfaces for its restart. kube-proxy would take them for the node's own, and would not put
/// them on `kube-ipvs0` (kubernetes#114815).
pub async fn remove_leftovers() -> io::Result<()> {
    let links = Reader::once(Addresses::OF_NODE, Gateways::Ignored).await?;
    let handle = linger::connect()?;
    for (address, interface) in links.leftovers() {
        let done = linger::remove(&handle, (address, interface)).await;
        done.map_err(|e| {
            io::Error::other(format!("cannot remove {address} from its interface: {e}"))
        })?;
    }
    Ok(())
}
