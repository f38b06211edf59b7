#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use ferrolb_api::bgp::{BgpObjects, OtherNode, router_bit};
use ferrolb_api::change::Change;
use ferrolb_api::crd::IpAddressPool;
use ferrolb_api::object::Object;
use ferrolb_source::files::document;

use super::*;

const DRAIN_TIME: Duration = Duration::from_secs(5);
const POOL: &str = "IPAddressPool lan {addresses: [198.51.100.0/24, '2001:db8::/64']}";
const PEER: &str = "BGPPeer a {myASN: 1, peerASN: 2, peerAddress: 192.0.2.1}";
const ALL: &str = "BGPAdvertisement all {}";

/// A line has a kind, a name with more metadata, and a specification.
fn read(line: &str) -> Object {
    let (kind, rest) = line.split_once(' ').unwrap();
    let (name, spec) = rest.split_once(" {").unwrap();
    let version = if kind == "BGPPeer" { 2 } else { 1 };
    let text = format!(
        "{{apiVersion: metallb.io/v1beta{version}, kind: {kind}, metadata: {{namespace: metallb-system, name: {name}}}, spec: {{{spec}}}"
    );
    let mut read = document::read("a.yaml", "default", &text);
    assert_eq!(read.problems, []);
    read.objects.remove(0).object
}

fn node(lines: &[&str]) -> NodeContext {
    let mut objects = BgpObjects::default();
    [POOL]
        .iter()
        .chain(lines)
        .for_each(|line| objects.apply(&Change::Upsert(read(line))));
    NodeContext {
        objects: objects.into(),
        ..NodeContext::default()
    }
}

fn pool() -> Option<Arc<IpAddressPool>> {
    match read(POOL) {
        Object::IpAddressPool(pool) => Some(pool),
        _ => None,
    }
}

/// A table, and what the routers have got from it.
struct Routers {
    table: Table,
    now: Instant,
    routes: BTreeMap<(PeerId, IpNet), Arc<Attributes>>,
}

impl Routers {
    fn new(lines: &[&str]) -> Self {
        let mut routers = Self {
            table: Table::new(DRAIN_TIME),
            now: Instant::now(),
            routes: BTreeMap::new(),
        };
        routers.configure(node(lines));
        routers
    }

    /// Returns how many routes were looked at.
    fn apply_inputs(&mut self, inputs: Delta<InputKey, Input>) -> usize {
        self.table.apply_inputs(inputs, self.now);
        let changes = self.table.take_changes().into_iter();
        let changes = changes.flat_map(|(peer, all)| {
            all.into_iter()
                .map(move |(prefix, new)| ((peer, prefix), new))
        });
        let apply = |(key, new)| match new {
            Some(new) => self.routes.insert(key, new),
            None => self.routes.remove(&key),
        };
        changes.map(apply).fold(0, |count, _| count + 1)
    }

    fn configure(&mut self, node: NodeContext) {
        self.apply_inputs([(None, Some(Input::Node(node.into())))].into());
    }

    fn serve(&mut self, address: &str, share: Result<u32, Reason>) -> usize {
        let candidate = Candidate {
            pool: pool().unwrap(),
            is_legacy: false,
            services: vec![Arc::default()],
            share,
            nodes: None,
        };
        self.apply_inputs(
            [(
                Some(address.parse().unwrap()),
                Some(Input::Address(candidate)),
            )]
            .into(),
        )
    }

    fn listed(&self) -> Vec<String> {
        let line = |((peer, prefix), route): (&(PeerId, IpNet), &Arc<Attributes>)| {
            let mut words = vec![peer.0.ip().to_string(), prefix.to_string()];
            words.extend(route.local_pref.map(|number| format!("pref={number}")));
            words.extend(route.share.map(|number| format!("share={number}")));
            words.extend(route.communities.iter().map(Community::to_string));
            words.join(" ")
        };
        self.routes.iter().map(line).collect()
    }

