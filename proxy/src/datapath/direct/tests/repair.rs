//! Adoption and repair of the steering table, on a fake nf_tables.

use super::*;
use crate::linux::netlink::faulty::FaultySocket;
use crate::reconciler::testing::FakeTable;

type Table = SteeringTable<FaultySocket>;

fn open(kernel: &FakeTable) -> Table {
    SteeringTable::new(kernel.client(), &crate::testing::config("A"))
}

/// Programs the `touched` servers, and then lets unused groups expire.
async fn program(table: &mut Table, node: &Node, touched: BTreeSet<Server>) -> Result<(), Error> {
    let (local, later) = (BTreeSet::new(), node.now + DRAIN);
    table
        .program(&node.desired, touched, &local, node.now)
        .await?;
    table
        .program(&node.desired, BTreeSet::new(), &local, later)
        .await
}

/// A pass in which no server has changed.
async fn idle_pass(table: &mut Table, node: &Node) {
    program(table, node, BTreeSet::new()).await.unwrap();
}

async fn start(node: &Node) -> (FakeTable, Table) {
    let kernel = FakeTable::new(rules::table());
    let mut table = open(&kernel);
    idle_pass(&mut table, node).await;
    (kernel, table)
}

#[tokio::test]
async fn a_restart_adopts_the_targets_and_deletes_a_table_that_no_service_needs() {
    let mut node = Node::new(Protocol::Tcp, &[1, 1]);
    let (kernel, _) = start(&node).await;
    let (before, mut table) = (kernel.elements().await, open(&kernel));
    let server = *node.desired.servers().keys().next().unwrap();
    assert!(table.read().await.unwrap().node(server, mac("b")).0);
    idle_pass(&mut table, &node).await;
    assert!(table.has_target(server, "b"));
    assert!(kernel.elements().await == before);

    node.desired.set(&web(), &[], node.now);
    node.desired.renew(node.now);
    idle_pass(&mut open(&kernel), &node).await;
    assert!(kernel.elements().await.is_empty());
}

#[tokio::test]
async fn a_flushed_replaced_or_edited_table_is_repaired() {
    let (outdated, _) = start(&Node::new(Protocol::Udp, &[0, 0, 1])).await;
    let node = Node::new(Protocol::Tcp, &[1, 1]);
    let (kernel, mut table) = start(&node).await;
    let right = kernel.elements().await;
    for saved in [Default::default(), outdated.save()] {
        kernel.reload(&saved);
        assert!(table.check().await);
        idle_pass(&mut table, &node).await;
        assert!(kernel.elements().await == right && !table.check().await);
    }
    kernel.delete_an_element(name::BUCKETS).await;
    table.audit().await;
    idle_pass(&mut table, &node).await;
    assert!(kernel.elements().await == right);
}

#[tokio::test]
async fn a_refused_change_is_applied_by_the_next_pass() {
    let mut node = Node::new(Protocol::Tcp, &[1, 1]);
    let (kernel, mut table) = start(&node).await;
    let server = *node.desired.servers().keys().next().unwrap();
    node.set(&[1, 1, 1]);
    node.wait(MAX_REPORT_DELAY * 2);
    kernel.set_refusing(true);
    program(&mut table, &node, [server].into())
        .await
        .unwrap_err();
    assert!(!table.has_target(server, "c"));
    assert_eq!(table.next_deadline(&node.desired), None);
    kernel.set_refusing(false);
    idle_pass(&mut table, &node).await;
    assert!(table.has_target(server, "c"));
    assert!(kernel.elements().await == start(&node).await.0.elements().await);
}
