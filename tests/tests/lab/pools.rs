//! Pools that change while Services have their addresses.

use std::net::Ipv4Addr;
use std::time::Duration;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::need::Need;
use ferrolb_tests::{need, rows, wait};

use crate::addresses::{announcing, needs, problems};

const WHILE: Duration = Duration::from_secs(15);
/// The address of `web-7`, the last of eight Services.
const LAST: Ipv4Addr = Ipv4Addr::new(172, 17, 9, 7);

fn pool(cluster: &Cluster, name: &str, range: &str) {
    let text = format!(
        "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {{name: {name}, namespace: metallb-system}}\nspec: {{addresses: [{range}]}}\n"
    );
    cluster.manifests.write(&format!("{name}.yaml"), &text);
}

/// Eight Services with all addresses of the pool `lan`, which an advertisement names.
fn served() -> Cluster {
    let cluster = announcing();
    cluster.manifests.migrate();
    pool(&cluster, "lan", "172.17.9.0/29");
    let mut text = "apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\nmetadata: {name: lan, namespace: metallb-system}\n\
                    spec: {ipAddressPools: [lan]}\n".to_owned();
    text.extend((0..8).map(|n| format!(
        "---\napiVersion: v1\nkind: Service\nmetadata: {{name: web-{n}, annotations: {{metallb.io/address-pool: lan}}}}\n\
         spec: {{type: LoadBalancer, selector: {{app: web}}, ports: [{{port: 80}}]}}\n"
    )));
    cluster.manifests.write("many.yaml", &text);
    answered(&cluster);
    cluster
}

fn answered(cluster: &Cluster) {
    wait::expect("one node answers", WHILE, || rows::one_mac(cluster, LAST));
}

/// Waits until every node has a problem with this object.
fn noticed(cluster: &Cluster, object: &str) {
    for node in &cluster.nodes {
        wait::until(object, WHILE, || {
            problems(cluster, &node.name, object).is_ok_and(|said| !said.is_empty())
        });
    }
}

/// Restarts all agents, so that none remembers the pools from before.
fn restart(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(|node| node.drop_agent());
    cluster.start();
}

#[test]
fn a_new_pool_that_overlaps_silences_no_address() {
    needs!("a_new_pool_that_overlaps_silences_no_address");
    let mut cluster = served();
    pool(&cluster, "extra", "172.17.9.7-172.17.9.20");
    noticed(&cluster, "metallb-system/extra");
    answered(&cluster);
    restart(&mut cluster);
    answered(&cluster);
}

#[test]
fn an_address_that_left_its_pool_is_announced_after_a_restart() {
    needs!("an_address_that_left_its_pool_is_announced_after_a_restart");
    let mut cluster = served();
    pool(&cluster, "lan", "172.17.9.0/32");
    noticed(&cluster, "default/web-7");
    restart(&mut cluster);
    answered(&cluster);
}

#[test]
fn a_pool_that_shrinks_is_one_warning_for_all_its_services() {
    needs!("a_pool_that_shrinks_is_one_warning_for_all_its_services");
    let cluster = served();
    pool(&cluster, "lan", "172.17.9.0/32");
    wait::expect("one warning", WHILE, || {
        let log = cluster.nodes[0].agent_log();
        let merged = |line: &str| line.contains("it keeps") && line.contains("and 3 others");
        log.lines().any(merged).then_some(()).ok_or(log)
    });
}
