//! `ferrolb explain` names the faults of a node's kernel, without waiting for an audit. The lab tier has the others.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use ferrolb_api::scheduler::NAMES;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::{Solo, WEB};
use ferrolb_tests::{need, wait};

/// How long a fault may last before it is named.
const SOON: Duration = Duration::from_secs(5);

/// A firewall in the hook that requests pass.
fn firewall() -> String {
    let hook = match Datapath::current() {
        Datapath::Ipvs => "input",
        Datapath::Nftables => "forward",
    };
    format!(
        "table inet host {{ chain in {{ type filter hook {hook} priority 0; policy drop; }}; }}"
    )
}

/// The exit code of `ferrolb explain web`, and what it prints.
fn explain(solo: &Solo) -> (Option<i32>, String) {
    let socket = format!("--socket={}", solo.node.socket(&solo.setup).display());
    let output = solo.ferrolb(&["explain", "web", &socket]);
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

/// A client tries to connect, and does not wait long.
fn attempt(solo: &Solo) {
    let connect =
        || TcpStream::connect_timeout(&SocketAddr::from((WEB, 80)), Duration::from_millis(10));
    let _ = solo.client.netns.run(connect);
}

/// Causes a fault that was not named before, and waits until it is. A client tries to connect meanwhile.
fn names(solo: &Solo, code: i32, says: &str, cause: impl FnOnce()) {
    wait::expect(&format!("before {says:?}"), SOON, || match explain(solo) {
        (Some(0), text) if !text.contains(says) => Ok(()),
        other => {
            // Only a success ends the report of connections that the previous fault has cost.
            attempt(solo);
            Err(other)
        }
    });
    cause();
    wait::timed(says, SOON, || {
        attempt(solo);
        match explain(solo) {
            (Some(found), text) if found == code && text.contains(says) => Ok(()),
            other => Err(other),
        }
    });
}

/// The same for a change of a manifest, which is then taken back.
fn in_manifest(solo: &Solo, file: &str, (good, bad): (&str, &str), code: i32, says: &str) {
    let text = std::fs::read_to_string(solo.manifests.path().join(file)).unwrap();
    assert!(text.contains(good), "{text}");
    names(solo, code, says, || {
        solo.manifests.write(file, &text.replacen(good, bad, 1))
    });
    solo.manifests.write(file, &text);
}

/// A scheduler that the datapath lacks. Where it has them all, only a wrong name can be tried.
fn lacking(solo: &Solo) -> (&'static str, &'static str) {
    if Datapath::current() == Datapath::Nftables {
        return ("lc", "rr is used");
    }
    let netns = solo.asker.netns.clone();
    let is_refused = |(port, name): &(usize, &str)| {
        let server = format!("192.0.2.1:{}", port + 1);
        !netns
            .output("ipvsadm", &["-A", "-t", &server, "-s", name])
            .status
            .success()
    };
    match NAMES.into_iter().enumerate().find(is_refused) {
        Some((_, name)) => (name, "load it with `modprobe ip_vs_"),
        None => {
            // Written past the capture of the harness, which hides the output of a test that passes.
            let said = b"SKIPPED a scheduler that is missing: this kernel has them all\n";
            std::io::stderr().write_all(said).unwrap();
            ("fastest", "there is no scheduler")
        }
    }
}

#[test]
fn explain_names_each_fault_of_the_kernel_in_time() {
    need!(
        "explain_names_each_fault_of_the_kernel_in_time",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("ipvsadm")
    );
    let mut solo = Solo::new("faults");
    solo.setup.extra.push("--audit=3600".to_owned());
    solo.start();
    let node = solo.node.netns();
    let (code, well) = explain(&solo);
    assert_eq!(code, Some(0), "{well}");
    assert!(
        well.lines().skip(2).all(|line| line.starts_with("ok ")),
        "{well}"
    );

    let (scheduler, says) = lacking(&solo);
    let annotated = format!("metadata: {{annotations: {{ferrolb.io/scheduler: {scheduler}}}, ");
    in_manifest(&solo, "web.yaml", ("metadata: {", &annotated), 3, says);
    let external = ("spec:\n", "spec:\n  externalIPs: [10.244.1.77]\n");
    in_manifest(&solo, "web.yaml", external, 3, "spec.externalIPs");
    let (range, says) = (
        ("10.244.0.0/16", "10.99.0.0/16"),
        "contains none of the pods",
    );
    in_manifest(&solo, "kube-proxy-config.yaml", range, 0, says);

    names(&solo, 0, "kube-proxy has written", || {
        node.nft("table ip kube-proxy { chain services { }; }")
    });
    node.nft("delete table ip kube-proxy");
    node.nft(&firewall());
    wait::timed(
        "a firewall that no client has tried",
        SOON,
        || match explain(&solo) {
            (Some(0), text) if text.contains("Chain in of table inet host drops") => Ok(()),
            other => Err(other),
        },
    );
    // The verdict takes ten attempts. One for each look would measure how fast this test looks.
    names(&solo, 3, "this node drops every attempt", || {
        (0..10).for_each(|_| attempt(&solo))
    });
    node.nft("delete table inet host");
    wait::expect("a client gets through", SOON, || {
        let connect = || TcpStream::connect_timeout(&SocketAddr::from((WEB, 80)), SOON);
        solo.client.netns.run(connect)
    });
    let sysctl = match Datapath::current() {
        Datapath::Ipvs => "net/ipv4/vs/conntrack",
        Datapath::Nftables => "net/ipv4/conf/all/arp_ignore",
    };
    names(&solo, 0, sysctl, || node.sysctl(sysctl, "0").unwrap());
    if Datapath::current() == Datapath::Ipvs {
        names(&solo, 0, "removed or replaced IPVS virtual servers", || {
            drop(node.sh("ipvsadm", &["-C"]))
        });
    }
    names(
        &solo,
        0,
        "removed or replaced ferrolb's nftables table",
        || node.nft("flush ruleset"),
    );
}
