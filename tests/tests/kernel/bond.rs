//! A node whose LAN is a VLAN on a bond.

use std::time::Duration;

use ferrolb_tests::arp::Listener;
use ferrolb_tests::client::{arp, mac};
use ferrolb_tests::need::Need;
use ferrolb_tests::solo::{Solo, WEB};
use ferrolb_tests::{need, wait};

const SOON: Duration = Duration::from_secs(20);

#[test]
fn addresses_are_announced_again_when_a_bond_changes_its_port() {
    need!(
        "addresses_are_announced_again_when_a_bond_changes_its_port",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb,
        Need::Tool("arping")
    );
    let mut solo = Solo::new("bond");
    // So every announcement has a cause.
    let pace = ["--garp-repeat", "1", "--garp-refresh", "0"];
    solo.setup.extra.extend(pace.map(str::to_owned));
    let (node, switch) = (solo.node.netns().clone(), solo.lan.netns().clone());
    node.ip(
        "addr flush dev eth0\nlink set eth0 down\nlink add bond7 type bond mode active-backup\n",
    );
    for n in 1..=2 {
        switch.ip(&format!(
            "link add trunk{n} type veth peer name eth{n} netns {}\nlink set trunk{n} up\n\
             link add link trunk{n} name tagged{n} type vlan id 7\nlink set tagged{n} master br0 up\n",
            node.tid()
        ));
        node.ip(&format!("link set eth{n} master bond7\n"));
    }
    node.ip(&format!(
        "link set bond7 up\nlink add link bond7 name lan type vlan id 7\naddr add {}/16 dev lan\nlink set lan up\n",
        solo.node.host.v4
    ));
    solo.start();
    for port in ["eth2", "eth1"] {
        wait::expect("the VLAN answers", SOON, || {
            let macs = arp(&solo.client.netns, WEB);
            (macs == [mac(&node, "lan")]).then_some(()).ok_or(macs)
        });
        let listener = Listener::start(&solo.client);
        node.ip(&format!("link set bond7 type bond active_slave {port}\n"));
        wait::until(&format!("it is announced through {port}"), SOON, || {
            listener.take().iter().any(|one| one.address == WEB)
        });
    }
}
