//! Determines this node's name and IPs and the initial members, from the settings, the KubeProxyConfiguration and the first batch of
//! objects, in that order.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_api::Family;
use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_api::view::Node;

use crate::config::AgentConfig;
use crate::error::Error;
use crate::membership::Membership;

/// This node's name and IPs, and the cluster membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    me: String,
    addresses: Vec<IpAddr>,
    /// The node IPs from flags and the Node object, from which `addresses` is chosen.
    named: DeclaredAddresses,
    uid: Option<String>,
    membership: Membership,
}

/// A node's configured IPs, in order of preference.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct DeclaredAddresses {
    /// The IPs from `--node-ip` or `--member`.
    given: Vec<IpAddr>,
    /// The Node object's InternalIPs. `None` if `--node-ip` overrides them.
    internal: Option<Vec<IpAddr>>,
}

impl DeclaredAddresses {
    fn all(&self) -> impl Iterator<Item = IpAddr> {
        let internal = self.internal.iter().flatten();
        self.given.iter().chain(internal).copied()
    }
}

impl Identity {
    /// The name of this node.
    pub(crate) fn me(&self) -> &str {
        &self.me
    }

    /// This node's IPs, at most one per family.
    pub(crate) fn addresses(&self) -> &[IpAddr] {
        &self.addresses
    }

    /// The UID of this node's Node object at startup, if there was one.
    pub(crate) fn uid(&self) -> Option<&str> {
        self.uid.as_deref()
    }

    pub(crate) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Restores the agents known before a restart. See [`Membership::remember`].
    pub(crate) fn remember(&mut self, agents: BTreeMap<String, IpAddr>) {
        self.membership.remember(agents);
    }

    /// Forgets the nodes that no longer run an agent, and returns true if there were any. See [`Membership::retire`].
    pub(crate) fn retire(&mut self, now: Instant) -> bool {
        self.membership.retire(now)
    }

    /// Applies a change to the membership. Returns whether this node's InternalIPs changed.
    pub(crate) fn follow(&mut self, change: &Change) -> bool {
        self.membership.apply(change);
        match (change, &mut self.named.internal) {
            (Change::Upsert(Object::Node(node)), Some(internal)) if node.name == self.me => {
                let moved = *internal != node.internal_ips;
                internal.clone_from(&node.internal_ips);
                moved
            }
            _ => false,
        }
    }

    /// Recomputes this node's IPs. Prefers configured IPs that are on a `local` interface. Falls back to `routed`, the source IPs of the
    /// default routes, because the Node object may lag behind the interface or name a NAT address. If neither exists, the previous IP
    /// stays.
    pub(crate) fn refresh_node_ips(&mut self, local: &BTreeSet<IpAddr>, routed: &[IpAddr]) {
        let named = self.named.all().filter(|ip| local.contains(ip));
        let expected = |ip: &&IpAddr| {
            self.addresses
                .iter()
                .any(|a| Family::of(*a) == Family::of(**ip))
        };
        let routed = routed.iter().filter(expected);
        let mut addresses = named
            .chain(routed.chain(&self.addresses).copied())
            .collect();
        one_per_family(&mut addresses);
        self.addresses = addresses;
    }
}

/// The host's own name and IP, which are the defaults for the node's identity.
#[derive(Debug, Clone, Default)]
pub(crate) struct Host {
    pub(crate) name: String,
    /// The source IP of the default route, if there is one.
    pub(crate) address: Option<IpAddr>,
}

/// This node's name: `--node-name`, else `hostnameOverride`, else the lowercased host name.
pub(crate) fn name(args: &AgentConfig, config: Option<&ProxyConfig>, host: &str) -> String {
    let given = args.node_name.clone();
    let given = given.or_else(|| config.and_then(|c| c.hostname_override.clone()));
    given.unwrap_or_else(|| host.to_ascii_lowercase())
}

