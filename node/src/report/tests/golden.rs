//! Compares an agent's JSON status with a recorded file. `FERROLB_WRITE=1` records the file again.

use super::*;

fn unannounced(fixture: &mut Fixture, reason: Reason) {
    let address = fixture.address.as_mut().unwrap();
    (address.owner, address.reason, address.barred) = (None, reason, Some(reason));
}

fn spec(fixture: &mut Fixture) -> &mut Service {
    Arc::make_mut(&mut fixture.allocation.service)
}

#[test]
fn the_node_status_matches_its_golden_file() {
    let changes: [fn(&mut Fixture); 12] = [
        |f| f.programmed = false,
        |f| f.slices.clear(),
        |f| f.allocation.reason = Reason::OutsidePools,
        |f| f.allocation.reason = Reason::NoMajority,
        |f| f.allocation.reason = Reason::OtherClass,
        |f| unannounced(f, Reason::NoAdvertisement),
        |f| unannounced(f, Reason::NoLocalEndpoint),
        |f| spec(f).headless = true,
        |f| spec(f).external_policy = TrafficPolicy::Local,
        |f| spec(f).external_ips = vec![[192, 0, 2, 50].into()],
        |f| spec(f).ports[0].name = "http".into(),
        |f| {
            spec(f).ports.push(ServicePort {
                protocol: Protocol::Udp,
                ..port()
            })
        },
    ];
    let subject = Subject::object_of(
        ferrolb_api::object::Kind::Service,
        ObjectKey::new("default", "typo"),
    );
    let unreadable = Problem::new(
        subject,
        Cause::Invalid {
            text: "no such field".into(),
        },
    );
    let mut node = report(ReportInput {
        me: "a",
        proxy_mode: "ipvs",
        cache: &cache(&fixture(Reason::Allocated)),
        problems: vec![
            unreadable
                .field("spec.typ")
                .so(ferrolb_api::problem::Consequence::Unused),
        ],
        speaker: &alone(),
    });
    node.version = "VERSION".into();
    for change in changes {
        let mut fixture = fixture(Reason::Allocated);
        change(&mut fixture);
        node.services.push(shown(&fixture));
    }
    node.kept_connections = None;
    let json = format!("{:#}\n", serde_json::json!(node));
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/golden/node-status.json"
    );
    if std::env::var_os("FERROLB_WRITE").is_some() {
        std::fs::write(path, &json).unwrap();
    }
    assert_eq!(json, std::fs::read_to_string(path).unwrap());
}
