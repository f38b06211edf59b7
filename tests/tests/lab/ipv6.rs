//! IPv6 addresses, announced by neighbour discovery and seen by the kernels of other hosts.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use ferrolb_tests::client::mac;
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::lan::PREFIX4;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{Node, PodLinks};
use ferrolb_tests::settle::settled;
use ferrolb_tests::wait;

const WHILE: Duration = Duration::from_secs(15);
/// The first address of the pool, which a host has already, and the second one.
const TAKEN: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x17, 0, 0, 0, 0, 0, 0xff01);
const VIP: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x17, 0, 0, 0, 0, 0, 0xff02);

const OBJECTS: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: six, namespace: metallb-system}
spec: {addresses: ['fd00:17::ff01-fd00:17::ff0f']}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: six, namespace: metallb-system}
spec: {ipAddressPools: [six]}
---
apiVersion: v1
kind: Service
metadata: {name: six, namespace: default, annotations: {metallb.io/address-pool: six}}
spec: {type: LoadBalancer, ipFamilies: [IPv6], selector: {app: web}, ports: [{port: 80, targetPort: 8000}]}
";

/// The Ethernet address that a host's kernel has for an address, after it had reason to ask.
fn neighbour(host: &Netns, address: Ipv6Addr) -> Result<String, String> {
    let address = address.to_string();
    host.output("ping", &["-6", "-c1", "-W1", &address]);
    known(host, &address)
}

/// The same, without asking.
fn known(host: &Netns, address: &str) -> Result<String, String> {
    let shown = host.sh("ip", &["-6", "-o", "neigh", "show", address]);
    let mut words = shown.split(' ').skip_while(|word| *word != "lladdr");
    words.nth(1).map(str::to_owned).ok_or(shown.clone())
}

/// Waits until a host's kernel finds the announcer's interface behind the address.
fn found(cluster: &Cluster, announcer: &str) {
    let wanted = mac(cluster.node(announcer).netns(), "eth0");
    wait::expect("the client finds the announcer", WHILE, || {
        let seen = neighbour(&cluster.client.netns, VIP)?;
        if seen == wanted { Ok(()) } else { Err(seen) }
    });
}

#[test]
fn an_ipv6_address_is_found_defended_and_taken_over_by_neighbour_discovery() {
    need!(
        "an_ipv6_address_is_found_defended_and_taken_over_by_neighbour_discovery",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("ping")
    );
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    cluster.manifests.migrate();
    let client = cluster.client.netns.clone();
    client.ip(&format!("addr add {TAKEN}/128 dev eth0 nodad\n"));
    let range = ["--service-cidr", "fd00:96::/112"].map(str::to_owned);
    cluster.setup.extra.extend(range);
    cluster.manifests.write("six.yaml", OBJECTS);
    cluster.start();
    let owner = wait::expect("the free address is announced", WHILE, || {
        cluster.announcer(VIP.into())
    });
    assert!(cluster.announcer(TAKEN.into()).is_err());
    let given = cluster.external_ips(&cluster.nodes[0], "default", "six");
    assert_eq!(given, Ok(vec![IpAddr::V6(VIP)]));
    found(&cluster, &owner);

    // A host that configures the address asks first whether anybody has it (RFC 4862 section 5.4).
    client
        .sysctl("net/ipv6/conf/eth0/accept_dad", "1")
        .expect("a sysctl");
    client.ip(&format!("addr add {VIP}/128 dev eth0\n"));
    wait::expect("the host is told that it is taken", WHILE, || {
        let shown = client.sh("ip", &["-6", "-o", "addr", "show", "dev", "eth0"]);
        let line = shown.lines().find(|l| l.contains(&VIP.to_string()));
        match line {
            Some(line) if line.contains("dadfailed") => Ok(()),
            _ => Err(shown),
        }
    });
    client.ip(&format!("addr del {VIP}/128 dev eth0\n"));

    // Below 1280 bytes, the kernel takes IPv6 off an interface, with all its groups.
    let host = &cluster.node(&owner).host;
    let again = format!(
        "link set eth0 mtu 1000\nlink set eth0 mtu 1500\naddr add {}/64 dev eth0 nodad\n",
        host.v6
    );
    host.netns.ip(&again);
    wait::expect("the owner is in the VIP's group again", WHILE, || {
        let groups = cluster
            .node(&owner)
            .netns()
            .sh("ip", &["-6", "maddr", "show", "dev", "eth0"]);
        groups
            .contains("ff02::1:ff00:ff02")
            .then_some(())
            .ok_or(groups)
    });

    found(&cluster, &owner);
    cluster.lan.unplug(&cluster.node(&owner).host);
    cluster.node_mut(&owner).drop_agent();
    let heir = wait::expect("another announcer", WHILE, || {
        match cluster.announcer(VIP.into()) {
            Ok(name) if name != owner => Ok(name),
            other => Err(format!("{other:?}")),
        }
    });
    let wanted = mac(cluster.node(&heir).netns(), "eth0");
    wait::expect("the client learns it without asking", WHILE, || {
        let seen = known(&client, &VIP.to_string())?;
        if seen == wanted { Ok(()) } else { Err(seen) }
    });
}

#[test]
fn nodes_without_ipv4_are_members_and_take_over_each_others_addresses() {
    need!(
        "nodes_without_ipv4_are_members_and_take_over_each_others_addresses",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    cluster.manifests.migrate();
    let six = |node: &Node| (node.name.clone(), IpAddr::V6(node.host.v6));
    cluster.setup.members = cluster.nodes.iter().map(six).collect();
    for node in &cluster.nodes {
        let lose = format!("addr del {}/{PREFIX4} dev eth0\n", node.host.v4);
        node.netns().ip(&lose);
    }
    let range = ["--service-cidr", "fd00:96::/112"].map(str::to_owned);
    cluster.setup.extra.extend(range);
    cluster.manifests.write("six.yaml", OBJECTS);
    cluster.start();
    // Here no host has the first address.
    let address = IpAddr::V6(TAKEN);
    settled(&cluster.nodes, &cluster.setup, &[address]).unwrap();
    let owner = cluster.announcer(address).unwrap();
    cluster.lan.unplug(&cluster.node(&owner).host);
    cluster.node_mut(&owner).drop_agent();
    wait::expect("another announcer", WHILE, || {
        match cluster.announcer(address) {
            Ok(name) if name != owner => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}
