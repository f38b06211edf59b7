//! Builds the netlink messages that refer to an nftables table, or to its chains, rules, sets and elements.

use netlink_packet_netfilter::nftables::{
    ChainAttribute, ChainMessage, NfTablesMessage, RuleAttribute, RuleMessage, SetAttribute,
    SetElementList, SetElementMessage, SetMessage, TableAttribute, TableMessage,
};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterProtoFamily};

use super::encode::Message;
use super::rule::{Family, Table};
use crate::linux::netlink::Request;

/// The family and name of any program's table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TableRef<'a> {
    pub(crate) family: NetfilterProtoFamily,
    pub(crate) name: &'a str,
}

/// The family and name of one of ferrolb's tables.
pub(super) type TableId = TableRef<'static>;

impl TableRef<'_> {
    pub(super) fn of(table: &Table) -> Self {
        let family = match table.ip_family() {
            Some(Family::V4) => NetfilterProtoFamily::IPv4,
            Some(Family::V6) => NetfilterProtoFamily::IPv6,
            None if table.is_netdev() => NetfilterProtoFamily::NetDev,
            None => NetfilterProtoFamily::Inet,
        };
        Self {
            family,
            name: table.name,
        }
    }

    /// Builds a read request in the table's family.
    pub(crate) fn query(self, message: NfTablesMessage) -> NetfilterMessage {
        NetfilterMessage::new(NetfilterHeader::new(self.family, 0, 0), message)
    }

    /// Builds a transaction message in the table's family.
    pub(crate) fn message(self, flags: u16, message: NfTablesMessage) -> Message {
        Request::new(flags, self.query(message))
    }

    pub(super) fn table(self) -> TableMessage {
        let attributes = vec![TableAttribute::Name(self.name.to_owned())];
        TableMessage { attributes }
    }

    /// The netlink message body that selects the table's chain `name`, or all its chains for `None`.
    pub(super) fn chain(self, name: Option<&str>) -> ChainMessage {
        let mut attributes = vec![ChainAttribute::Table(self.name.to_owned())];
        attributes.extend(name.map(str::to_owned).map(ChainAttribute::Name));
        ChainMessage { attributes }
    }

    /// Selects the rules of one chain, or all rules.
    pub(crate) fn rules(self, chain: Option<&str>) -> RuleMessage {
        let mut attributes = vec![RuleAttribute::Table(self.name.to_owned())];
        attributes.extend(chain.map(str::to_owned).map(RuleAttribute::Chain));
        RuleMessage { attributes }
    }

    /// The netlink message body that selects the table's set `name`, or all its sets for `None`.
    pub(super) fn set(self, name: Option<&str>) -> SetMessage {
        let mut attributes = vec![SetAttribute::Table(self.name.to_owned())];
        attributes.extend(name.map(str::to_owned).map(SetAttribute::Name));
        SetMessage { attributes }
    }

    /// Selects the elements of a set.
    pub(super) fn elements(self, set: &str) -> SetElementMessage {
        let attributes = vec![
            SetElementList::Table(self.name.to_owned()),
            SetElementList::Set(set.to_owned()),
        ];
        SetElementMessage { attributes }
    }
}

/// A query about the tables of all families.
pub(crate) fn query_all(message: NfTablesMessage) -> NetfilterMessage {
    let header = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, 0);
    NetfilterMessage::new(header, message)
}
