//! Adoption and repair of a hand-back table, on a fake nf_tables.

use ferrolb_api::Family;
use ferrolb_api::hand_back::View;

use super::*;
use crate::hand_back::rules;
use crate::hand_back::table::HandBackTable;
use crate::linux::netlink::faulty::FaultySocket;
use crate::reconciler::testing::FakeTable;

struct Agent {
    table: HandBackTable<FaultySocket>,
    now: Instant,
}

impl Agent {
    async fn start(kernel: &FakeTable, owner: &str) -> Self {
        let (now, mut view) = (Instant::now(), View::default());
        view.neighbours = Node::new().known;
        let mut table = HandBackTable::open(Family::V4, kernel.client(), now)
            .await
            .unwrap();
        table.set_view(&view, &Peers::new());
        let mut agent = Self { table, now };
        agent.move_to(owner).await;
        agent
    }

    async fn move_to(&mut self, owner: &str) {
        self.table.set_owner(ADDRESS, Some(owner.into()));
        self.round_after(0).await;
    }

    /// Checks and syncs the table. Returns whether it was intact.
    async fn round_after(&mut self, seconds: u64) -> bool {
        self.now += Duration::from_secs(seconds);
        let lan = Lan {
            name: "eth0".into(),
            is_primary: true,
            ..Lan::default()
        };
        let lans = Lans {
            interfaces: vec![lan],
            ..Lans::default()
        };
        let was_intact = self.table.check(self.now).await;
        self.table.sync(&lans, self.now).await;
        was_intact
    }
}

fn kernel() -> FakeTable {
    FakeTable::new(rules::table(Family::V4, true))
}

/// The slot of the second owner. Slots fill from the last one.
async fn second_slot(kernel: &FakeTable) -> Option<Value> {
    kernel.elements().await[ADDRESS_SLOTS[6]].first()?.value
}

#[tokio::test]
async fn a_restart_keeps_the_owner_in_its_slot() {
    let kernel = kernel();
    Agent::start(&kernel, "1").await.move_to("2").await;
    assert!(Agent::start(&kernel, "2").await.table.is_active());
    assert_eq!(second_slot(&kernel).await, Some(Value::Endpoint(ip(2), 0)));
}

#[tokio::test]
async fn only_a_table_with_connection_records_stays_while_no_vip_has_an_owner() {
    let with_records = FakeTable::new(rules::ingress::table(Family::V4));
    for (kernel, stays) in [(kernel(), false), (with_records, true)] {
        let mut agent = Agent::start(&kernel, "me").await;
        assert_eq!(kernel.elements().await[rules::ADDRESSES].len(), 1);
        // The second round is a restarted agent's first.
        for _ in 0..2 {
            agent.table.set_owner(ADDRESS, None);
            agent.round_after(0).await;
            let listed = kernel.elements().await.remove(rules::ADDRESSES);
            assert_eq!(listed, stays.then(Default::default));
            agent.table = HandBackTable::open(Family::V4, kernel.client(), agent.now)
                .await
                .unwrap();
        }
    }
}

#[tokio::test]
async fn a_flushed_replaced_or_edited_table_is_repaired() {
    let (outdated, kernel) = (kernel(), kernel());
    Agent::start(&outdated, "1").await;
    let mut agent = Agent::start(&kernel, "2").await;
    let right = kernel.elements().await;
    for saved in [Default::default(), outdated.save()] {
        kernel.reload(&saved);
        assert!(!agent.round_after(0).await);
        assert_eq!(kernel.elements().await, right);
        assert!(agent.round_after(60).await);
    }
    kernel.delete_an_element(rules::BACK).await;
    assert!(!agent.round_after(60).await);
    assert_eq!(kernel.elements().await, right);
}

#[tokio::test]
async fn a_refused_change_is_reported_and_retried_after_a_pause() {
    let kernel = kernel();
    let mut agent = Agent::start(&kernel, "1").await;
    kernel.set_refusing(true);
    agent.move_to("2").await;
    assert!(agent.table.note().unwrap().contains("CAP_NET_ADMIN"));
    kernel.set_refusing(false);
    agent.round_after(1).await;
    assert!(!agent.table.is_active());
    agent.round_after(4).await;
    assert_eq!(agent.table.note(), None);
    assert_eq!(second_slot(&kernel).await, Some(Value::Endpoint(ip(2), 0)));
}
