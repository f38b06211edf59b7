//! ferrolb with its own proxy, on a folder of manifests, in both families.

use std::net::SocketAddr;

use ferrolb_tests::direct::{Endpoint, Site, V4, V6};
use ferrolb_tests::lan::{Host, Lan};
use ferrolb_tests::node::Node;
use ferrolb_tests::process::Process;
use serde_json::json;

use crate::stack::{NODES, Stack};

pub(crate) struct Standalone(Site);

impl Standalone {
    /// Starts the agents. The Service has no pod yet.
    pub(crate) fn start(timer_scale: f64) -> Self {
        let mut site = Site::new(&[0; NODES]);
        site.forwarding = "nat";
        // The lab would stretch the timers in a VM.
        site.setup.timer_scale = 1;
        site.setup
            .extra
            .push(format!("--timer-scale={timer_scale}"));
        site.start();
        Self(site)
    }
}

impl Stack for Standalone {
    fn lan(&self) -> &Lan {
        &self.0.lan
    }

    fn nodes(&self) -> &[Node] {
        &self.0.nodes
    }

    fn client(&self) -> &Host {
        &self.0.client
    }

    fn servers(&self) -> &'static [SocketAddr] {
        &[V4, V6]
    }

    fn endpoints(&mut self) -> &mut Vec<Endpoint> {
        &mut self.0.endpoints
    }

    fn add_pod(&mut self, node: usize) {
        self.0.add_pod(node);
    }

    fn publish(&mut self, policy: &str) {
        self.0.spec = json!({"externalTrafficPolicy": policy});
        self.0.write();
    }

    fn move_to(&self, node: usize) {
        self.0.move_to(node);
    }

    /// Each address chooses its own successor, so only the next node is left to choose.
    fn keep_families_together(&self, owner: usize) {
        let site = &self.0;
        if site.announcer(V6) != owner {
            site.move_to(owner);
        }
        for (step, is_drained) in [(1, false), (2, true)] {
            site.nodes[(owner + step) % NODES]
                .set_drained(&site.setup, is_drained)
                .unwrap();
        }
    }

    fn speaker(&mut self, node: usize) -> &mut Process {
        self.0.nodes[node].agent().unwrap()
    }

    fn start_speaker(&mut self, node: usize) {
        self.0.nodes[node].start_agent(&self.0.setup);
        self.0.settled();
    }
}
