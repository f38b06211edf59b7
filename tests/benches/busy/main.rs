//! A node with many connections: how long a changed endpoint and a dead node take there, and what the proxy uses meanwhile. Run it with
//! `make bench-busy`; docs/design/benchmarks.md has its method and its variables.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod load;
mod objects;
mod packets;
mod site;
mod subject;

use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::proxies::{self, is_in_vm, place, record, seconds};
use ferrolb_tests::usage::{cpu_with_children, resident, setting};
use serde_json::{Value, json};

use crate::load::QUERIES_PER_SECOND;
use crate::objects::Objects;
use crate::site::Site;
use crate::subject::Subject;

const SERVICES: usize = 4;
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);
const DNS_REPLACEMENT_INTERVAL: Duration = Duration::from_secs(10);
/// Room in conntrack for the connections that measure.
const SPARE_ENTRIES: usize = 12_000;
/// The kernel's default, in seconds.
const USUAL_UDP_TIMEOUT: usize = 30;

/// The list in a variable of the environment, or the usual one.
fn list<T>(name: &str, usual: &str, parse: impl Fn(&str) -> Option<T>) -> Vec<T> {
    let given = std::env::var(name).unwrap_or_else(|_| usual.to_owned());
    let all: Option<Vec<T>> = given.split(',').map(parse).collect();
    all.unwrap_or_else(|| panic!("{name} must be a list such as {usual}, and not {given:?}"))
}

/// The seconds for which conntrack can keep the queries beside so many connections, or why it cannot.
fn udp_timeout(connections: usize) -> Result<usize, String> {
    let limit = std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_max");
    let limit = limit.expect("conntrack has no settings; run `modprobe nf_conntrack`");
    let limit: usize = limit.trim().parse().unwrap();
    let needed = |timeout| connections + SPARE_ENTRIES + (timeout + 1) * QUERIES_PER_SECOND;
    let longest = (1..=USUAL_UDP_TIMEOUT).rfind(|&timeout| needed(timeout) <= limit);
    longest.ok_or_else(|| {
        format!(
            "net.netfilter.nf_conntrack_max is {limit}; raise it to {}",
            needed(USUAL_UDP_TIMEOUT)
        )
    })
}

fn main() {
    ferrolb_tests::timers::use_defaults();
    let usual = if is_in_vm() {
        "20000"
    } else {
        "20000,200000,1000000"
    };
    let sizes: Vec<usize> = list("FERROLB_CONNECTIONS", usual, |word| word.parse().ok());
    let subjects = list("FERROLB_ONLY", "nat,direct,kube-proxy", Subject::named);
    let datapath = Datapath::current().name();
    let mut cluster = proxies::cluster();
    let objects = Objects::create(&cluster);
    for connections in sizes {
        let timeout = match udp_timeout(connections) {
            Ok(timeout) => timeout,
            Err(why) => {
                println!("not run: {connections} connections, because {why}");
                continue;
            }
        };
        for &subject in &subjects {
            println!(
                "{}: {} with {datapath}, {connections} connections",
                place(),
                subject.name()
            );
            let mut site = Site::start(&mut cluster, &objects, subject);
            let mut figures = measure(&mut site, subject, connections, timeout);
            figures["datapath"] = json!(datapath);
            record(subject.name(), SERVICES, figures);
        }
    }
}

