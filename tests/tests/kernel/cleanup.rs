//! `ferrolb cleanup`: afterwards the namespace is as it was before the node ran, and what others created is untouched.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::solo::{Solo, changed};
use ferrolb_tests::wait;
use nix::sys::signal::Signal;

use crate::foreign::make_foreign_things;

/// The whole state of a node's namespace.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct KernelState {
    texts: [String; 5],
    sysctls: BTreeMap<String, String>,
}

impl KernelState {
    pub(crate) fn of(netns: &Netns) -> Self {
        let texts = [
            netns.sh("ip", &["-o", "addr"]),
            netns.sh("ip", &["-N", "route", "show", "table", "all"]),
            netns.sh("ip", &["-6", "-N", "route", "show", "table", "all"]),
            netns.sh("nft", &["-s", "-a", "list", "ruleset"]),
            Datapath::current().servers(netns),
        ];
        let sysctls = netns.run(|| {
            let mut found = BTreeMap::new();
            // These values are counters or random.
            let volatile = [
                "nf_conntrack_count",
                "tcp_fastopen_key",
                "neigh",
                "stable_secret",
            ];
            read_tree(Path::new("/proc/sys/net"), &volatile, &mut found);
            found
        });
        Self { texts, sysctls }
    }

    #[track_caller]
    pub(crate) fn same(&self, now: &Self, when: &str) {
        for (old, new) in self.texts.iter().zip(&now.texts) {
            assert!(old == new, "{when}:\n{}", changed(old, new));
        }
        let lines = |state: &Self| -> String {
            let all = state.sysctls.iter();
            all.map(|(path, value)| format!("{path} = {value}\n"))
                .collect()
        };
        let (old, new) = (lines(self), lines(now));
        assert!(old == new, "sysctls {when}:\n{}", changed(&old, &new));
    }
}

fn read_tree(folder: &Path, but: &[&str], found: &mut BTreeMap<String, String>) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        if but.iter().any(|text| name == *text) {
            continue;
        }
        if path.is_dir() {
            read_tree(&path, but, found);
        } else if let Ok(text) = std::fs::read_to_string(&path) {
            found.insert(path.display().to_string(), text.trim().to_owned());
        }
    }
}

#[test]
fn cleanup_leaves_the_namespace_as_it_was() {
    need!(
        "cleanup_leaves_the_namespace_as_it_was",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("ipvsadm")
    );
    let mut solo = Solo::new("cleanup");
    make_foreign_things(solo.node.netns());
    let before = KernelState::of(solo.node.netns());
    assert!(before.sysctls.len() > 200, "{:?}", before.sysctls);
    solo.start();
    let running = KernelState::of(solo.node.netns());
    let arp = "/proc/sys/net/ipv4/conf/all/arp_ignore";
    assert_eq!(before.sysctls.get(arp).map(String::as_str), Some("0"));
    assert_eq!(running.sysctls.get(arp).map(String::as_str), Some("1"));
    assert!(running.texts != before.texts);

    let refused = solo.cleanup();
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success() && said.lines().count() == 1,
        "{said}"
    );
    assert!(
        said.contains("node-1/state") && said.contains("stop"),
        "{said}"
    );
    running.same(
        &KernelState::of(solo.node.netns()),
        "after a cleanup that was refused",
    );

    solo.end(Signal::SIGTERM);
    for when in ["after the cleanup", "after a second cleanup"] {
        let done = solo.cleanup();
        assert!(
            done.status.success(),
            "{when}: {}",
            String::from_utf8_lossy(&done.stderr)
        );
        before.same(&KernelState::of(solo.node.netns()), when);
    }
    // The assignments are kept: the next node serves the same addresses.
    solo.start();
    let again = KernelState::of(solo.node.netns());
    assert_eq!(again.texts[4], running.texts[4]);
    // This time, the node has no chance to say goodbye.
    solo.end(Signal::SIGKILL);
    assert!(solo.cleanup().status.success());
    before.same(
        &KernelState::of(solo.node.netns()),
        "after a node that was killed",
    );
}

#[test]
fn ipvs_only_cleanup_removes_the_addresses_of_services_from_an_excluded_range_and_keeps_the_others()
{
    need!(
        "ipvs_only_cleanup_removes_the_addresses_of_services_from_an_excluded_range_and_keeps_the_others",
        Need::Root,
        Need::Only(Datapath::Ipvs),
        Need::Ferrolb
    );
    let mut solo = Solo::new("excluded");
    let excluded = ["--ipvs-exclude-cidrs", "0.0.0.0/0"];
    solo.setup.extra.extend(excluded.map(str::to_owned));
    solo.start();
    let node = solo.node.netns().clone();
    node.ip("addr add 203.0.113.7/32 dev kube-ipvs0");
    let listed = || node.sh("ip", &["-4", "-o", "addr", "show", "kube-ipvs0"]);
    wait::expect("Services have addresses", Duration::from_secs(10), || {
        Some(())
            .filter(|()| listed().lines().count() > 2)
            .ok_or(listed())
    });
    solo.end(Signal::SIGTERM);
    assert!(solo.cleanup().status.success());
    let left = listed();
    assert!(
        left.lines().count() == 1 && left.contains("203.0.113.7"),
        "{left}"
    );
}

#[test]
fn a_second_agent_and_a_cleanup_with_another_state_folder_leave_the_datapath_alone() {
    need!(
        "a_second_agent_and_a_cleanup_with_another_state_folder_leave_the_datapath_alone",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("second");
    solo.start();
    let before = solo.kernel();
    let other = solo.folder().join("other");
    std::fs::create_dir_all(other.join("manifests")).unwrap();
    let (other, proxy) = (other.display(), &solo.setup.proxy);
    let node = format!(
        "node --manifests {other}/manifests --state {other} --socket {other}/socket --port 7957 --proxy {proxy}"
    );
    for command in [node, format!("cleanup --state {other}")] {
        let program = ferrolb_tests::paths::ferrolb().display().to_string();
        let arguments = Vec::from_iter(["30", &program].into_iter().chain(command.split(' ')));
        let output = solo.node.netns().output("timeout", &arguments);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            said.contains("manages the datapath of this machine"),
            "{command}: {said}"
        );
        assert_eq!(output.status.code(), Some(1));
    }
    before.same(&solo.kernel(), "after both");
}
