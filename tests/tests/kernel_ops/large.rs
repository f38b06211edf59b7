//! More addresses than the IP sets of kube-proxy hold.

use super::*;

const MANY: u32 = 70_000;

#[test]
fn more_than_65536_addresses_are_local_at_once_and_appear_on_the_dummy_in_turns() {
    need!(
        "more_than_65536_addresses_are_local_at_once_and_appear_on_the_dummy_in_turns",
        Need::Root,
        Need::IpVs
    );
    let (netns, state) = node("large");
    let dir = path(&state);
    within(&netns, async move || {
        let mut first = kernel(&dir).await;
        first.prepare().await.unwrap();
        let all = (0..MANY).map(|n| IpAddr::V4((0x0a60_0000 + n).into()));
        let vip = |addr| Op::AddElement(set::vip(Family::V4), element(vec![Key::Addr(addr)], None));
        let ops: Vec<Op> = all
            .clone()
            .map(vip)
            .chain(all.map(Op::AddAddress))
            .collect();
        let errors = first.apply(&ops).await;
        assert!(errors.is_empty(), "{:?}", errors.first());
        // Another process goes on.
        let mut second = kernel(&dir).await;
        let held = second.read().await.unwrap();
        assert!(held.astray.is_empty() && ops.iter().all(|op| holds(&held, op)));
        assert!(
            second
                .apply(&[Op::DelAddress(ip("10.96.4.1"))])
                .await
                .is_empty()
        );
        second.catch_up().await;
    });
    let listed = netns.sh("ip", &["-4", "-o", "addr", "show", "dev", "kube-ipvs0"]);
    for (addr, routed, is_listed) in [
        ("10.96.0.1", 1, true),
        ("10.96.4.1", 0, false),
        ("10.96.4.2", 1, true),
        ("10.97.17.1", 1, false),
    ] {
        assert_eq!(listed.contains(&format!("{addr}/32")), is_listed, "{addr}");
        let routes = netns.sh("ip", &["route", "show", "table", "local", addr]);
        assert_eq!(routes.lines().count(), routed, "{routes}");
        assert!(
            routes.lines().all(|route| route.contains("src 192.0.2.1")),
            "{routes}"
        );
    }
}

#[test]
fn addresses_that_wait_for_their_entry_outlive_all_that_have_one() {
    need!(
        "addresses_that_wait_for_their_entry_outlive_all_that_have_one",
        Need::Root,
        Need::IpVs
    );
    let (netns, state) = node("outlive");
    let dir = path(&state);
    within(&netns, async move || {
        let mut kernel = kernel(&dir).await;
        kernel.prepare().await.unwrap();
        let some = |count: u32| (0..count).map(|n| IpAddr::V4((0x0a60_0000 + n).into()));
        let ops: Vec<Op> = some(1100)
            .map(Op::AddAddress)
            .chain(some(1090).map(Op::DelAddress))
            .collect();
        assert!(kernel.apply(&ops).await.is_empty());
        let held = kernel.read().await.unwrap();
        assert_eq!((held.addresses.len(), held.astray.len()), (10, 0));
    });
}
