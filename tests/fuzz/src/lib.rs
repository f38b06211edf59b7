//! The targets of fuzzing. `hack/fuzz` gives them new inputs, and a plain test those of their corpora. This crate is internal.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::change::Change;
use ferrolb_controller::{Assignments, Settings, State, desired};
use ferrolb_node::agreement::message::Message as Agreement;
use ferrolb_node::agreement::table::{Table, Version};
use ferrolb_source::files::document;
use ferrolb_speaker::internal::{Event, Machine};
use ferrolb_speaker::layer2::frame::Frame;
use ferrolb_speaker::layer2::frame::arp::Mac;
use ferrolb_speaker::layer2::hello::frame::{Hello, Sealer};
use ferrolb_speaker::layer2::hello::link_state::Update;
use ferrolb_speaker::ownership::machine::{Clock, Moved};
use ferrolb_speaker::ownership::message::{MAX_OPAQUE, Message, NodeName};
use ferrolb_speaker::ownership::timers::Timers;
use ferrolb_speaker::ownership::wire::key::Key;
use ferrolb_speaker::ownership::wire::keys::Keys;
use ferrolb_speaker::ownership::wire::message::{decode, encode};
use ferrolb_speaker::ownership::wire::session::Sessions;

/// Takes one input, and panics if the product does or if its result is wrong.
pub type Target = fn(&[u8]);

/// The targets by name. Each has a corpus of that name.
pub const TARGETS: [(&str, Target); 10] = [
    ("agreement", agreement),
    ("annotations", annotations),
    ("bgp", ferrolb_bgp::fuzz),
    ("config", config),
    ("datagram", datagram),
    ("frame", frame),
    ("hello", hello),
    ("manifests", manifests),
    ("message", message),
    ("pool", pool),
];

/// ARP and neighbour discovery, from anybody on the LAN. An answer claims what was asked for, and is no question.
fn frame(bytes: &[u8]) {
    let own = Mac([2, 0, 0, 0, 0, 1]);
    let Some(frame) = Frame::parse(bytes) else {
        return;
    };
    if let Some(answer) = frame.answer(own) {
        let sent = Frame::parse(&answer.build()).expect("an answer is valid");
        assert_eq!(sent.claims(), Some((frame.target(), own)));
        assert!(!sent.is_question());
    }
}

fn members() -> BTreeSet<NodeName> {
    ["a", "b", "c"].map(Into::into).into()
}

/// A hello from anybody on the LAN, and what a member that has the key may put into a hello or a link state.
fn hello(bytes: &[u8]) {
    let keys = Keys::new(&Key::derive(b"a secret"));
    let mut sealer = Sealer::new("a".into(), 1);
    sealer.set_members(members().iter());
    assert_eq!(sealer.open(&keys, bytes), None);
    if let Ok(hello) = Hello::decode(bytes) {
        let frame = sealer.seal(&keys, keys.wanted(), Mac::BROADCAST, &hello);
        assert_eq!(sealer.open(&keys, &frame.unwrap()).unwrap().2, hello);
    }
    if let Ok(update) = Update::decode(bytes) {
        let sent = Update::decode(&update.encode()).unwrap();
        assert!(sent == update || bytes.len() > MAX_OPAQUE);
    }
}

/// A datagram from anybody, also as a change to a real one. Without the key, nobody gets a message through.
fn datagram(bytes: &[u8]) {
    let [mut a, mut b] = [("a", 1), ("b", 2)].map(|(me, seed)| {
        let keys = Keys::new(&Key::derive(b"a secret"));
        let mut sessions = Sessions::new(me.into(), keys, [seed; 32]);
        sessions.set_members(&members());
        sessions
    });
    let first = a.seal(&"b".into(), &Message::Ping).unwrap();
    let (_, challenge) = b.open(&first).replies.unwrap();
    let (_, real) = a.open(&challenge[0]).replies.unwrap();
    assert!(matches!(b.open(&real[0]).message, Some(Ok(_))));
    let mut changed = real[0].clone();
    changed.resize(changed.len().max(bytes.len()), 0);
    changed.iter_mut().zip(bytes).for_each(|(to, by)| *to ^= by);
    for forged in [bytes, &changed] {
        assert!(!matches!(b.open(forged).message, Some(Ok(_))));
    }
}

/// A message from a member that has the key, up to the decisions that follow from it.
fn message(bytes: &[u8]) {
    let Ok(message) = decode(bytes) else { return };
    assert_eq!(decode(&encode(&message).unwrap()).unwrap(), message);
    let clock = |ms| Clock {
        now: Duration::from_millis(ms),
        wall: 1_800_000_000_000 + ms,
    };
    let mut machine = Machine::new(Timers::default(), "a".into(), &members(), 1, clock(0));
    let addresses = BTreeSet::from([IpAddr::from([192, 0, 2, 1])]);
    let all = Moved::between(&BTreeSet::new(), &addresses);
    let mut actions = Vec::new();
    for event in [Event::Addresses(all), Event::Eligible(addresses)] {
        machine.step(event, clock(0), &mut actions);
    }
    // Before the node has settled, and after.
    for ms in (0..4000).step_by(250) {
        if ms % 3000 == 0 {
            let (from, message) = ("b".into(), message.clone());
            machine.step(Event::Received { from, message }, clock(ms), &mut actions);
        }
        machine.step(Event::Tick, clock(ms), &mut actions);
    }
}

