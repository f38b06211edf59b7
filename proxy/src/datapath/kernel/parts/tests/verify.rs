//! Tests verifying the record against the kernel without a full read.

use super::*;

impl Scenario {
    /// Returns whether the kernel matches the record, and how many datagrams the check took.
    async fn verify(&mut self) -> (bool, usize) {
        let before = self.fake.faults.lock().unwrap().count;
        let mut same = self.kernel.verify_servers(&mut self.held).await.unwrap();
        same &= self.kernel.verify_addresses(&self.held).await.unwrap();
        for (id, (_, reals)) in &self.held.servers {
            same &= self.kernel.reals(*id).await.unwrap().as_ref() == Some(reals);
        }
        (same, self.fake.faults.lock().unwrap().count - before)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn any_single_change_by_somebody_else_is_noticed(ours in targets(), theirs in targets(), which: prop::sample::Index) {
        run(async {
            let mut scenario = Scenario::new().await;
            scenario.go(&ours, []).await?;
            prop_assert!(scenario.verify().await.0);
            let ops = difference(&ours, &theirs);
            prop_assume!(!ops.is_empty());
            scenario.kernel.apply(std::slice::from_ref(which.get(&ops))).await;
            for _ in 0..2 {
                prop_assert_eq!(scenario.verify().await.0, scenario.fake.truth() == ours);
            }
            Ok(())
        })?;
    }
}

#[tokio::test]
async fn elements_are_not_read_while_no_ruleset_changes() {
    let mut scenario = Scenario::new().await;
    let (first, second) = (scenario.verify().await, scenario.verify().await);
    assert!(first.0 && second.0);
    assert!(
        first.1 >= second.1 + table().programmed().count(),
        "{first:?} {second:?}"
    );
}
