//! A node on a kernel that has just booted and has loaded none of its modules. Run it with `make oldest-kernel`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use ferrolb_tests::client::{self, Ask};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need::Need;
use ferrolb_tests::paths::workspace;
use ferrolb_tests::solo::{Solo, WEB};
use ferrolb_tests::{need, wait};

/// The program that the kernel runs to load a module.
const MODPROBE: &str = "/proc/sys/kernel/modprobe";
/// Leaves a node the capabilities that its pod and its unit have. CAP_SYS_MODULE is not among them.
const CONFINED: [&str; 2] = ["setpriv", "--bounding-set=-all,+net_admin,+net_raw"];

/// While it exists, the kernel does not find some modules.
struct Absent {
    modprobe: String,
}

impl Absent {
    /// `aliases` is a pattern of the shell for the names by which the kernel asks for them.
    fn new(folder: &Path, aliases: &str) -> Self {
        let modprobe = fs::read_to_string(MODPROBE).unwrap().trim().to_owned();
        let script = folder.join("modprobe");
        let text =
            format!("#!/bin/sh\ncase $3 in {aliases}) exit 1 ;; esac\nexec {modprobe} \"$@\"\n");
        fs::write(&script, text).unwrap();
        fs::set_permissions(&script, PermissionsExt::from_mode(0o755)).unwrap();
        fs::write(MODPROBE, script.to_str().unwrap()).unwrap();
        Self { modprobe }
    }
}

impl Drop for Absent {
    fn drop(&mut self) {
        let _ = fs::write(MODPROBE, &self.modprobe);
    }
}

/// The loaded modules on which no other one depends. The kernel's crypto API loads those for CRC32C, and does not list them as dependencies.
fn modules() -> BTreeSet<String> {
    let text = fs::read_to_string("/proc/modules").unwrap();
    let lines = text.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    let leaves = lines.filter(|fields| fields[3] == "-" && !fields[0].starts_with("crc32c"));
    leaves.map(|fields| fields[0].to_owned()).collect()
}

#[test]
fn a_node_loads_its_modules_or_names_the_one_that_is_missing() {
    need!(
        "a_node_loads_its_modules_or_names_the_one_that_is_missing",
        Need::Root,
        Need::ColdKernel,
        Need::Ferrolb,
        Need::Tool("setpriv")
    );
    let mut solo = Solo::new("cold");
    solo.setup.confined = CONFINED.map(str::to_owned).into();
    let before = modules();
    // In the order in which a node needs them, because what was loaded stays.

    let missing = match Datapath::current() {
        Datapath::Ipvs => vec![
            ("*-family-IPVS | ipt_ipvs", "run `modprobe ip_vs`"),
            ("nft-chain-*", "nft_chain_nat"),
            ("rtnl-link-dummy", "run `modprobe dummy`"),
        ],
        Datapath::Nftables => vec![("nft-expr-*numgen", "nft_numgen")],
    };
    for (aliases, advice) in missing {
        let _absent = Absent::new(solo.folder(), aliases);
        solo.node.start_agent(&solo.setup);
        wait::expect(advice, Duration::from_secs(20), || {
            let log = solo.node.agent_log();
            log.contains(advice).then_some(()).ok_or(log)
        });
        solo.node.drop_agent();
    }

    solo.start();
    let to = SocketAddr::from((WEB, 80));
    let answer = solo
        .client
        .netns
        .run(move || client::http(to, Ask::default()));
    assert!(answer.unwrap().pod.starts_with("web-"));

    let loaded = &modules() - &before;
    let is_ipvs = Datapath::current() == Datapath::Ipvs;
    for (module, is_needed) in [
        ("ip_vs_rr", is_ipvs),
        ("dummy", is_ipvs),
        ("nf_conntrack_netlink", true),
    ] {
        assert_eq!(loaded.contains(module), is_needed, "{module}: {loaded:?}");
    }
    assert_eq!(Path::new("/proc/net/ip_vs").exists(), is_ipvs);
    let manual = fs::read_to_string(workspace().join("docs/host.md")).unwrap();
    let unnamed = loaded
        .iter()
        .filter(|m| !manual.contains(&format!("`{m}`")));
    let unnamed: Vec<&String> = unnamed.collect();
    assert!(unnamed.is_empty(), "docs/host.md lacks {unnamed:?}");
}
