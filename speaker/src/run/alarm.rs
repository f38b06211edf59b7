//! Wakes the loop once for each heartbeat.
//!
//! Tokio's timers wake a thread twice for a pause of 100 ms, because they move it to a finer wheel on the way. Waking up is most of
//! what an idle speaker costs, so its longer pauses use a timer of the kernel (timerfd_create(2)).

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::io::unix::AsyncFd;

use super::clock;
use crate::layer2::link::socket::readable;

/// Shorter pauses are those of a busy loop. Tokio's timers need no system call for them.
const LONG: Duration = Duration::from_millis(10);

/// A timer on the speaker's [`clock`].
pub(super) struct Alarm {
    timer: TimerFd,
    rings: AsyncFd<OwnedFd>,
    set: Duration,
}

impl Alarm {
    pub(super) fn new() -> io::Result<Self> {
        let timer = TimerFd::new(
            ClockId::CLOCK_BOOTTIME,
            TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK,
        )?;
        let rings = readable(timer.as_fd().try_clone_to_owned()?)?;
        Ok(Self {
            timer,
            rings,
            set: Duration::ZERO,
        })
    }

    /// Waits until this time. Cancel safe.
    pub(super) async fn until(&mut self, at: Duration) {
        let left = || at.saturating_sub(clock().now);
        if left() < LONG || self.ring(at).await.is_err() {
            tokio::time::sleep(left()).await;
        }
    }

    async fn ring(&mut self, at: Duration) -> io::Result<()> {
        if self.set != at {
            self.timer.set(
                Expiration::OneShot(at.into()),
                TimerSetTimeFlags::TFD_TIMER_ABSTIME,
            )?;
            self.set = at;
        }
        // It may still ring for a time that nobody waited for.
        while clock().now < at {
            self.rings.readable().await?.clear_ready();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test]
    async fn a_wait_that_was_given_up_neither_shortens_nor_prolongs_the_next() {
        let (mut alarm, ms) = (Alarm::new().unwrap(), Duration::from_millis);
        for (given_up, next) in [(20, 50), (3_600_000, 50), (20, 1), (20, 0), (20, 50)] {
            let _ = timeout(ms(1), alarm.until(clock().now + ms(given_up))).await;
            sleep(ms(30)).await;
            let at = clock().now + ms(next);
            timeout(ms(60_000), alarm.until(at)).await.unwrap();
            assert!((at..at + ms(50_000)).contains(&clock().now));
        }
    }
}
