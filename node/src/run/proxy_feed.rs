//! Keeps the proxy's [`Nodes`] up to date with the observations of the speaker and BGP.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_api::delta::Delta;
use ferrolb_proxy::config::Nodes;
use ferrolb_speaker::snapshot::Address;
use tokio::sync::watch;

use crate::agreement::machine::View;
use crate::lan_owners::LanOwners;
use crate::parts::ProxyPart;

pub(super) struct ProxyFeed {
    /// The channel to the proxy. Has no receiver if another proxy serves the traffic.
    nodes: watch::Sender<Nodes>,
    lan_owners: LanOwners,
}

impl ProxyFeed {
    pub(super) fn new(proxy: Option<&ProxyPart>) -> Self {
        Self {
            nodes: proxy.map(|proxy| proxy.nodes.clone()).unwrap_or_default(),
            lan_owners: LanOwners::default(),
        }
    }

    /// Sets one field of the proxy's `Nodes`, and wakes the proxy only if the value differs.
    pub(super) fn set<T: PartialEq + Clone>(&self, field: fn(&mut Nodes) -> &mut T, new: &T) {
        let replace = |nodes: &mut Nodes| std::mem::replace(field(nodes), new.clone()) != *new;
        self.nodes.send_if_modified(replace);
    }

    /// Sets the IPs of this node and of the members. Always wakes the proxy, which then rereads the interfaces.
    pub(super) fn set_node_ips(&self, new: Nodes) {
        self.nodes.send_modify(|nodes| {
            nodes.own = new.own;
            nodes.members = new.members;
        });
    }

    pub(super) fn set_view(&mut self, view: &View, me: &str) {
        self.lan_owners.view(view, me);
    }

    /// Applies the speaker's VIP status changes. The proxy needs the announced external IPs, or it would mistake them for node IPs and skip
    /// them.
    pub(super) fn update_vips(&mut self, changes: &Delta<IpAddr, Arc<Address>>, now: Instant) {
        self.lan_owners.record(changes, now);
        self.nodes.send_if_modified(|nodes| {
            let mut has_changed = false;
            for (ip, address) in changes {
                has_changed |= match address.as_ref().filter(|a| a.is_external_ip()) {
                    Some(address) => address.owner.is_some() && nodes.announced.insert(*ip),
                    None => nodes.announced.remove(ip),
                };
            }
            has_changed
        });
    }

    /// Makes the proxy skip Service IPs that another LAN host uses.
    pub(super) fn tick(&mut self, now: Instant) {
        if let Some(hosts) = self.lan_owners.hosts(now).cloned() {
            self.nodes.send_modify(|nodes| nodes.hosts = hosts);
        }
    }
}
