//! What virtual servers carry.

/// What a virtual server has carried (`IPVS_STATS_ATTR_*` of `linux/ip_vs.h`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traffic {
    /// Connections.
    pub connections: u64,
    /// Packets from clients.
    pub packets_in: u64,
    /// Packets to clients.
    pub packets_out: u64,
    /// Bytes from clients.
    pub bytes_in: u64,
    /// Bytes to clients.
    pub bytes_out: u64,
}

impl Traffic {
    /// Whether there was none.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// What was added to an earlier reading. A counter that is lower now began again.
    #[must_use]
    pub fn since(self, before: Self) -> Self {
        let added = |now: u64, before| now.checked_sub(before).unwrap_or(now);
        Self {
            connections: added(self.connections, before.connections),
            packets_in: added(self.packets_in, before.packets_in),
            packets_out: added(self.packets_out, before.packets_out),
            bytes_in: added(self.bytes_in, before.bytes_in),
            bytes_out: added(self.bytes_out, before.bytes_out),
        }
    }

    pub(crate) fn saturating_sub(self, other: Self) -> Self {
        Self {
            connections: self.connections.saturating_sub(other.connections),
            packets_in: self.packets_in.saturating_sub(other.packets_in),
            packets_out: self.packets_out.saturating_sub(other.packets_out),
            bytes_in: self.bytes_in.saturating_sub(other.bytes_in),
            bytes_out: self.bytes_out.saturating_sub(other.bytes_out),
        }
    }

    /// The sum of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            connections: self.connections.saturating_add(other.connections),
            packets_in: self.packets_in.saturating_add(other.packets_in),
            packets_out: self.packets_out.saturating_add(other.packets_out),
            bytes_in: self.bytes_in.saturating_add(other.bytes_in),
            bytes_out: self.bytes_out.saturating_add(other.bytes_out),
        }
    }
}
