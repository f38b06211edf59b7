//! Debian's BIRD or FRR as the LAN's router, configured as docs/bgp.md says, and a client behind it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use crate::lan::{Lan, ROUTER4};
use crate::manual::Manual;
use crate::need::find_tool;
use crate::netns::Netns;
use crate::paths::TempDir;
use crate::process::Process;
use crate::wait;

/// The page with the configurations.
pub const PAGE: &str = "docs/bgp.md";
/// The address of the client.
pub const CLIENT: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 100);
/// What lets BIRD take routes of both families over one session.
pub const DUAL_STACK: [(&str, &str); 2] = [
    (
        "passive on;",
        "passive on; ipv6 { import all; export none; };",
    ),
    (
        "protocol device {}",
        "protocol device {} protocol kernel { merge paths on; ipv6 { export all; }; }",
    ),
];
const SOON: Duration = Duration::from_secs(30);

/// The block of the page that has this text, with the addresses of the lab.
pub fn documented(text: &str) -> String {
    Manual::read(&[PAGE])
        .block(PAGE, text)
        .replace("192.0.2.", "172.17.0.")
}

/// An object of MetalLB's.
pub fn object(kind: &str, name: &str, spec: Value) -> Value {
    let version = if kind == "BGPPeer" { 2 } else { 1 };
    json!({"apiVersion": format!("metallb.io/v1beta{version}"), "kind": kind, "metadata": {"name": name, "namespace": "metallb-system"}, "spec": spec})
}

/// The BGPPeer `router`, with more or other fields.
pub fn peer(more: Value) -> Value {
    let mut spec = json!({"myASN": 64501, "peerASN": 64500, "peerAddress": ROUTER4});
    spec.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    object("BGPPeer", "router", spec)
}

/// Connects a client to the router.
pub fn client(lan: &Lan) -> Netns {
    let (router, client) = (lan.netns(), Netns::new("outside"));
    for (path, value) in [
        ("ipv4/ip_forward", "1"),
        ("ipv6/conf/all/forwarding", "1"),
        ("ipv6/conf/default/accept_dad", "0"),
    ] {
        router.sysctl(&format!("net/{path}"), value).unwrap();
    }
    client
        .sysctl("net/ipv6/conf/default/accept_dad", "0")
        .unwrap();
    // Without the blackhole, the router's errors would pass for a node's refusal.
    router.ip(&format!(
        "link add outside type veth peer name eth0 netns {}\n\
         addr add 203.0.113.1/24 dev outside\n\
         addr add 2001:db8:113::1/64 dev outside\n\
         link set outside up\n\
         route add blackhole default\n",
        client.tid()
    ));
    client.ip(&format!(
        "link set eth0 up\n\
         addr add {CLIENT}/24 dev eth0\n\
         addr add 2001:db8:113::100/64 dev eth0\n\
         route add default via 203.0.113.1\n\
         route add default via 2001:db8:113::1\n"
    ));
    client
}

/// A routing daemon. Fields are dropped in order.
#[derive(Debug)]
pub struct Router {
    daemons: Vec<Process>,
    netns: Netns,
    /// The program that asks it, with its arguments.
    control: Vec<String>,
    folder: TempDir,
}

impl Router {
    fn new(lan: &Lan) -> Self {
        let netns = lan.netns().clone();
        // Addresses and ports. Policy 1 would take the hash of the client's socket across the veth, which a retransmission changes.
        for family in ["ipv4", "ipv6"] {
            let set = |name, value| {
                netns.sysctl(&format!("net/{family}/fib_multipath_hash_{name}"), value)
            };
            set("fields", "0x37")
                .and_then(|()| set("policy", "3"))
                .or_else(|_| set("policy", "1"))
                .unwrap();
        }
        Self {
            daemons: Vec::new(),
            netns,
            control: Vec::new(),
            folder: TempDir::new("router"),
        }
    }

