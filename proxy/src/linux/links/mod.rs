//! `kube-ipvs0` and the service addresses on it, over rtnetlink.
//!
//! An IPv4 address goes on the dummy with scope host. The local route that the kernel creates for it is replaced by one with the
//! node's address as preferred source, so a service address never becomes the source of the node's own packets. For IPv6 only a
//! local route is added. The kernel's own IPv6 route, which it adds from a work queue, cannot be replaced, and deleting it would
//! be a race. If the dummy has many addresses, an IPv4 route comes first too, and its address later (`listing.rs`).
//!
//! Addresses that another proxy left are adopted without a gap. An IPv4 address keeps its scope (a scope cannot be changed in
//! place) and gets our route. An IPv6 address gets our route and is then removed, together with the kernel's own route.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind::AddrNotAvailable};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ferrolb_api::Family;
use ipnet::IpNet;
use netlink_packet_core::NLM_F_CREATE;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::AddressScope;
use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use netlink_packet_route::route::RouteProtocol;
use netlink_sys::protocols::NETLINK_ROUTE;
use nix::errno::Errno;

use super::netlink::{Channel, NetlinkSocket, Outcome, OutcomeExt, Request, Socket, refused};
use super::{KernelError, Op};

/// The dummy interface's name. kube-proxy uses the same name, so ferrolb adopts its addresses and users know where to look.
pub const LINK: &str = "kube-ipvs0";

mod decode;
#[cfg(test)]
pub(crate) mod fake;
mod listing;
pub(crate) mod loopback;
mod message;
mod read;
#[cfg(test)]
mod tests;

use decode::Dummy;
pub use decode::is_link_local;
use listing::Listing;
use message::{
    RouteOptions, add_address, del_address, del_kernels_route, gone, local_route, set_route,
};

type Message = Request<RouteNetlinkMessage>;

/// Whether `kube-ipvs0` or the sampled Service IP is missing, as found by [`Links::intact`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intact {
    Whole,
    NoLink,
    NoAddress,
}

/// Manages the dummy interface `kube-ipvs0` and its Service IPs in one network namespace.
#[derive(Debug)]
pub(crate) struct Links<S> {
    channel: Channel<S>,
    node_v4: Option<Ipv4Addr>,
    node_v6: Option<Ipv6Addr>,
    mtu: Option<u32>,
    /// Addresses on `kube-ipvs0` in these networks are left unchanged.
    excluded: Vec<IpNet>,
    /// The interface index of `kube-ipvs0`, if known.
    index: Option<u32>,
    listing: Listing,
}

impl Links<NetlinkSocket> {
    pub(crate) fn open(
        node_v4: Option<Ipv4Addr>,
        node_v6: Option<Ipv6Addr>,
        excluded: Vec<IpNet>,
    ) -> Result<Self, KernelError> {
        let channel = Channel::open(NETLINK_ROUTE, "rtnetlink", false)?;
        Ok(Self::over(channel, node_v4, node_v6, excluded))
    }
}

impl<S: Socket> Links<S> {
    /// Creates the `kube-ipvs0` client on an existing netlink channel.
    pub(crate) fn over(
        channel: Channel<S>,
        node_v4: Option<Ipv4Addr>,
        node_v6: Option<Ipv6Addr>,
        excluded: Vec<IpNet>,
    ) -> Self {
        Self {
            channel,
            node_v4,
            node_v6,
            mtu: None,
            excluded,
            index: None,
            listing: Listing::default(),
        }
    }

    /// Sets the CIDRs whose addresses are left unchanged.
    pub(crate) fn exclude(&mut self, excluded: &[IpNet]) {
        self.excluded = excluded.to_vec();
    }

    fn excludes(&self, addr: IpAddr) -> bool {
        self.excluded.iter().any(|net| net.contains(&addr))
    }

    /// Sets the preferred source IPs for new routes. The next `read` reports existing routes with a different source.
    pub(crate) fn set_node(&mut self, v4: Option<Ipv4Addr>, v6: Option<Ipv6Addr>) {
        self.node_v4 = v4;
        self.node_v6 = v6;
    }

