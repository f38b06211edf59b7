//! IP sets over nfnetlink (`linux/netfilter/ipset/ip_set.h`).

use std::io;
use std::time::Duration;

use netlink_packet_core::DefaultNla;
use netlink_packet_netfilter::{NetfilterMessage, NetfilterProtoFamily, NetfilterSubsystem};

use super::names;
use crate::linux::KernelError;
use crate::linux::netlink::{
    Channel, Outcome, OutcomeExt, Request, Socket, be32, netfilter_message, refused, string,
};
use crate::linux::nft::decode::object;

/// `NFNL_SUBSYS_IPSET`.
const SUBSYSTEM: u8 = 6;
/// `IPSET_PROTOCOL_MIN`: the protocol version that all kernels support.
const PROTOCOL: u8 = 6;
/// `IPSET_CMD_*`.
const DESTROY: u8 = 3;
const LIST: u8 = 7;
/// `IPSET_ATTR_*`.
const ATTR_PROTOCOL: u16 = 1;
const ATTR_NAME: u16 = 2;
const ATTR_FLAGS: u16 = 6;
/// `NLA_F_NET_BYTEORDER`.
const BIG_ENDIAN: u16 = 0x4000;
/// `IPSET_FLAG_LIST_SETNAME`: names without members.
const NAMES_ONLY: u32 = 2;
/// `IPSET_ERR_BUSY`: a rule refers to the set.
const BUSY: i32 = 4100;
const MAX_DESTROY_TRIES: u32 = 30;
const DESTROY_RETRY_INTERVAL: Duration = Duration::from_millis(100);

fn message(command: u8, more: DefaultNla) -> NetfilterMessage {
    let subsystem = NetfilterSubsystem::Other(SUBSYSTEM);
    let attributes = vec![DefaultNla::new(ATTR_PROTOCOL, vec![PROTOCOL]), more];
    netfilter_message(subsystem, NetfilterProtoFamily::IPv4, command, attributes)
}

/// The IP sets of kube-proxy.
pub(super) async fn find<S: Socket>(channel: &mut Channel<S>) -> Result<Vec<String>, KernelError> {
    let request = message(LIST, be32(ATTR_FLAGS | BIG_ENDIAN, NAMES_ONLY));
    let names = channel.dump(request, Vec::new, |out, _, payload| {
        let name = object(payload)?.text(ATTR_NAME);
        out.extend(name.filter(|n| names::is_set(n)).map(str::to_owned));
        Ok(())
    });
    names.await
}

/// Deletes IP sets, and returns an error for each that stays. The kernel releases the sets of deleted rules a moment later, so this
/// tries again while a set is in use.
pub(super) async fn remove<S: Socket>(
    channel: &mut Channel<S>,
    names: &[String],
) -> Vec<KernelError> {
    let mut names = names.to_vec();
    let mut errors = Vec::new();
    for attempt in 1..=MAX_DESTROY_TRIES {
        let outcomes = destroy(channel, &names).await;
        let is_busy = |outcome: &Outcome| matches!(outcome, Outcome::Refused(e) if e.raw_os_error() == Some(BUSY));
        let (busy, others): (Vec<_>, Vec<_>) = outcomes
            .into_iter()
            .zip(names)
            .partition(|(o, _)| is_busy(o));
        let failed = |(outcome, name): (Outcome, String)| {
            outcome.error(|| format!("delete the IP set {name}"))
        };
        errors.extend(others.into_iter().filter_map(failed));
        names = busy.into_iter().map(|(_, name)| name).collect();
        if names.is_empty() {
            break;
        }
        if attempt == MAX_DESTROY_TRIES {
            let in_use = |name: &String| {
                let why = io::Error::other("a rule still uses it");
                refused(format!("delete the IP set {name}"), why)
            };
            errors.extend(names.iter().map(in_use));
        } else {
            tokio::time::sleep(DESTROY_RETRY_INTERVAL).await;
        }
    }
    errors
}

async fn destroy<S: Socket>(channel: &mut Channel<S>, names: &[String]) -> Vec<Outcome> {
    let destroy = |name: &String| Request::new(0, message(DESTROY, string(ATTR_NAME, name)));
    let requests: Vec<_> = names.iter().map(destroy).collect();
    channel.pipeline(&requests).await
}