    fn withheld(&mut self, address: &str, is_up: bool) -> Option<Reason> {
        self.table.report_all();
        self.table.take_report(|_, _| is_up)[&address.parse::<IpAddr>().unwrap()]
            .as_ref()
            .unwrap()
            .withheld
    }
}

#[test]
fn a_route_exists_only_while_its_address_is_served_and_one_change_touches_one_route() {
    let mut routers = Routers::new(&[PEER, ALL]);
    for i in 0..50 {
        assert_eq!(routers.serve(&format!("198.51.100.{i}"), Ok(1)), 1);
    }
    assert_eq!(
        routers.serve("198.51.100.0", Err(Reason::NoLocalEndpoint)),
        1
    );
    routers.apply_inputs([(Some([198, 51, 100, 1].into()), None)].into());
    assert_eq!(
        (routers.listed().len(), &*routers.listed()[0]),
        (48, "192.0.2.1 198.51.100.2/32")
    );
    assert_eq!(
        routers.withheld("198.51.100.0", true),
        Some(Reason::NoLocalEndpoint)
    );
    assert_eq!(
        [true, false].map(|is_up| routers.withheld("198.51.100.2", is_up)),
        [None, Some(Reason::PeerDown)]
    );
}

#[test]
fn each_missing_link_between_an_address_and_a_router_has_its_reason() {
    let elsewhere = "BGPPeer a {myASN: 1, peerASN: 2, peerAddress: '2001:db8:1::1', nodeSelectors: [{matchLabels: {rack: b}}]}";
    let both =
        "BGPPeer a {myASN: 1, peerASN: 2, peerAddress: 192.0.2.1, dualStackAddressFamily: true}";
    for (lines, reason) in [
        (
            [
                both,
                "BGPAdvertisement all {nodeSelectors: [{matchLabels: {rack: b}}]}",
            ],
            Some(Reason::NodeNotSelected),
        ),
        (
            [both, "BGPAdvertisement all {peers: [b]}"],
            Some(Reason::NoPeer),
        ),
        ([elsewhere, ALL], Some(Reason::NoPeer)),
        ([PEER, ALL], Some(Reason::NoPeerOfFamily)),
        ([both, ALL], None),
    ] {
        let mut routers = Routers::new(&lines);
        routers.serve("2001:db8::1", Ok(1));
        assert_eq!(
            (
                routers.withheld("2001:db8::1", true),
                routers.listed().len()
            ),
            (reason, reason.map_or(1, |_| 0)),
            "{lines:?}"
        );
    }
    for other in [
        "{ipAddressPools: [other]}",
        "{serviceSelectors: [{matchLabels: {app: b}}]}",
    ] {
        assert_eq!(
            Routers::new(&[PEER, &format!("BGPAdvertisement all {other}")])
                .serve("198.51.100.1", Ok(1)),
            0
        );
    }
}

#[test]
fn an_aggregate_lasts_until_its_last_address_is_gone_and_has_all_their_endpoints() {
    let wide = "BGPAdvertisement wide, annotations:\t{ferrolb.io/link-bandwidth: 'true'} {aggregationLength: 25}";
    let mut routers = Routers::new(&[PEER, wide]);
    routers.serve("198.51.100.1", Ok(2));
    routers.serve("198.51.100.2", Ok(3));
    assert_eq!(routers.listed(), ["192.0.2.1 198.51.100.0/25 share=5"]);
    routers.serve("198.51.100.1", Err(Reason::NoEndpoints));
    assert_eq!(
        (routers.listed(), routers.table.aggregates().len()),
        (vec!["192.0.2.1 198.51.100.0/25 share=3".to_owned()], 1)
    );
    routers.serve("198.51.100.2", Err(Reason::NoEndpoints));
    assert_eq!(
        (routers.listed().len(), routers.table.aggregates().len()),
        (0, 0)
    );
}

