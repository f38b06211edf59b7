//! Removes what a stopped speaker left on the LAN interfaces, before it expires by itself.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use crate::apply::linger;
use crate::link::monitor::{Addresses, Monitor};

/// Removes those of `addresses` that a speaker left to the kernel for its restart, and returns them. A permanent address is not
/// ours and stays.
pub async fn remove_leftovers(addresses: &BTreeSet<IpAddr>) -> io::Result<Vec<IpAddr>> {
    let (_, links) = Monitor::start(Addresses::OF_NODE).await?;
    let handle = linger::connect()?;
    let mut removed = Vec::new();
    for (address, interface) in links.leftovers() {
        if addresses.contains(&address) {
            let done = linger::remove(&handle, (address, interface)).await;
            let done = done
                .map_err(|e| io::Error::other(format!("{address} stays on its interface: {e}")))?;
            removed.extend(done.then_some(address));
        }
    }
    Ok(removed)
}