    async fn find(&mut self) -> Result<Option<Dummy>, KernelError> {
        let found = read::dummy(&mut self.channel).await?;
        self.index = found.as_ref().map(|d| d.index);
        Ok(found)
    }

    pub(crate) async fn exists(&mut self) -> Result<bool, KernelError> {
        Ok(self.find().await?.is_some_and(|link| link.is_dummy))
    }

    /// Ensures that `kube-ipvs0` exists and is up, and that the routes of its addresses have the node's address as source.
    pub(crate) async fn prepare(&mut self) -> Result<(), KernelError> {
        let dummy = self.find().await?;
        let raised = !dummy.is_some_and(|d| d.up);
        if raised {
            self.create(LinkAttribute::IfName(LINK.to_owned()))?;
            self.find().await?;
        }
        let Some(index) = self.index else {
            return Ok(());
        };
        self.adopt(index, raised).await
    }

    /// Checks that `kube-ipvs0` exists or could be created. No interface appears, not even briefly, because Calico would restart.
    pub(crate) async fn check(&mut self) -> Result<(), KernelError> {
        if self.find().await?.is_some() {
            return Ok(());
        }
        // Test for the `dummy` driver without creating an interface: the driver loads, then rejects the all-zero MAC (`dummy_validate`).
        match self.create(LinkAttribute::Address(vec![0; 6])) {
            Err(KernelError::Refused { source, .. }) if source.kind() == AddrNotAvailable => Ok(()),
            result => result,
        }
    }

