//! Conversions that the standard library has for each IP family, but not for `IpAddr`.

use std::net::IpAddr;

/// An IP address as a number. An IPv4 address fills the low 32 bits.
pub fn ip_bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// The 4 or 16 bytes of an IP address, in network order.
pub fn ip_octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}
