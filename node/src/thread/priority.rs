//! Real-time priority for a thread, as long as the thread needs little CPU time.
//!
//! If the process has permission (`CAP_SYS_NICE`, or `RLIMIT_RTPRIO`), the thread runs before all ordinary threads (sched(7), `SCHED_RR`).
//! A constantly busy real-time thread would leave them 5% of its core (`sched_rt_runtime_us`). A slow machine can cause that, and so can
//! anybody who floods the LAN. The proxy, the kubelet and sshd must run then too, so a busy thread drops to normal priority.
#![allow(unsafe_code)] // sched_setscheduler(2) has no safe wrapper.

use std::io;
use std::time::{Duration, Instant};

use nix::time::ClockId;
use tracing::{info, warn};

/// The fraction of a CPU core that a real-time thread may use indefinitely.
const MAX_SUSTAINED_LOAD: f64 = 0.3;
/// The CPU time that the thread may use beyond `MAX_SUSTAINED_LOAD`. A failover of 10,000 VIPs takes seconds, and is when a late heartbeat
/// does the most harm.
const MAX_BURST_CPU_TIME: Duration = Duration::from_secs(5);
/// How often the thread's CPU usage is checked.
const LOAD_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The thread regains real-time priority if its CPU load stays below this for [`RECOVERY_PERIOD`].
const RECOVERY_LOAD: f64 = 0.1;
const RECOVERY_PERIOD: Duration = Duration::from_secs(15);

/// Requests real-time priority for the calling thread, and logs the result. Returns whether it was granted.
pub(super) fn take(thread: &str) -> bool {
    let taken = schedule(libc::SCHED_RR, 1);
    match &taken {
        Ok(()) => info!(thread, "this thread has real-time priority"),
        Err(error) => info!(
            thread,
            "runs without real-time priority ({error}): on a busy machine it may react late; \
             give the process CAP_SYS_NICE to avoid this"
        ),
    }
    taken.is_ok()
}

/// Drops the calling thread's real-time priority while it uses too much CPU. Run this on a single-threaded runtime.
pub(super) async fn throttle(thread: &'static str) {
    loop {
        let mut budget = CpuBudget::default();
        while budget.covers(load(LOAD_CHECK_INTERVAL).await) {}
        match schedule(libc::SCHED_OTHER, 0) {
            Ok(()) => warn!(
                thread,
                "is busy enough to starve other processes, so it gives up real-time priority until the load drops. Check for a flood of \
                 ARP, NDP or packets to the members' port"
            ),
            Err(error) => warn!(
                thread,
                "is busy, but cannot give up real-time priority: {error}"
            ),
        }
        while load(RECOVERY_PERIOD).await >= RECOVERY_LOAD {}
        if !take(thread) {
            return;
        }
    }
}

/// A leaky bucket of CPU time.
#[derive(Debug, Default)]
struct CpuBudget {
    /// CPU seconds used beyond [`MAX_SUSTAINED_LOAD`].
    excess: f64,
}

impl CpuBudget {
    /// Records the fraction of a core that was used for [`LOAD_CHECK_INTERVAL`]. Returns whether the thread keeps its priority.
    fn covers(&mut self, load: f64) -> bool {
        self.excess = (self.excess
            + (load - MAX_SUSTAINED_LOAD) * LOAD_CHECK_INTERVAL.as_secs_f64())
        .max(0.0);
        self.excess <= MAX_BURST_CPU_TIME.as_secs_f64()
    }
}

/// Waits, and returns the fraction of a core that the calling thread has used meanwhile.
async fn load(wait: Duration) -> f64 {
    let used = || {
        ClockId::CLOCK_THREAD_CPUTIME_ID
            .now()
            .map_or(Duration::ZERO, Duration::from)
    };
    let (before, began) = (used(), Instant::now());
    tokio::time::sleep(wait).await;
    used()
        .saturating_sub(before)
        .div_duration_f64(began.elapsed())
}

/// Sets the calling thread's scheduling policy. Child processes and threads do not inherit it.
fn schedule(policy: libc::c_int, sched_priority: libc::c_int) -> io::Result<()> {
    let param = libc::sched_param { sched_priority };
    // SAFETY: the kernel reads `param` during the call and keeps no reference. Thread 0 is the calling thread.
    match unsafe { libc::sched_setscheduler(0, policy | libc::SCHED_RESET_ON_FORK, &param) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    fn is_preferred() -> bool {
        // SAFETY: the call has no other argument than the thread.
        let policy = unsafe { libc::sched_getscheduler(0) };
        policy & !libc::SCHED_RESET_ON_FORK == libc::SCHED_RR
    }

    #[test]
    fn a_burst_keeps_the_priority_and_a_flood_loses_it_however_calm_it_was_before() {
        let calm = [0.01; 100];
        let burst = [&[1.0, 1.0, 0.5, 0.5][..], &calm].concat();
        for (loads, lost_at) in [
            (burst.repeat(3), None),
            (vec![0.29; 1000], None),
            (vec![1.0; 100], Some(3)),
            (vec![0.5; 100], Some(12)),
            ([calm, [1.0; 100]].concat(), Some(103)),
        ] {
            let mut budget = CpuBudget::default();
            assert_eq!(loads.iter().position(|s| !budget.covers(*s)), lost_at);
        }
    }

    #[tokio::test]
    async fn a_thread_has_what_priority_the_process_may_have_except_while_it_is_busy() {
        // Asked without the code under test, so that no error of that code can pass for a missing right.
        let trial = std::thread::spawn(|| {
            let param = libc::sched_param { sched_priority: 1 };
            // SAFETY: as in `schedule`.
            nix::errno::Errno::result(unsafe {
                libc::sched_setscheduler(0, libc::SCHED_RR, &param)
            })
        });
        let may = match trial.join().unwrap() {
            Err(nix::errno::Errno::EPERM) => false,
            taken => taken.unwrap() == 0,
        };
        if !may {
            // The test harness would hide what `eprintln!` prints.
            let line = b"SKIPPED in part: the test of real-time priority needs CAP_SYS_NICE\n";
            io::Write::write_all(&mut io::stderr(), line).unwrap();
        }
        let end = crate::thread::spawn("test", move || async move {
            let deadline = Instant::now() + Duration::from_secs(90);
            assert_eq!(is_preferred(), may);
            while is_preferred() {
                assert!(Instant::now() < deadline, "a busy thread keeps it");
                // Other tests must run in between.
                let began = Instant::now();
                while began.elapsed() < Duration::from_millis(15) {}
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            while is_preferred() != may {
                assert!(Instant::now() < deadline, "a calm thread lacks it");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Ok(())
        });
        end.unwrap().wait().await.unwrap();
    }
}
