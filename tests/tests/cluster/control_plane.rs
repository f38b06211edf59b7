//! `ferrolb control-plane` before three real API servers on one etcd.

use std::time::Duration;

use ferrolb_tests::control_plane::{Machines, SOON};
use ferrolb_tests::need::Need;
use ferrolb_tests::plane::stacked::ApiServers;
use ferrolb_tests::{need, wait};
use nix::sys::signal::Signal;

#[test]
fn kubectl_is_answered_when_servers_and_machines_fail_and_a_stalled_etcd_moves_nothing() {
    need!(
        "kubectl_is_answered_when_servers_and_machines_fail_and_a_stalled_etcd_moves_nothing",
        Need::Root,
        Need::Plane,
        Need::Ferrolb
    );
    let mut machines = Machines::new();
    (0..3).for_each(|n| machines.start(n));
    let mut api = ApiServers::start(&machines);
    let answered = |api: &ApiServers, words: &str| {
        wait::until(words, SOON, || {
            api.kubectl(&format!("--request-timeout=3s {words}"))
                .wait(SOON)
                .is_some_and(|end| end.success())
        });
    };
    answered(&api, "create namespace before");
    machines.expect_states(&["Ready"; 3]);
    let first = machines.expect_holder(&[0, 1, 2]);

    api.etcd.signal(Signal::SIGSTOP);
    machines.expect_states(&["Unready"; 3]);
    api.etcd.signal(Signal::SIGCONT);
    machines.expect_states(&["Ready"; 3]);
    wait::holds("the address stays", Duration::from_secs(5), || {
        machines.holders() == [first]
    })
    .unwrap();

    api.servers[first].signal(Signal::SIGTERM);
    let second = machines.expect_holder(&[(first + 1) % 3, (first + 2) % 3]);
    api.servers[first].kill();
    answered(&api, "get namespace before");
    machines.lan.unplug(&machines.hosts[second]);
    answered(&api, "create namespace after");
    assert!(machines.holders().contains(&(3 - first - second)));
}
