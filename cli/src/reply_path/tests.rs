#![allow(clippy::unwrap_used)]

use ferrolb_host::{LinkAddress, LinkChange};

use super::*;

/// eth1 and eth3 are on the pool's LAN. eth4 has no address.
fn host() -> HostSnapshot {
    let mut host = HostSnapshot::default();
    let nets = ["192.0.2.1/24", "203.0.113.1/24", "192.0.2.2/24", ""];
    for (index, net) in (1..).zip(nets) {
        host.apply(LinkChange::Link(Link {
            index,
            name: format!("eth{index}"),
            mac: None,
            up: true,
            loopback: false,
            arp: true,
            master: None,
            lower: None,
            active_port: None,
            is_bridge: false,
            calls_netfilter: false,
            mtu: 1500,
        }));
        host.extend(net.parse().map(|net| {
            let address = LinkAddress {
                net,
                lingers: false,
                peer: None,
                broadcast: None,
            };
            LinkChange::Address(index, address)
        }));
    }
    host
}

/// Replies that leave by an interface, because of a route with a prefix of this length.
fn by(interface: u32, prefix_len: u8) -> Lookup {
    let route = Some(Route {
        interface,
        is_local: false,
        prefix_len,
        gateway: None,
    });
    Lookup {
        address: [192, 0, 2, 200].into(),
        client: [198, 51, 100, 7].into(),
        is_anybody: false,
        selector: Selector::Source,
        route,
        plain_route: route,
    }
}

#[test]
fn each_way_back_has_its_mark_and_its_cure() {
    let changed = |mut lookup: Lookup, change: fn(&mut Lookup)| {
        change(&mut lookup);
        lookup
    };
    let unrouted = changed(by(1, 0), |lookup| lookup.route = None);
    let isolated = changed(unrouted.clone(), |lookup| lookup.is_anybody = true);
    let only_by_rule = changed(by(1, 0), |lookup| lookup.plain_route = None);
    let other_proxy = changed(by(2, 0), |lookup| lookup.selector = Selector::Destination);
    let host = host();
    for (arrival, lookup, mark, says) in [
        (1, by(1, 0), Mark::Good, "leave by eth1"),
        (1, by(3, 0), Mark::Good, "leave by eth3"),
        (
            1,
            by(2, 0),
            Mark::Warning,
            "rule add from 192.0.2.0/24 lookup 7001",
        ),
        (
            1,
            by(2, 16),
            Mark::Warning,
            "to 198.51.0.0/16 lookup main suppress_prefixlength 16",
        ),
        (
            4,
            by(2, 0),
            Mark::Warning,
            "onlink table 7004 && ip rule add from 192.0.2.200/32",
        ),
        (
            1,
            other_proxy,
            Mark::Warning,
            "`ip route replace 198.51.100.7 via ROUTER dev eth1`",
        ),
        (
            1,
            unrouted,
            Mark::Fault,
            "`ip route add 198.51.100.7 via ROUTER dev eth1`",
        ),
        (1, isolated, Mark::Unknown, "no default route"),
        (1, only_by_rule, Mark::Warning, "pod IPs"),
    ] {
        let way = advise(&host, &[host.get(arrival).unwrap()], &lookup);
        assert_eq!(way.mark, mark, "{way:?}");
        assert_eq!(
            way.cure.is_none(),
            matches!(mark, Mark::Good | Mark::Unknown),
            "{way:?}"
        );
        assert!(way.says().contains(says), "{way:?}");
    }
}

#[test]
fn translated_replies_are_routed_by_a_mark_which_a_strict_rp_filter_does_not_see() {
    let host = host();
    for (marked, plain, mark, says) in [
        (1, 1, Mark::Good, "leave by eth1"),
        (1, 2, Mark::Unknown, "provided that they get the mark 0x1"),
        (
            2,
            2,
            Mark::Warning,
            "ip rule add fwmark 0x1/0xff lookup 7001",
        ),
        (2, 2, Mark::Warning, "eth1/rp_filter=2"),
    ] {
        let lookup = Lookup {
            selector: Selector::Mark(1),
            plain_route: by(plain, 0).route,
            ..by(marked, 0)
        };
        let way = advise(&host, &[host.get(1).unwrap()], &lookup);
        assert_eq!((way.mark, way.fails_strict_rp_filter), (mark, plain == 2));
        assert!(way.says().contains(says), "{way:?}");
    }
}