/// Determines this node's name, IPs and initial membership. `first` is the initial list of objects.
pub(crate) fn identify(
    args: &AgentConfig,
    config: Option<&ProxyConfig>,
    host: &Host,
    first: &[Change],
) -> Result<Identity, Error> {
    let me = name(args, config, &host.name);
    let listed = listed(&args.members)?;
    let mut named = DeclaredAddresses {
        given: args.node_ip.clone(),
        internal: None,
    };
    if named.given.is_empty() {
        named.given.extend(listed.get(&me));
        let node = own_node(&me, first);
        named.internal = Some(node.map(|n| n.internal_ips.clone()).unwrap_or_default());
    }
    let mut addresses: Vec<IpAddr> = named.all().collect();
    if addresses.is_empty() && listed.is_empty() {
        addresses.extend(host.address);
    }
    one_per_family(&mut addresses);
    let Some(own) = addresses.first().copied() else {
        return Err(Error::Usage(format!(
            "no address is known for this node ({me}): give --node-ip, a --member {me}=IP, or a Node object of that name with an InternalIP"
        )));
    };
    let mut membership = if listed.is_empty() {
        Membership::followed(&me, Some(own), args.agents.clone())
    } else {
        Membership::listed(&me, listed)
    };
    let others = |membership: &Membership| {
        let names = membership.known().into_keys();
        names.filter(|name| *name != me).collect::<Vec<_>>()
    };
    if own_node(&me, first).is_none() && args.members.iter().all(|(name, _)| *name != me) {
        let mut all = membership.clone();
        first.iter().for_each(|change| all.apply(change));
        let others = others(&all);
        if !others.is_empty() {
            return Err(Error::Usage(format!(
                "this node ({me}) is not among the known nodes ({}): correct --node-name, or add this node",
                others.join(", ")
            )));
        }
    }
    first.iter().for_each(|change| membership.apply(change));
    if membership.members().len() > 1 && args.key_file.is_none() {
        return Err(Error::Usage(
            "multiple members need a shared key: create one with `(umask 077; head -c 32 /dev/urandom > FILE)`, copy it to every node and \
             set --key-file FILE"
                .into(),
        ));
    }
    let uid = own_node(&me, first).map(|node| node.uid.clone());
    Ok(Identity {
        uid: uid.filter(|uid| !uid.is_empty()),
        me,
        addresses,
        named,
        membership,
    })
}

/// Checks that this node's IPs from `--node-ip` and `--member` are on a local interface. The Node object's IPs are not checked, because
/// they may be NAT addresses.
pub(crate) fn on_this_machine(args: &AgentConfig, me: &str, local: &[IpAddr]) -> Result<(), Error> {
    let given = args
        .node_ip
        .iter()
        .map(|ip| (*ip, format!("--node-ip {ip}")));
    let listed = args.members.iter().filter(|(name, _)| name == me);
    let listed = listed.map(|(name, ip)| (*ip, format!("--member {name}={ip}")));
    let Some((_, option)) = given.chain(listed).find(|(ip, _)| !local.contains(ip)) else {
        return Ok(());
    };
    let usable: Vec<String> = local
        .iter()
        .filter(|ip| !ip.is_loopback())
        .map(ToString::to_string)
        .collect();
    Err(Error::Usage(format!(
        "{option}: no interface of this machine has this address; the machine has {}. Give one of these, or bring the interface up first",
        if usable.is_empty() {
            "none".to_owned()
        } else {
            usable.join(", ")
        }
    )))
}

pub(crate) fn listed(members: &[(String, IpAddr)]) -> Result<BTreeMap<String, IpAddr>, Error> {
    let mut listed = BTreeMap::new();
    for (name, ip) in members {
        if let Some((other, _)) = listed.iter().find(|(_, at)| *at == ip) {
            return Err(Error::Usage(format!(
                "--member {other}={ip} and --member {name}={ip} use the same IP: give each member its own IP"
            )));
        }
        if listed.insert(name.clone(), *ip).is_some() {
            return Err(Error::Usage(format!("--member {name} is given twice")));
        }
    }
    Ok(listed)
}

