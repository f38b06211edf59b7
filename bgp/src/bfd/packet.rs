//! The BFD control packet (RFC 5880, section 4.1), without authentication.

use std::time::Duration;

use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
const PACKET_BYTES: usize = 24;

const POLL: u8 = 0x20;
const FINAL: u8 = 0x10;
const AUTHENTICATION: u8 = 0x04;
const DEMAND: u8 = 0x02;
const MULTIPOINT: u8 = 0x01;

/// The states of a BFD session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum State {
    /// The session is administratively disabled.
    AdminDown = 0,
    /// No packets arrive from the remote system.
    #[default]
    Down = 1,
    /// Packets arrive from the remote system, but it has not yet confirmed that it receives ours.
    Init = 2,
    /// Packets arrive in both directions.
    Up = 3,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Packet {
    pub(super) diagnostic: u8,
    pub(super) state: State,
    pub(super) is_poll: bool,
    pub(super) is_final: bool,
    pub(super) is_demand: bool,
    pub(super) detect_multiplier: u8,
    pub(super) my_discriminator: u32,
    pub(super) your_discriminator: u32,
    pub(super) desired_min_tx: Duration,
    pub(super) required_min_rx: Duration,
}

impl Packet {
    pub(super) fn encode(&self) -> Vec<u8> {
        let flags = [
            (self.is_poll, POLL),
            (self.is_final, FINAL),
            (self.is_demand, DEMAND),
        ];
        let flags = flags
            .into_iter()
            .filter(|(is, _)| *is)
            .fold((self.state as u8) << 6, |all, (_, flag)| all | flag);
        let head = u32::from_be_bytes([
            VERSION << 5 | self.diagnostic,
            flags,
            self.detect_multiplier,
            PACKET_BYTES as u8,
        ]);
        let [tx, rx] = [self.desired_min_tx, self.required_min_rx]
            .map(|time| u32::try_from(time.as_micros()).unwrap_or(u32::MAX));
        // The BFD packet's last 32-bit word is Required Min Echo RX Interval. Zero refuses echo packets.
        [
            head,
            self.my_discriminator,
            self.your_discriminator,
            tx,
            rx,
            0,
        ]
        .map(u32::to_be_bytes)
        .concat()
    }

    /// Parses a BFD control packet. Returns `None` if the packet must be discarded (RFC 5880, section 6.8.6).
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let [
            [first, flags, detect_multiplier, length],
            mine,
            yours,
            tx,
            rx,
            _,
            ..,
        ] = *bytes.as_chunks().0
        else {
            return None;
        };
        let time = |word| Duration::from_micros(u32::from_be_bytes(word).into());
        let packet = Self {
            diagnostic: first & 0x1f,
            state: *[State::AdminDown, State::Down, State::Init, State::Up]
                .get(usize::from(flags >> 6))?,
            is_poll: flags & POLL != 0,
            is_final: flags & FINAL != 0,
            is_demand: flags & DEMAND != 0,
            detect_multiplier,
            my_discriminator: u32::from_be_bytes(mine),
            your_discriminator: u32::from_be_bytes(yours),
            desired_min_tx: time(tx),
            required_min_rx: time(rx),
        };
        let is_valid = first >> 5 == VERSION
            && (PACKET_BYTES..=bytes.len()).contains(&usize::from(length))
            && flags & (AUTHENTICATION | MULTIPOINT) == 0
            && detect_multiplier != 0
            && packet.my_discriminator != 0
            && (packet.your_discriminator != 0
                || matches!(packet.state, State::Down | State::AdminDown));
        is_valid.then_some(packet)
    }
}
