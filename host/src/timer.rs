//! A timer of the kernel, timerfd_create(2), for loops that wake several times a second. Internal.
//!
//! The runtime's own timers wake a thread twice for a wait of more than 64 ms, and wake-ups are most of what an idle agent costs.
#![allow(unsafe_code)] // The runtime has no safe way to watch a descriptor for reading only.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Zero would disarm the timer. A loop with real-time priority that always has work also leaves the processor for so long.
const MIN_WAIT: Duration = Duration::from_micros(500);

/// It belongs to the runtime on which it was made.
#[derive(Debug)]
pub struct Timer {
    timer: TimerFd,
    watched: AsyncFd<OwnedFd>,
}

impl Timer {
    /// A timer that does not run yet.
    pub fn new() -> io::Result<Self> {
        let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
        let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, flags)?;
        let copy = timer.as_fd().try_clone_to_owned()?;
        // SAFETY: the AsyncFd owns this descriptor, so it stays open and the same for as long as it is watched.
        let watched = unsafe { AsyncFd::register_with_interest(copy, Interest::READABLE) }?;
        Ok(Self { timer, watched })
    }

    /// Waits for at least this time. Cancel safe: setting the timer discards an earlier expiry.
    pub async fn sleep(&mut self, wait: Duration) {
        if self.try_sleep(wait.max(MIN_WAIT)).await.is_err() {
            tokio::time::sleep(wait).await;
        }
    }

    async fn try_sleep(&self, wait: Duration) -> io::Result<()> {
        self.timer
            .set(Expiration::OneShot(wait.into()), TimerSetTimeFlags::empty())?;
        let expired = |_: &OwnedFd| Ok(self.timer.wait()?);
        self.watched.async_io(Interest::READABLE, expired).await
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Instant;

    use super::*;

    #[tokio::test]
    async fn a_wait_of_zero_ends_and_an_abandoned_one_does_not_shorten_the_next() {
        let (mut timer, wait) = (Timer::new().unwrap(), Duration::from_millis(20));
        timer.sleep(Duration::ZERO).await;
        let _ = tokio::time::timeout(Duration::ZERO, timer.sleep(wait)).await;
        tokio::time::sleep(wait).await;
        let began = Instant::now();
        timer.sleep(wait).await;
        assert!(began.elapsed() >= wait);
    }
}
