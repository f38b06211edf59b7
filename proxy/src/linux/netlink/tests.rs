//! Real and damaged kernel messages for the tests of the decoders.
#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

/// Payloads of messages that a Linux 6 kernel sent, grouped by request.
pub(crate) fn captured(name: &str) -> Vec<Vec<u8>> {
    let files = concat!(
        include_str!("captured/rtnetlink.txt"),
        include_str!("captured/nftables.txt"),
        include_str!("captured/ipvs.txt")
    );
    let lines = files.lines();
    let mine = lines.filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let hex = |text: &str| -> Vec<u8> {
        let digits: Vec<u8> = text
            .bytes()
            .map(|b| (b as char).to_digit(16).unwrap() as u8)
            .collect();
        digits.chunks(2).map(|d| d[0] << 4 | d[1]).collect()
    };
    mine.map(|line| hex(line.split_once(' ').unwrap().1))
        .collect()
}

/// One of the messages with some bytes changed, often in the length of an attribute, or with its end cut off.
pub(crate) fn damaged(messages: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let changes = prop::collection::vec(
        (any::<prop::sample::Index>(), any::<u8>(), any::<bool>()),
        0..6,
    );
    (
        prop::sample::select(messages),
        changes,
        any::<prop::sample::Index>(),
        prop::bool::weighted(0.3),
    )
        .prop_map(|(mut message, changes, end, cut)| {
            for (at, value, aligned) in changes {
                let at = at.index(message.len());
                // Lengths are at multiples of four.
                let at = if aligned { at & !3 } else { at };
                message[at] = value;
            }
            if cut {
                message.truncate(end.index(message.len()));
            }
            message
        })
}
