//! The traffic counters of virtual servers.

/// A virtual server's traffic counters (`IPVS_STATS_ATTR_*` of `linux/ip_vs.h`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traffic {
    /// The total number of connections to the virtual server.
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
    /// Whether all counters are zero.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The increase since an earlier reading. A counter that decreased is treated as having restarted from zero.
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

    /// Adds two sets of counters, saturating on overflow.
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
