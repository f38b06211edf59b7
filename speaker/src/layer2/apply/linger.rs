//! Leaves announced VIPs on the interface while the agent restarts, so that the kernel answers for them.
//!
//! The kernel answers ARP and NDP for any IP on its interfaces. The VIP gets the hold time as its valid lifetime and a preferred
//! lifetime of 0, so it is never chosen as a source IP, and it expires if the agent does not return.
//!
//! Requests use their own netlink connection without subscriptions, so link notifications never crowd out a reply. The speaker's loop waits
//! for the requests only on shutdown, with a timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use ferrolb_api::Family;
use ferrolb_host::{LINGER_METRIC, LOOPBACK};
use rtnetlink::packet_route::address::{
    AddressAttribute, AddressFlags, AddressHeaderFlags, AddressMessage, AddressScope, CacheInfo,
};
use rtnetlink::{AddressMessageBuilder, Error, Handle};
use tokio::task::JoinHandle;

use super::schedule::Binding;
use crate::log::Abridged;

/// The timeout for adding or removing a whole batch of VIPs.
const NETLINK_TIMEOUT: Duration = Duration::from_secs(5);

/// VIPs, grouped by the error with which the kernel refused them. There is one log line for each error.
type Refused = BTreeMap<String, BTreeSet<IpAddr>>;

/// Removes the VIPs that a previous agent left on the interfaces, in one background task at a time.
#[derive(Debug, Default)]
pub(crate) struct LeftoverRemoval {
    task: Option<JoinHandle<()>>,
    /// VIP owners, Services or interfaces may have changed since the last search for VIPs that the previous agent left on interfaces.
    due: bool,
}

impl LeftoverRemoval {
    /// Starts removing the VIPs that the previous agent left on interfaces, as listed by `search`. Does nothing while a removal is running,
    /// or if no call since the last search had `changed` set.
    pub(crate) fn run(&mut self, changed: bool, search: impl FnOnce() -> Vec<Binding>) {
        self.due |= changed;
        if self.due && self.task.as_ref().is_none_or(JoinHandle::is_finished) {
            self.due = false;
            let leftovers = search();
            self.task = (!leftovers.is_empty()).then(|| tokio::spawn(remove_all(leftovers)));
        }
    }
}

/// Removes leftover VIPs that other nodes now announce from this node's interfaces, and logs the result.
pub(crate) async fn remove_all(bindings: Vec<Binding>) {
    if bindings.is_empty() {
        return;
    }
    let (mut gone, mut refused) = (BTreeSet::new(), Refused::new());
    let done = in_time(async {
        let handle = connect()?;
        for binding in bindings {
            match remove(&handle, binding).await {
                Ok(true) => _ = gone.insert(binding.0),
                // The IP was already removed or has expired; the netlink notification has not been read yet.
                Ok(false) => {}
                Err(e) => _ = refused.entry(e.to_string()).or_default().insert(binding.0),
            }
        }
        io::Result::Ok(())
    });
    let done = done.await;
    if !gone.is_empty() {
        tracing::info!(addresses = %Abridged(&gone), "removed VIPs from local interfaces, because other nodes announce them");
    }
    for (error, all) in refused {
        tracing::warn!(addresses = %Abridged(&all), "cannot remove VIPs that other nodes announce: {error}");
    }
    if let Err(error) = done {
        tracing::warn!("cannot remove VIPs that other nodes announce: {error}");
    }
}

/// Adds the VIPs to their interfaces for `hold`, so that the kernel answers for them. Logs failures.
pub(crate) async fn leave_all(bindings: Vec<Binding>, hold: Duration) {
    if bindings.is_empty() {
        return;
    }
    let mut refused = Refused::new();
    let done = in_time(async {
        let handle = connect()?;
        for binding in bindings {
            if let Err(e) = leave(&handle, binding, hold).await {
                refused.entry(e.to_string()).or_default().insert(binding.0);
            }
        }
        io::Result::Ok(())
    });
    let done = done.await;
    for (error, all) in refused {
        tracing::warn!(addresses = %Abridged(&all), "cannot hand VIPs to the kernel while the agent is stopped: {error}");
    }
    if let Err(error) = done {
        tracing::warn!("cannot hand VIPs to the kernel while the agent is stopped: {error}");
    }
}

async fn in_time(work: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    let done = tokio::time::timeout(NETLINK_TIMEOUT, work).await;
    done.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Opens a netlink connection without subscriptions. The connection closes when the last handle is dropped.
pub(crate) fn connect() -> io::Result<Handle> {
    let (connection, handle, _) = rtnetlink::new_connection()?;
    tokio::spawn(connection);
    Ok(handle)
}

/// The netlink message for the VIP with a full-length prefix.
fn message((address, interface): Binding) -> AddressMessage {
    match address {
        IpAddr::V4(v4) => AddressMessageBuilder::<Ipv4Addr>::new()
            .index(interface)
            .address(v4, 32)
            .build(),
        IpAddr::V6(v6) => AddressMessageBuilder::<Ipv6Addr>::new()
            .index(interface)
            .address(v6, 128)
            .build(),
    }
}

/// Puts the VIP on the interface for `hold` (whole seconds, at least one), or renews it.
pub(crate) async fn leave(handle: &Handle, binding: Binding, hold: Duration) -> Result<(), Error> {
    let mut lifetime = CacheInfo::default();
    lifetime.ifa_preferred = 0;
    lifetime.ifa_valid = u32::try_from(hold.as_secs()).unwrap_or(u32::MAX - 1).max(1);
    let (address, interface) = binding;
    let length = Family::of(address).bits();
    let mut request = handle.address().add(interface, address, length).replace();
    *request.message_mut() = message(binding);
    let message = request.message_mut();
    message.attributes.extend([
        AddressAttribute::CacheInfo(lifetime),
        AddressAttribute::RoutePriority(LINGER_METRIC),
    ]);
    // Skip duplicate address detection: this node has announced the VIP until now.
    message.header.flags = AddressHeaderFlags::Nodad;
    if interface == LOOPBACK {
        // CNI plugins ignore addresses of host scope. Without `Noprefixroute`, IPv6 keeps the prefix route of an address that is
        // removed before it expires.
        message.header.scope = AddressScope::Host;
        message.attributes.push(AddressAttribute::Flags(
            AddressFlags::Nodad | AddressFlags::Noprefixroute,
        ));
    }
    request.execute().await
}

/// Removes a lingering VIP that another node now announces. Matches only the full-length prefix that [`leave`] added. Returns false if
/// the VIP was absent.
pub(crate) async fn remove(handle: &Handle, binding: Binding) -> Result<bool, Error> {
    match handle.address().del(message(binding)).execute().await {
        Err(Error::NetlinkError(e)) if e.raw_code() == -libc::EADDRNOTAVAIL => Ok(false),
        done => done.map(|()| true),
    }
}
