//! Hundreds of random changes of some Services, while others carry traffic.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::time::Duration;

use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::random::Random;
use ferrolb_tests::solo::{Solo, changed, service};
use ferrolb_tests::streams::Load;
use ferrolb_tests::wait;

const SERVICES: u8 = 10;

/// A random Service; `None`: there is none.
fn any(name: &str, number: u8, random: &mut Random) -> Option<String> {
    if random.below(5) == 0 {
        return None;
    }
    let mut more = String::new();
    let policy = random.one_of(&["Cluster", "Local"]);
    writeln!(more, "  externalTrafficPolicy: {policy}").unwrap();
    if random.below(2) == 0 {
        more += "  sessionAffinity: ClientIP\n";
    }
    if random.below(4) == 0 {
        more += "  loadBalancerSourceRanges: [172.17.0.0/24]\n";
    }
    let mut ports = String::new();
    for port in [
        "  - {name: http, port: 80, targetPort: 8000}\n",
        "  - {name: echo, port: 9000}\n",
        "  - {name: datagrams, port: 9001, protocol: UDP}\n",
    ] {
        if random.below(3) > 0 || ports.is_empty() {
            ports += port;
        }
    }
    let address = Ipv4Addr::new(172, 17, 255, 20 + number);
    let scheduler = random.one_of(&["rr", "wrr", "lc", "sh", "mh"]);
    let text = service(name, address, &more, &ports).replace(
        "metadata: {",
        &format!("metadata: {{annotations: {{ferrolb.io/scheduler: {scheduler}}}, "),
    );
    let selected = random.one_of(&["web", "web", "nobody"]);
    Some(text.replace("app: web", &format!("app: {selected}")))
}

#[test]
fn random_changes_of_services_cost_no_other_service_a_request() {
    need!(
        "random_changes_of_services_cost_no_other_service_a_request",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("random");
    solo.start();
    let before = solo.kernel();
    let load = Load::start(solo.traffic());
    let mut random = Random::new(7);
    let mut exist = [false; SERVICES as usize];
    let rounds: u64 = if ferrolb_tests::long() { 100 } else { 20 };
    for _ in 0..rounds {
        for (number, exists) in (0..SERVICES).zip(&mut exist) {
            let name = format!("noise-{number}");
            let file = format!("{name}.yaml");
            let text = any(&name, number, &mut random);
            match &text {
                Some(text) => solo.manifests.write(&file, text),
                None if *exists => solo.manifests.remove(&file),
                None => {}
            }
            *exists = text.is_some();
        }
        load.pass(2);
    }
    for (number, exists) in exist.into_iter().enumerate() {
        if exists {
            solo.manifests.remove(&format!("noise-{number}.yaml"));
        }
    }
    wait::expect("the kernel is as it was", Duration::from_secs(60), || {
        let now = solo.kernel();
        let differs = || {
            let parts = [
                (&before.servers, &now.servers),
                (&before.table, &now.table),
                (&before.addresses, &now.addresses),
            ];
            parts.map(|(old, new)| changed(old, new)).concat()
        };
        (now == before).then_some(()).ok_or_else(differs)
    });
    println!(
        "while {} changes: {}",
        rounds * u64::from(SERVICES),
        load.finish()
    );
}
