//! Tables, chains and sets as netlink messages, with the user data that `nft` needs to list them well.
//!
//! The kernel stores the user data without reading it. `nft` (libnftnl `udata.h`) reads comments and byte orders from it.

use ferrolb_api::proxy_config::InterfaceName;
use netlink_packet_core::{DefaultNla, NLM_F_CREATE};
use netlink_packet_netfilter::nftables::{
    ChainAttribute, DevHookNumber, Hook as HookAttribute, HookNumber, InetHookNumber,
    NfTablesMessage, SetAttribute, SetDescription, SetFlags, TableAttribute, TableFlags,
};
use netlink_packet_netfilter::none::ControlMessage;
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterProtoFamily};

use super::super::netlink::Request;
use super::atom::{be32, nested, string};
use super::rule::{Chain, Data, Family, Field, HookPoint, SetDef};
use super::table_id::{TableId, TableRef};
use super::type_of::{typeof_slots, typeof_ttls};

/// A message to nfnetlink.
pub(crate) type Message = Request<NetfilterMessage>;

/// `nft`'s type numbers (`datatype.h`).
const TYPE_INTEGER: u32 = 4;
const TYPE_IPADDR: u32 = 7;
const TYPE_IP6ADDR: u32 = 8;
const TYPE_ETHERADDR: u32 = 9;
const TYPE_INET_PROTOCOL: u32 = 12;
const TYPE_INET_SERVICE: u32 = 13;
pub(super) const TYPE_ICMP: u32 = 14;
const TYPE_MARK: u32 = 19;
const TYPE_IFINDEX: u32 = 20;
pub(super) const TYPE_ICMPV6: u32 = 29;
const TYPE_CLASSID: u32 = 23;
const TYPE_IFNAME: u32 = 41;
/// Each type in a concatenation takes six bits.
const TYPE_BITS: u32 = 6;
/// `NFT_DATA_VERDICT`.
const DATA_VERDICT: u32 = 0xffff_ff00;
/// `NFNL_SUBSYS_NFTABLES`, in the header of a batch.
const SUBSYS_NFTABLES: u16 = 10;
/// `NFTA_HOOK_DEVS`.
pub(super) const HOOK_DEVICES: u16 = 4;
/// `NFTNL_UDATA_*`.
pub(super) const UDATA_COMMENT: u8 = 0;
pub(super) const UDATA_SET_KEYBYTEORDER: u8 = 0;
const UDATA_SET_DATABYTEORDER: u8 = 1;
const UDATA_SET_COMMENT: u8 = 7;
/// `enum byteorder` of `nft`.
const HOST_ENDIAN: u32 = 1;
pub(super) const BIG_ENDIAN: u32 = 2;

/// The `nft` type number and the length in bytes of a set's key.
pub(super) fn key_type(key: &[Field]) -> (u32, u32) {
    key.iter().fold((0, 0), |(kind, len), field| {
        let (k, l) = match field {
            Field::Addr(Family::V4) => (TYPE_IPADDR, 4),
            Field::Addr(Family::V6) => (TYPE_IP6ADDR, 16),
            Field::Proto => (TYPE_INET_PROTOCOL, 1),
            Field::Port => (TYPE_INET_SERVICE, 2),
            Field::Interface => (TYPE_IFNAME, InterfaceName::SIZE as u32),
            Field::Mark => (TYPE_MARK, 4),
            Field::Class => (TYPE_CLASSID, 4),
            // `nft` 0.9.8 aborts on an integer key type. Later versions use the set's `typeof` declaration.
            Field::Slot => (TYPE_MARK, 4),
            Field::InterfaceIndex => (TYPE_IFINDEX, 4),
            Field::Mac => (TYPE_ETHERADDR, 6),
            Field::Ttl => (TYPE_INTEGER, 1),
        };
        let l = if key.len() > 1 { field_len(l) } else { l };
        (kind << TYPE_BITS | k, len + l)
    })
}

/// Whether the kernel's key type `number` matches a set's `key` fields. An endpoint index may have the type `mark`, or `integer` as `nft`
/// and earlier ferrolb versions declare it.
pub(super) fn is_key_type(number: u32, key: &[Field]) -> bool {
    let (own, _) = key_type(key);
    number == own || key.last() == Some(&Field::Slot) && number == own ^ TYPE_MARK ^ TYPE_INTEGER
}

