//! The hash that the nftables `jhash` expression computes: Bob Jenkins' lookup3.

use std::net::SocketAddr;

use ferrolb_api::internal::ip_octets;

use crate::linux::nft::rule::HASH_SEED;

/// The value that affinity rules store for a client's endpoint: the endpoint's hash, scaled to below `u32::MAX`.
pub(super) fn remembered(endpoint: SocketAddr) -> u32 {
    lookup3(&bytes(endpoint), HASH_SEED).saturating_sub(1)
}

/// An IP and a port, laid out as in nftables registers.
pub(super) fn bytes(endpoint: SocketAddr) -> Vec<u8> {
    let mut bytes = ip_octets(endpoint.ip());
    bytes.extend(endpoint.port().to_be_bytes());
    bytes.extend([0; 2]);
    bytes
}

/// The kernel's `jhash`. Linux reads the last block in little-endian order, and the others in native byte order.
pub(super) fn lookup3(bytes: &[u8], seed: u32) -> u32 {
    let start = 0xdead_beef_u32.wrapping_add(bytes.len() as u32);
    let mut state = [start.wrapping_add(seed); 3];
    let mut blocks = bytes.chunks(12).peekable();
    while let Some(block) = blocks.next() {
        let is_last = blocks.peek().is_none();
        for (sum, word) in state.iter_mut().zip(block.chunks(4)) {
            let word = word
                .iter()
                .rfold(0, |word, byte| word << 8 | u32::from(*byte));
            *sum = sum.wrapping_add(if is_last { word } else { word.to_le() });
        }
        if is_last {
            let [_, hash, _] = [14, 11, 25, 16, 4, 14, 24]
                .into_iter()
                .fold(state, |[a, b, c], bits| {
                    [b, (c ^ b).wrapping_sub(b.rotate_left(bits)), a]
                });
            return hash;
        }
        state = [4, 6, 8, 16, 19, 4]
            .into_iter()
            .fold(state, |[a, b, c], bits| {
                [
                    b,
                    c.wrapping_add(b),
                    a.wrapping_sub(c) ^ c.rotate_left(bits),
                ]
            });
    }
    state[2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_values_of_lookup3_come_out() {
        let text = b"Four score and seven years ago";
        assert_eq!(lookup3(b"", 0), 0xdead_beef);
        assert_eq!(lookup3(text, 0), 0x1777_0551);
        assert_eq!(lookup3(text, 1), 0xcd62_8161);
    }
}
