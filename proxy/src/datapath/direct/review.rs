//! Compares the table's records with conntrack: which have ended, and which flows this node keeps in the buckets of others. Pure.

use std::collections::BTreeMap;

use ferrolb_api::forwarding::{Buckets, KeptFlows};
use ferrolb_api::view::Protocol;

use super::buckets::{bucket, server_bit};
use crate::kernel::direct::{Connection, Phase, Records};
use crate::plan::FrontKey;

/// For each steered front: this node's buckets, and whether the client's address alone selects one.
pub(super) type Owned = BTreeMap<FrontKey, (Buckets, bool)>;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Review {
    pub(super) kept: KeptFlows,
    /// Their records must not capture a later connection from the same port.
    pub(super) ended: Vec<Connection>,
    /// Conntrack did not list them. A list may miss an entry, so that needs a second one.
    pub(super) missed: Vec<Connection>,
    /// The client has closed them, and may wait for an answer for longer than their records last.
    pub(super) half_closed: Vec<Connection>,
}

pub(super) fn review(
    owned: &Owned,
    records: &Records,
    tracked: &BTreeMap<Connection, Phase>,
) -> Review {
    let foreign = |(front, client): &Connection| {
        let (own, by_address) = owned.get(front)?;
        Some(bucket(client.ip(), (!by_address).then_some(client.port())))
            .filter(|bucket| !own.contains(*bucket))
    };
    let mut review = Review::default();
    for connection in records
        .flows
        .iter()
        .filter(|(front, _)| front.2 == Protocol::Tcp)
    {
        match tracked.get(connection) {
            None => review.missed.push(*connection),
            Some(Phase::Ended) if foreign(connection).is_none() => review.ended.push(*connection),
            Some(_) => {}
        }
    }
    for (connection, phase) in tracked {
        match phase {
            Phase::Ended if foreign(connection).is_some() => review.ended.push(*connection),
            Phase::HalfClosed if !records.flows.contains(connection) => {
                review.half_closed.push(*connection)
            }
            _ => {}
        }
    }
    let open = records
        .flows
        .iter()
        .filter(|connection| tracked.get(connection) != Some(&Phase::Ended));
    for connection in open.chain(&review.half_closed).chain(&records.clients) {
        if let Some(bucket) = foreign(connection) {
            review.kept.servers |= server_bit(connection.0);
            review.kept.buckets.insert(bucket);
        }
    }
    review
}
