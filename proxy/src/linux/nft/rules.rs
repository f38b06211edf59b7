//! Encodes nftables rules as netlink messages. Each carries a fingerprint of its definition, so that after a restart the proxy recognises
//! rules that are already right.

use ferrolb_api::hash::fnv1a;
use netlink_packet_core::{Emitable, NLM_F_APPEND, NLM_F_CREATE};
use netlink_packet_netfilter::nftables::{
    DataAttribute, ListAttribute, NfTablesMessage, RuleAttribute, SetAttribute, SetDescription,
    SetElementAttribute, SetElementList, SetFlags,
};

use super::encode::{BIG_ENDIAN, Message, UDATA_COMMENT, UDATA_SET_KEYBYTEORDER, comment, udata};
use super::expr::lower;
use super::rule::Rule;
use super::table_id::TableId;

/// The user data type under which ferrolb stores a rule's fingerprint, next to its comment. `nft` skips unknown types.
const UDATA_FINGERPRINT: u8 = 0xf1;

/// Emits the messages that create a rule's anonymous sets and append the rule. Set IDs start at `id`; returns the next free ID.
pub(super) fn new_rule(
    table: TableId,
    chain: &str,
    rule: &Rule,
    id: u32,
    out: &mut Vec<Message>,
) -> u32 {
    let lowered = lower(&rule.statements, id);
    let next = id.wrapping_add(lowered.sets.len() as u32);
    for set in lowered.sets {
        let mut data = Vec::new();
        udata(&mut data, UDATA_SET_KEYBYTEORDER, &BIG_ENDIAN.to_ne_bytes());
        let mut message = table.set(Some("__set%d"));
        message.attributes.extend([
            SetAttribute::Flags(SetFlags::Anonymous | SetFlags::Constant),
            SetAttribute::KeyType(set.key_type),
            SetAttribute::KeyLen(1),
            SetAttribute::Id(set.id),
            SetAttribute::Description(vec![SetDescription::Size(set.keys.len() as u32)]),
            SetAttribute::UserData(data),
        ]);
        out.push(table.message(NLM_F_CREATE, NfTablesMessage::NewSet(message)));
        let elements = set.keys.iter().map(|key| {
            ListAttribute::Element(vec![SetElementAttribute::Key(DataAttribute::Value(vec![
                *key,
            ]))])
        });
        let mut message = table.elements("__set%d");
        message.attributes.extend([
            SetElementList::SetId(set.id),
            SetElementList::Elements(elements.collect()),
        ]);
        out.push(table.message(NLM_F_CREATE, NfTablesMessage::NewSetElement(message)));
    }
    let mut data = Vec::new();
    comment(&mut data, UDATA_COMMENT, rule.comment);
    udata(
        &mut data,
        UDATA_FINGERPRINT,
        &fingerprint(chain, rule).to_be_bytes(),
    );
    let mut message = table.rules(Some(chain));
    message.attributes.extend([
        RuleAttribute::Expressions(lowered.expressions),
        RuleAttribute::UserData(data),
    ]);
    let flags = NLM_F_CREATE | NLM_F_APPEND;
    out.push(table.message(flags, NfTablesMessage::NewRule(message)));
    next
}

/// Hashes a rule's definition: FNV-1a over its chain, comment and expressions, the same in every build.
pub(super) fn fingerprint(chain: &str, rule: &Rule) -> u64 {
    let lowered = lower(&rule.statements, 0);
    let mut expressions = vec![0; lowered.expressions.as_slice().buffer_len()];
    lowered.expressions.as_slice().emit(&mut expressions);
    let keys = lowered.sets.iter().flat_map(|s| s.keys.iter().copied());
    let names = [chain.as_bytes(), &[0], rule.comment.as_bytes(), &[0]].concat();
    fnv1a(names.into_iter().chain(expressions).chain(keys))
}

/// The fingerprint in a rule's user data.
pub(super) fn fingerprint_in(mut data: &[u8]) -> Option<u64> {
    while let [kind, len, rest @ ..] = data {
        let value = rest.get(..usize::from(*len))?;
        if *kind == UDATA_FINGERPRINT {
            return value.try_into().ok().map(u64::from_be_bytes);
        }
        data = rest.get(usize::from(*len)..)?;
    }
    None
}
