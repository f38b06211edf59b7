//! Nexthop objects (ip-nexthop(8), `linux/nexthop.h`). Without `nexthop_compat_mode`, a route names only the object, and not its gateway.
//! The crate rtnetlink lacks their messages.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;

use futures_util::StreamExt;
use rtnetlink::packet_core::{
    NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage,
    NetlinkPayload, NetlinkSerializable, NlasIterator,
};
use rtnetlink::sys::{SocketAddr, protocols::NETLINK_ROUTE};

/// `RTM_GETNEXTHOP`.
const GET: u16 = 106;
/// The length of `struct nhmsg`.
const HEADER: usize = 8;
/// `NHA_ID`, `NHA_GATEWAY`.
const ID: u16 = 1;
const GATEWAY: u16 = 6;

/// The gateways by the id of their object. A group, a black hole and a bare interface have none.
pub(super) type Nexthops = BTreeMap<u32, Option<IpAddr>>;

/// An answer, or the request for all of them.
#[derive(Debug, Default)]
struct Nexthop {
    id: u32,
    gateway: Option<IpAddr>,
}

impl NetlinkSerializable for Nexthop {
    fn message_type(&self) -> u16 {
        GET
    }

    fn buffer_len(&self) -> usize {
        HEADER
    }

    fn serialize(&self, buffer: &mut [u8]) {
        buffer.fill(0);
    }
}

impl NetlinkDeserializable for Nexthop {
    type Error = Infallible;

    fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> Result<Self, Infallible> {
        let mut nexthop = Self::default();
        for attribute in NlasIterator::new(payload.get(HEADER..).unwrap_or_default()).flatten() {
            let short = <[u8; 4]>::try_from(attribute.value());
            let long = <[u8; 16]>::try_from(attribute.value());
            match attribute.kind() {
                ID => nexthop.id = short.map_or(0, u32::from_ne_bytes),
                GATEWAY => {
                    nexthop.gateway = short.map(IpAddr::from).or(long.map(IpAddr::from)).ok()
                }
                _ => {}
            }
        }
        Ok(nexthop)
    }
}

/// Reads all of them. Linux before 5.3 refuses the request, and has none.
pub(super) async fn read() -> io::Result<Nexthops> {
    let (connection, handle, _) = rtnetlink::proto::new_connection(NETLINK_ROUTE)?;
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    let request = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(Nexthop::default()));
    let answers = handle
        .request(request, SocketAddr::new(0, 0))
        .map_err(io::Error::other)?;
    let all = answers.filter_map(async |answer| match answer.payload {
        NetlinkPayload::InnerMessage(nexthop) => Some((nexthop.id, nexthop.gateway)),
        _ => None,
    });
    tokio::select! {
        all = all.collect() => Ok(all),
        () = connection => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}
