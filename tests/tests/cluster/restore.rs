//! Watches against a real API server whose etcd is restored from a backup, without a revision bump.

use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ferrolb_source::cluster::access::Access;
use ferrolb_source::internal::WatchGroup;
use ferrolb_tests::plane::{Plane, User};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::runtime::watcher::{self, Config, Event};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::client::{join, listen};
use crate::needs;

type Events = BoxStream<'static, watcher::Result<Event<ConfigMap>>>;

/// The events up to the next change, or up to the end of the next list. A list is in brackets.
async fn next(events: &mut Events) -> String {
    let read = async {
        let mut listed = Vec::new();
        loop {
            match events.next().await.unwrap() {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(map)) => listed.push(map.name_any()),
                Ok(Event::InitDone) => return format!("[{}]", listed.join(" ")),
                Ok(Event::Apply(map) | Event::Delete(map)) => return map.name_any(),
                Err(error) => {
                    println!("{error}");
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            }
        }
    };
    let read = tokio::time::timeout(Duration::from_secs(60), read).await;
    read.expect("the watch delivers an event")
}

/// Changes a ConfigMap, and returns its resourceVersion. The watches select the label `role=watched`.
async fn write(maps: &Api<ConfigMap>, name: &str, role: &str) -> u64 {
    let map = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "labels": {"role": role}},
        "data": {"value": ferrolb_api::random::number().to_string()},
    });
    let written = maps
        .patch(name, &PatchParams::apply("test"), &Patch::Apply(map))
        .await;
    written
        .unwrap()
        .resource_version()
        .unwrap()
        .parse()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn watches_relist_after_an_etcd_restore_but_not_after_a_dropped_connection() {
    needs!("watches_relist_after_an_etcd_restore_but_not_after_a_dropped_connection");
    let plane = Plane::start();
    let connections = Arc::<Mutex<Vec<TcpStream>>>::default();
    let (server, accepted) = (plane.server(), Arc::clone(&connections));
    let relay = listen(move |near| {
        accepted.lock().unwrap().push(near.try_clone().unwrap());
        join(near, server, || false);
    });
    let connect = async |kubeconfig| {
        let access = Access {
            kubeconfig: Some(kubeconfig),
            ..Access::default()
        };
        access.connect().await.unwrap().client
    };
    let token = plane.access().token(User::Admin);
    let relayed = connect(plane.access().kubeconfig_with("relayed", token, relay)).await;
    let maps = Api::namespaced(connect(plane.kubeconfig(User::Admin)).await, "default");
    // A watch makes requests only while the test reads it, so the test decides when each one reconnects.
    let watch = || -> Events {
        let config = Config::default().labels("role=watched");
        WatchGroup::default().watch(Api::all(relayed.clone()), config)
    };
    let (mut early, mut late) = (watch(), watch());

    let backed_up = write(&maps, "kept", "watched").await;
    plane.back_up_etcd();
    while write(&maps, "filler", "other").await < backed_up + 200 {}
    let mut position = 0;
    for (name, expected) in [
        ("kept", "[kept]"),
        ("lost", "lost"),
        ("lost", "lost"),
        ("kept", "kept"),
    ] {
        for connection in connections.lock().unwrap().drain(..) {
            let _ = connection.shutdown(Shutdown::Both);
        }
        position = write(&maps, name, "watched").await;
        assert_eq!(next(&mut early).await, expected);
        assert_eq!(next(&mut late).await, expected);
    }

    plane.restore_etcd();
    assert!(write(&maps, "new", "watched").await < position);
    assert_eq!(next(&mut early).await, "[kept new]");
    // The revision overtakes the second watch, and the object that this watch received last changes again.
    while write(&maps, "filler", "other").await < position + 50 {}
    write(&maps, "kept", "watched").await;
    assert_eq!(next(&mut late).await, "[kept new]");
    assert_eq!(next(&mut early).await, "kept");
}
