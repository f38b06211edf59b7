#![allow(clippy::unwrap_used)]

use tokio::time::sleep;

use super::*;
use crate::cluster::testing::Server;

#[test]
fn an_invalid_entry_of_the_variable_does_not_hide_the_others() {
    let parsed = Endpoints::parse("192.0.2.1:6443, api:1,,192.0.2.2, [2001:db8::1]:443");
    let parsed = format!("{:?}", parsed.ordered(0));
    assert_eq!(parsed, "[192.0.2.1:6443, [2001:db8::1]:443]");
    assert!(Endpoints::parse("").ordered(7).is_empty());
}

#[test]
fn current_endpoints_take_turns_and_the_last_two_that_left_follow_them() {
    let at =
        |hosts: &[u8]| Vec::from_iter(hosts.iter().map(|n| SocketAddr::from(([192, 0, 2, *n], 1))));
    let mut endpoints = Endpoints::default();
    for left in 0..4 {
        endpoints.update(at(&[1, 2, 3, 4, 5][left..]));
    }
    assert_eq!(endpoints.ordered(0), at(&[4, 5, 3, 2]));
    assert_eq!(endpoints.ordered(3), at(&[5, 4, 3, 2]));
    endpoints.update(at(&[3, 4, 5]));
    assert_eq!(endpoints.ordered(0), at(&[3, 4, 5, 2]));
}

#[tokio::test(start_paused = true)]
async fn the_configmap_is_written_after_a_change_or_a_failure_and_never_emptied() {
    let server = Server::default();
    tokio::spawn(publish_api_servers(server.client(), "own".into()));
    let writes_after = async |address: &str, ready: bool| {
        let labels = json!({"kubernetes.io/service-name": "kubernetes"});
        let slice = json!({
            "metadata": {"name": "kubernetes", "namespace": "default", "labels": labels},
            "addressType": "IPv4", "ports": [{"name": "https", "port": 6443}],
            "endpoints": [{"addresses": [address], "conditions": {"ready": ready}}],
        });
        server.put("endpointslices", slice);
        sleep(RETRY_INTERVAL * 3 / 2).await;
        server.requests("configmaps")
    };
    assert_eq!(writes_after("192.0.2.1", false).await, 0);
    assert_eq!(writes_after("192.0.2.1", true).await, 1);
    assert_eq!(writes_after("192.0.2.1", true).await, 0);
    assert_eq!(writes_after("192.0.2.1", false).await, 0);
    assert!(knows_api_servers());
    server.refuse("configmaps", Some(404));
    assert_eq!(writes_after("192.0.2.2", true).await, 2);
    server.refuse("configmaps", None);
    assert_eq!(writes_after("192.0.2.2", true).await, 1);
    sleep(REWRITE_INTERVAL).await;
    assert_eq!(server.requests("configmaps"), 1);
}
