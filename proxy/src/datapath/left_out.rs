//! The flows of UDP and SCTP to endpoints that are left out. Their node may come back, so a flow moves only when its client sends.
//!
//! Conntrack reports no packet, so its counts are compared until no such flow is left. IPVS moves a flow by itself, as long as its
//! [expiry is deferred](Kernel::defer_expiry).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::view::Protocol;

use super::flows::PAUSE_PER_SEARCH_TIME;
use crate::config::Kind;
use crate::kernel::{Flow, Kernel};

const MIN_SEARCH_PAUSE: Duration = Duration::from_millis(100);

/// Those of one protocol.
#[derive(Debug, Default)]
pub(super) struct LeftOutFlows {
    /// The left-out endpoints of the virtual servers that may have such flows.
    endpoints: BTreeMap<SocketAddr, Arc<BTreeSet<SocketAddr>>>,
    /// How many packets each client had sent to each virtual server when its flow was first found.
    sent: BTreeMap<SocketAddr, BTreeMap<SocketAddr, u64>>,
    pause: Duration,
    next_search: Option<Instant>,
}

impl LeftOutFlows {
    /// Takes in which endpoints of a virtual server are left out now.
    pub(super) fn set(&mut self, server: SocketAddr, endpoints: &Arc<BTreeSet<SocketAddr>>) {
        if endpoints.is_empty() {
            self.endpoints.remove(&server);
            self.sent.remove(&server);
        } else {
            self.endpoints.insert(server, Arc::clone(endpoints));
            (self.pause, self.next_search) = (Duration::ZERO, None);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.endpoints.is_empty()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.next_search.filter(|_| !self.is_empty())
    }

    /// Takes in all flows with their packets. Returns the server and the client of those that must move.
    fn compare(
        &mut self,
        flows: &[(Flow, u64)],
        datapath: Kind,
    ) -> BTreeSet<(SocketAddr, SocketAddr)> {
        let (mut sent, mut moving) = (BTreeMap::<_, BTreeMap<_, _>>::new(), BTreeSet::new());
        for (flow, packets) in flows {
            let left_out = self.endpoints.get(&flow.server);
            if left_out.is_some_and(|all| all.contains(&flow.endpoint)) {
                let before = self
                    .sent
                    .get(&flow.server)
                    .and_then(|of| of.get(&flow.client));
                let before = *before.unwrap_or(packets);
                sent.entry(flow.server)
                    .or_default()
                    .insert(flow.client, before);
                // A flow that conntrack does not count might send for ever.
                if datapath == Kind::Nftables && (*packets != before || *packets == 0) {
                    moving.insert((flow.server, flow.client));
                }
            }
        }
        self.endpoints.retain(|server, _| sent.contains_key(server));
        self.sent = sent;
        moving
    }

    /// Deletes the flows whose clients have sent, if a search is due. The next one repeats what fails.
    pub(super) async fn clean(
        &mut self,
        kernel: &mut impl Kernel,
        protocol: Protocol,
        datapath: Kind,
    ) {
        let now = || tokio::time::Instant::now().into_std();
        let began = now();
        if self.is_empty() || self.next_search.is_some_and(|at| at > began) {
            return;
        }
        let servers = self.endpoints.keys().copied().collect();
        if let Ok(flows) = kernel.sent_packets(protocol, &servers).await {
            let moving = self.compare(&flows, datapath);
            let servers = moving.iter().map(|(server, _)| *server).collect();
            let is_moving = |flow: &Flow| moving.contains(&(flow.server, flow.client));
            kernel.delete_flows(protocol, &servers, is_moving).await;
        }
        // The pause grows step by step, so that busy flows move soon even where a search is slow.
        let longest = (now() - began) * PAUSE_PER_SEARCH_TIME;
        self.pause = (self.pause * 2).min(longest).max(MIN_SEARCH_PAUSE);
        self.next_search = Some(now() + self.pause);
    }
}
