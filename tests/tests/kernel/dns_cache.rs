//! NodeLocal DNSCache, as installed for kube-proxy's iptables mode, gets the queries to its ClusterIP for as long as it runs.

use std::net::IpAddr;
use std::time::Duration;

use ferrolb_tests::client::{self, Ask, Flow};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need::Need;
use ferrolb_tests::paths::own_program;
use ferrolb_tests::process::Process;
use ferrolb_tests::solo::Solo;
use ferrolb_tests::{need, wait};
use nix::sys::signal::Signal;

const SOON: Duration = Duration::from_secs(20);
const CLUSTER_IPS: [&str; 2] = ["10.96.0.10", "fd00:96::a"];
const SERVICE: &str = "\
apiVersion: v1
kind: Service
metadata: {name: kube-dns}
spec:
  selector: {app: web}
  sessionAffinity: ClientIP
  ipFamilyPolicy: RequireDualStack
  clusterIP: 10.96.0.10
  clusterIPs: [10.96.0.10, 'fd00:96::a']
  ports:
  - {name: dns, port: 53, protocol: UDP, targetPort: 9001}
  - {name: dns-tcp, port: 53, targetPort: 9000}
  - {name: metrics, port: 9153, targetPort: 8000}
";
const INTERFACE: &str = "\
link add nodelocaldns type bridge
addr add 10.96.0.10/32 dev nodelocaldns
addr add fd00:96::a/128 dev nodelocaldns nodad
link set nodelocaldns up
";
const NOTRACK: &str = "table inet cache {
chain in { type filter hook prerouting priority raw; th dport 53 notrack; }
chain out { type filter hook output priority raw; th dport 53 notrack; th sport 53 notrack; }
}";

fn cluster_ips() -> [IpAddr; 2] {
    CLUSTER_IPS.map(|ip| ip.parse().unwrap())
}

fn start_cache(solo: &Solo) -> Process {
    let arguments = [
        "cache",
        "udp:10.96.0.10:53",
        "udp:[fd00:96::a]:53",
        "tcp:53",
    ]
    .map(str::to_owned);
    let log = solo.folder().join("cache.log");
    Process::start(
        solo.node.netns(),
        "cache",
        &own_program("lab-http"),
        &arguments,
        &log,
    )
}

/// Waits until a server with this name prefix answers a pod and the node, over UDP and TCP.
fn answers(solo: &Solo, name: &str, when: &str) {
    for netns in [&solo.asker.netns, solo.node.netns()] {
        for ip in cluster_ips() {
            let what = format!("{name} answers {} at {ip} {when}", netns.name());
            wait::expect(&what, SOON, || {
                let answers = netns.run(move || {
                    let (to, ask) = ((ip, 53).into(), Ask::default());
                    std::io::Result::Ok([client::udp(to, ask)?, Flow::open(to, ask)?.answer])
                });
                match answers {
                    Ok(both) if both.iter().all(|answer| answer.pod.starts_with(name)) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
    }
}

/// A node whose cache was running before the agent started, as in a migration.
fn node_with_cache(what: &str) -> (Solo, Process) {
    let mut solo = Solo::new(what);
    // Without audits, the agent must notice the cache by itself.
    solo.setup
        .extra
        .extend(["--service-cidr=fd00:96::/112", "--audit=3600"].map(str::to_owned));
    solo.manifests.write("dns.yaml", SERVICE);
    solo.node.netns().ip(INTERFACE);
    solo.node.netns().nft(NOTRACK);
    let cache = start_cache(&solo);
    answers(&solo, "cache", "without ferrolb");
    solo.start();
    answers(&solo, "cache", "with ferrolb");
    (solo, cache)
}

#[test]
fn a_dns_cache_has_port_53_of_its_cluster_ip_while_it_runs() {
    need!(
        "a_dns_cache_has_port_53_of_its_cluster_ip_while_it_runs",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let (solo, cache) = node_with_cache("dns-cache");
    let node = solo.node.netns();
    for ip in cluster_ips() {
        wait::expect("the Service keeps its other port", SOON, || {
            solo.asker
                .netns
                .run(move || client::http((ip, 9153).into(), Ask::default()))
        });
    }
    wait::until("the Service counts as programmed", SOON, || {
        solo.service("kube-dns")
            .is_ok_and(|service| service["state"] == "Serving")
    });
    drop(cache);
    node.nft("delete table inet cache");
    answers(&solo, "web", "with a leftover interface");
    node.ip("link del nodelocaldns\n");
    answers(&solo, "web", "without a cache");

    node.ip(INTERFACE);
    let _cache = start_cache(&solo);
    let first = match Datapath::current() {
        Datapath::Ipvs => "cache",
        Datapath::Nftables => "web",
    };
    answers(&solo, first, "before the cache adds its rules");
    node.nft(NOTRACK);
    answers(&solo, "cache", "after its restart");
}

#[test]
fn a_dns_cache_still_answers_after_a_cleanup() {
    need!(
        "a_dns_cache_still_answers_after_a_cleanup",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let (mut solo, _cache) = node_with_cache("dns-cleanup");
    solo.end(Signal::SIGTERM);
    let output = solo.cleanup();
    assert!(output.status.success(), "{output:?}");
    answers(&solo, "cache", "after the cleanup");
}
