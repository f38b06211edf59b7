#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod unmet;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::Service;
use ferrolb_controller::state::Settings;

use super::{ABSENT_SERVICE_GRACE, Standalone};
use crate::agreement::machine::View;
use crate::authority::{Authority, Effects};
use crate::store::MemoryStore;

const MANIFESTS: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {namespace: metallb-system, name: config}
data:
  config: |
    address-pools:
    - {name: default, protocol: layer2, addresses: [172.17.255.1-172.17.255.255]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec:
  type: LoadBalancer
  ports: [{port: 80}]
";

fn objects(text: &str) -> Vec<Change> {
    let read = ferrolb_source::files::document::read("test.yaml", "default", text);
    assert!(read.problems.is_empty(), "{:?}", read.problems);
    read.objects
        .into_iter()
        .map(|o| Change::Upsert(o.object))
        .collect()
}

fn batch(text: &str) -> Batch {
    Batch {
        changes: objects(text),
        problems: None,
        ..Batch::default()
    }
}

fn settings() -> Settings {
    Settings {
        class: None,
        service_cidrs: vec!["10.96.0.0/12".parse().unwrap()],
        ..Settings::default()
    }
}

fn alone() -> View {
    View {
        placer: Some("a".into()),
        known: 1,
        live: BTreeSet::new(),
    }
}

fn shown(effects: &Effects) -> Vec<Service> {
    effects
        .proxy
        .iter()
        .flatten()
        .filter_map(|c| match c {
            Change::Upsert(Object::Service(s)) => Some((**s).clone()),
            _ => None,
        })
        .collect()
}

fn vips(service: &Service) -> Vec<IpAddr> {
    service.vips().collect()
}

#[test]
fn nothing_is_shown_before_a_table_is_in_force() {
    let now = Instant::now();
    let mut node = Standalone::new("a", 1, settings(), MemoryStore::default()).unwrap();
    assert!(node.source(batch(MANIFESTS), now).proxy.is_none());
    let effects = node.view(alone(), now);
    let services = shown(&effects);
    assert_eq!(
        vips(&services[0]),
        ["172.17.255.1".parse::<IpAddr>().unwrap()]
    );
    assert_eq!(services[0].cluster_ips.len(), 1);
}

#[test]
fn a_restart_shows_what_was_agreed_before_without_hearing_anybody() {
    let now = Instant::now();
    let mut store = MemoryStore::default();
    {
        let mut node = Standalone::new("a", 1, settings(), SharedStore(&mut store)).unwrap();
        node.source(batch(MANIFESTS), now);
        node.view(alone(), now);
    }
    let mut again = Standalone::new("a", 2, settings(), store).unwrap();
    let services = shown(&again.source(batch(MANIFESTS), now));
    assert_eq!(
        vips(&services[0]),
        ["172.17.255.1".parse::<IpAddr>().unwrap()]
    );
}

#[test]
fn without_a_majority_a_service_waits_and_says_so() {
    let now = Instant::now();
    let mut node = Standalone::new("a", 1, settings(), MemoryStore::default()).unwrap();
    let view = View {
        placer: Some("a".into()),
        known: 3,
        live: BTreeSet::new(),
    };
    node.source(batch(MANIFESTS), now);
    assert!(node.view(view, now).proxy.is_none());
    let web = ObjectKey::new("default", "web");
    assert!(node.touched().contains(&web));
    assert_eq!(node.allocation(&web).unwrap().reason, Reason::NoMajority);
    assert!(node.touched().is_empty());
    // This decides nothing, but the Service waits for a different reason now.
    let both = View {
        placer: Some("b".into()),
        known: 3,
        live: BTreeSet::from(["b".into()]),
    };
    node.view(both, now);
    assert!(node.touched().contains(&web));
    assert_eq!(node.allocation(&web).unwrap().reason, Reason::NotSettled);
}

#[test]
fn a_service_that_goes_is_removed_and_its_address_is_free_again() {
    let mut now = Instant::now();
    let mut node = Standalone::new("a", 1, settings(), MemoryStore::default()).unwrap();
    node.source(batch(MANIFESTS), now);
    node.view(alone(), now);
    now += Duration::from_secs(60);
    node.tick(now);
    let gone = Batch {
        changes: vec![Change::Remove(
            Kind::Service,
            ObjectKey::new("default", "web"),
        )],
        problems: None,
        ..Batch::default()
    };
    assert_eq!(
        node.source(gone, now).proxy,
        Some(vec![Change::Remove(
            Kind::Service,
            ObjectKey::new("default", "web")
        )])
    );
    let other = MANIFESTS.replace("name: web", "name: other");
    let services = shown(&node.source(batch(&other), now));
    assert_eq!(
        vips(services.last().unwrap()),
        ["172.17.255.1".parse::<IpAddr>().unwrap()]
    );
}

/// A store that outlives the node that uses it.
struct SharedStore<'a>(&'a mut MemoryStore);