#[test]
fn advertisements_of_one_route_add_up_and_a_conflict_is_reported() {
    let names = "Community names {communities: [{name: gold, value: '1:1'}]}";
    let mut routers = Routers::new(&[
        PEER,
        names,
        "BGPAdvertisement a {communities: [gold], localPref: 9}",
        "BGPAdvertisement b {communities: ['2:2'], localPref: 5}",
    ]);
    routers.serve("198.51.100.1", Ok(1));
    assert_eq!(
        routers.listed(),
        ["192.0.2.1 198.51.100.1/32 pref=9 1:1 2:2"]
    );
    assert_eq!(routers.table.problems()[0].field, "spec.localPref");
    routers.configure(node(&[PEER, ALL]));
    assert_eq!(routers.table.problems(), []);
}

#[test]
fn a_broken_reference_changes_nothing_that_runs() {
    let mut routers = Routers::new(&[PEER, ALL]);
    routers.serve("198.51.100.1", Ok(1));
    let before = (routers.listed(), routers.table.sessions().clone());
    for lines in [
        [
            "BGPPeer a {myASN: 1, peerASN: 2, peerAddress: 192.0.2.9, bfdProfile: absent}",
            "BGPAdvertisement all {communities: [absent]}",
        ],
        [
            "BGPPeer a {myASN: 1, peerASN: 2, peerAddress: 192.0.2.9, passwordSecret: {name: absent}}",
            "BGPAdvertisement all {aggregationLength: 16}",
        ],
    ] {
        routers.configure(node(&lines));
        assert_eq!((routers.listed(), routers.table.sessions().clone()), before);
    }
    assert_eq!(
        routers.table.problems()[0].field,
        "spec.passwordSecret.name"
    );
}

#[test]
fn a_drain_warns_then_withdraws_what_another_node_announces() {
    let mut routers = Routers::new(&[PEER, ALL]);
    routers.serve("198.51.100.1", Ok(1));
    let router = router_bit([192, 0, 2, 1].into());
    let draining = |is_active, routers| NodeContext {
        is_draining: true,
        others: vec![OtherNode {
            is_active,
            routers,
            ..OtherNode::default()
        }],
        ..node(&[PEER, ALL])
    };
    let warned = ["192.0.2.1 198.51.100.1/32 pref=0 65535:0"];
    routers.configure(draining(true, router));
    routers.serve("198.51.100.1", Ok(0));
    assert_eq!(routers.listed(), warned);
    assert_eq!(routers.table.deadline(), Some(routers.now + DRAIN_TIME));
    routers.now += DRAIN_TIME;
    routers.apply_inputs(Delta::new());
    assert_eq!(
        (
            routers.listed().len(),
            routers.withheld("198.51.100.1", true),
            routers.table.deadline()
        ),
        (0, Some(Reason::NodeDraining), None)
    );
    for (is_active, sessions) in [(false, router), (true, !router)] {
        routers.configure(draining(is_active, sessions));
        assert_eq!(routers.listed(), warned);
    }
    routers.configure(node(&[PEER, ALL]));
    routers.serve("198.51.100.1", Ok(1));
    assert_eq!(routers.listed(), ["192.0.2.1 198.51.100.1/32"]);
}

#[test]
fn a_worse_node_is_the_last_choice_until_a_better_one_has_a_session_with_that_very_router() {
    let mut routers = Routers::new(&[]);
    let better = OtherNode {
        name: "b".into(),
        is_active: true,
        routers: u64::MAX,
        ..OtherNode::default()
    };
    routers.configure(NodeContext {
        others: vec![better],
        ..node(&[PEER, ALL])
    });
    for (router, prepends) in [([192, 0, 2, 2], vec![1]), ([192, 0, 2, 1], vec![])] {
        routers
            .table
            .set_routers([("b".to_owned(), [router.into()].into())].into());
        routers.serve("198.51.100.1", Ok(0));
        assert_eq!(
            Vec::from_iter(routers.routes.values().map(|route| route.prepend)),
            prepends
        );
    }
    let (_, route) = routers.table.take_report(|_, _| true).pop_first().unwrap();
    let route = route.unwrap();
    assert_eq!(route.reason(), Some(DetailedReason::BetterNode));
    assert_eq!(
        route.withheld,
        Some(Reason::EndpointElsewhere),
        "older CLIs read this field"
    );
}