    /// Creates a dummy interface with this attribute, or brings an existing one up.
    fn create(&mut self, attribute: LinkAttribute) -> Result<(), KernelError> {
        let mut message = LinkMessage::default();
        message.header.flags = LinkFlags::Up;
        message.header.change_mask = LinkFlags::Up;
        let kind = LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Dummy)]);
        message.attributes = vec![attribute, kind];
        let request = Request::new(NLM_F_CREATE, RouteNetlinkMessage::NewLink(message));
        match self.channel.command(request) {
            Outcome::Refused(e) if e.raw_os_error() == Some(Errno::EOPNOTSUPP as i32) => {
                Err(KernelError::Missing {
                    what: "dummy interfaces".to_owned(),
                    hint: "run `modprobe dummy`, use a kernel with CONFIG_DUMMY, or use --proxy nftables".to_owned(),
                })
            }
            outcome => outcome.error(|| format!("create {LINK}")).map_or(Ok(()), Err),
        }
    }

    /// Installs ferrolb's local route for each IP already on `kube-ipvs0`. If the interface was just brought up (`raised`), also deletes
    /// the duplicate local routes that the kernel created at that moment.
    async fn adopt(&mut self, index: u32, raised: bool) -> Result<(), KernelError> {
        let mut addresses = read::addresses(&mut self.channel, Family::V4, index).await?;
        let global = addresses
            .values()
            .filter(|s| **s != u8::from(AddressScope::Host))
            .count();
        if global > 0 {
            tracing::info!(
                addresses = global,
                "IPs that another proxy added to {LINK} keep their scope"
            );
        }
        addresses.extend(read::addresses(&mut self.channel, Family::V6, index).await?);
        let routes = self.routes(index).await?;
        let mut messages: Vec<Message> = Vec::new();
        for addr in addresses.into_keys() {
            if self.excludes(addr) {
                continue;
            }
            if addr.is_ipv6() {
                messages.push(self.route(addr, index));
                messages.push(del_address(addr, index));
                continue;
            }
            if routes.get(&addr) != Some(&self.options(addr)) {
                messages.push(self.route(addr, index));
            }
            if raised {
                messages.push(del_kernels_route(addr, index));
            }
        }
        for outcome in self.channel.pipeline(&messages).await {
            match outcome {
                Outcome::Refused(e) if gone(&e) => {}
                outcome => {
                    if let Some(error) = outcome.error(|| format!("adopt an address on {LINK}")) {
                        tracing::warn!(%error, "cannot adopt an IP that another proxy added to {LINK}; leaving it unchanged");
                    }
                }
            }
        }
        Ok(())
    }

    async fn routes(&mut self, index: u32) -> Result<BTreeMap<IpAddr, RouteOptions>, KernelError> {
        let sources = [self.node_v4.map(IpAddr::V4), self.node_v6.map(IpAddr::V6)];
        read::routes(&mut self.channel, index, sources, None).await
    }

    /// Sets the MTU for new local routes.
    pub(crate) fn set_mtu(&mut self, mtu: Option<u32>) {
        self.mtu = mtu;
    }

    fn options(&self, addr: IpAddr) -> RouteOptions {
        let source = match addr {
            IpAddr::V4(_) => self.node_v4.map(IpAddr::V4),
            IpAddr::V6(_) => self.node_v6.map(IpAddr::V6),
        };
        RouteOptions {
            source,
            mtu: self.mtu,
        }
    }

    /// The message that creates or replaces the local route of an address.
    fn route(&self, addr: IpAddr, index: u32) -> Message {
        let mut message = local_route(addr, index);
        message.header.protocol = RouteProtocol::Static;
        set_route(message, self.options(addr))
    }

    /// Applies the address operations in order and skips all others. Returns the index and error of each failed operation.
    pub(crate) async fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        let found = match self.index {
            Some(index) => Ok(Some(index)),
            None => self.find().await.map(|d| d.map(|d| d.index)),
        };
        let mut messages = Vec::new();
        let mut owners = Vec::new();
        let mut errors = Vec::new();
        for (i, op) in ops.iter().enumerate() {
            let (addr, add) = match op {
                Op::AddAddress(addr) => (*addr, true),
                Op::DelAddress(addr) => (*addr, false),
                _ => continue,
            };
            let index = match &found {
                Ok(Some(index)) => *index,
                Ok(None) if !add => continue,
                Ok(None) => {
                    let source = io::Error::from_raw_os_error(Errno::ENODEV as i32);
                    errors.push((i, refused(describe(addr, add), source)));
                    continue;
                }
                Err(e) if e.is_unanswered() => {
                    let what = describe(addr, add);
                    errors.push((i, KernelError::Unsent { what }));
                    continue;
                }
                Err(e) => {
                    errors.push((i, e.duplicate()));
                    continue;
                }
            };
            let before = messages.len();
            if add {
                let address = add_address(addr, index);
                messages.extend(address.filter(|_| self.listing.add(addr)));
                messages.push(self.route(addr, index));
            } else {
                let next = self.listing.remove(addr).into_iter();
                messages.extend(next.flat_map(|next| listing::entry(next, index)));
                messages.push(del_address(addr, index));
                messages.push(Request::new(
                    0,
                    RouteNetlinkMessage::DelRoute(local_route(addr, index)),
                ));
            }
            owners.push((i, addr, add, messages.len() - before));
        }
        let mut outcomes = self.channel.pipeline(&messages).await.into_iter();
        for (i, addr, add, count) in owners {
            let mut whole = Outcome::Done;
            for (at, outcome) in outcomes.by_ref().take(count).enumerate() {
                if let Outcome::Refused(e) = &outcome {
                    // `kube-ipvs0` was deleted, and perhaps created again with another index.
                    if e.raw_os_error() == Some(Errno::ENODEV as i32) {
                        self.index = None;
                    }
                    if !add && gone(e) {
                        continue;
                    }
                }
                whole = match (whole, outcome) {
                    (Outcome::Done, Outcome::Unsent) if at > 0 => Outcome::Unanswered,
                    (Outcome::Done, outcome) | (_, outcome @ Outcome::Unanswered) => outcome,
                    (whole, _) => whole,
                };
            }
            errors.extend(whole.error(|| describe(addr, add)).map(|e| (i, e)));
        }
        errors.sort_by_key(|(i, _)| *i);
        errors
    }

    /// Checks that `kube-ipvs0` is up and has not been re-created, and that `addr` is routed locally. `addr` is a Service IP on that
    /// interface or on the node. Takes two netlink requests.
    pub(crate) async fn intact(&mut self, addr: Option<IpAddr>) -> Result<Intact, KernelError> {
        let before = self.index;
        let dummy = self.find().await?.filter(|d| d.up);
        if dummy.is_none_or(|d| before.is_some_and(|index| index != d.index)) {
            return Ok(Intact::NoLink);
        }
        let Some(addr) = addr else {
            return Ok(Intact::Whole);
        };
        Ok(if read::is_local(&mut self.channel, addr).await? {
            Intact::Whole
        } else {
            Intact::NoAddress
        })
    }

    /// Returns the IPs with a local route through `kube-ipvs0`, and the IPs that need repair, such as for a missing route or a source other
    /// than the node's IP. Excluded IPs never need repair.
    pub(crate) async fn read(
        &mut self,
    ) -> Result<(BTreeSet<IpAddr>, BTreeSet<IpAddr>), KernelError> {
        let Some(dummy) = self.find().await? else {
            return Ok(Default::default());
        };
        let v4 = read::addresses(&mut self.channel, Family::V4, dummy.index).await?;
        let routes = self.routes(dummy.index).await?;
        let (mut local, mut misrouted) = (BTreeSet::new(), BTreeSet::new());
        for addr in v4.keys().chain(routes.keys()) {
            let excluded = self.excludes(*addr);
            if excluded || routes.contains_key(addr) {
                local.insert(*addr);
            }
            if !excluded && routes.get(addr) != Some(&self.options(*addr)) {
                misrouted.insert(*addr);
            }
        }
        // An IPv4 address belongs on `kube-ipvs0` too, where operators look for it.
        let is_bare =
            |addr: &IpAddr| addr.is_ipv4() && !v4.contains_key(addr) && !self.excludes(*addr);
        let bare = routes.into_keys().filter(is_bare).collect();
        misrouted.extend(self.listing.read(v4.len(), bare));
        Ok((local, misrouted))
    }

    /// Assigns the next batch of deferred IPv4 addresses to `kube-ipvs0`. The next `read` finds any assignment that failed.
    pub(crate) async fn list(&mut self) {
        let Some(index) = self.index else { return };
        let turn = self.listing.turn();
        let messages: Vec<_> = turn
            .iter()
            .flat_map(|addr| listing::entry(*addr, index))
            .collect();
        let outcomes = self.channel.pipeline(&messages).await;
        let mut added = outcomes.into_iter().step_by(2).zip(turn);
        if let Some(error) =
            added.find_map(|(outcome, addr)| outcome.error(|| describe(addr, true)))
        {
            tracing::warn!(%error, "the Service IP is served, but is not listed on {LINK}; retrying after the next audit");
        }
    }

    /// Deletes `kube-ipvs0` with its addresses and routes. If the interface has IPs inside the CIDRs `kept`, deletes only its other IPs. An
    /// interface with that name which is not a dummy is left unchanged.
    pub(crate) async fn delete(&mut self, kept: &[IpNet]) -> Result<(), KernelError> {
        let Some(dummy) = self.find().await?.filter(|d| d.is_dummy) else {
            return Ok(());
        };
        let (local, misrouted) = self.read().await?;
        let (theirs, ours): (Vec<IpAddr>, Vec<IpAddr>) = local
            .union(&misrouted)
            .copied()
            .partition(|addr| kept.iter().any(|net| net.contains(addr)));
        // Restore the local route of any other interface that has a Service IP, such as `nodelocaldns`: ferrolb's route
        // may have replaced it.
        for (addr, index) in read::other_addresses(&mut self.channel, dummy.index).await? {
            if ours.contains(&addr) {
                // Ignore the error that the kernel returns if the local route to restore still exists.
                _ = self
                    .channel
                    .command(message::add_kernels_route(addr, index));
            }
        }
        if !theirs.is_empty() {
            let ours: Vec<Op> = ours.into_iter().map(Op::DelAddress).collect();
            let mut errors = self.apply(&ours).await.into_iter();
            return errors.next().map_or(Ok(()), |(_, error)| Err(error));
        }
        let mut message = LinkMessage::default();
        message.header.index = dummy.index;
        let request = Request::new(0, RouteNetlinkMessage::DelLink(message));
        self.index = None;
        match self.channel.command(request) {
            Outcome::Refused(e) if gone(&e) => Ok(()),
            outcome => outcome
                .error(|| format!("delete {LINK}"))
                .map_or(Ok(()), Err),
        }
    }
}

fn describe(addr: IpAddr, add: bool) -> String {
    if add {
        format!("add {addr} to {LINK}")
    } else {
        format!("delete {addr} from {LINK}")
    }
}
