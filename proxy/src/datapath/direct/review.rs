//! Derives from conntrack which DSR flows this node still serves although their clients now hash to other nodes, and which flow records
//! (nftables set elements) must change. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::forwarding::{Buckets, KeptFlows};
use ferrolb_api::view::Protocol;

use super::buckets::{Assignments, bucket, server_bit};
use super::group::{Group, Server};
use super::kernel::records::{Change, Connection, Connections, Set};
use super::rules::{BUCKETS, TCP_UNCONFIRMED_TIMEOUT};
use crate::linux::conntrack::{Entry, Phase};
use crate::plan::FrontKey;

/// After this many seconds without a packet, the timeout of a connection's DSR flow record is extended.
pub(super) const MIN_IDLE_SECONDS: u32 = TCP_UNCONFIRMED_TIMEOUT / 6;
/// The maximum expected delay between the start of a conntrack dump and the arrival of any of its entries.
const MAX_LISTING_SECONDS: u32 = 30;

/// For each DSR virtual server: the client hash buckets assigned to this node, and whether the client source IP alone selects the bucket.
pub(super) type Owned = BTreeMap<FrontKey, (Buckets, bool)>;

/// This node's hash buckets for each virtual server. For a virtual server on several LANs, the LAN with the most targets is used.
pub(super) fn owned(servers: &BTreeMap<Server, Arc<Group>>, me: &str) -> Owned {
    let (mut assignments, mut all) = (Assignments::default(), Vec::from_iter(servers));
    all.sort_by_key(|(_, group)| group.targets.len());
    let own = |((front, _), group): (&Server, &Arc<Group>)| {
        let buckets = assignments.of(&group.targets).get(me).copied();
        (
            *front,
            (buckets.unwrap_or_default(), group.affinity.is_some()),
        )
    };
    all.into_iter().map(own).collect()
}

/// Detects connections that recently became idle, from their remaining conntrack timeout.
#[derive(Debug)]
pub(super) struct NewlyIdle {
    /// The conntrack timeout that each packet resets an entry to, in seconds.
    timeout: u32,
    idle_seconds: RangeInclusive<u32>,
}

impl NewlyIdle {
    /// Creates a filter for connections that became idle within the last `since`, or at any time if `None`. `timeout` is conntrack's
    /// timeout for established TCP connections, in seconds.
    pub(super) fn new(timeout: u32, since: Option<Duration>) -> Self {
        let since = since
            .and_then(|since| since.as_secs().try_into().ok())
            .unwrap_or(u32::MAX);
        Self {
            timeout,
            idle_seconds: MIN_IDLE_SECONDS
                ..=since.saturating_add(MIN_IDLE_SECONDS + MAX_LISTING_SECONDS),
        }
    }

    /// Whether the connection recently became idle. Its idle time is conntrack's configured timeout minus the entry's remaining time, or
    /// `u32::MAX` if that is negative because the configured timeout was lowered.
    fn contains(&self, entry: &Entry) -> bool {
        self.idle_seconds
            .contains(&self.timeout.checked_sub(entry.expires).unwrap_or(u32::MAX))
    }
}

#[derive(Debug, Default)]
pub(super) struct Review {
    kept: KeptFlows,
    /// Ended connections. Their DSR flow records are removed, or this node would capture a later connection from the same port.
    ended: Connections,
    /// Half-closed TCP connections. Their DSR flow records return to the nftables set of open connections, because a client may wait for a
    /// reply for longer than the timeout of the set of closing connections.
    half_closed: Connections,
    idle: Connections,
    /// The number of connections that need a DSR flow record, by nftables set name.
    counts: BTreeMap<&'static str, u32>,
}

/// The client's DSR hash bucket, or `None` if the bucket is assigned to this node or the virtual server does not use DSR here.
fn foreign_bucket(owned: &Owned, (front, client): Connection) -> Option<usize> {
    let (own, by_address) = owned.get(&front)?;
    Some(bucket(client.ip(), (!by_address).then_some(client.port())))
        .filter(|bucket| !own.contains(*bucket))
}

impl Review {
    /// Processes one conntrack entry in a scan of this node's DSR flows. `is_outside` returns whether a client's
    /// packets pass the DSR rules.
    pub(super) fn add(
        &mut self,
        entry: &Entry,
        owned: &Owned,
        idle: Option<&NewlyIdle>,
        is_outside: impl FnOnce(IpAddr) -> bool,
    ) {
        let connection @ (front, client) = (entry.front(), entry.flow.client);
        let is_target = || {
            owned
                .get(&front)
                .is_some_and(|(own, _)| *own != Buckets::default())
        };
        if entry.protocol == Protocol::Udp && !is_target() || !is_outside(client.ip()) {
            return;
        }
        match entry.phase {
            Phase::Ended if foreign_bucket(owned, connection).is_some() => {
                return self.ended.push(connection);
            }
            Phase::Ended => return,
            Phase::HalfClosed => self.half_closed.push(connection),
            Phase::Open
                if entry.protocol == Protocol::Tcp
                    && idle.is_some_and(|idle| idle.contains(entry)) =>
            {
                self.idle.push(connection)
            }
            _ => {}
        }
        *self.counts.entry(Set::Flows.name(front)).or_default() += 1;
        self.keep(connection, owned);
    }

    /// Records that this node still serves a DSR connection whose client now hashes to another node. Does nothing if
    /// the client hashes here.
    pub(super) fn keep(&mut self, connection: Connection, owned: &Owned) {
        if let Some(bucket) = foreign_bucket(owned, connection) {
            self.kept.servers |= server_bit(connection.0);
            self.kept.buckets.insert(bucket);
        }
    }

    pub(super) fn kept(&self) -> KeptFlows {
        self.kept
    }

    /// The number of DSR flow records that the fullest nftables set needs.
    pub(super) fn most_records(&self) -> u32 {
        self.counts.values().copied().max().unwrap_or(0)
    }

    pub(super) fn changes(&self) -> [(Change, Set, &Connections); 4] {
        [
            (Change::Remove, Set::Flows, &self.ended),
            (Change::Remove, Set::Closing, &self.ended),
            (Change::Add, Set::Flows, &self.half_closed),
            (Change::Replace, Set::Flows, &self.idle),
        ]
    }

    /// Records that this node may have clients with session affinity in every DSR hash bucket that is assigned to another node. Used when
    /// there are too many clients to list.
    pub(super) fn keep_all_clients(&mut self, owned: &Owned) {
        for (front, (own, _)) in owned.iter().filter(|(_, (_, has_affinity))| *has_affinity) {
            for bucket in (0..BUCKETS as usize).filter(|bucket| !own.contains(*bucket)) {
                self.kept.servers |= server_bit(*front);
                self.kept.buckets.insert(bucket);
            }
        }
    }
}
