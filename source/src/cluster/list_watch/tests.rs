#![allow(clippy::unwrap_used, clippy::panic)]

use k8s_openapi::api::core::v1::{Namespace, Node};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::*;
use crate::cluster::testing::Server;

type Events<K> = BoxStream<'static, Result<Event<K>, Error>>;

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

/// Applies changes to Nodes, written like `+a -b`. A dot is a write to another resource.
fn write(server: &Server, changes: &str) {
    for change in changes.split_whitespace() {
        match change.split_at(1) {
            ("+", name) => server.put("nodes", named(name)),
            ("-", name) => server.delete("nodes", named(name)),
            _ => server.put("leases", named("other")),
        }
    }
}

/// The events until the first error or `seconds` of silence. A list is in brackets.
async fn read<K: Resource>(events: &mut Events<K>, seconds: u64) -> String {
    let mut text = String::new();
    while let Ok(event) = timeout(Duration::from_secs(seconds), events.next()).await {
        text += &match event.unwrap() {
            Ok(Event::Init) => "[".to_owned(),
            Ok(Event::InitApply(object)) => object.name_any(),
            Ok(Event::InitDone) => "]".to_owned(),
            Ok(Event::Apply(object)) => format!("+{}", object.name_any()),
            Ok(Event::Delete(object)) => format!("-{}", object.name_any()),
            Err(_) => return text + "error",
        };
    }
    text
}

/// A server with the Nodes `a` and `b` at revision 2, and a watch that has listed them.
async fn watching(group: &WatchGroup) -> (Server, Events<Node>) {
    let server = Server::default();
    write(&server, "+a +b");
    let mut nodes = group.watch(Api::all(server.client()), Config::default());
    assert_eq!(read(&mut nodes, 1).await, "[ab]");
    (server, nodes)
}

#[tokio::test(start_paused = true)]
async fn a_restore_causes_one_list() {
    for (lost, after_restore, expected) in [
        // The revision is behind the last event, or behind the last bookmark.
        ("+c +c", "+d", "[abd]"),
        (". . .", "+d", "[abd]"),
        // The revision has overtaken the watch. The witness is older, missing, back again, or newer.
        ("+a", "+d . .", "[abd]"),
        ("+c", ". . .", "[ab]"),
        ("-a", ". . .", "[ab]"),
        ("+c +a", ". . +a", "[ab]"),
    ] {
        let (server, mut nodes) = watching(&WatchGroup::default()).await;
        write(&server, lost);
        read(&mut nodes, 130).await;
        server.restore(2);
        server.disconnect();
        write(&server, after_restore);
        assert_eq!(read(&mut nodes, 1).await, expected, "{lost}");
        write(&server, "+e");
        assert_eq!(read(&mut nodes, 600).await, "+e", "{lost}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_newest_object_of_a_list_is_the_witness() {
    let server = Server::default();
    write(&server, "+a +c +b");
    let mut nodes: Events<Node> =
        WatchGroup::default().watch(Api::all(server.client()), Config::default());
    assert_eq!(read(&mut nodes, 1).await, "[abc]");
    server.restore(2);
    server.disconnect();
    write(&server, ". . .");
    assert_eq!(read(&mut nodes, 1).await, "[ac]");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_connection_causes_no_list() {
    let (server, mut nodes) = watching(&WatchGroup::default()).await;
    for missed in ["", "+c", "+c", "-c", "", "+c"] {
        server.disconnect();
        write(&server, missed);
        assert_eq!(read(&mut nodes, 1).await, missed);
    }
}

/// An API server answers a consistent read with 504 if its cache does not catch up in time.
#[tokio::test(start_paused = true)]
async fn a_lagging_api_server_causes_no_list_but_an_expired_version_does() {
    for (code, expected) in [(504, "+c"), (GONE, "[abc]")] {
        let (server, mut nodes) = watching(&WatchGroup::default()).await;
        server.refuse("nodes", Some(code));
        server.disconnect();
        assert_eq!(read(&mut nodes, 1).await, "error");
        server.refuse("nodes", None);
        write(&server, "+c");
        assert_eq!(read(&mut nodes, 1).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_ends_regularly_is_verified_only_if_it_received_no_bookmark() {
    let (server, mut nodes) = watching(&WatchGroup::default()).await;
    server.requests("nodes");
    assert_eq!(read(&mut nodes, 600).await, "");
    assert_eq!(server.requests("nodes"), 5);
    server.restore(1);
    assert_eq!(read(&mut nodes, 130).await, "[a]");
}

#[tokio::test(start_paused = true)]
async fn a_watch_without_evidence_of_a_restore_relists_with_its_group() {
    let group = WatchGroup::default();
    let (server, mut nodes) = watching(&group).await;
    server.put("namespaces", named("x"));
    write(&server, "+c");
    let mut namespaces: Events<Namespace> =
        group.watch(Api::all(server.client()), Config::default());
    assert_eq!(read(&mut namespaces, 1).await, "[x]");
    assert_eq!(read(&mut nodes, 1).await, "+c");
    server.restore(3);
    server.disconnect();
    server.put("namespaces", named("y"));
    assert_eq!(read(&mut namespaces, 1).await, "");
    assert_eq!(read(&mut nodes, 1).await, "[ab]");
    assert_eq!(read(&mut namespaces, 1).await, "[xy]");
}