/// Rounds a field's length up to whole 32-bit registers, as a concatenated key requires.
fn field_len(len: u32) -> u32 {
    len.next_multiple_of(4)
}

fn control(message: ControlMessage) -> Message {
    Request::new(
        0,
        NetfilterMessage::new(
            NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, SUBSYS_NFTABLES),
            message,
        ),
    )
}

/// First message of a transaction.
pub(super) fn begin() -> Message {
    control(ControlMessage::BatchBegin)
}

/// Last message of a transaction.
pub(super) fn end() -> Message {
    control(ControlMessage::BatchEnd)
}

pub(super) fn udata(out: &mut Vec<u8>, kind: u8, value: &[u8]) {
    // A user data length is one byte. Longer comments are cut.
    let len = value.len().min(250) as u8;
    out.extend([kind, len]);
    out.extend(value.iter().take(len.into()));
}

pub(super) fn comment(out: &mut Vec<u8>, kind: u8, text: &str) {
    let mut value: Vec<u8> = text.bytes().take(127).collect();
    value.push(0);
    udata(out, kind, &value);
}

/// The message that clears a table's dormant flag, which reattaches its chains to their hooks.
pub(super) fn wake_table(table: TableId) -> Message {
    let mut message = table.table();
    let flags = TableAttribute::Flags(TableFlags::empty());
    message.attributes.push(flags);
    table.message(0, NfTablesMessage::NewTable(message))
}

pub(super) fn new_table(table: TableId) -> Message {
    let mut data = Vec::new();
    comment(
        &mut data,
        UDATA_COMMENT,
        "service proxy: rules are static, elements follow the Services",
    );
    let mut message = table.table();
    let attributes = &mut message.attributes;
    attributes.push(TableAttribute::UserData(data));
    // A trailing space in the name selects the `owner` flag, so only this socket may change the table. `nft` drops the space when it loads
    // a saved ruleset, so the load does not touch the owned table, which the kernel would refuse.
    if table.name.ends_with(' ') {
        attributes.push(TableAttribute::Flags(TableFlags::Owner));
    }
    table.message(NLM_F_CREATE, NfTablesMessage::NewTable(message))
}

pub(crate) fn delete_table(table: TableRef<'_>) -> Message {
    table.message(0, NfTablesMessage::DeleteTable(table.table()))
}

/// The kernel's flags for a set.
pub(super) fn set_flags(set: &SetDef) -> SetFlags {
    let mut flags = SetFlags::empty();
    flags.set(SetFlags::Interval, set.interval);
    flags.set(SetFlags::Concat, set.interval && set.key.len() > 1);
    flags.set(SetFlags::Map, set.data.is_some());
    flags.set(SetFlags::Eval, set.learns.is_some());
    flags.set(
        SetFlags::Timeout,
        set.timeout.is_some() || set.learns.is_some() && set.data.is_some(),
    );
    flags
}

/// Type number and length of a map's values.
pub(super) fn data_type(set: &SetDef, data: Data) -> (u32, u32) {
    match data {
        Data::Verdict => (DATA_VERDICT, 0),
        Data::Mark => (TYPE_MARK, 4),
        Data::Class => (TYPE_CLASSID, 4),
        Data::Endpoint(family) if set.next_hops().is_some() => key_type(&[Field::Addr(family)]),
        Data::Endpoint(family) => key_type(&[Field::Addr(family), Field::Port]),
        Data::InterfaceIndex => key_type(&[Field::InterfaceIndex]),
        Data::Mac => key_type(&[Field::Mac]),
        Data::Ttl => key_type(&[Field::Ttl]),
    }
}

