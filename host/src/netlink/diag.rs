//! Lists and destroys IP sockets by sock_diag(7) (`linux/inet_diag.h`).

use std::net::{IpAddr, SocketAddr};

use super::attr::{Attributes, Malformed};
use super::{Block, Channel, Error, NetlinkSocket, Outcome, RawMessage, Request};

/// The state `TCP_LISTEN` as a bit. SCTP uses the same number.
pub const LISTENING: u32 = 1 << 10;
/// The state `TCP_CLOSE` as a bit: an unconnected UDP socket.
pub const UNCONNECTED: u32 = 1 << 7;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const INET_DIAG_SKV6ONLY: u16 = 11;
const FAMILIES: [u8; 2] = [libc::AF_INET as u8, libc::AF_INET6 as u8];
/// The length of `struct inet_diag_msg`.
const ANSWER_BYTES: usize = 72;

/// A socket of this network namespace.
#[derive(Debug)]
pub struct InetSocket {
    family: u8,
    /// `struct inet_diag_sockid`: two ports, two addresses, the interface and a cookie.
    id: [u8; 48],
    /// Whether the socket has the option `IPV6_V6ONLY`.
    pub only_v6: bool,
}

impl InetSocket {
    /// The socket's local and remote address, in that order.
    pub fn ends(&self) -> [SocketAddr; 2] {
        [(0, 4), (2, 20)].map(|(port, ip)| {
            let ip = match i32::from(self.family) {
                libc::AF_INET => IpAddr::from(self.field::<4>(ip)),
                _ => IpAddr::from(self.field::<16>(ip)),
            };
            SocketAddr::new(ip, u16::from_be_bytes(self.field(port)))
        })
    }

    fn field<const N: usize>(&self, offset: usize) -> [u8; N] {
        std::array::from_fn(|at| self.id[offset + at])
    }
}

fn decode(payload: &[u8]) -> Result<InetSocket, Malformed> {
    let (header, attributes) = Attributes::split::<ANSWER_BYTES>(payload)?;
    if !FAMILIES.contains(&header[0]) {
        return Err(Malformed("unknown socket family"));
    }
    Ok(InetSocket {
        family: header[0],
        id: std::array::from_fn(|at| header[4 + at]),
        only_v6: attributes.checked()?.get(INET_DIAG_SKV6ONLY) == Some(&[1]),
    })
}

/// Builds a sock_diag request (`struct inet_diag_req_v2`).
fn request(kind: u16, family: u8, protocol: u8, states: u32, id: &[u8; 48]) -> RawMessage<56> {
    let mut header = [0; 56];
    header[..2].copy_from_slice(&[family, protocol]);
    header[4..8].copy_from_slice(&states.to_ne_bytes());
    header[8..].copy_from_slice(id);
    RawMessage(kind, header, Block::default())
}

/// Lists the IPv4 and IPv6 sockets of `protocol` that match the `states` bitmask and `is_wanted`.
pub async fn list<E: From<Error>>(
    channel: &mut Channel<NetlinkSocket, E>,
    protocol: u8,
    states: u32,
    is_wanted: impl Fn(&InetSocket) -> bool,
) -> Result<Vec<InetSocket>, E> {
    let mut all = Vec::new();
    for family in FAMILIES {
        let request = request(SOCK_DIAG_BY_FAMILY, family, protocol, states, &[0; 48]);
        let found = channel.dump(request, Vec::new, |found, _, payload| {
            found.extend(Some(decode(payload)?).filter(&is_wanted));
            Ok(())
        });
        all.extend(found.await?);
    }
    Ok(all)
}

pub(crate) fn destroy(channel: &mut Channel, protocol: u8, socket: &InetSocket) -> Outcome {
    let message = request(SOCK_DESTROY, socket.family, protocol, u32::MAX, &socket.id);
    channel.command(Request::new(0, message))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn message(family: u8, port: u16, ip: &[u8], attributes: &[u8]) -> Vec<u8> {
        let mut bytes = vec![0; ANSWER_BYTES];
        bytes[0] = family;
        bytes[4..6].copy_from_slice(&port.to_be_bytes());
        bytes[8..8 + ip.len()].copy_from_slice(ip);
        bytes.extend_from_slice(attributes);
        bytes
    }

    #[test]
    fn sockets_are_read_and_short_answers_are_refused() {
        let four = decode(&message(2, 22, &[192, 0, 2, 1], &[])).unwrap();
        assert_eq!(four.ends()[0], "192.0.2.1:22".parse().unwrap());
        let unlimited = [6, 0, 8, 0, 1, 0, 0, 0, 5, 0, 11, 0, 0, 0, 0, 0];
        let six = decode(&message(10, 80, &[0; 16], &unlimited)).unwrap();
        assert_eq!(
            (six.ends()[0], six.only_v6),
            ("[::]:80".parse().unwrap(), false)
        );
        let limited = [5, 0, 11, 0, 1, 0, 0, 0];
        let six = decode(&message(10, 80, &[0; 16], &limited)).unwrap();
        assert!(six.only_v6);
        for bad in [
            &message(2, 22, &[], &[])[..ANSWER_BYTES - 1],
            &message(1, 22, &[], &[]),
        ] {
            assert!(decode(bad).is_err());
        }
        for lie in [[0, 0, 11, 0, 1, 0, 0, 0], [200, 0, 11, 0, 1, 0, 0, 0]] {
            assert!(decode(&message(10, 80, &[0; 16], &lie)).is_err());
        }
    }
}