fn own_node<'a>(me: &str, objects: &'a [Change]) -> Option<&'a Node> {
    objects.iter().find_map(|c| match c {
        Change::Upsert(Object::Node(node)) if node.name == me => Some(&**node),
        _ => None,
    })
}

/// Keeps only the first address of each family.
fn one_per_family(addresses: &mut Vec<IpAddr>) {
    let (mut v4, mut v6) = (false, false);
    addresses.retain(|a| {
        let seen = if a.is_ipv4() { &mut v4 } else { &mut v6 };
        !std::mem::replace(seen, true)
    });
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    fn host(name: &str) -> Host {
        Host {
            name: name.to_owned(),
            address: None,
        }
    }

    fn named(name: &str) -> AgentConfig {
        let mut config = AgentConfig::new("s");
        config.node_name = Some(name.to_owned());
        config
    }

    fn with_members(mut config: AgentConfig, members: &[(&str, &str)]) -> AgentConfig {
        let members = members.iter();
        config.members = members
            .map(|(name, ip)| ((*name).to_owned(), ip.parse().unwrap()))
            .collect();
        config
    }

    fn node(name: &str, ip: &str) -> Change {
        Change::Upsert(Object::Node(
            Node {
                name: name.into(),
                internal_ips: vec![ip.parse().unwrap()],
                ..Node::default()
            }
            .into(),
        ))
    }

    #[test]
    fn a_single_node_needs_only_its_address() {
        let mut config = AgentConfig::new("s");
        config.node_ip = vec!["192.0.2.1".parse().unwrap()];
        let found = identify(&config, None, &host("Box"), &[]).unwrap();
        assert_eq!(found.me, "box");
        let address = Some("192.0.2.1".parse().unwrap());
        assert_eq!(
            found.membership.members(),
            [("box".to_owned(), address)].into()
        );
    }

    #[test]
    fn a_single_node_has_the_address_of_its_default_route_unless_something_names_one() {
        let host = Host {
            name: "box".into(),
            address: Some("192.0.2.7".parse().unwrap()),
        };
        let mut config = AgentConfig::new("s");
        let found = identify(&config, None, &host, &[]).unwrap();
        assert_eq!(found.addresses, [host.address.unwrap()]);
        let found = identify(&config, None, &host, &[node("box", "192.0.2.1")]).unwrap();
        assert_eq!(found.addresses, ["192.0.2.1".parse::<IpAddr>().unwrap()]);
        config.node_ip = vec!["192.0.2.2".parse().unwrap()];
        let found = identify(&config, None, &host, &[]).unwrap();
        assert_eq!(found.addresses, ["192.0.2.2".parse::<IpAddr>().unwrap()]);
    }

    #[test]
    fn a_node_follows_its_address_as_soon_as_an_interface_has_it() {
        let ips =
            |list: &[&str]| -> Vec<IpAddr> { list.iter().map(|a| a.parse().unwrap()).collect() };
        let nodes = [node("a", "192.0.2.1")];
        let mut found = identify(&named("a"), None, &host("box"), &nodes).unwrap();
        // What the interfaces have, from where the default routes send, what the Node object names, and what the node's addresses are
        // then.
        type Listed = &'static [&'static str];
        let steps: [(Listed, Listed, &str, Listed); 7] = [
            (
                &["192.0.2.1", "2001:db8::1"],
                &["192.0.2.1", "2001:db8::1"],
                "192.0.2.1",
                &["192.0.2.1"],
            ),
            (&[], &[], "192.0.2.1", &["192.0.2.1"]),
            (
                &["192.0.2.2", "192.0.2.3"],
                &["192.0.2.2"],
                "192.0.2.1",
                &["192.0.2.2"],
            ),
            (
                &["192.0.2.2", "192.0.2.3"],
                &["192.0.2.2"],
                "192.0.2.3",
                &["192.0.2.3"],
            ),
            (
                &["192.0.2.2"],
                &["192.0.2.2"],
                "203.0.113.1",
                &["192.0.2.2"],
            ),
            (
                &["192.0.2.2", "2001:db8::1"],
                &["192.0.2.2"],
                "2001:db8::1",
                &["2001:db8::1", "192.0.2.2"],
            ),
            (
                &["192.0.2.4"],
                &["192.0.2.4"],
                "192.0.2.4",
                &["192.0.2.4", "2001:db8::1"],
            ),
        ];
        for (local, routed, named, expected) in steps {
            let moved = found.named.all().ne(ips(&[named]));
            assert_eq!(found.follow(&node("a", named)), moved);
            assert!(!found.follow(&node("b", "192.0.2.9")));
            found.refresh_node_ips(&ips(local).into_iter().collect(), &ips(routed));
            assert_eq!(found.addresses, ips(expected), "{local:?} {named}");
        }
        let mut config = named("a");
        config.node_ip = ips(&["192.0.2.1"]);
        let mut given = identify(&config, None, &host("box"), &nodes).unwrap();
        assert!(!given.follow(&node("a", "192.0.2.2")));
    }

    #[test]
    fn node_objects_are_the_members_where_none_is_listed() {
        let nodes = [node("a", "192.0.2.1"), node("b", "192.0.2.2")];
        let mut config = named("b");
        config.key_file = Some("k".into());
        let found = identify(&config, None, &host("box"), &nodes).unwrap();
        assert_eq!(found.membership.members().len(), 2);
        assert_eq!(found.addresses, ["192.0.2.2".parse::<IpAddr>().unwrap()]);
    }

    #[test]
    fn several_members_without_a_key_are_refused_with_the_way_to_make_one() {
        let error = identify(
            &with_members(named("a"), &[("a", "192.0.2.1"), ("b", "192.0.2.2")]),
            None,
            &host("box"),
            &[],
        );
        assert!(error.unwrap_err().to_string().contains("/dev/urandom"));
    }

    #[test]
    fn a_node_that_is_not_among_the_members_is_refused() {
        let mut config = with_members(named("c"), &[("a", "192.0.2.1")]);
        config.node_ip = vec!["192.0.2.3".parse().unwrap()];
        let error = identify(&config, None, &host("box"), &[]);
        assert_eq!(
            error.unwrap_err().to_string(),
            "this node (c) is not among the known nodes (a): correct --node-name, or add this node"
        );
    }

    #[test]
    fn a_node_without_any_address_is_reported_where_to_give_one() {
        let error = identify(&named("c"), None, &host("box"), &[]).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("no address is known for this node (c): give --node-ip")
        );
    }

    #[test]
    fn two_members_with_one_address_are_refused() {
        let config = with_members(named("a"), &[("a", "192.0.2.1"), ("b", "192.0.2.1")]);
        assert_eq!(
            identify(&config, None, &host("box"), &[])
                .unwrap_err()
                .to_string(),
            "--member a=192.0.2.1 and --member b=192.0.2.1 use the same IP: give each member its own IP"
        );
    }

    #[test]
    fn an_address_that_this_machine_does_not_have_is_refused_with_those_that_it_has() {
        let local = ["127.0.0.1", "192.0.2.1", "2001:db8::1"].map(|ip| ip.parse().unwrap());
        let mut config = named("a");
        for (ip, right) in [
            ("192.0.2.1", true),
            ("2001:db8::1", true),
            ("192.0.2.9", false),
        ] {
            config.node_ip = vec![ip.parse().unwrap()];
            assert_eq!(on_this_machine(&config, "a", &local).is_ok(), right, "{ip}");
        }
        assert_eq!(
            on_this_machine(&config, "a", &local)
                .unwrap_err()
                .to_string(),
            "--node-ip 192.0.2.9: no interface of this machine has this address; the machine has 192.0.2.1, 2001:db8::1. Give one of \
             these, or bring the interface up first"
        );
        let listed = with_members(named("a"), &[("a", "192.0.2.9"), ("b", "192.0.2.2")]);
        let error = on_this_machine(&listed, "a", &local).unwrap_err();
        assert!(error.to_string().starts_with("--member a=192.0.2.9: "));
        assert!(on_this_machine(&listed, "c", &local).is_ok());
    }
}
