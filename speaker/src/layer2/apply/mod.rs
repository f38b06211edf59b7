//! Layer-2 side effects: sending frames, joining multicast groups, and leaving VIPs to the kernel (`linger`).
//!
//! `schedule` says when announcements are due, and `queue` when a frame that is due leaves. [`FrameSender`] is the I/O boundary; `sockets`
//! and, in tests, `Memory` implement it.

pub(crate) mod groups;
pub(crate) mod linger;
pub(crate) mod outgoing;
pub(crate) mod queue;
pub(crate) mod schedule;
pub(crate) mod sockets;

#[cfg(test)]
mod tests;

use std::io;

use crate::layer2::frame::Frame;
use crate::layer2::frame::arp::Mac;

/// Sends ARP and NDP frames.
pub(crate) trait FrameSender {
    /// The MAC address of an interface that frames can be sent on.
    fn mac(&self, interface: u32) -> Option<Mac>;

    /// Sends a frame on an interface.
    fn send(&mut self, interface: u32, frame: &Frame) -> io::Result<()>;
}

/// A sender that records what it was asked to send. Every interface has the address `02:00:00:00:00:<index>`.
#[cfg(test)]
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// The frames sent so far, oldest first, each with its interface index.
    pub sent: Vec<(u32, Frame)>,
    /// Simulates send failures: returns the error for a frame, or `None` to accept the frame.
    pub refuses: Option<fn(&Frame) -> Option<io::ErrorKind>>,
}

#[cfg(test)]
impl FrameSender for Memory {
    fn mac(&self, interface: u32) -> Option<Mac> {
        u8::try_from(interface)
            .ok()
            .map(|i| Mac([2, 0, 0, 0, 0, i]))
    }

    fn send(&mut self, interface: u32, frame: &Frame) -> io::Result<()> {
        if let Some(error) = self.refuses.and_then(|refuses| refuses(frame)) {
            return Err(error.into());
        }
        self.sent.push((interface, *frame));
        Ok(())
    }
}
