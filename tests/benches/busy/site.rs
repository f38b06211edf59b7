//! A subject on three new nodes. The first is the busy one, and the last dies.

use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use ferrolb_tests::attempts::{Attempts, Transport};
use ferrolb_tests::client::{Ask, Flow, connect, fresh_port};
use ferrolb_tests::cluster::{Cluster, NODES};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{Node, PodLinks};
use ferrolb_tests::pod::Pod;
use ferrolb_tests::process::Process;
use ferrolb_tests::proxies::objects::TARGET_PORT;
use ferrolb_tests::wait;

use crate::load::{self, Background, Connections, QUERIES_PER_SECOND};
use crate::objects::{CANARY, DNS, LOAD_BALANCER, Objects, SPREAD, Service, WEB};
use crate::subject::Subject;

const SOON: Duration = Duration::from_secs(60);
/// For so long no attempt must have failed before an outage counts as over.
const CALM: Duration = Duration::from_secs(1);

/// An address among the pods of the busy node.
fn pod_address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 244, 1, number)
}

/// Fields are dropped in order: threads and processes end before their namespaces.
pub(crate) struct Site<'a> {
    _server: Background,
    kube_proxy: Option<Process>,
    connections: Connections,
    /// Two on the busy node, and one on the last.
    endpoints: [Pod; 3],
    asker: Pod,
    resolver: Pod,
    _server_pod: Pod,
    subject: Subject,
    changes: usize,
    replacements: usize,
    objects: &'a Objects,
    cluster: &'a mut Cluster,
}

/// Gives the cluster nodes with empty kernels, and routes between them and the clients in 198.18.0.0/15.
fn replace_nodes(cluster: &mut Cluster) {
    for node in cluster.nodes.drain(..) {
        cluster.lan.unplug(&node.host);
    }
    cluster.nodes = Vec::from_iter(
        (1..=NODES).map(|number| Node::new(&mut cluster.lan, number, PodLinks::Routed)),
    );
    let server = cluster.api().relay.address();
    for node in &cluster.nodes {
        node.routes_to(&Vec::from_iter(&cluster.nodes));
        node.netns().ip(&format!(
            "route add 198.18.0.0/15 via {}\n",
            cluster.client.v4
        ));
        wait::expect("a new node is on the LAN", SOON, || {
            node.netns().run(move || connect(server, Ask::default()))
        });
    }
    let (address, busy) = (LOAD_BALANCER.ip(), &cluster.nodes[0].host);
    cluster.client.netns.ip(&format!(
        "route replace {address} via {}\nneigh flush all\n",
        busy.v4
    ));
    // The agents must not find the state of earlier nodes with their names.
    cluster.setup.folder = cluster.folder().join(&busy.port);
}

impl<'a> Site<'a> {
    /// Returns when the subject serves.
    pub(crate) fn start(cluster: &'a mut Cluster, objects: &'a Objects, subject: Subject) -> Self {
        replace_nodes(cluster);
        let endpoints = [(0, "old"), (0, "new"), (2, "far")].map(|(node, name)| {
            let mut pod = cluster.nodes[node].pod(name);
            pod.serve(cluster.folder(), &[], &[TARGET_PORT], &[]);
            pod
        });
        let [server, resolver, asker] =
            ["server", "resolver", "asker"].map(|name| cluster.nodes[0].pod(name));
        for (first, pod) in [(128, &server), (192, &resolver)] {
            cluster.nodes[0].netns().ip(&format!(
                "route add {}/26 via {}\n",
                pod_address(first),
                pod.v4
            ));
        }
        // Masquerading has about 60,000 ports for each of them.
        objects.set_endpoints(WEB, &Vec::from_iter((128..160).map(pod_address)));
        objects.set_endpoints(CANARY, &[endpoints[0].v4]);
        objects.set_endpoints(SPREAD, &[endpoints[0].v4, endpoints[2].v4]);
        let mut site = Self {
            _server: load::serve(&server.netns),
            kube_proxy: None,
            connections: Connections::new(
                &cluster.client.netns,
                Ipv4Addr::new(198, 18, 0, 1),
                LOAD_BALANCER,
            ),
            endpoints,
            asker,
            resolver,
            _server_pod: server,
            subject,
            changes: 0,
            replacements: 0,
            objects,
            cluster,
        };
        site.replace_dns_pod();
        site.start_subject();
        wait::until("all nodes serve", SOON, || {
            site.reaches(SPREAD, &site.endpoints[2])
        });
        wait::expect("the load balancer serves", SOON, || site.open(1));
        site
    }

    fn start_subject(&mut self) {
        let (cluster, datapath) = (&mut *self.cluster, Datapath::current().name());
        if self.subject == Subject::KubeProxy {
            // Its minSyncPeriod is not what is measured.
            let at_once = [
                "--iptables-min-sync-period=1ms",
                "--ipvs-min-sync-period=1ms",
            ];
            self.kube_proxy = Some(cluster.start_kube_proxy_with(0, datapath, &at_once));
            return;
        }
        cluster.setup.proxy = datapath.to_owned();
        cluster.setup.extra = vec![format!("--forwarding={}", self.subject.name())];
        cluster.start();
        cluster.settled(&[*LOAD_BALANCER.ip()]).unwrap();
    }