pub(super) fn new_set(table: TableId, set: &SetDef, id: u32) -> Message {
    let (kind, len) = key_type(set.key);
    let mut message = table.set(Some(set.name));
    let attributes = &mut message.attributes;
    attributes.extend([
        SetAttribute::Flags(set_flags(set)),
        SetAttribute::KeyType(kind),
        SetAttribute::KeyLen(len),
        SetAttribute::Id(id),
    ]);
    let mut data = Vec::new();
    // `nft` treats interface names as host byte order.
    let order = match set.key {
        [Field::Interface | Field::InterfaceIndex | Field::Mark | Field::Class] => HOST_ENDIAN,
        _ => BIG_ENDIAN,
    };
    udata(&mut data, UDATA_SET_KEYBYTEORDER, &order.to_ne_bytes());
    if let Some(value) = set.data {
        let (kind, len) = data_type(set, value);
        attributes.push(SetAttribute::DataType(kind));
        if value != Data::Verdict {
            attributes.push(SetAttribute::DataLen(len));
        }
        if matches!(value, Data::Mark | Data::Class | Data::InterfaceIndex) {
            udata(
                &mut data,
                UDATA_SET_DATABYTEORDER,
                &HOST_ENDIAN.to_ne_bytes(),
            );
        }
    }
    if set.interval && set.key.len() > 1 {
        // For each field: NFTA_LIST_ELEM { NFTA_SET_FIELD_LEN }.
        let fields: Vec<DefaultNla> = set
            .key
            .iter()
            .map(|field| nested(1, &[be32(1, key_type(&[*field]).1)]))
            .collect();
        attributes.push(SetAttribute::Description(vec![SetDescription::Other(
            nested(2, &fields),
        )]));
    }
    match set.key {
        [Field::Addr(family), .., Field::Slot] => data.extend(typeof_slots(*family)),
        [Field::Ttl] => data.extend(typeof_ttls()),
        _ => {}
    }
    attributes.extend(
        set.timeout
            .map(|seconds| SetAttribute::Timeout(u64::from(seconds) * 1000)),
    );
    let size = |most| SetAttribute::Description(vec![SetDescription::Size(most)]);
    let most = set.learns.filter(|most| *most != SetDef::DEFAULT_SIZE);
    attributes.extend(most.map(size));
    comment(&mut data, UDATA_SET_COMMENT, set.comment);
    attributes.push(SetAttribute::UserData(data));
    table.message(NLM_F_CREATE, NfTablesMessage::NewSet(message))
}

pub(super) fn delete_set(table: TableId, name: &str) -> Message {
    table.message(0, NfTablesMessage::DeleteSet(table.set(Some(name))))
}

/// Deletes all elements of a set.
pub(super) fn flush_set(table: TableId, name: &str) -> Message {
    table.message(0, NfTablesMessage::DeleteSetElement(table.elements(name)))
}

/// The kernel's hook number of a base chain, with its priority and type.
pub(super) fn hook_of(chain: &Chain) -> Option<(InetHookNumber, i32, &'static str)> {
    let hook = chain.hook?;
    let number = match hook.point {
        HookPoint::Prerouting => InetHookNumber::PreRouting,
        HookPoint::Input => InetHookNumber::LocalIn,
        HookPoint::Forward => InetHookNumber::Forward,
        HookPoint::Output => InetHookNumber::LocalOut,
        HookPoint::Postrouting => InetHookNumber::PostRouting,
        HookPoint::Ingress => u32::from(DevHookNumber::Ingress).into(),
    };
    Some((
        number,
        hook.priority,
        if hook.nat { "nat" } else { "filter" },
    ))
}

pub(super) fn new_chain(table: TableId, chain: &Chain) -> Message {
    let mut message = table.chain(Some(chain.name));
    let attributes = &mut message.attributes;
    if let Some((number, priority, kind)) = hook_of(chain) {
        let mut hook = vec![
            HookAttribute::Number(HookNumber::Inet(number)),
            HookAttribute::Priority(priority.cast_unsigned()),
        ];
        if !chain.devices.is_empty() {
            // NFTA_DEVICE_NAME
            let names = Vec::from_iter(chain.devices.iter().map(|name| string(1, name)));
            hook.push(HookAttribute::Other(nested(HOOK_DEVICES, &names)));
        }
        attributes.push(ChainAttribute::Hook(hook));
        // NF_ACCEPT
        attributes.push(ChainAttribute::Policy(1));
        attributes.push(ChainAttribute::Type(kind.to_owned()));
    }
    table.message(NLM_F_CREATE, NfTablesMessage::NewChain(message))
}

pub(crate) fn delete_chain(table: TableRef<'_>, name: &str) -> Message {
    table.message(0, NfTablesMessage::DeleteChain(table.chain(Some(name))))
}

/// Deletes all rules of a chain.
pub(crate) fn flush_chain(table: TableRef<'_>, name: &str) -> Message {
    table.message(0, NfTablesMessage::DeleteRule(table.rules(Some(name))))
}
