//! The sync loop and the IPVS datapath follow the peer table.

use ferrolb_api::internal::PeerState::{self, Down, Suspect, Up};
use ferrolb_api::internal::Peers;
use ferrolb_api::view::Service;

use super::*;
use crate::report::Reporter;
use crate::sync_loop::run_with_peers;
use crate::testing::peers;

/// The proxy of node A, with one Service that has a pod on A and a pod on B.
struct Proxy {
    kernel: MemoryKernel,
    changes: mpsc::Sender<Batch>,
    table: watch::Sender<Peers>,
}

impl Proxy {
    async fn start(web: &Service, restored: PeerState) -> Self {
        let (kernel, config) = (MemoryKernel::new([ip("A")]), config("A"));
        let reporter = Reporter::new(
            delta::channel().0,
            watch::Sender::default(),
            delta::channel().0,
        );
        let (changes, batches) = mpsc::channel(8);
        let (table, feed) = watch::channel(peers("B", restored));
        let datapath = Ipvs::new(kernel.clone(), &config);
        tokio::spawn(run_with_peers(
            datapath,
            config,
            feed,
            batches,
            reporter,
            std::future::pending(),
        ));
        let proxy = Self {
            kernel,
            changes,
            table,
        };
        proxy.serve(web, &["a1", "b1"]).await;
        proxy
    }

    async fn serve(&self, web: &Service, pods: &[&str]) {
        let mut batch = first();
        batch.changes = served(web, pods);
        self.changes.send(batch).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    /// Sets the state of B. Returns the weight of its real server, and whether that has a connection limit.
    async fn set_b(&self, state: PeerState) -> Option<(u32, bool)> {
        self.table.send_replace(peers("B", state));
        tokio::time::sleep(Duration::from_millis(100)).await;
        let kernel = self.kernel.lock();
        let (_, reals) = kernel.held.servers.values().next().unwrap();
        let real = reals.values().find(|real| real.addr.ip() == ip("b1"))?;
        Some((real.weight, real.is_limited))
    }
}

fn service_on(number: u16, protocol: Protocol) -> Service {
    let mut web = service("web");
    web.cluster_ips = [ip("10.96.0.1")].into_iter().collect();
    web.ports = vec![port(number, protocol)];
    web
}

#[tokio::test(start_paused = true)]
async fn a_suspect_real_server_keeps_its_sessions() {
    let [used, idle, limited] = [(1, false), (0, false), (1, true)].map(Some);
    for (number, protocol, affinity, scheduler, suspect, down) in [
        (80, Protocol::Tcp, None, "rr", idle, idle),
        (80, Protocol::Udp, None, "rr", idle, None),
        (53, Protocol::Udp, None, "rr", None, None),
        (80, Protocol::Tcp, Some(60), "rr", limited, idle),
        (80, Protocol::Tcp, None, "dh", used, None),
    ] {
        let mut web = service_on(number, protocol);
        web.affinity_seconds = affinity;
        web.annotations_mut().scheduler = Some(scheduler.parse());
        let proxy = Proxy::start(&web, Up).await;
        for (state, expected) in [(Suspect, suspect), (Up, used), (Down, down)] {
            assert_eq!(proxy.set_b(state).await, expected, "{state:?} {web:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_endpoint_drains_only_until_its_node_is_down() {
    let web = service_on(80, Protocol::Tcp);
    let proxy = Proxy::start(&web, Up).await;
    proxy.serve(&web, &["a1"]).await;
    assert_eq!(proxy.set_b(Suspect).await, Some((0, false)));
    assert_eq!(proxy.set_b(Down).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_first_pass_uses_the_restored_table() {
    let proxy = Proxy::start(&service_on(80, Protocol::Tcp), Down).await;
    let log = proxy.kernel.lock().log.clone();
    let used = log.iter().filter_map(|op| match op {
        Op::SetRealServer(_, real) if real.weight > 0 => Some(real.addr.ip()),
        _ => None,
    });
    assert_eq!(Vec::from_iter(used), [ip("a1")]);
}

#[test]
fn after_a_node_failure_services_with_clients_or_a_vip_are_planned_first() {
    let mut planner = crate::planner::Planner::new(&config("A"));
    for (number, name) in (1..).zip(["idle", "used", "vip"]) {
        let mut one = service(name);
        one.cluster_ips = [IpAddr::from([10, 96, 0, number])].into_iter().collect();
        one.ports = (1..=400).map(|n| port(n, Protocol::Tcp)).collect();
        if name == "vip" {
            one = balanced(one, "198.51.100.1");
        }
        planner.apply(served(&one, &["a1", "b1"]));
    }
    planner.take_all();
    assert!(!planner.needs_several_passes());
    planner.set_peers(peers("B", Suspect));
    assert!(planner.needs_several_passes());
    planner.prioritize(&[(ip("10.96.0.2"), 80, Protocol::Tcp)]);
    for (names, are_more) in [(&["used", "vip"][..], true), (&["idle"], false)] {
        let (update, has_backlog) = planner.take_some();
        assert_eq!(
            Vec::from_iter(update.services.keys().map(ObjectKey::name)),
            names
        );
        assert_eq!(has_backlog, are_more);
    }
}
