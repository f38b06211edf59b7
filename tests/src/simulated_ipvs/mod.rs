//! A stand-in for IPVS on a kernel that lacks it, so that benchmarks can time the unchanged program without a VM.
//!
//! It stores what the proxy writes, and answers what it reads. It forwards no packet, and so proves nothing about traffic. Routes,
//! addresses and nftables are the real kernel's. The time that the stand-in takes replaces that of IPVS in a start. It does not count
//! as the node's processor time, but the switches to it and back do.

mod intercept;
mod table;

use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::netns::Netns;
use crate::node::AgentSetup;
use table::Table;

/// The settings of IPVS that a node needs, below `/proc/sys/net/ipv4/vs`.
const OF_IPVS: [&str; 4] = [
    "conntrack",
    "conn_reuse_mode",
    "expire_nodest_conn",
    "expire_quiescent_template",
];

/// The IPVS of one namespace.
#[derive(Debug)]
pub struct SimulatedIpvs {
    netns: Netns,
    table: Arc<Mutex<Table>>,
}

impl SimulatedIpvs {
    /// From now on answers the programs that start in this namespace, one at a time. `setup` gets what a node needs for that.
    pub fn start(netns: &Netns, setup: &mut AgentSetup) -> Self {
        let table = Arc::new(Mutex::new(Table::default()));
        let shared = Arc::clone(&table);
        intercept::generic_netlink(netns, move |sent| shared.lock().unwrap().answer(sent));
        let sysctls = setup.folder.join("sysctls");
        imitate(&sysctls);
        let option = ["--net-sysctls".to_owned(), sysctls.display().to_string()];
        setup.extra.extend(option);
        let netns = netns.clone();
        // A kernel without modules has no dummy interfaces either.
        netns.ip("link add name kube-ipvs0 up type bridge\n");
        Self { netns, table }
    }

    /// Removes everything that a node has programmed.
    pub fn clear(&self) {
        *self.table.lock().unwrap() = Table::default();
        self.netns
            .ip("link del kube-ipvs0\nlink add name kube-ipvs0 up type bridge\n");
        let flushed = self.netns.output("nft", &["flush", "ruleset"]);
        assert!(flushed.status.success(), "{flushed:?}");
    }

    /// How many virtual servers and real servers there are.
    pub fn servers(&self) -> (usize, usize) {
        self.table.lock().unwrap().servers()
    }

    /// How many requests have changed something.
    pub fn writes(&self) -> usize {
        self.table.lock().unwrap().writes
    }
}

/// Makes a folder like `/proc/sys/net`, with the real settings and files for those of IPVS.
fn imitate(folder: &Path) {
    std::fs::create_dir_all(folder.join("ipv4/vs")).unwrap();
    for name in OF_IPVS {
        std::fs::write(folder.join("ipv4/vs").join(name), "0\n").unwrap();
    }
    for name in ["ipv4/conf", "ipv4/ip_forward", "ipv6", "netfilter"] {
        let real = Path::new("/proc/sys/net").join(name);
        std::os::unix::fs::symlink(real, folder.join(name)).unwrap();
    }
}
