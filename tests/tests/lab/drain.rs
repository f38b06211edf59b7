//! Planned moves: a node that is drained or cordoned hands its addresses over, and clients notice nothing.

use std::process::Output;
use std::time::Duration;

use ferrolb_tests::arp::Questions;
use ferrolb_tests::client::mac;
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::late::Lateness;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::paths::{TempDir, ferrolb, own_program};
use ferrolb_tests::process::Process;
use ferrolb_tests::rows::{ADDRESSES, INGRESS, WEB, one_mac};
use ferrolb_tests::wait;

use crate::addresses::announcing;
use crate::tenant::longest_silence;

const WHILE: Duration = Duration::from_secs(30);
const PACE: Duration = Duration::from_millis(5);
/// How long nobody may answer during a planned move. It takes a few milliseconds, and noticing a death takes 500.
const GAP: Duration = Duration::from_millis(250);

macro_rules! needs {
    ($test:expr) => {
        need!(
            $test,
            Need::Root,
            Need::Ferrolb,
            Need::CoreDns,
            Need::Tool("nginx"),
            Need::Tool("arping")
        )
    };
}

/// Runs `ferrolb drain` or `undrain` on a node.
fn run(cluster: &Cluster, command: &str, node: &str, more: &[&str]) -> Output {
    let node = cluster.node(node);
    let socket = node.socket(&cluster.setup);
    let state = socket.with_file_name("state").display().to_string();
    let socket = socket.display().to_string();
    let mut arguments = vec![command, "--state", &state, "--socket", &socket];
    arguments.extend(more);
    let program = ferrolb().display().to_string();
    node.netns().output(&program, &arguments)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn a_drained_node_hands_its_address_over_while_it_is_answered() {
    needs!("a_drained_node_hands_its_address_over_while_it_is_answered");
    let mut cluster = announcing();
    let owner = cluster.announcer(WEB.into()).unwrap();
    // The address whose only endpoint is on node-3 can't leave it, so another node is drained.
    let owner = match owner.as_str() {
        "node-3" => {
            assert_eq!(
                run(&cluster, "drain", "node-3", &["--timeout", "1"])
                    .status
                    .code(),
                Some(1)
            );
            assert!(run(&cluster, "undrain", "node-3", &[]).status.success());
            wait::expect("the others agree", WHILE, || cluster.announcer(WEB.into()))
        }
        _ => owner,
    };
    let (questions, lateness) = (
        Questions::start(&cluster.client, WEB, PACE),
        Lateness::start(),
    );
    let drained = run(&cluster, "drain", &owner, &[]);
    assert!(drained.status.success(), "{}", text(&drained.stderr));
    assert_eq!(
        text(&drained.stdout),
        "This node announces no VIPs.\nNo connections to its former VIPs pass through the node.\n"
    );
    let heir = wait::expect("the others agree", WHILE, || cluster.announcer(WEB.into()));
    assert_ne!(heir, owner);
    let (heard, late) = (questions.finish(), lateness.so_far());
    let silence = longest_silence(&heard);
    println!("{owner} -> {heir}: {silence:?} of silence, the machine was {late:?} late");
    assert!(silence < GAP + late, "{silence:?}");
    let macs = [&owner, &heir].map(|name| mac(cluster.node(name).netns(), "eth0"));
    assert!(heard.answers.iter().all(|(_, mac)| macs.contains(mac)));

    // It stays drained when it restarts, and says so.
    let setup = cluster.setup.clone();
    let node = cluster.node_mut(&owner);
    assert!(node.agent().unwrap().stop(WHILE).success());
    node.drop_agent();
    node.start_agent(&setup);
    let (other, shown) = (cluster.node(&heir), format!("{owner}   Alive,Draining"));
    wait::expect("it is shown as drained", WHILE, || {
        let status = other.status_text(&setup)?;
        status.contains(&shown).then_some(()).ok_or(status)
    });
    assert!(run(&cluster, "undrain", &owner, &[]).status.success());
    wait::expect("it is no longer drained", WHILE, || {
        let status = other.status_text(&setup)?;
        (!status.contains("Draining")).then_some(()).ok_or(status)
    });
    cluster.settled(&[WEB]).unwrap();
    assert_eq!(cluster.announcer(WEB.into()), Ok(heir));
    one_mac(&cluster, WEB).unwrap();
}

#[test]
fn addresses_leave_a_node_whose_other_proxy_does_not_serve() {
    needs!("addresses_leave_a_node_whose_other_proxy_does_not_serve");
    let cluster = announcing();
    // The address whose only endpoint is on node-3 stays there.
    if cluster.announcer(WEB.into()).unwrap() == "node-3" {
        assert!(
            !run(&cluster, "drain", "node-3", &["--timeout", "2"])
                .status
                .success()
        );
        assert!(run(&cluster, "undrain", "node-3", &[]).status.success());
    }
    let owner = cluster.announcer(WEB.into()).unwrap();
    let folder = TempDir::new("healthz");
    let start = |kind: &str| {
        let (log, arguments) = (
            folder.path().join(kind),
            [owner.clone(), format!("{kind}:10256")],
        );
        let netns = cluster.node(&owner).netns();
        Process::start(netns, kind, &own_program("lab-http"), &arguments, &log)
    };
    let (questions, lateness) = (
        Questions::start(&cluster.client, WEB, PACE),
        Lateness::start(),
    );
    let sick = start("sick");
    let heir = wait::expect("another node announces it", WHILE, || {
        let now = cluster.announcer(WEB.into())?;
        if now == owner { Err(now) } else { Ok(now) }
    });
    let (heard, late) = (questions.finish(), lateness.so_far());
    let silence = longest_silence(&heard);
    assert!(silence < GAP + late, "{silence:?}");
    let says = |text: &str| {
        let shown = cluster.node(&owner).status_text(&cluster.setup)?;
        Ok::<_, String>((shown.contains(text), shown))
    };
    let reason = "the other service proxy on this node is unhealthy";
    wait::expect("the node says why", WHILE, || {
        says(reason).and_then(|(said, shown)| said.then_some(()).ok_or(shown))
    });
    drop(sick);
    let _well = start("http");
    wait::expect("it is over", WHILE, || {
        says(reason).and_then(|(said, shown)| (!said).then_some(()).ok_or(shown))
    });
    assert_eq!(cluster.announcer(WEB.into()).unwrap(), heir);
}

#[test]
fn an_address_that_no_other_node_can_announce_stays_on_a_drained_node() {
    needs!("an_address_that_no_other_node_can_announce_stays_on_a_drained_node");
    let cluster = announcing();
    assert_eq!(cluster.announcer(INGRESS.into()).unwrap(), "node-3");
    let drained = run(&cluster, "drain", "node-3", &["--timeout", "2"]);
    assert_eq!(drained.status.code(), Some(1));
    let said = text(&drained.stderr);
    let expected = format!("This node still announces VIPs ({INGRESS}), probably because no other");
    assert!(said.contains(&expected), "{said}");
    assert_eq!(cluster.announcer(INGRESS.into()).unwrap(), "node-3");
    one_mac(&cluster, INGRESS).unwrap();
}

#[test]
fn a_cordoned_node_and_one_that_is_not_preferred_get_no_address() {
    needs!("a_cordoned_node_and_one_that_is_not_preferred_get_no_address");
    let cluster = announcing();
    let owner = cluster.announcer(WEB.into()).unwrap();
    if owner != "node-3" {
        let file = format!("lab-{owner}.yaml");
        let node = std::fs::read_to_string(cluster.manifests.path().join(&file)).unwrap();
        assert!(node.contains("\nspec:"), "{node}");
        let cordoned = node.replace("\nspec:", "\nspec:\n  unschedulable: true");
        cluster.manifests.write(&file, &cordoned);
        wait::expect("the address moves", WHILE, || {
            match cluster.announcer(WEB.into()) {
                Ok(heir) if heir != owner => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
    cluster.manifests.migrate();
    // Two nodes are equal, so the fewest addresses would decide. The weight goes before that.
    for preferred in ["node-1", "node-3", "node-2"] {
        let (name, number) = (format!("for-{preferred}"), &preferred[5..]);
        cluster.manifests.write(
            &format!("{name}.yaml"),
            &format!(
                "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {{name: {name}, namespace: metallb-system}}\n\
                 spec: {{addresses: [172.17.254.{number}/32], autoAssign: false}}\n---\n\
                 apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\nmetadata: {{name: {name}, namespace: metallb-system}}\n\
                 spec:\n  ipAddressPools: [{name}]\n  preferredNodeSelectors:\n\
                 \x20 - {{weight: 10, preference: {{matchLabels: {{kubernetes.io/hostname: {preferred}}}}}}}\n---\n\
                 apiVersion: v1\nkind: Service\nmetadata:\n  name: {name}\n  namespace: default\n  annotations: {{metallb.io/address-pool: {name}}}\n\
                 spec: {{type: LoadBalancer, selector: {{app: web}}, ports: [{{port: 80, targetPort: 8000}}]}}\n"
            ),
        );
        let address = format!("172.17.254.{number}").parse().unwrap();
        let announcer = wait::expect("it is announced", WHILE, || cluster.announcer(address));
        let cordoned = preferred == owner && owner != "node-3";
        assert_eq!(
            announcer == preferred,
            !cordoned,
            "{announcer} for {preferred}"
        );
    }
}

#[test]
fn addresses_are_spread_evenly_when_somebody_asks_for_it() {
    needs!("addresses_are_spread_evenly_when_somebody_asks_for_it");
    let cluster = announcing();
    let empty = ["node-1", "node-2"];
    for command in ["drain", "undrain"] {
        for node in empty {
            let done = run(&cluster, command, node, &[]);
            assert!(done.status.success(), "{}", text(&done.stderr));
        }
    }
    cluster.settled(&ADDRESSES).unwrap();
    let shown = run(&cluster, "rebalance", "node-2", &[]);
    let shown = (shown.status.success(), text(&shown.stdout));
    assert!(
        shown.0 && shown.1.contains("Up to 2 would move"),
        "{shown:?}"
    );
    assert_eq!(cluster.announcer(WEB.into()).unwrap(), "node-3");
    let (questions, lateness) = (
        Questions::start(&cluster.client, WEB, PACE),
        Lateness::start(),
    );
    let done = run(&cluster, "rebalance", "node-2", &["--yes"]);
    assert!(done.status.success(), "{}", text(&done.stderr));
    assert!(text(&done.stdout).ends_with("The VIPs are spread evenly now.\n"));
    let (heard, late) = (questions.finish(), lateness.so_far());
    let silence = longest_silence(&heard);
    assert!(silence < GAP + late, "{silence:?}");
    cluster.settled(&ADDRESSES).unwrap();
    let mut owners = ADDRESSES.map(|address| cluster.announcer(address.into()).unwrap());
    owners.sort();
    assert_eq!(owners, ["node-1", "node-2", "node-3"]);
}