/// What members without an API server say about assignments.
fn agreement(bytes: &[u8]) {
    if let Ok(message) = Agreement::decode(bytes) {
        assert_eq!(message.encode(), bytes);
    }
    if let Ok(table) = Table::decode(Version::default(), bytes) {
        assert_eq!(
            Table::decode(Version::default(), &table.encode()),
            Ok(table)
        );
    }
    let _ = Table::default().changed(Version::default(), bytes);
}

/// Pools, MetalLB's ConfigMap, annotations and all other objects, up to the addresses that they get. A second pass changes none.
fn manifests(bytes: &[u8]) {
    let Ok(text) = ferrolb_source::text::decode(bytes.to_vec(), u64::MAX) else {
        return;
    };
    let read = document::read("a.yaml", "default", &text);
    assert!(read.problems.iter().all(|p| !p.to_string().is_empty()));
    let changes: Vec<_> = read
        .objects
        .iter()
        .map(|found| Change::Upsert(found.object.clone()))
        .collect();
    let folder = Settings {
        service_cidrs: vec!["10.96.0.0/12".parse().unwrap()],
        service_cidrs_are_assumed: true,
        ..Settings::default()
    };
    for settings in [Settings::default(), folder] {
        let mut state = State::new(settings);
        state.apply_all(&changes);
        let first = desired(&state, &Assignments::default()).assignments;
        assert_eq!(desired(&state, &first).assignments, first);
    }
}

/// A pool and two Services in which `$0`, `$1` and so on are the lines of the input. So the time goes into values and not into YAML.
fn filled(template: &str, bytes: &[u8]) {
    let input = String::from_utf8_lossy(bytes);
    let lines = input.split('\n').chain(std::iter::repeat(""));
    let mut text = template.to_owned();
    for (number, line) in lines.take(5).enumerate() {
        text = text.replace(&format!("${number}"), &serde_json::to_string(line).unwrap());
    }
    manifests(text.as_bytes());
}

const SERVICES: &str = "
---
{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {type: LoadBalancer, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: b}, spec: {type: LoadBalancer, ipFamilyPolicy: PreferDualStack, ports: [{port: 81}]}}
";

/// The ranges of a pool, and its annotations.
fn pool(bytes: &[u8]) {
    let pool = "{apiVersion: metallb.io/v1beta1, kind: IPAddressPool, spec: {addresses: [$0, $1], avoidBuggyIPs: true}, metadata: {name: p, \
        annotations: {ferrolb.io/reserve: $2, ferrolb.io/quota: $3, ferrolb.io/reuse-delay: $4}}}";
    filled(&format!("{pool}{SERVICES}"), bytes);
}

/// The annotations of a Service, which any tenant can write, and the probe of a slice.
fn annotations(bytes: &[u8]) {
    let objects = "{apiVersion: metallb.io/v1beta1, kind: IPAddressPool, metadata: {name: p}, spec: {addresses: [192.0.2.0/30, 'fd00::/126']}}
---
{apiVersion: v1, kind: Service, spec: {type: LoadBalancer, ports: [{port: 80}]}, metadata: {name: c, annotations: {metallb.io/loadBalancerIPs: $0, \
        metallb.io/address-pool: $1, metallb.io/allow-shared-ip: $2, ferrolb.io/scheduler: $3, service.beta.kubernetes.io/load-balancer-source-ranges: $4}}}";
    filled(&format!("{objects}{SERVICES}"), bytes);
    let slice = "{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, endpoints: [{addresses: [192.0.2.9]}], \
        metadata: {name: a, labels: {kubernetes.io/service-name: a}, annotations: {ferrolb.io/readiness-probe: $0}}}";
    filled(slice, bytes);
}

/// The text in MetalLB's old ConfigMap.
fn config(bytes: &[u8]) {
    let text = serde_json::to_string(&String::from_utf8_lossy(bytes)).unwrap();
    let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: config, namespace: metallb-system}, data: {config: ";
    manifests(format!("{map}{text}}}}}{SERVICES}").as_bytes());
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use k8s_openapi::ByteString;

    use super::TARGETS;

    #[test]
    fn every_target_takes_every_input_of_its_corpus() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
        assert_eq!(folder.read_dir().unwrap().count(), TARGETS.len());
        for (name, target) in TARGETS {
            let corpus = std::fs::read_to_string(folder.join(name)).unwrap();
            assert!(!corpus.is_empty(), "the corpus {name} is empty");
            for (number, line) in (1..).zip(corpus.lines()) {
                let ByteString(input) = serde_json::from_value(line.into()).unwrap();
                let taken = std::panic::catch_unwind(|| target(&input));
                assert!(taken.is_ok(), "line {number} of the corpus {name}");
            }
        }
    }
}
