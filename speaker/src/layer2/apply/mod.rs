//! What changes something on the LAN or in the kernel: frames, multicast groups, and addresses that are left to the kernel (`linger`).
//!
//! `schedule` says when announcements are due, and is pure. [`FrameSender`] is the edge; `sockets` and, in tests, `Memory` implement it.

pub(crate) mod groups;
pub(crate) mod linger;
pub(crate) mod schedule;
pub(crate) mod sockets;

#[cfg(test)]
mod tests;

use std::io;
use std::net::IpAddr;

use schedule::Round;

use crate::layer2::frame::Frame;
use crate::layer2::frame::arp::Mac;
use crate::layer2::frame::ndp::Ndp;

/// Sends frames.
pub(crate) trait FrameSender {
    /// The Ethernet address of an interface that frames can be sent on.
    fn mac(&self, interface: u32) -> Option<Mac>;

    /// Sends a frame on an interface.
    fn send(&mut self, interface: u32, frame: &Frame) -> io::Result<()>;
}

/// A sender that records what it was asked to send. Every interface has the address `02:00:00:00:00:<index>`.
#[cfg(test)]
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// Interface and frame, in order.
    pub sent: Vec<(u32, Frame)>,
}

#[cfg(test)]
impl FrameSender for Memory {
    fn mac(&self, interface: u32) -> Option<Mac> {
        u8::try_from(interface)
            .ok()
            .map(|i| Mac([2, 0, 0, 0, 0, i]))
    }

    fn send(&mut self, interface: u32, frame: &Frame) -> io::Result<()> {
        self.sent.push((interface, *frame));
        Ok(())
    }
}

/// Announces `address` on `interface`. Returns how many frames that took. Some stations learn only from one of the two forms of ARP;
/// so that they do not forget, one is enough.
pub(crate) fn announce(
    sender: &mut impl FrameSender,
    interface: u32,
    address: IpAddr,
    round: Round,
) -> io::Result<u64> {
    let mac = sender.mac(interface).ok_or(io::ErrorKind::NotConnected)?;
    let mut frames = Frame::announcements(address, mac);
    if round != Round::Burst {
        frames.truncate(1);
    }
    for frame in &frames {
        sender.send(interface, frame)?;
    }
    Ok(frames.len() as u64)
}

/// Asks on `interface` who has `address`.
pub(crate) fn probe(
    sender: &mut impl FrameSender,
    interface: u32,
    address: IpAddr,
) -> io::Result<()> {
    let mac = sender.mac(interface).ok_or(io::ErrorKind::NotConnected)?;
    sender.send(interface, &Frame::probe(address, mac))
}

/// Asks on `interface` for the Ethernet address of a member. `own` is this node's address there. IPv6 needs it: a member that is just
/// starting would take a probe for a host that wants the same address, and would give the address up (RFC 4862 section 5.4.3).
pub(crate) fn resolve(
    sender: &mut impl FrameSender,
    interface: u32,
    member: IpAddr,
    own: Option<IpAddr>,
) -> io::Result<()> {
    match (member, own) {
        (IpAddr::V4(_), _) => probe(sender, interface, member),
        (IpAddr::V6(member), Some(IpAddr::V6(own))) => {
            let mac = sender.mac(interface).ok_or(io::ErrorKind::NotConnected)?;
            let question = Ndp::solicitation(member, own, mac);
            sender.send(interface, &Frame::Ndp(question))
        }
        (IpAddr::V6(_), _) => Ok(()),
    }
}

/// Answers a question about an address that this node announces on `interface`. Returns false if the frame was not such a question.
pub(crate) fn answer(
    sender: &mut impl FrameSender,
    interface: u32,
    question: &Frame,
) -> io::Result<bool> {
    let mac = sender.mac(interface).ok_or(io::ErrorKind::NotConnected)?;
    let Some(reply) = question.answer(mac) else {
        return Ok(false);
    };
    sender.send(interface, &reply).map(|()| true)
}
