//! `lab demo`: runs the users' manifests on three nodes, from the assignment of addresses to the failure of a node. Each step is
//! shown and checked.

mod bgp;
mod direct;
mod download;
mod moves;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::attempts::{Attempts, Transport};
use crate::cluster::Cluster;
use crate::datapath::Datapath;
use crate::failover::Stream;
use crate::late::Lateness;
use crate::node::{PodLinks, problems};
use crate::report::Report;
use crate::rows::{self, ADDRESSES, DNS, INGRESS, WEB};
use crate::wait;

/// The longest that members wait for one that is often late: 700 ms times its multiplier, 8 at most.
const MAX_SLOW_MEMBER_TIMEOUT: Duration = Duration::from_millis(5_600);

/// Runs the demo; returns whether every check passed.
pub fn run() -> bool {
    crate::timers::use_defaults();
    let mut report = Report::new();
    report.title("Three nodes and a client on one LAN, 172.17.0.0/16");
    report.progress(format_args!(
        "namespaces, pods with their servers (web, CoreDNS, nginx), the users' manifests: {}",
        usually(2, 10)
    ));
    let mut cluster = Cluster::new(Datapath::current().name(), PodLinks::Routed);
    report.progress("ferrolb node on node-1, node-2 and node-3, without an API server");
    cluster.start();
    report.progress(format_args!(
        "waiting until every VIP is programmed and announced: {}",
        usually(4, 20)
    ));
    let ready = report.check("all Services serve", rows::serving(&cluster));
    if ready {
        addresses(&mut report, &cluster);
        cluster_ip(&mut report, &cluster);
        from_outside(&mut report, &cluster);
        if moves::show(&mut report, &mut cluster) {
            direct::show(&mut report, &cluster);
        }
        bgp::show(&mut report, &cluster);
        failover(&mut report, &mut cluster);
    }
    if report.failures() > 0 {
        logs(&cluster);
    }
    report.finish()
}

/// How long a step usually takes, in seconds: natively, and in an emulated machine.
fn usually(native: u32, emulated: u32) -> String {
    let seconds = if wait::slowness() > 2 {
        emulated
    } else {
        native
    };
    format!("usually {seconds} s")
}

fn addresses(report: &mut Report, cluster: &Cluster) {
    report.title("External IPs");
    let node = &cluster.nodes[0];
    report.shown(
        "ferrolb status",
        &node
            .status_text(&cluster.setup)
            .unwrap_or_else(|error| error),
    );
    report.check(
        "metallb-config.yaml: the legacy pool is loaded as it is",
        rows::legacy_pool(cluster),
    );
    report.check(
        "kube-proxy-config.yaml: read as it is",
        rows::proxy_config(cluster, node),
    );
    report.check(
        "web-svc-lb.yaml: EXTERNAL-IP",
        rows::external_ip(cluster, "default", "web-svc-lb"),
    );
    report.check(
        "coredns-svc-lb.yaml: EXTERNAL-IP over TCP",
        rows::external_ip(cluster, "kube-system", "coredns-svc-lb-tcp"),
    );
    report.check(
        "coredns-svc-lb.yaml: the same EXTERNAL-IP over UDP",
        rows::external_ip(cluster, "kube-system", "coredns-svc-lb-udp"),
    );
    report.check(
        "nginx-lb.yaml: EXTERNAL-IP",
        rows::external_ip(cluster, "ingress-nginx", "ingress-nginx"),
    );
}

fn cluster_ip(report: &mut Report, cluster: &Cluster) {
    report.title("The ClusterIP, from a node");
    let node = &cluster.nodes[1];
    let (command, listed, local) = match Datapath::current() {
        Datapath::Ipvs => (
            "ipvsadm -Ln -t {ip}:80",
            "ipvsadm lists rr and 3 masq servers",
            "is on kube-ipvs0",
        ),
        Datapath::Nftables => (
            "nft list map inet ferrolb_nft slots4 | grep -o '{ip} [^,}]*'",
            "nftables maps it to the 3 pods",
            "has a local route",
        ),
    };
    // The checks below report a missing ClusterIP or virtual server.
    if let Ok(ip) = cluster.cluster_ip(node, "default", "web-svc-cip") {
        let command = command.replace("{ip}", &ip.to_string());
        let output = node.netns().output("sh", &["-c", &command]);
        report.shown(&command, &String::from_utf8_lossy(&output.stdout));
    }
    report.check(
        "web-svc-cip.yaml: curl",
        rows::cluster_ip_curl(cluster, node),
    );
    report.check(
        "web-svc-cip.yaml: ping",
        rows::cluster_ip_ping(cluster, node),
    );
    report.check(
        &format!("web-svc-cip.yaml: {listed}"),
        rows::cluster_ip_in_ipvsadm(cluster, node),
    );
    report.check(
        &format!("web-svc-cip.yaml: the ClusterIP {local}"),
        rows::cluster_ip_on_dummy(cluster, node),
    );
    report.check(
        "web-svc-headless.yaml: no virtual server",
        rows::headless(cluster, node),
    );
}

