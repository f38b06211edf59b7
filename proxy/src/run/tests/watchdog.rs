//! Tests when the watchdog reports the sync loop as stuck.

use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::report::Reporter;
use crate::sync_loop::{self, Watchdog};

const HOUR: Duration = Duration::from_secs(3600);

/// A loop that no check or audit wakes.
async fn start(kernel: &MemoryKernel) -> (mpsc::Sender<Batch>, Watchdog) {
    let mut config = config("A");
    (config.watch, config.audit) = (HOUR, HOUR);
    let reporter = Reporter::new(
        delta::channel().0,
        watch::Sender::default(),
        delta::channel().0,
    );
    let watchdog = reporter.watchdog();
    let (changes, receiver) = mpsc::channel(8);
    let datapath = Ipvs::new(kernel.clone(), &config);
    tokio::spawn(sync_loop::run(
        datapath,
        config,
        receiver,
        reporter,
        std::future::pending(),
    ));
    changes.send(first()).await.unwrap();
    (changes, watchdog)
}

async fn is_stuck_within(seconds: u32, watchdog: &mut Watchdog) -> bool {
    for _ in 0..seconds {
        tokio::time::sleep(Duration::from_secs(1)).await;
        watchdog.look(Instant::now().into_std());
        if watchdog.is_stuck() {
            return true;
        }
    }
    false
}

#[tokio::test(start_paused = true)]
async fn an_idle_loop_is_not_stuck_and_one_that_waits_a_minute_for_the_kernel_is() {
    let kernel = MemoryKernel::new([ip("A")]);
    let (changes, mut watchdog) = start(&kernel).await;
    assert!(!is_stuck_within(300, &mut watchdog).await);
    kernel.lock().hangs = true;
    let more = served(&balanced(service("more"), "198.51.100.9"), &["a1"]);
    changes.send(batch(more)).await.unwrap();
    assert!(!is_stuck_within(45, &mut watchdog).await);
    assert!(is_stuck_within(20, &mut watchdog).await);
}

#[tokio::test(start_paused = true)]
async fn the_first_pass_may_take_any_time() {
    let kernel = MemoryKernel::new([ip("A")]);
    kernel.lock().hangs = true;
    let (_changes, mut watchdog) = start(&kernel).await;
    assert!(!is_stuck_within(300, &mut watchdog).await);
}

#[tokio::test(start_paused = true)]
async fn a_pause_of_the_node_does_not_count_and_one_turn_ends_the_verdict() {
    let turns = Arc::new(AtomicU64::new(1));
    let mut watchdog = Watchdog::new(Arc::clone(&turns));
    assert!(!is_stuck_within(5, &mut watchdog).await);
    tokio::time::sleep(HOUR).await;
    assert!(!is_stuck_within(45, &mut watchdog).await);
    assert!(is_stuck_within(20, &mut watchdog).await);
    turns.fetch_add(1, Ordering::Relaxed);
    assert!(!is_stuck_within(45, &mut watchdog).await);
}