impl crate::store::Store for SharedStore<'_> {
    fn load(&mut self) -> Result<Option<crate::agreement::table::Saved>, crate::store::StoreError> {
        self.0.load()
    }

    fn save(&mut self, saved: std::sync::Arc<crate::agreement::table::Saved>) {
        self.0.save(saved);
    }

    fn try_saved(&mut self) -> Option<Result<(), crate::store::StoreError>> {
        self.0.try_saved()
    }

    async fn saved(&mut self) -> Result<(), crate::store::StoreError> {
        self.0.saved().await
    }

    fn folder(&self) -> &std::path::Path {
        self.0.folder()
    }
}

#[test]
fn a_request_that_makes_no_sense_is_reported_once_with_its_field() {
    let now = Instant::now();
    let mut node = Standalone::new("a", 1, settings(), MemoryStore::default()).unwrap();
    let text = MANIFESTS.replace(
        "type: LoadBalancer",
        "type: LoadBalancer\n  loadBalancerIP: 172.17.255.300",
    );
    let read = ferrolb_source::files::document::read("web.yaml", "default", &text);
    assert_eq!(read.problems.len(), 1, "{:?}", read.problems);
    let broken = Batch {
        changes: read
            .objects
            .into_iter()
            .map(|o| Change::Upsert(o.object))
            .collect(),
        problems: Some(read.problems.clone()),
        ..Batch::default()
    };
    node.source(broken, now);
    node.view(alone(), now);
    assert_eq!(node.problems(), read.problems);
    assert_eq!(read.problems[0].field, "spec.loadBalancerIP");
}

#[test]
fn a_service_that_cannot_be_read_after_a_restart_gets_its_address_again() {
    let named = |name: &str| MANIFESTS.replace("name: web", &format!("name: {name}"));
    let with = |text: &str, problems| Batch {
        problems,
        ..batch(text)
    };
    for (slip, is_kept) in [
        (MANIFESTS.replace("kind: Service", "kind: Servce"), true),
        (MANIFESTS.replace("  type:", "  typ:"), true),
        (MANIFESTS.replace("ports: [", "ports: "), true),
        (named("old"), false),
    ] {
        for is_mended in [true, false] {
            let now = Instant::now();
            let mut store = MemoryStore::default();
            let mut before = Standalone::new("a", 1, settings(), SharedStore(&mut store)).unwrap();
            before.source(batch(MANIFESTS), now);
            before.view(alone(), now);
            drop(before);
            let mut node = Standalone::new("a", 2, settings(), store).unwrap();
            let has_first = |node: &Standalone<_>, name: &str| {
                let allocation = node.allocation(&ObjectKey::new("default", name)).unwrap();
                vips(&allocation.service) == ["172.17.255.1".parse::<IpAddr>().unwrap()]
            };
            node.view(alone(), now);
            // It may take long until the folder is read.
            let now = now + 2 * ABSENT_SERVICE_GRACE;
            node.tick(now);
            let read = ferrolb_source::files::document::read("a.yaml", "default", &slip);
            let objects = read.objects.into_iter();
            let slipped = Batch {
                changes: objects.map(|o| Change::Upsert(o.object)).collect(),
                problems: Some(read.problems),
                ..Batch::default()
            };
            node.source(slipped, now);
            let now = now + 2 * ABSENT_SERVICE_GRACE;
            node.tick(now);
            node.source(batch(&named("new")), now);
            assert_eq!(has_first(&node, "new"), !is_kept, "{slip}");
            let next = if is_mended { "web" } else { "next" };
            node.source(with(&named(next), Some(Vec::new())), now);
            assert_eq!(has_first(&node, next), is_kept, "{slip}");
        }
    }
}

