//! Tells the speaker where this agent reaches the API servers, so that it never announces that address. No object of a cluster names it.

use std::net::SocketAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::view::{Endpoint, EndpointPort, EndpointSlice, Protocol};

/// A synthetic EndpointSlice that adds `server` to `default/kubernetes`. Its name contains a colon, so it cannot collide with a real one.
pub(super) fn slice(server: &SocketAddr) -> Change {
    let port = EndpointPort {
        name: "https".into(),
        protocol: Protocol::Tcp,
        port: server.port(),
    };
    let endpoint = Endpoint {
        address: server.ip().to_canonical(),
        node: None,
        ready: false,
        serving: false,
        terminating: false,
        hints: None,
        weight: None,
        grace: None,
    };
    Change::Upsert(Object::EndpointSlice(Arc::new(EndpointSlice {
        key: ObjectKey::new("default", server.to_string()),
        service: ObjectKey::new("default", "kubernetes"),
        ports: [port].into(),
        endpoints: vec![endpoint],
        triggered: None,
        probes: Box::default(),
    })))
}
