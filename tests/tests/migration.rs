//! From the real MetalLB to ferrolb and back, in the order of docs/install.md. Run it with `make migration`, which builds MetalLB.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_tests::arp::Questions;
use ferrolb_tests::client::arp;
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::direct::documents;
use ferrolb_tests::late::Lateness;
use ferrolb_tests::need::Need;
use ferrolb_tests::plane::Plane;
use ferrolb_tests::process::Process;
use ferrolb_tests::router::{self, Router};
use ferrolb_tests::{metallb, need, wait};
use serde_json::json;

const SOON: Duration = Duration::from_secs(40);
const SERVICES: usize = 8;

fn start_metallb(cluster: &Cluster) -> Vec<Process> {
    let speakers = (0..cluster.nodes.len()).map(|node| metallb::speaker(cluster, node));
    speakers.chain([metallb::controller(cluster)]).collect()
}

/// Waits until each Service has an address, and one node answers for it.
fn served(cluster: &Cluster) -> Vec<Ipv4Addr> {
    let one = |n| {
        wait::expect(&format!("s{n} is served"), SOON, || {
            let shown = cluster.api().external_ip("default", &format!("s{n}"));
            let address = shown.parse().map_err(|_| shown)?;
            let macs = arp(&cluster.client.netns, address);
            (macs.len() == 1)
                .then_some(address)
                .ok_or(format!("{macs:?}"))
        })
    };
    (1..SERVICES).map(one).collect()
}

/// Waits until a controller has given an address to one more Service, and returns it.
fn another(cluster: &Cluster, name: &str) -> Ipv4Addr {
    let api = cluster.api();
    api.plane
        .kubectl(&["create", "service", "loadbalancer", name, "--tcp=80"]);
    wait::expect(name, SOON, || api.external_ip("default", name).parse())
}

#[test]
fn services_keep_their_addresses_from_metallb_to_ferrolb_and_back() {
    need!(
        "services_keep_their_addresses_from_metallb_to_ferrolb_and_back",
        Need::Root,
        Need::Plane,
        Need::Ferrolb
    );
    let plane = Arc::new(Plane::start());
    let mut cluster = Cluster::on_api(Arc::clone(&plane), "none");
    cluster.setup.use_default_timers();
    metallb::prepare(&cluster);
    cluster
        .manifests
        .write("all.yaml", &metallb::objects(&cluster, SERVICES));
    plane.apply(&cluster.manifests.path().join("all.yaml"));
    let mut theirs = start_metallb(&cluster);
    let addresses = served(&cluster);
    // It leaves a gap, so a controller that began anew would give other addresses.
    plane.kubectl(&["delete", "service", "s0"]);

    theirs.iter_mut().for_each(|process| _ = process.stop(SOON));
    let late = Lateness::start();
    let questions = Questions::start(&cluster.client, addresses[0], Duration::from_millis(20));
    cluster.start_controller();
    cluster.start_nodes();
    let ours = another(&cluster, "ours");
    assert_eq!(served(&cluster), addresses);
    assert!(!addresses.contains(&ours));
    let heard = questions.finish();
    // Nodes that start one after another may hand the address on. Both answer for a moment then.
    let mut turns = BTreeMap::new();
    for (at, mac) in &heard.answers {
        turns.entry(mac).or_insert((*at, *at)).1 = *at;
    }
    let mut turns: Vec<_> = turns.into_values().collect();
    turns.sort();
    let both = turns
        .windows(2)
        .map(|pair| pair[0].1.saturating_duration_since(pair[1].0));
    let both = both.max().unwrap_or_default();
    println!(
        "nobody answered for {:?}, and two nodes for {both:?}",
        turns[0].0 - heard.asked[0]
    );
    assert!(
        both <= Duration::from_millis(300) + late.so_far(),
        "{turns:?}"
    );

    cluster.api.as_mut().unwrap().controller = None;
    cluster.nodes.iter_mut().for_each(|node| node.drop_agent());
    let _theirs = start_metallb(&cluster);
    let later = another(&cluster, "theirs");
    assert_eq!(served(&cluster), addresses);
    assert!(!addresses.contains(&later) && later != ours);
    assert_eq!(
        cluster.api().external_ip("default", "ours"),
        ours.to_string()
    );
}

#[test]
fn a_router_gets_the_same_routes_from_metallb_and_from_ferrolb() {
    need!(
        "a_router_gets_the_same_routes_from_metallb_and_from_ferrolb",
        Need::Root,
        Need::Plane,
        Need::Ferrolb,
        Need::Tool("bird")
    );
    let plane = Arc::new(Plane::start());
    let mut cluster = Cluster::on_api(Arc::clone(&plane), "none");
    cluster.setup.use_default_timers();
    metallb::prepare(&cluster);
    let router = Router::bird(
        &cluster.lan,
        &[("passive on;", "passive on; password \"sesame\";")],
    );
    let objects = [
        router::peer(json!({"password": "sesame", "holdTime": "30s"})),
        router::object(
            "Community",
            "names",
            json!({"communities": [{"name": "gold", "value": "64500:7"}]}),
        ),
        router::object("BGPAdvertisement", "each", json!({"communities": ["gold"]})),
        router::object(
            "BGPAdvertisement",
            "wide",
            json!({"aggregationLength": 24, "communities": ["64500:24"]}),
        ),
    ];
    cluster.manifests.write(
        "all.yaml",
        &(metallb::objects(&cluster, SERVICES) + &documents(&objects)),
    );
    plane.apply(&cluster.manifests.path().join("all.yaml"));
    let routes = || {
        router.expect_text("show route all", "BGP.next_hop", 3 * (SERVICES + 1));
        let listed = router.ask("show route all");
        let prefixes = listed
            .lines()
            .filter(|line| line.starts_with("172."))
            .filter_map(|line| line.split(' ').next());
        let mut all = Vec::from_iter(
            prefixes
                .chain(listed.lines().filter(|line| line.contains("BGP.")))
                .map(str::to_owned),
        );
        all.sort();
        all
    };
    let statuses = || {
        wait::expect("one status for each Service and node", SOON, || {
            let all = plane
                .get("/apis/metallb.io/v1beta1/namespaces/metallb-system/servicebgpstatuses")?;
            let mut all = Vec::from_iter(
                all["items"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|one| one["status"].to_string()),
            );
            all.sort();
            (all.len() == 3 * SERVICES && all.iter().all(|one| one.contains("router")))
                .then(|| all.clone())
                .ok_or(format!("{all:?}"))
        })
    };
    let mut theirs = start_metallb(&cluster);
    let before = (routes(), statuses());

    theirs.iter_mut().for_each(|process| _ = process.stop(SOON));
    router.expect_text("show route all", "BGP.next_hop", 0);
    cluster.start_controller();
    cluster.start_nodes();
    assert_eq!(routes(), before.0);
    // MetalLB's objects are still there at first.
    wait::holds("the statuses stay the same", Duration::from_secs(5), || {
        statuses() == before.1
    })
    .unwrap();
    served(&cluster);

    cluster.api.as_mut().unwrap().controller = None;
    cluster.nodes.iter_mut().for_each(|node| node.drop_agent());
    router.expect_text("show route all", "BGP.next_hop", 0);
    let _theirs = start_metallb(&cluster);
    assert_eq!((routes(), statuses()), before);
}