    fn file(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn start(&mut self, program: &Path, arguments: &str, socket: &str) {
        let arguments = Vec::from_iter(arguments.split(' ').map(str::to_owned));
        let daemon = Process::start(
            &self.netns,
            "router",
            program,
            &arguments,
            self.file("log").as_ref(),
        );
        wait::expect("the router runs", SOON, || {
            Path::new(socket)
                .exists()
                .then_some(())
                .ok_or_else(|| daemon.log())
        });
        self.daemons.push(daemon);
    }

    /// Starts BIRD, with these texts of the page's configuration replaced.
    pub fn bird(lan: &Lan, changes: &[(&str, &str)]) -> Self {
        let mut router = Self::new(lan);
        let [config, socket] = ["bird.conf", "bird.ctl"].map(|name| router.file(name));
        std::fs::write(
            &config,
            format!(
                "log stderr all; debug protocols {{ states }};\n{}",
                changed("template bgp", changes)
            ),
        )
        .unwrap();
        router.start(
            &find_tool("bird").unwrap(),
            &format!("-f -c {config} -s {socket}"),
            &socket,
        );
        router.control = vec!["birdc".to_owned(), "-s".to_owned(), socket];
        router
    }

    /// The same for FRR. Its daemons stay root, since a change of user would let them outlive a test that is killed.
    pub fn frr(lan: &Lan, changes: &[(&str, &str)]) -> Self {
        let mut router = Self::new(lan);
        let folder = router.file("");
        std::fs::set_permissions(&folder, PermissionsExt::from_mode(0o777)).unwrap();
        for (daemon, config) in [
            ("zebra", String::new()),
            ("bfdd", String::new()),
            ("bgpd", changed("router bgp", changes)),
        ] {
            let own = router.file(daemon);
            std::fs::write(format!("{own}.conf"), config).unwrap();
            let control = if daemon == "bfdd" {
                format!(" --bfdctl {own}.ctl")
            } else {
                String::new()
            };
            let arguments = format!(
                "-f {own}.conf -i {own}.pid -z {folder}zserv --vty_socket {folder} -P 0 --log stdout -u root -g frrvty{control}"
            );
            router.start(
                &Path::new("/usr/lib/frr").join(daemon),
                &arguments,
                &format!("{own}.vty"),
            );
        }
        router.control = ["vtysh", "--vty_socket", &folder, "-c"]
            .map(str::to_owned)
            .into();
        router
    }

    /// The answer to a command of `birdc` or `vtysh`.
    pub fn ask(&self, command: &str) -> String {
        let arguments = Vec::from_iter(
            self.control[1..]
                .iter()
                .map(String::as_str)
                .chain([command]),
        );
        self.netns.sh(&self.control[0], &arguments)
    }

    /// Waits until an answer has a text so often.
    #[track_caller]
    pub fn expect_text(&self, command: &str, text: &str, times: usize) {
        wait::expect(
            &format!("{command} has {text:?} {times} times"),
            SOON,
            || {
                let answer = self.ask(command);
                (answer.matches(text).count() == times)
                    .then_some(())
                    .ok_or(answer)
            },
        );
    }

    /// What the daemons have printed.
    pub fn log(&self) -> String {
        self.daemons[0].log()
    }

    /// The kernel's next hops for exactly this prefix: the numbers of their nodes, with their weights.
    pub fn next_hops(&self, prefix: &str) -> BTreeMap<u8, u64> {
        let family = if prefix.contains(':') { "-6" } else { "-4" };
        let routes: Vec<Value> = serde_json::from_str(
            &self
                .netns
                .sh("ip", &["-j", family, "route", "show", prefix]),
        )
        .unwrap();
        let hops = routes.iter().flat_map(|route| {
            route["nexthops"]
                .as_array()
                .map_or(std::slice::from_ref(route), Vec::as_slice)
        });
        let node = |hop: &Value| {
            let host = match hop["gateway"].as_str()?.parse().ok()? {
                IpAddr::V4(address) => address.octets()[3],
                IpAddr::V6(address) => address.octets()[15],
            };
            Some((host - 10, hop["weight"].as_u64().unwrap_or(1)))
        };
        hops.filter_map(node).collect()
    }

    /// Waits until the nodes with these numbers are the next hops.
    pub fn routed(&self, prefix: impl ToString, nodes: &[u8]) -> Result<(), String> {
        let prefix = prefix.to_string();
        wait::value(
            &format!("{prefix} is routed to the nodes {nodes:?}"),
            SOON,
            || {
                let seen = Vec::from_iter(self.next_hops(&prefix).into_keys());
                (seen == nodes).then_some(()).ok_or(seen)
            },
        )
        .map_err(|error| format!("{error}\n{}", self.log()))
    }
}

fn changed(block: &str, changes: &[(&str, &str)]) -> String {
    changes
        .iter()
        .fold(documented(block) + "\n", |text, (old, new)| {
            assert!(text.contains(old), "{PAGE} lacks {old:?}");
            text.replace(old, new)
        })
}
