//! The members by name, with the addresses at which they listen. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::message::NodeName;
use crate::problem::Problem;

/// The members. This node is always one of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Directory {
    me: NodeName,
    addresses: BTreeMap<NodeName, Option<IpAddr>>,
}

impl Directory {
    pub(crate) fn new(me: NodeName, members: &BTreeMap<String, Option<IpAddr>>) -> Self {
        let mut addresses: BTreeMap<NodeName, Option<IpAddr>> = members
            .iter()
            .map(|(name, ip)| (name.as_str().into(), *ip))
            .collect();
        addresses.entry(me.clone()).or_default();
        Self { me, addresses }
    }

    /// This node's name.
    pub(crate) fn me(&self) -> &NodeName {
        &self.me
    }

    /// Each member, with its address if that is known.
    pub(crate) fn all(&self) -> &BTreeMap<NodeName, Option<IpAddr>> {
        &self.addresses
    }

    /// Whether there is a member besides this node.
    pub(crate) fn has_peers(&self) -> bool {
        self.addresses.len() > 1
    }

    /// The IP at which a member listens, if known.
    pub(crate) fn address(&self, member: &NodeName) -> Option<IpAddr> {
        self.addresses.get(member).copied().flatten()
    }

    /// The IP at which this node listens for member traffic, if known.
    pub(crate) fn own_address(&self) -> Option<IpAddr> {
        self.address(&self.me)
    }

    /// The member that listens at this address.
    pub(crate) fn member_at(&self, ip: IpAddr) -> Option<&NodeName> {
        let mut all = self.addresses.iter();
        all.find(|(_, at)| **at == Some(ip)).map(|(name, _)| name)
    }

    /// The problems with member IPs: an IP that several members share, and members of another IP family than this node.
    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        let mut at: BTreeMap<IpAddr, Vec<String>> = BTreeMap::new();
        for (name, address) in &self.addresses {
            if let Some(address) = address {
                at.entry(*address).or_default().push(name.to_string());
            }
        }
        let shared = at.into_iter().filter(|(_, names)| names.len() > 1);
        let shared = shared.map(|(address, members)| Problem::OneAddress { address, members });
        shared.chain(self.other_family())
    }

    fn other_family(&self) -> Option<Problem> {
        let is_v4 = self.own_address()?.is_ipv4();
        let all = self.addresses.iter();
        let others = all.filter(|(_, at)| at.is_some_and(|at| at.is_ipv4() != is_v4));
        let members: Vec<String> = others.map(|(name, _)| name.to_string()).collect();
        let node = self.me.to_string();
        (!members.is_empty()).then_some(Problem::OtherFamily { node, members })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(members: [(&str, &str); 2]) -> Vec<Problem> {
        let members = members.map(|(name, at)| (name.to_owned(), at.parse().ok()));
        let directory = Directory::new("a".into(), &members.into());
        directory.problems().collect()
    }

    #[test]
    fn two_members_with_one_address_are_named() {
        let named = problems([("b", "192.0.2.7"), ("c", "192.0.2.7")]);
        assert_eq!(named.len(), 1);
        assert!(
            named[0].to_string().contains("members b and c"),
            "{named:?}"
        );
    }

    #[test]
    fn members_that_listen_in_the_other_family_are_named() {
        assert_eq!(problems([("a", "192.0.2.1"), ("b", "192.0.2.2")]), []);
        let named = problems([("a", "192.0.2.1"), ("b", "2001:db8::2")]);
        assert!(matches!(named[..], [Problem::OtherFamily { .. }]));
    }
}
