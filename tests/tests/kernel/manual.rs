//! The commands of docs/quick-start.md and docs/standalone.md, typed into a shell on machines where nothing was prepared.

use std::collections::BTreeSet;
use std::time::Duration;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::lan::{Host, Lan};
use ferrolb_tests::manual::{Manual, commands};
use ferrolb_tests::need::{Need, find_tool};
use ferrolb_tests::paths::{TempDir, ferrolb};
use ferrolb_tests::process::Process;
use ferrolb_tests::{need, wait};

const FILE: &str = "docs/standalone.md";
const QUICK_START: &str = "docs/quick-start.md";
const SOON: Duration = Duration::from_secs(20);

/// Gives a shell folders of its own. `$1` becomes `/etc`, and `$2` has the program.
const MACHINE: &str = "set -eu
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/lib
mount --bind \"$1\" /etc
PATH=$2:$PATH
";

/// Starts an agent on a machine, as its only process.
fn start(host: &Host, folder: &TempDir, script: &str) -> Process {
    let script = script.replace("ferrolb node", "exec ferrolb node");
    shell(host, folder, &script)
}

/// Runs commands on a machine. All machines have the same `/etc`, as if the reader had copied the key and the manifests.
fn shell(host: &Host, folder: &TempDir, script: &str) -> Process {
    let etc = folder.path().join("etc");
    std::fs::create_dir_all(etc.join("ferrolb")).unwrap();
    let mut script = MACHINE.to_owned() + &script.replace("192.0.2.", "172.17.0.1");
    // On a kernel with IPVS, `auto` would never try nftables.
    if Datapath::current() == Datapath::Nftables {
        script = script.replace("--proxy auto", "--proxy nftables");
    }
    let (etc, program) = (etc.display().to_string(), ferrolb());
    let bin = program.parent().unwrap().display().to_string();
    let words = ["--mount", "bash", "-c", &script, "bash", &etc, &bin].map(str::to_owned);
    let log = folder.path().join(format!("{}.log", host.v4));
    Process::start(
        &host.netns,
        "node",
        &find_tool("unshare").unwrap(),
        &words,
        &log,
    )
}

/// Waits until a node has settled with so many members that are alive.
fn has_members(node: &Process, count: usize) {
    let socket = format!("--socket=/proc/{}/root/run/ferrolb/node.sock", node.pid());
    wait::expect("it has settled", SOON, || {
        let output = node.netns().output(
            &ferrolb().display().to_string(),
            &["status", "--exit-code", "-o", "json", &socket],
        );
        let text = String::from_utf8_lossy(&output.stdout);
        let is_well =
            text.matches("\"Alive\"").count() == count && text.contains("\"settled\": true");
        is_well.then_some(()).ok_or(format!("{output:?}"))
    });
}

#[test]
fn the_commands_for_machines_without_an_api_server_start_one_node_and_then_three() {
    need!(
        "the_commands_for_machines_without_an_api_server_start_one_node_and_then_three",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("unshare")
    );
    let (manual, folder, mut lan) = (Manual::read(&[FILE]), TempDir::new("manual"), Lan::new());
    let hosts = [("a", 11), ("b", 12), ("c", 13)].map(|(name, n)| (name, lan.plug(name, n)));
    let (_, first) = &hosts[0];
    let alone = commands(&manual.block(FILE, "--node-ip")).pop().unwrap();
    let key = manual.block(FILE, "/dev/urandom");
    has_members(&start(first, &folder, &(key + &alone)), 1);
    let member = manual.block(FILE, "--member");
    let nodes = hosts.each_ref().map(|(name, host)| {
        start(
            host,
            &folder,
            &member.replace("--node-name a", &format!("--node-name {name}")),
        )
    });
    nodes.iter().for_each(|node| has_members(node, 3));
    // The tests of the packages and of the unit stand for these.
    assert!(
        manual
            .rest()
            .iter()
            .all(|command| command.starts_with("sudo "))
    );
}

/// Sends requests from a machine until these backends answer them, and no others.
fn answered_by(host: &Host, requests: &str, backends: &[&str]) {
    let script = format!("unset http_proxy all_proxy ALL_PROXY; ADDRESS=172.17.0.110; {requests}");
    wait::expect(&format!("{backends:?} answer"), SOON, || {
        let output = host.netns.output("bash", &["-ec", &script]);
        let text = String::from_utf8_lossy(&output.stdout);
        let found: BTreeSet<&str> = text.lines().collect();
        let is_well = output.status.success() && found.iter().eq(backends);
        is_well.then_some(()).ok_or(format!("{output:?}"))
    });
}

#[test]
fn the_quick_start_serves_two_backends_and_cleans_up() {
    need!(
        "the_quick_start_serves_two_backends_and_cleans_up",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("unshare"),
        Need::Tool("setpriv"),
        Need::Tool("busybox"),
        Need::Tool("nft"),
        Need::Tool("curl")
    );
    let manual = Manual::read(&[QUICK_START]);
    let block = |text: &str| manual.block(QUICK_START, text);
    let (folder, mut lan) = (TempDir::new("quick-start"), Lan::new());
    let (machine, client) = (lan.plug("machine", 11), lan.plug("client", 100));
    // The page is typed into one shell, because its variables and jobs last. That shell waits while the test sends requests.
    let signal = |name: &str| folder.path().join(name);
    let pause = |name: &str| {
        let file = signal(name).display().to_string();
        format!("until [ -e '{file}' ]; do sleep 0.1; done\n")
    };
    let script = [
        "export TMPDIR=/run PATH=$PATH:/usr/sbin:/sbin\n".to_owned(),
        block("ADDRESS="),
        block("busybox httpd"),
        block("kind: IPAddressPool"),
        block("kind: Service"),
        block("kind: EndpointSlice"),
        block("ferrolb node"),
        "tail -F --pid=$! agent.log &\n".to_owned(),
        "until [[ $(ferrolb status 2>&1) == *2/2*Serving* ]]; do sleep 0.1; done\n".to_owned(),
        block("ferrolb status"),
        "echo 'it serves'\n".to_owned(),
        pause("remove"),
        block("sed -i"),
        pause("leave"),
        block("ferrolb cleanup"),
    ];
    // Jobs must end with their shell, also if the test fails.
    let script = ["busybox httpd", "ferrolb node"]
        .iter()
        .fold(script.concat(), |script, job| {
            script.replace(job, &format!("setpriv --pdeathsig KILL {job}"))
        });
    let mut reader = shell(&machine, &folder, &script);
    wait::until("it serves", SOON, || reader.log().contains("it serves\n"));
    let requests = block("curl");
    for host in [&machine, &client] {
        answered_by(host, &requests, &["backend one", "backend two"]);
    }
    std::fs::write(signal("remove"), "").unwrap();
    answered_by(&client, &requests, &["backend one"]);
    std::fs::write(signal("leave"), "").unwrap();
    let ended = reader.wait(SOON);
    assert!(ended.is_some_and(|status| status.success()), "{ended:?}");
    let routes = machine.netns.sh("ip", &["route", "show", "table", "all"]);
    assert!(!routes.contains("172.17.0.110"), "{routes}");
    assert_eq!(machine.netns.sh("nft", &["list", "tables"]), "");
    let mut rest = manual.rest();
    rest.retain(|command| !command.starts_with("make "));
    assert_eq!(rest, [""; 0], "no test runs these");
}
