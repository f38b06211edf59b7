//! Nodes whose log nothing reads: a stopped log collector must cost no address its announcer.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::node::PodLinks;
use ferrolb_tests::rows::{ADDRESSES, WEB, one_mac};
use ferrolb_tests::wait;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;

const WHILE: Duration = Duration::from_secs(20);

/// A pipe that is full, at the place of the node's log.
fn full_pipe(cluster: &Cluster, node: &str) -> File {
    let path = cluster.setup.folder.join(format!("{node}.log"));
    nix::unistd::mkfifo(&path, Mode::S_IRWXU).unwrap();
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    let mut pipe = options
        .custom_flags(OFlag::O_NONBLOCK.bits())
        .open(&path)
        .unwrap();
    while pipe.write(&[b'\n'; 4096]).is_ok() {}
    while pipe.write(b"\n").is_ok() {}
    pipe
}

#[test]
fn nodes_whose_logs_nothing_reads_announce_take_over_and_stop() {
    need!(
        "nodes_whose_logs_nothing_reads_announce_take_over_and_stop",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping")
    );
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    cluster.setup.use_default_timers();
    let names: Vec<String> = cluster.nodes.iter().map(|n| n.name.clone()).collect();
    let _pipes: Vec<File> = names.iter().map(|n| full_pipe(&cluster, n)).collect();
    cluster.start();
    cluster.settled(&ADDRESSES).unwrap();
    let owner = cluster.announcer(WEB.into()).unwrap();
    let ended = cluster.node_mut(&owner).agent().unwrap().stop(WHILE);
    assert!(ended.success(), "{ended}");
    cluster.node_mut(&owner).drop_agent();
    wait::expect("another node has taken over", WHILE, || {
        match cluster.announcer(WEB.into())? {
            other if other != owner => one_mac(&cluster, WEB).map(drop),
            other => Err(other),
        }
    });
    for node in &mut cluster.nodes {
        if let Some(agent) = node.agent() {
            let ended = agent.stop(WHILE);
            assert!(ended.success(), "{ended}");
        }
    }
}
