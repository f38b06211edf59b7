#![allow(clippy::unwrap_used)]

use ferrolb_api::Family;

use super::testing::FakeTable;
use super::*;
use crate::datapath::elements::vip;
use crate::datapath::{direct, ipvs, nftables};
use crate::linux::netlink::faulty::FaultySocket;
use crate::{flush_guard, hand_back};

async fn adopt(kernel: &FakeTable) -> Reconciler<Nft<FaultySocket>> {
    let mut reconciler = Reconciler::new("a test", kernel.client(), Meter::default());
    reconciler.resync(Reading::Expected).await.unwrap();
    reconciler.take_reading();
    reconciler
}

#[tokio::test]
async fn a_reloaded_copy_of_any_table_is_noticed_and_restored() {
    for table in [
        ipvs::rules::table(),
        nftables::rules::table(),
        direct::rules::table(),
        hand_back::rules::table(Family::V6, true),
        flush_guard::rules::intact(),
    ] {
        let (name, kernel) = (table.name, FakeTable::new(table));
        let mut reconciler = adopt(&kernel).await;
        assert!(!reconciler.check().await, "{name}");
        kernel.reload(&kernel.save());
        assert!(reconciler.check().await, "{name}");
        reconciler.audit().await.unwrap();
        assert_eq!(reconciler.take_reading(), Some(Reading::Expected));
        assert!(!reconciler.check().await, "{name}");

        kernel.reload(&kernel.save());
        assert!(!adopt(&kernel).await.check().await, "{name}");
    }
}

#[tokio::test]
async fn a_refused_repair_is_retried_and_the_damage_is_reported_for_one_more_audit() {
    let kernel = FakeTable::new(flush_guard::rules::intact());
    let empty = kernel.save();
    let mut reconciler = adopt(&kernel).await;
    kernel.reload(&empty);
    assert!(reconciler.check().await);
    kernel.set_refusing(true);
    reconciler.audit().await.unwrap_err();
    assert!(!reconciler.is_prepared() && !reconciler.is_trusted());
    assert_eq!(reconciler.problems().count(), 1);
    kernel.set_refusing(false);
    for reported in [Some(Damage::Ground), None] {
        reconciler.audit().await.unwrap();
        assert!(reconciler.is_prepared() && reconciler.record().rules_loaded);
        assert_eq!(reconciler.recent_damage(), reported);
    }
}

#[tokio::test]
async fn a_new_generation_causes_no_resync_and_the_cost_of_a_check_does_not_grow() {
    let kernel = FakeTable::new(nftables::rules::table());
    let mut reconciler = adopt(&kernel).await;
    let mut costs = Vec::new();
    for services in [1, 200] {
        let elements = (0..services).map(|n| vip([10, 96, 0, n].into()));
        let ops = Vec::from_iter(elements.map(|(set, element)| Op::AddElement(set, element)));
        kernel.client().apply_all(&ops).await.unwrap();
        for _ in 0..2 {
            let before = kernel.answers();
            assert!(!reconciler.check().await);
            costs.push(kernel.answers() - before);
        }
    }
    assert_eq!(costs, [costs[0], 1, costs[0], 1]);
}
