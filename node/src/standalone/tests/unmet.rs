//! Node ports and the addresses of a dump, from the manifest to the daemons and the status.

use super::*;

fn on_nodes(name: &str, more: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{type: NodePort, ports: [{{port: 80{more}}}]}}}}\n"
    )
}

fn number(node: &impl Authority, name: &str) -> Option<u16> {
    let allocation = node.allocation(&ObjectKey::new("default", name));
    allocation.unwrap().service.ports[0].node_port
}

fn said(node: &impl Authority) -> Vec<String> {
    node.problems().iter().map(ToString::to_string).collect()
}

#[test]
fn a_node_port_is_served_once_it_is_agreed_and_after_a_restart() {
    let (now, mut store) = (Instant::now(), MemoryStore::default());
    let mut node = Standalone::new("a", 1, settings(), SharedStore(&mut store)).unwrap();
    node.source(batch(&on_nodes("web", "")), now);
    assert_eq!(number(&node, "web"), None);
    assert!(said(&node)[0].contains("the members have not agreed on one"));
    let chosen = shown(&node.view(alone(), now))[0].ports[0].node_port;
    assert!(chosen.is_some() && said(&node).is_empty());
    drop(node);

    let mut again = Standalone::new("a", 2, settings(), store).unwrap();
    let effects = again.source(batch(&on_nodes("web", "")), now);
    assert_eq!(shown(&effects)[0].ports[0].node_port, chosen);
}

#[test]
fn who_names_a_chosen_node_port_is_told_whose_it_is_until_it_is_free() {
    let now = Instant::now();
    let mut node = Standalone::new("a", 1, settings(), MemoryStore::default()).unwrap();
    node.source(batch(&on_nodes("web", "")), now);
    node.view(alone(), now);
    let chosen = number(&node, "web").unwrap();
    node.source(
        batch(&on_nodes("new", &format!(", nodePort: {chosen}"))),
        now,
    );
    assert_eq!(
        [number(&node, "web"), number(&node, "new")],
        [Some(chosen), None]
    );
    let begin = format!(
        "Service default/new: spec.ports[0].nodePort: {chosen} is already allocated to Service default/web"
    );
    assert!(said(&node)[0].starts_with(&begin), "{:?}", said(&node));
    node.source(batch(&on_nodes("web", ", nodePort: 30080")), now);
    assert_eq!((number(&node, "new"), said(&node)), (Some(chosen), vec![]));
}

#[test]
fn an_address_of_a_dump_is_kept_or_the_status_says_why_not() {
    for (had, has, why) in [
        ("172.17.255.7", "172.17.255.7", None),
        ("192.0.2.7", "172.17.255.1", Some("it is in no pool")),
    ] {
        let now = Instant::now();
        let mut node = Standalone::new("a", 1, settings(), MemoryStore::default()).unwrap();
        let dump = format!("{MANIFESTS}status: {{loadBalancer: {{ingress: [{{ip: {had}}}]}}}}\n");
        node.source(batch(&dump), now);
        let services = shown(&node.view(alone(), now));
        assert_eq!(vips(&services[0]), [has.parse::<IpAddr>().unwrap()]);
        let said = said(&node);
        assert_eq!(said.len(), usize::from(why.is_some()), "{said:?}");
        if let Some(why) = why {
            let text = format!("{had} is not kept, because {why}. The Service has {has}");
            assert!(said[0].contains(&text), "{said:?}");
        }
        node.source(batch(MANIFESTS), now);
        assert_eq!(node.problems(), []);
    }
}