fn measure(site: &mut Site<'_>, subject: Subject, connections: usize, udp_timeout: usize) -> Value {
    let (pid, rest) = (site.pid(), seconds("FERROLB_REST", 30));
    let _scrapes = load::scrape(site.node());
    // What the first change and the first scrape allocate belongs to an empty node too.
    site.change();
    sleep(rest / 3);
    let empty = resident(pid);

    site.open(connections).unwrap();
    let (before, began) = (cpu_with_children(pid), Instant::now());
    // It must cover the pause between two listings of a large table.
    let idle = seconds("FERROLB_IDLE", 300);
    sleep(idle);
    let cores = (cpu_with_children(pid) - before) / began.elapsed().as_secs_f64();
    let (tracked, quiet) = (site.tracked(), peak(pid) - empty);
    assert!(
        tracked >= connections,
        "conntrack has only {tracked} entries"
    );
    println!(
        "  processor with {tracked} quiet entries: {:.2}% of a core",
        cores * 100.0
    );

    let ((queries, answers), began) = (site.query(udp_timeout), Instant::now());
    let endpoint = changes(site);
    let rate = answers.load(Ordering::Relaxed) as f64 / began.elapsed().as_secs_f64();
    println!(
        "  meanwhile {rate:.0} queries a second were answered, and tracked for {udp_timeout} s"
    );
    let (deaths, handshakes) = deaths(site, subject);
    drop(queries);

    site.reset();
    sleep(rest);
    let (most, left) = (peak(pid) - empty, resident(pid) - empty);
    println!(
        "  memory: {empty:.1} MiB when empty; {quiet:+.1} when quiet, {most:+.1} at most, {left:+.1} afterwards"
    );
    json!({
        "connections": connections, "quiet_cores": cores, "endpoint_ms": endpoint, "deaths_ms": deaths, "handshakes_ms": handshakes,
        "queries_per_s": rate, "udp_timeout_s": udp_timeout, "quiet_s": idle.as_secs(), "rest_s": rest.as_secs(),
        "empty_mib": empty, "more_mib": { "quiet": quiet, "peak": most, "afterwards": left },
    })
}

fn changes(site: &mut Site<'_>) -> Value {
    let end = Instant::now() + seconds("FERROLB_SECONDS", 45).max(CHANGE_INTERVAL);
    let (mut writes, mut waits, mut replaced) = (Vec::new(), Vec::new(), Instant::now());
    while Instant::now() < end {
        if replaced.elapsed() >= DNS_REPLACEMENT_INTERVAL {
            site.replace_dns_pod();
            replaced = Instant::now();
        }
        let (written, took) = site.change();
        writes.push(written);
        // The changes that were due meanwhile would have waited too. Without them, a stall of seconds would be one sample of hundreds.
        waits.extend(std::iter::successors(Some(took), |wait| {
            wait.checked_sub(CHANGE_INTERVAL)
        }));
        sleep(CHANGE_INTERVAL.saturating_sub(took));
    }
    let [median, p99, max] = [50, 99, 100].map(|percent| percentile(&mut waits, percent));
    let (count, api) = (writes.len(), percentile(&mut writes, 99));
    println!(
        "  {count} changed endpoints: median {median:.1} ms, 99th percentile {p99:.1} ms (the API server's: {api:.1}), longest {max:.0} ms"
    );
    json!({ "median": median, "p99": p99, "max": max, "api_p99": api })
}

fn deaths(site: &mut Site<'_>, subject: Subject) -> (Vec<u128>, Vec<u128>) {
    if subject == Subject::KubeProxy {
        println!(
            "  a node dies: not run, because kube-proxy waits for Kubernetes; see `make bench-outage`"
        );
        return Default::default();
    }
    let deaths = (0..setting("FERROLB_DEATHS", 3)).map(|_| site.death());
    let (times, handshakes) = deaths
        .map(|(outage, handshake)| (outage.as_millis(), handshake.as_millis()))
        .unzip();
    println!(
        "  a node dies: connections fail for {times:?} ms, and a SYN to its pod succeeds after {handshakes:?} ms"
    );
    (times, handshakes)
}

/// In milliseconds, by the nearest rank.
fn percentile(times: &mut [Duration], percent: usize) -> f64 {
    times.sort_unstable();
    times[(times.len() * percent).div_ceil(100) - 1].as_secs_f64() * 1e3
}

/// The most resident memory since the start, in MiB (proc(5), status).
fn peak(pid: u32) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let mut words = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:");
    words.nth(1).unwrap().parse::<f64>().unwrap() / 1024.0
}
