//! Whether the kernel holds what the record says, without reading all of it.

use super::*;

impl Story {
    /// The verdict, and how many datagrams it took.
    async fn verify(&mut self) -> (bool, usize) {
        let before = self.world.faults.lock().unwrap().count;
        let same = self.kernel.verify(&mut self.held).await.unwrap();
        (same, self.world.faults.lock().unwrap().count - before)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_single_change_by_somebody_else_is_noticed(ours in targets(), theirs in targets(), which: prop::sample::Index) {
        run(async {
            let mut story = Story::new().await;
            story.go(&ours, []).await?;
            prop_assert!(story.verify().await.0);
            let ops = difference(&ours, &theirs);
            prop_assume!(!ops.is_empty());
            story.kernel.apply(std::slice::from_ref(which.get(&ops))).await;
            for _ in 0..2 {
                prop_assert_eq!(story.verify().await.0, story.world.truth() == ours);
            }
            Ok(())
        })?;
    }
}

#[tokio::test]
async fn elements_are_not_read_while_no_ruleset_changes() {
    let mut story = Story::new().await;
    let (first, second) = (story.verify().await, story.verify().await);
    assert!(first.0 && second.0);
    assert!(
        first.1 >= second.1 + table().sets.len(),
        "{first:?} {second:?}"
    );
}

#[tokio::test]
async fn of_many_unused_virtual_servers_each_has_its_turn() {
    let mut story = Story::new().await;
    let id = |mark| VirtualServerId::Fwmark {
        mark,
        family: Family::V4,
    };
    let server = |mark| {
        Op::SetVirtualServer(VirtualServer {
            id: id(mark),
            scheduler: "rr".into(),
            sched_flags: 0,
            persistence: None,
        })
    };
    let servers: Vec<Op> = (1..=2500).map(server).collect();
    apply(&mut story.kernel, &mut story.held, &servers).await;
    let real = RealServer {
        addr: (ip("10.244.0.1"), 80).into(),
        weight: 1,
        forwarding: Forwarding::Masq,
    };
    story
        .kernel
        .apply(&[Op::SetRealServer(id(2001), real)])
        .await;
    for expected in [true, true, false, true, false] {
        assert_eq!(story.verify().await.0, expected);
    }
}
