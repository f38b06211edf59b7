//! A timerfd_create(2) timer for loops that wake several times a second. Internal.
//!
//! Tokio's timers wake a thread twice for a wait longer than 64 ms, and wakeups dominate an idle agent's CPU usage.
#![allow(unsafe_code)] // The runtime has no safe way to watch a descriptor for reading only.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The shortest sleep. Zero would disarm the timer, and a minimum also forces a busy real-time loop to yield the CPU.
const MIN_WAIT: Duration = Duration::from_micros(500);

/// A one-shot kernel timer, bound to the tokio runtime that created it.
#[derive(Debug)]
pub struct Timer {
    timer: TimerFd,
    watched: AsyncFd<OwnedFd>,
}

impl Timer {
    /// Creates a disarmed timer.
    pub fn new() -> io::Result<Self> {
        let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
        let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, flags)?;
        let copy = timer.as_fd().try_clone_to_owned()?;
        // SAFETY: the AsyncFd owns this descriptor, so it stays open and the same for as long as it is watched.
        let watched = unsafe { AsyncFd::register_with_interest(copy, Interest::READABLE) }?;
        Ok(Self { timer, watched })
    }

    /// Sleeps for at least `wait`. Cancel safe: setting the timer discards an earlier expiry.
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
