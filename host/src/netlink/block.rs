//! Writes netlink attributes one after the other into one buffer (`linux/netlink.h`, `nla_put` and `nla_nest_start`).
//!
//! The agent sends hundreds of thousands of attributes at startup. The netlink crates allocate for each one, and recompute a nested
//! attribute's length at every enclosing level.

use netlink_packet_core::{DefaultNla, Emitable, NLA_F_NESTED, NetlinkSerializable, Nla};

use super::attr::HEADER;

/// The initial buffer capacity, enough for a typical request's attributes.
const USUAL_REQUEST_BYTES: usize = 128;

/// Encoded netlink attributes. Each must be smaller than 64 KiB.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Block(Vec<u8>);

impl Block {
    /// Builds a block from the attributes that `fill` writes.
    pub fn of(fill: impl FnOnce(&mut Self)) -> Self {
        let mut block = Self(Vec::with_capacity(USUAL_REQUEST_BYTES));
        fill(&mut block);
        block
    }

    /// Appends a netlink attribute.
    pub fn put(&mut self, kind: u16, value: &[u8]) {
        self.put_padded(kind, value, value.len());
    }

    /// Adds an attribute whose value is zero-padded to `length` bytes.
    pub fn put_padded(&mut self, kind: u16, value: &[u8], length: usize) {
        self.attribute(kind, |block| {
            let end = block.0.len() + length;
            block.0.extend_from_slice(value);
            block.0.resize(end, 0);
        });
    }

    /// Adds a nested attribute whose children `fill` writes.
    pub fn nest(&mut self, kind: u16, fill: impl FnOnce(&mut Self)) {
        self.attribute(kind | NLA_F_NESTED, fill);
    }

    /// Adds attributes built with the netlink crates' types.
    pub fn add<T: Nla>(&mut self, attributes: &[T]) {
        let start = self.0.len();
        self.0.resize(start + attributes.buffer_len(), 0);
        attributes.emit(self.0.split_at_mut(start).1);
    }

    fn attribute(&mut self, kind: u16, fill: impl FnOnce(&mut Self)) {
        let start = self.0.len();
        self.0.extend_from_slice(&[0; HEADER]);
        fill(self);
        let length = u16::try_from(self.0.len() - start).unwrap_or(u16::MAX);
        let header = [length, kind].map(u16::to_ne_bytes);
        if let Some(place) = self.0.get_mut(start..start + HEADER) {
            place.copy_from_slice(header.as_flattened());
        }
        self.0.resize(self.0.len().next_multiple_of(HEADER), 0);
    }

    /// The encoded attributes.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Wraps the block in a nested attribute, for use with the netlink crates.
    pub fn nested(self, kind: u16) -> DefaultNla {
        DefaultNla::new(kind | NLA_F_NESTED, self.0)
    }
}

/// A message without a type in the netlink crates: its `nlmsg_type`, its fixed header of `N` bytes, and its attributes.
#[derive(Debug, Clone)]
pub struct RawMessage<const N: usize>(pub u16, pub [u8; N], pub Block);

impl<const N: usize> NetlinkSerializable for RawMessage<N> {
    fn message_type(&self) -> u16 {
        self.0
    }

    fn buffer_len(&self) -> usize {
        N + self.2.bytes().len()
    }

    fn serialize(&self, buffer: &mut [u8]) {
        let Self(_, header, attributes) = self;
        if let Some(place) = buffer.get_mut(..self.buffer_len()) {
            place[..N].copy_from_slice(header);
            place[N..].copy_from_slice(attributes.bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn attributes_are_written_as_the_netlink_crates_write_them(
            values in vec((1..100_u16, vec(any::<u8>(), 0..20)), 0..5),
        ) {
            let theirs = values.iter().map(|(kind, value)| DefaultNla::new(*kind, value.clone()));
            let theirs: Vec<DefaultNla> = theirs.collect();
            let theirs = [Block::of(|block| block.add(&theirs)).nested(7)];
            let ours = |inner: &mut Block| values.iter().for_each(|(kind, value)| inner.put(*kind, value));
            prop_assert_eq!(Block::of(|block| block.nest(7, ours)), Block::of(|block| block.add(&theirs)));
        }
    }
}
