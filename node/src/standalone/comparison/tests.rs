#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::*;
use crate::agreement::message::Message;

/// Members that hear each other.
struct Members {
    all: BTreeMap<Name, Comparison>,
    now: Instant,
    /// How many messages have been sent.
    sent: usize,
    /// Every message whose number is a multiple of this is lost.
    loses: usize,
}

fn service(name: &str, port: u16) -> String {
    format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{ports: [{{port: {port}}}]}}}}\n---\n"
    )
}

fn pool(addresses: &str) -> String {
    format!(
        "{{apiVersion: metallb.io/v1beta1, kind: IPAddressPool, metadata: {{name: lan, namespace: metallb-system}}, \
         spec: {{addresses: [{addresses}]}}}}\n---\n"
    )
}

fn objects(text: &str) -> Vec<Change> {
    let read = ferrolb_source::files::document::read("test.yaml", "default", text);
    assert_eq!(read.problems, []);
    Vec::from_iter(read.objects.into_iter().map(|o| Change::Upsert(o.object)))
}

impl Members {
    /// The members a, b and so on with these manifests, of `known` members in all.
    fn new(known: usize, manifests: &[&str]) -> Self {
        let names = Vec::from_iter(
            ('a'..)
                .take(manifests.len())
                .map(|c| Name::from(c.to_string())),
        );
        let one = |(name, text): (&Name, &&str)| {
            let mut one = Comparison::new(name.clone());
            one.source(&objects(text));
            let live = names.iter().cloned().collect();
            one.set_view(View {
                placer: None,
                known,
                live,
            });
            (name.clone(), one)
        };
        Self {
            all: names.iter().zip(manifests).map(one).collect(),
            now: Instant::now(),
            sent: 0,
            loses: usize::MAX,
        }
    }

    fn run(&mut self, time: Duration) {
        let (end, names) = (self.now + time, Vec::from_iter(self.all.keys().cloned()));
        while self.now < end {
            self.now += Duration::from_millis(100);
            for from in &names {
                let digests = self.all.get_mut(from).unwrap().tick(self.now);
                for to in names.iter().filter(|to| *to != from) {
                    self.converse([from, to], digests.clone());
                }
            }
        }
    }

    fn converse(&mut self, [mut from, mut to]: [&Name; 2], mut next: Option<ManifestMessage>) {
        while let Some(message) = next {
            self.sent += 1;
            let Ok(Message::Manifests(message)) =
                Message::decode(&Message::Manifests(message).encode())
            else {
                panic!("it must fit into a message");
            };
            let receiver = self
                .all
                .get_mut(to)
                .filter(|_| !self.sent.is_multiple_of(self.loses));
            next = receiver.and_then(|receiver| receiver.receive(from, message));
            (from, to) = (to, from);
        }
    }

    fn problems(&self, name: &str) -> Vec<String> {
        self.all[name].problems().map(|p| p.to_string()).collect()
    }
}

const MOMENT: Duration = Duration::from_millis(300);

#[test]
fn a_service_is_deleted_when_more_than_half_of_all_members_lack_it() {
    let (web, other) = (&*service("web", 80), &*service("other", 80));
    for (known, manifests, is_deleted) in [
        (1, &[""][..], true),
        (2, &["", web], false),
        (2, &["", ""], true),
        (3, &[""], false),
        (3, &["", web], false),
        (3, &["", web, web], false),
        (3, &["", other], true),
        (3, &[other, "", web], true),
        (4, &["", "", web, web], false),
    ] {
        let mut members = Members::new(known, manifests);
        let web = ObjectKey::new("default", "web");
        assert_eq!(
            members.all["a"].is_deleted(&web),
            known == 1,
            "nobody was heard yet"
        );
        members.run(REPEAT_INTERVAL + MOMENT);
        assert_eq!(
            members.all["a"].is_deleted(&web),
            is_deleted,
            "{known} {manifests:?}"
        );
    }
}

#[test]
fn pools_count_when_most_members_have_the_same() {
    let (old, new) = (pool("192.0.2.0/28"), pool("192.0.2.16/28"));
    let mut members = Members::new(3, &[&old, &old, &old]);
    members.run(MOMENT);
    assert!(members.all["a"].are_pools_shared());
    members.all.get_mut("a").unwrap().source(&objects(&new));
    assert!(
        !members.all["a"].are_pools_shared(),
        "not even for a moment"
    );
    members.run(MOMENT);
    assert!(!members.all["a"].are_pools_shared());
    members.all.get_mut("c").unwrap().source(&objects(&new));
    members.run(MOMENT);
    assert!(members.all["a"].are_pools_shared());
}

#[test]
fn a_difference_that_lasts_is_reported_with_the_member_and_the_objects() {
    let usual = [service("web", 80), service("db", 5432)].concat();
    let odd = [service("web", 81), service("shop", 80)].concat();
    let mut members = Members::new(3, &[&usual, &odd, &format!("# a comment\n{usual}")]);
    members.run(REPORT_DELAY - MOMENT);
    assert_eq!(members.problems("a"), [""; 0]);
    members.run(2 * MOMENT);
    let expected = "Node b: its manifests differ from those of this node: that node is missing Service default/db; only that node has Service default/shop; \
                    that node has a different version of Service default/web. Put the same manifests on every node";
    assert_eq!(members.problems("a"), [expected]);
    assert_eq!(members.problems("b").len(), 2);
    let mut mended = objects(&usual);
    mended.push(Change::Remove(
        Kind::Service,
        ObjectKey::new("default", "shop"),
    ));
    members.all.get_mut("b").unwrap().source(&mended);
    members.run(MOMENT);
    assert_eq!(
        [members.problems("a"), members.problems("b")].concat(),
        [""; 0]
    );
}

#[test]
fn another_version_of_ferrolb_is_compared_by_the_names_alone() {
    let mut members = Members::new(2, &[&service("web", 80), &service("web", 81)]);
    members.run(REPORT_DELAY + MOMENT);
    assert_eq!(members.problems("a").len(), 1);
    let a = members.all.get_mut("a").unwrap();
    let (version, sums) = ("9.9.9".to_owned(), a.peers["b"].sums.clone());
    a.receive(&"b".into(), ManifestMessage::Digests { version, sums });
    assert_eq!(members.problems("a"), [""; 0]);
}

#[test]
fn long_lists_arrive_although_messages_are_lost_and_one_change_costs_few() {
    let many =
        String::from_iter((0..2000).map(|n| service(&format!("{}-{n}", "s".repeat(50)), 80)));
    let mut members = Members::new(2, &["", &many]);
    members.loses = 37;
    members.run(20 * REPEAT_INTERVAL);
    assert!(
        members.problems("a")[0].contains(" and 1997 more."),
        "{:?}",
        members.problems("a")
    );
    (members.loses, members.sent) = (usize::MAX, 0);
    members
        .all
        .get_mut("b")
        .unwrap()
        .source(&objects(&service("web", 80)));
    members.run(MOMENT);
    assert!(members.problems("a")[0].contains(" and 1998 more."));
    assert!(members.sent < 15, "{}", members.sent);
}
