//! Runs the speaker through its released entry points, as a program that embeds it would.

use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::change::{Batch, Change};
use ferrolb_api::delta;
use ferrolb_api::object::Object;
use ferrolb_api::view::{IngressAddress, Service, ServiceDefinition, ServiceType};
use ferrolb_source::files::document;
use ferrolb_speaker::layer2::loopback;
use ferrolb_speaker::run::{Config, Stop, Wiring, run};
use ferrolb_speaker::wire::key::Key;
use ferrolb_tests::crowd::CONFIGURATION;
use ferrolb_tests::lan::Lan;
use ferrolb_tests::need::Need;
use ferrolb_tests::{need, wait};
use tokio::sync::{mpsc, watch};

/// A pool, an L2Advertisement and a Service with this VIP.
fn objects(ip: IpAddr) -> Batch {
    let definition = ServiceDefinition {
        service_type: ServiceType::LoadBalancer,
        ..Default::default()
    };
    let service = Service {
        ingress: vec![IngressAddress { ip, vip: true }],
        ..definition.into()
    };
    let pool = document::read("pool.yaml", "default", CONFIGURATION).objects;
    let all = pool
        .into_iter()
        .map(|found| found.object)
        .chain([Object::Service(service.into())]);
    Batch {
        changes: all.map(Change::Upsert).collect(),
        ..Batch::default()
    }
}

#[test]
fn the_released_speaker_api_puts_a_vip_on_loopback_and_stops() {
    need!(
        "the_released_speaker_api_puts_a_vip_on_loopback_and_stops",
        Need::Root
    );
    let mut lan = Lan::new();
    let node = lan.plug("a", 11);
    let (vip, key) = (IpAddr::from([172, 17, 128, 1]), Key::random().unwrap());
    let (lifetime, lifetimes) = watch::channel(None);
    let config = Config {
        loopback: Some(lifetime),
        probes: false,
        ..Config::new("a", key.clone())
    };
    let ((source, batches), stop) = (mpsc::channel(1), watch::Sender::default());
    source.try_send(objects(vip)).unwrap();
    let wiring = Wiring {
        batches,
        members: watch::channel([("a".to_owned(), Some(node.v4.into()))].into()).1,
        key: watch::channel(key).1,
        orders: watch::Sender::default().subscribe(),
        programmed: None,
        checked: mpsc::channel(1).1,
        opaque_out: mpsc::channel(1).1,
        opaque_in: mpsc::channel(1).0,
        snapshot: watch::Sender::default(),
        addresses: delta::channel().0,
        stop: stop.subscribe(),
    };
    let program = node.netns.thread(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let keeper = runtime.spawn(loopback::keep(vip, lifetimes));
        runtime.block_on(run(config, wiring)).unwrap();
        runtime.block_on(keeper).unwrap().unwrap();
    });
    let within = Duration::from_secs(30);
    wait::until("the VIP is on loopback", within, || {
        node.netns
            .sh("ip", &["address", "show", "lo"])
            .contains(&vip.to_string())
    });
    stop.send_replace(Some(Stop::Restart));
    wait::until("both futures end", within, || program.is_finished());
    program.join().unwrap();
}
