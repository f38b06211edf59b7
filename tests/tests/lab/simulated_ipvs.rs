//! The stand-in for IPVS that benchmarks use.

use std::time::Duration;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::need::Need;
use ferrolb_tests::node::PodLinks;
use ferrolb_tests::simulated_ipvs::SimulatedIpvs;
use ferrolb_tests::{need, wait};

#[test]
fn a_node_programs_the_stand_in_says_so_and_finds_its_servers_after_a_restart() {
    need!(
        "a_node_programs_the_stand_in_says_so_and_finds_its_servers_after_a_restart",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("nft")
    );
    let mut cluster = Cluster::new("ipvs", PodLinks::Routed);
    let (node, setup) = (&mut cluster.nodes[0], &mut cluster.setup);
    setup.members.truncate(1);
    let ipvs = SimulatedIpvs::start(node.netns(), setup);
    let mut start = |count: usize| {
        node.drop_agent();
        node.start_agent(setup);
        wait::expect("the first pass", Duration::from_secs(30), || {
            let log = node.agent_log();
            let mut passes = log.lines().filter(|line| line.contains("first pass"));
            passes.nth(count).map(str::to_owned).ok_or(log)
        })
    };
    let said = start(0);
    let (virtual_servers, real_servers) = ipvs.servers();
    assert!(virtual_servers > 0 && real_servers > 0, "{said}");
    let counts = format!("virtual_servers={virtual_servers} incomplete_services=0");
    assert!(said.contains(&counts), "{said}");
    assert!(start(1).contains(&counts));
    assert_eq!(ipvs.writes(), virtual_servers + real_servers);
}