fn from_outside(report: &mut Report, cluster: &Cluster) {
    report.title("From the client, 172.17.0.100");
    let order = match Datapath::current() {
        Datapath::Ipvs => "in a fixed order",
        Datapath::Nftables => "at random",
    };
    report.check(
        &format!("web-svc-lb.yaml: repeated requests visit the pods {order}"),
        rows::fixed_order(cluster),
    );
    report.check(
        "coredns-svc-lb.yaml: a lookup over UDP",
        rows::dns_lookup(cluster, false),
    );
    report.check(
        "coredns-svc-lb.yaml: a lookup over TCP",
        rows::dns_lookup(cluster, true),
    );
    report.check(
        "nginx-lb.yaml: port 80, the client source IP in the access log",
        rows::ingress(cluster, false),
    );
    report.check(
        "nginx-lb.yaml: port 443, the client source IP in the access log",
        rows::ingress(cluster, true),
    );
    for (what, address) in [("web", WEB), ("DNS", DNS), ("ingress", INGRESS)] {
        report.check(
            &format!("ARP: one MAC for the {what} VIP"),
            rows::one_mac(cluster, address),
        );
    }
    report.shown(
        "ip neigh show (on the client)",
        &cluster
            .client
            .netns
            .sh("ip", &["neigh", "show", "dev", "eth0"]),
    );
}

/// Waits for a second in which all new connections succeed, and says how long some have failed.
fn last_failure(attempts: &Attempts, since: Instant) -> Result<String, String> {
    wait::value("all connections succeed", Duration::from_secs(10), || {
        let (began, answered) = (Instant::now(), attempts.answered());
        std::thread::sleep(Duration::from_secs(1));
        let failed = attempts.failed_since(began).len();
        (failed == 0 && attempts.answered() > answered)
            .then_some(())
            .ok_or(failed)
    })?;
    let last = attempts.failed_since(since).into_iter().max();
    let time = last.map_or(0, |at| (at - since).as_millis());
    Ok(format!(
        "new connections failed for {time} ms, although the manifests still call that pod ready"
    ))
}

/// Cuts the announcer of the web address off the LAN and kills its agent, during a stream of requests.
fn failover(report: &mut Report, cluster: &mut Cluster) {
    report.title("The announcing node fails");
    let slow = wait::slowness();
    let pace = Duration::from_millis(20) * slow;
    let Ok(victim) = cluster.announcer(WEB.into()) else {
        report.check("failover", Err("no node announces the VIP".to_owned()));
        return;
    };
    let stream = Stream::start(&cluster.client.netns, SocketAddr::from((WEB, 80)), pace);
    let attempts = Attempts::start(
        &cluster.client.netns,
        (WEB, 80).into(),
        Transport::Tcp,
        pace,
    );
    let enough = wait::value("a stream of answers", Duration::from_secs(10), || {
        if stream.answered() >= 20 {
            Ok(())
        } else {
            Err(stream.answered())
        }
    });
    if let Err(message) = enough {
        report.check("failover", Err(message));
        return;
    }
    report.progress(format_args!(
        "killing {victim}, which announces {WEB}, under one request each {} ms",
        pace.as_millis()
    ));
    let status = cluster.node(&victim).status(&cluster.setup);
    let is_slow = status.is_ok_and(|status| {
        problems(&status)
            .iter()
            .any(|problem| problem["cause"]["problem"] == "Slow")
    });
    let lateness = Lateness::start();
    cluster.lan.unplug(&cluster.node(&victim).host);
    cluster.node_mut(&victim).drop_agent();
    let killed = Instant::now();
    let moved = wait::value(
        "another announcer",
        Duration::from_secs(15),
        || match cluster.announcer(WEB.into()) {
            Ok(name) if name != victim => Ok(name),
            other => Err(format!("{other:?}")),
        },
    );
    let again = wait::value("answers again", Duration::from_secs(15), || {
        if stream.answered_since(killed + Duration::from_millis(50)) {
            Ok(())
        } else {
            Err("silence")
        }
    });
    let result = moved.and_then(|name| again.map(|()| name));
    let late = lateness.so_far();
    let outage = stream.finish();
    let mut note = if slow > 1 {
        format!(" (this is a VM: timers are stretched {slow} times)")
    } else {
        String::new()
    };
    let mut limit = Duration::from_secs(2) * slow + late;
    if is_slow {
        limit += MAX_SLOW_MEMBER_TIMEOUT * slow;
        note += &format!("; {victim} had often been late, so the others waited longer");
    }
    let result = result.and_then(|name| {
        let longest = outage.as_millis();
        let text =
            format!("{name} took over; the client went {longest} ms without an answer{note}");
        if outage < limit {
            Ok(text)
        } else {
            let (limit, late) = (limit.as_millis(), late.as_millis());
            Err(format!(
                "{text}, more than {limit} ms; this machine ran everything {late} ms late meanwhile"
            ))
        }
    });
    let is_moved = report.check("the VIP moves to a healthy node", result);
    report.check(
        "the failed node's pod gets no new connections",
        last_failure(&attempts, killed),
    );
    if is_moved {
        report.check(
            "ARP: one new MAC for the web VIP",
            rows::one_mac(cluster, WEB),
        );
        let all = wait::value(
            "healthy nodes announce all VIPs",
            Duration::from_secs(10),
            || {
                ADDRESSES
                    .iter()
                    .filter(|&&address| address != INGRESS)
                    .try_for_each(|&address| match cluster.announcer(address.into()) {
                        Ok(name) if name != victim => Ok(()),
                        other => Err(format!("{address}: {other:?}")),
                    })
            },
        );
        report.check(
            "the other shared VIPs are announced too",
            all.map(|()| String::new()),
        );
    }
}

/// The last lines of the nodes' logs, to help find out why a check failed.
fn logs(cluster: &Cluster) {
    for node in &cluster.nodes {
        let text = std::fs::read_to_string(cluster.folder().join(format!("{}.log", node.name)))
            .unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        println!("\n--- the end of the log of {}:", node.name);
        for line in lines.iter().skip(lines.len().saturating_sub(40)) {
            println!("    {line}");
        }
    }
}