#[test]
fn a_pipe_in_the_manifests_folder_holds_nothing_up() {
    let dir = std::env::temp_dir().join(format!("ferrolb-pipe-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    nix::unistd::mkfifo(&dir.join("a.yaml"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    std::fs::write(dir.join("b.yaml"), MANIFESTS).unwrap();
    let (tell, told) = std::sync::mpsc::channel();
    let folder = dir.clone();
    std::thread::spawn(move || {
        use ferrolb_source::files::scan::{Limits, Scanner};
        tell.send(Scanner::new(folder, Limits::default()).scan())
    });
    let scan = told
        .recv_timeout(Duration::from_secs(10))
        .expect("it does not wait for a writer");
    std::fs::remove_dir_all(&dir).unwrap();
    assert_eq!(scan.files["b.yaml"].objects.len(), 2);
    assert!(
        scan.files["a.yaml"].problems[0]
            .message()
            .contains("it is not a regular file")
    );
}

/// The messages of problems with an object.
fn said_of(node: &impl Authority, object: &str) -> Vec<String> {
    let problems = node.problems();
    let of = problems.iter().filter(|p| p.subject.to_string() == object);
    of.map(|p| p.message()).collect()
}

#[test]
fn a_disk_that_takes_nothing_is_a_problem_until_it_takes_something() {
    let mut now = Instant::now();
    let mut full = MemoryStore::default();
    full.broken = Some(std::io::ErrorKind::StorageFull);
    let mut node = Standalone::new("a", 1, settings(), full).unwrap();
    node.source(batch(MANIFESTS), now);
    assert!(node.view(alone(), now).proxy.is_none());
    let said = said_of(&node, "State directory memory");
    assert!(
        said.len() == 1 && said[0].contains("no storage space"),
        "{said:?}"
    );
    let allocation = node.allocation(&ObjectKey::new("default", "web")).unwrap();
    assert_eq!(allocation.reason, Reason::NoMajority);
    assert!(
        allocation.message.contains("can save assignments"),
        "{}",
        allocation.message
    );
    node.store.broken = None;
    for _ in 0..12 {
        now += Duration::from_millis(100);
        node.tick(now);
    }
    assert_eq!(node.problems(), []);
    assert!(node.allocation(&ObjectKey::new("default", "web")).is_some());
}

#[test]
fn a_disk_that_does_not_answer_is_a_problem_too() {
    let mut now = Instant::now();
    let mut hangs = MemoryStore::default();
    hangs.hangs = true;
    let mut node = Standalone::new("a", 1, settings(), hangs).unwrap();
    node.source(batch(MANIFESTS), now);
    node.view(alone(), now);
    assert_eq!(node.problems(), []);
    for _ in 0..60 {
        now += Duration::from_millis(100);
        node.tick(now);
    }
    let said = said_of(&node, "State directory memory");
    assert!(
        said.len() == 1 && said[0].contains("has not answered"),
        "{said:?}"
    );
}

#[test]
fn members_that_cannot_write_or_say_the_impossible_are_named() {
    use crate::agreement::message::{Message, Status};
    let mut now = Instant::now();
    let mut node = Standalone::new("c", 1, settings(), MemoryStore::default()).unwrap();
    let view = View {
        placer: Some("a".into()),
        known: 3,
        live: ["a", "b", "c"].map(Into::into).into(),
    };
    node.view(view, now);
    let yields = Status {
        yields: true,
        ..Status::default()
    };
    let mut jumps = Status::default();
    jumps.promised.round = (1 << 63) - 1;
    for (from, status) in [("a", yields), ("b", jumps.clone()), ("b", jumps)] {
        let bytes = Message::Status(status).encode();
        node.received(from.into(), bytes, now);
    }
    now += Duration::from_millis(100);
    node.tick(now);
    let said = [said_of(&node, "Node a"), said_of(&node, "Node b")].concat();
    assert!(
        said.len() == 2
            && said[0].contains("cannot save")
            && said[1].contains("9223372036854775807"),
        "{said:?}"
    );
    now += Duration::from_secs(11 * 60);
    node.tick(now);
    node.tick(now);
    assert_eq!(node.problems(), []);
}

/// The address that a member found to belong to somebody else is passed over, and taken from a Service that has it.
#[test]
fn an_address_that_any_member_reports_is_given_to_no_service() {
    use crate::agreement::message::Message;
    use ferrolb_api::ownership::Owner;

    let mut now = Instant::now();
    let mut node = Standalone::new("a", 1, settings(), MemoryStore::default()).unwrap();
    node.source(batch(MANIFESTS), now);
    let ip = |last: u8| IpAddr::from([172, 17, 255, last]);
    node.reserved(&std::sync::Arc::new([(ip(1), Owner::Gateway)].into()), now);
    let view = View {
        live: ["a", "b"].map(Into::into).into(),
        ..alone()
    };
    let web = |effects: &Effects| vips(&shown(effects)[0]);
    assert_eq!(web(&node.view(view, now)), [ip(2)]);
    let found = Message::Found("172.17.255.2=node b".into());
    node.received("b".into(), found.encode(), now);
    now += Duration::from_millis(500);
    let effects = node.tick(now);
    assert_eq!(web(&effects), [ip(3)]);
    // The other member learns what this one knows.
    let of = |(_, bytes): &(_, Vec<u8>)| match Message::decode(bytes) {
        Ok(Message::Found(text)) => Some(text),
        _ => None,
    };
    let said: Vec<String> = effects.send.iter().filter_map(of).collect();
    assert_eq!(said, ["172.17.255.1=gateway"]);
}

#[test]
fn a_service_that_never_had_an_address_is_not_said_to_keep_it() {
    use ferrolb_api::ownership::Owner;

    let now = Instant::now();
    let mut node = Standalone::new("a", 1, settings(), MemoryStore::default()).unwrap();
    let asks = MANIFESTS.replace(
        "type: LoadBalancer",
        "type: LoadBalancer\n  loadBalancerIP: 172.17.255.1",
    );
    assert_ne!(asks, MANIFESTS);
    node.source(batch(&asks), now);
    // The speaker finds out a moment later.
    let gateway = (IpAddr::from([172, 17, 255, 1]), Owner::Gateway);
    node.reserved(&std::sync::Arc::new([gateway].into()), now);
    let said = node.allocation(&ObjectKey::new("default", "web")).unwrap();
    assert_eq!(said.reason, Reason::AddressOwned);
    assert!(
        said.message.ends_with("request another IP"),
        "{}",
        said.message
    );
}

#[test]
fn a_port_that_nobody_numbers_on_the_nodes_is_reported_until_it_has_a_number() {
    let mut node = Standalone::new("a", 1, settings(), MemoryStore::default()).unwrap();
    let mut said = |spec: &str| {
        let text =
            format!("apiVersion: v1\nkind: Service\nmetadata: {{name: web}}\nspec: {{{spec}}}\n");
        node.source(batch(&text), Instant::now());
        let problems = node.problems().into_iter();
        problems.map(|p| p.to_string()).collect::<Vec<_>>()
    };
    let missing =
        said("type: NodePort, ports: [{port: 80, name: a, nodePort: 30080}, {port: 81, name: b}]");
    assert_eq!(missing.len(), 1, "{missing:?}");
    assert!(missing[0].contains("Service default/web: spec.ports[1].nodePort: is missing"));
    for whole in [
        "type: NodePort, ports: [{port: 80, nodePort: 30080}]",
        "ports: [{port: 80}]",
    ] {
        assert_eq!(said(whole), Vec::<String>::new());
    }
}
