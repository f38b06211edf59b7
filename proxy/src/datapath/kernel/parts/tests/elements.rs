//! Elements that share a netlink message succeed or fail independently.

use std::net::Ipv4Addr;

use super::*;

const SET: &str = set::mark(Family::V4);
const MANY: u32 = 300;

fn marked(n: u32, mark: u32) -> Element {
    let addr = Key::Addr(Ipv4Addr::from(0x0a60_0000 + n).into());
    let key = vec![addr, Key::Proto(Protocol::Tcp), Key::Port(80)];
    element(key, Some(Value::Mark(mark)))
}

#[test]
fn many_elements_take_few_messages() {
    run(async {
        let (fake, mut kernel) = FakeKernel::new().await;
        let ops: Vec<Op> = (0..MANY)
            .map(|n| Op::AddElement(SET, marked(n, 1)))
            .collect();
        let sent = || fake.faults.lock().unwrap().count;
        let before = sent();
        assert!(kernel.apply(&ops).await.is_empty());
        assert!(sent() - before <= 5, "{}", sent() - before);
        assert_eq!(fake.truth().elements[SET].len(), ops.len());
    });
}

#[test]
fn an_element_that_is_in_the_way_gone_or_misshapen_costs_the_others_in_its_message_nothing() {
    for odd in [0, 1, 127, 128, MANY - 1] {
        run(async {
            let (fake, mut kernel) = FakeKernel::new().await;
            let add = |n| Op::AddElement(SET, marked(n, 1));
            let delete = |n| Op::DelElement(SET, marked(n, 1));
            let in_the_way = Op::AddElement(SET, marked(odd, 2));
            assert!(kernel.apply(&[in_the_way]).await.is_empty());

            let mut ops: Vec<Op> = (0..MANY).map(add).collect();
            let misshapen = element(vec![Key::Port(80)], None);
            ops.insert(odd as usize, Op::AddElement(SET, misshapen));
            let failed = kernel.apply(&ops).await;
            let failed: Vec<usize> = failed.iter().map(|(index, _)| *index).collect();
            assert_eq!(failed, [odd as usize]);
            let all = (0..MANY).map(|n| marked(n, 1)).collect();
            assert_eq!(fake.truth().elements[SET], all);

            assert!(kernel.apply(&[delete(odd)]).await.is_empty());
            let ops: Vec<Op> = (0..MANY).map(delete).collect();
            assert!(kernel.apply(&ops).await.is_empty());
            assert_eq!(fake.truth().elements[SET], BTreeSet::new());
        });
    }
}

#[test]
fn a_set_that_the_kernel_resizes_is_read_whole_or_not_at_all() {
    run(async {
        let (fake, mut kernel) = FakeKernel::new().await;
        let ops: Vec<Op> = (0..6).map(|n| Op::AddElement(SET, marked(n, 1))).collect();
        assert!(kernel.apply(&ops).await.is_empty());
        fake.nft.lock().unwrap().resize_during(2);
        assert_eq!(kernel.read().await.unwrap().elements[SET].len(), ops.len());
        fake.nft.lock().unwrap().resize_during(usize::MAX);
        assert!(kernel.read().await.is_err());
    });
}
