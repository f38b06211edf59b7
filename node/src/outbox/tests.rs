#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use ferrolb_api::object::Object;
use ferrolb_api::view::Node;

use super::*;

fn node(name: &str, uid: &str) -> Change {
    let node = Node {
        name: name.into(),
        uid: uid.into(),
        ..Node::default()
    };
    Change::Upsert(Object::Node(node.into()))
}

fn gone(name: &str) -> Change {
    Change::Remove(Kind::Node, ObjectKey::new("", name))
}

#[tokio::test]
async fn a_busy_daemon_gets_the_last_change_of_each_object_once_it_has_room() {
    let (to, mut daemon) = mpsc::channel(1);
    let mut outbox = Outbox::new(to);
    outbox.put(Vec::new());
    outbox.put(vec![node("b", "1"), node("a", "1")]);
    outbox.put(vec![gone("a"), node("b", "2")]);
    outbox.flush();
    assert_eq!(daemon.recv().await.unwrap(), Batch::default());
    outbox.deliver().await;
    let batch = daemon.recv().await.unwrap();
    assert_eq!(batch.changes, [node("b", "2"), gone("a")]);
    outbox.put(vec![node("c", "1")]);
    assert_eq!(daemon.recv().await.unwrap().changes, [node("c", "1")]);
}