    /// The subject's process on the busy node.
    pub(crate) fn pid(&mut self) -> u32 {
        let agent = self.cluster.nodes[0].agent();
        self.kube_proxy.as_mut().or(agent).unwrap().pid()
    }

    pub(crate) fn node(&self) -> &Netns {
        self.cluster.nodes[0].netns()
    }

    /// The entries in the busy node's conntrack.
    pub(crate) fn tracked(&self) -> usize {
        let count = self.node().read_sysctl("net/netfilter/nf_conntrack_count");
        count.unwrap().parse().unwrap()
    }

    /// Opens quiet connections, and checks that they are forwarded in the subject's way.
    pub(crate) fn open(&mut self, count: usize) -> Result<(), String> {
        let kept = self.connections.open(count)?;
        let expected = if self.subject == Subject::Direct {
            count
        } else {
            0
        };
        if kept != expected {
            return Err(format!(
                "{kept} of {count} connections kept their source address"
            ));
        }
        Ok(())
    }

    pub(crate) fn reset(&self) {
        self.connections.reset();
    }

    /// Starts the queries, whose entries last so many seconds. Also returns the count of answers.
    pub(crate) fn query(&self, timeout: usize) -> (Background, Arc<AtomicUsize>) {
        self.node()
            .sysctl(
                "net/netfilter/nf_conntrack_udp_timeout",
                &timeout.to_string(),
            )
            .unwrap();
        // An expired entry takes room until the kernel comes upon it, so each source returns a second later.
        let sources = (timeout + 1) * QUERIES_PER_SECOND;
        load::query(&self.resolver.netns, pod_address(192), sources, DNS.address)
    }

    /// Replaces the older of two, so the proxy has to delete the entries of about half of the queries.
    pub(crate) fn replace_dns_pod(&mut self) {
        self.replacements += 1;
        let pods = [0, 1].map(|n| pod_address(160 + ((self.replacements + n) % 32) as u8));
        self.objects.set_endpoints(DNS, &pods);
    }

    fn reaches(&self, service: Service, pod: &Pod) -> bool {
        let ask = Ask {
            source_port: fresh_port(),
            timeout: Duration::from_millis(200),
            ..Ask::default()
        };
        let flow = self
            .asker
            .netns
            .run(move || Flow::open(service.address.into(), ask));
        flow.is_ok_and(|flow| {
            let has_reached = flow.answer.pod == pod.name;
            flow.reset().unwrap();
            has_reached
        })
    }

    /// Changes an endpoint. Returns the times until the API server has answered, and until a client has reached the new one.
    pub(crate) fn change(&mut self) -> (Duration, Duration) {
        self.changes += 1;
        let (pod, sent) = (&self.endpoints[self.changes % 2], Instant::now());
        self.objects.set_endpoints(CANARY, &[pod.v4]);
        let written = sent.elapsed();
        while !self.reaches(CANARY, pod) {
            assert!(
                sent.elapsed() < wait::timeout(SOON),
                "{} does not follow a change",
                self.subject.name()
            );
            std::thread::sleep(Duration::from_millis(1).max(sent.elapsed() / 20));
        }
        (written, sent.elapsed())
    }

    /// Unplugs the last node for a while. Returns the time until the last new connection that failed, and the longest handshake among
    /// the connections that began just after the death.
    pub(crate) fn death(&mut self) -> (Duration, Duration) {
        wait::until("the node is in use", SOON, || {
            self.reaches(SPREAD, &self.endpoints[2])
        });
        let attempts = Attempts::start(
            &self.asker.netns,
            SPREAD.address.into(),
            Transport::Tcp,
            Duration::from_millis(10),
        );
        // Both changes start a search of conntrack.
        self.change();
        self.replace_dns_pod();
        let (victim, died) = (&self.cluster.nodes[2].host, Instant::now());
        self.cluster.lan.unplug(victim);
        let handshake = || {
            let began = Instant::now();
            TcpStream::connect_timeout(&SPREAD.address.into(), SOON).unwrap();
            began.elapsed()
        };
        let clients = Vec::from_iter((0..20).map(|_| self.asker.netns.thread(handshake)));
        let slowest = clients.into_iter().map(|one| one.join().unwrap()).max();
        wait::until("no attempt fails", SOON, || {
            let began = Instant::now();
            std::thread::sleep(CALM);
            attempts.failed_since(began).is_empty()
        });
        let last = attempts.failed_since(died).into_iter().max();
        self.cluster.lan.replug(victim);
        self.cluster.settled(&[*LOAD_BALANCER.ip()]).unwrap();
        (last.expect("the death is noticed") - died, slowest.unwrap())
    }
}
