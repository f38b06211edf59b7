//! The statements for the hook `ingress`. There a packet is still a frame: it has no connection, and may be a fragment.

/// Something that a statement reads or writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operand {
    /// Octets of the Ethernet header: offset and length.
    Link(u32, u32),
    /// Octets of the IP header.
    Network(u32, u32),
    /// Octets of IPv6's fragment header. The rule ends here if there is none.
    Fragment(u32, u32),
    /// Octets from the transport header on.
    Transport(u32, u32),
    /// `meta iif`.
    InputIndex,
    /// `meta pkttype`.
    PacketType,
    /// `meta l4proto`.
    L4Proto,
    /// `meta priority`.
    Priority,
    /// `jhash ... mod N`.
    Hash(&'static [Operand], u32),
}

/// The TTL of IPv4. Writing it corrects the checksum of the header.
pub const IPV4_TTL: Operand = Operand::Network(8, 1);

/// A match or an action. Its numbers are in network order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IngressStatement {
    /// `operand == number`.
    Is(Operand, u32),
    /// `operand < number`.
    Below(Operand, u32),
    /// `operand > number`.
    Above(Operand, u32),
    /// `operand & mask == number`.
    Masked(Operand, u32, u32),
    /// `operand & mask != 0`.
    HasAny(Operand, u32),
    /// `key @set` (true) or `key != @set` (false).
    InSet(&'static [Operand], &'static str, bool),
    /// `key vmap @map`.
    VerdictMap(&'static [Operand], &'static str),
    /// `operand set number`.
    Set(Operand, u32),
    /// `operand set key map @map`. The rule ends here if the map lacks the key.
    FromMap(Operand, &'static [Operand], &'static str),
    /// `update @set { key timeout SECONDS }`, for a map with a value. The rule ends here if the set is full.
    Update(&'static [Operand], &'static str, u32, Option<Operand>),
    /// `delete @set { key }`. For a map the kernel wants a value, and ignores it.
    Delete(&'static [Operand], &'static str, Option<Operand>),
    /// `fwd to iif`, or `fwd to iif map @map`.
    Forward(Option<&'static str>),
}
