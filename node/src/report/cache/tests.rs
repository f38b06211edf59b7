#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::cell::RefCell;

use ferrolb_api::view::{
    Endpoint, EndpointPort, EndpointSlice, IngressAddress, Protocol, ServiceDefinition,
    ServicePort, ServiceType, TargetPort,
};
use ferrolb_speaker::snapshot::{Conflict, Unusual};
use proptest::prelude::*;

use super::*;

/// The state of the model that the cache describes.
#[derive(Debug, Clone, Default)]
struct Model {
    services: BTreeMap<ObjectKey, Allocation>,
    slices: BTreeMap<ObjectKey, Arc<EndpointSlice>>,
    addresses: BTreeMap<IpAddr, Arc<Address>>,
    programmed: BTreeSet<ObjectKey>,
}

/// One change of the model.
#[derive(Debug, Clone)]
enum Operation {
    Service(u8, Option<(Vec<u8>, u8, bool)>),
    Slice(u8, Option<(u8, u8)>),
    Address(u8, Option<(u8, bool)>),
    Programmed(u8, Option<bool>),
    Look,
}

fn key(n: u8) -> ObjectKey {
    ObjectKey::new("default", format!("web-{n}"))
}

fn vip(n: u8) -> IpAddr {
    [172, 17, 255, n].into()
}

fn allocation(n: u8, vips: &[u8], ports: u8, refused: bool) -> Allocation {
    let port = |port: u8| ServicePort {
        name: format!("p{port}").into(),
        protocol: Protocol::Tcp,
        port: 80 + u16::from(port),
        target_port: TargetPort::Number(8000),
        node_port: None,
    };
    let service = Service {
        definition: ServiceDefinition {
            key: key(n),
            service_type: ServiceType::LoadBalancer,
            ports: (0..ports).map(port).collect(),
            ..Default::default()
        }
        .into(),
        cluster_ips: vec![[10, 96, 0, n].into()],
        ingress: vips
            .iter()
            .map(|n| IngressAddress {
                ip: vip(*n),
                vip: true,
            })
            .collect(),
        ..Default::default()
    };
    Allocation {
        service: Arc::new(service),
        pool: None,
        reason: if refused {
            Reason::PoolExhausted
        } else {
            Reason::Allocated
        },
        message: String::new(),
    }
}

fn slice(n: u8, service: u8, endpoints: u8) -> EndpointSlice {
    let endpoint = |e: u8| Endpoint {
        address: [10, 244, n, e].into(),
        node: Some("a".into()),
        ready: e.is_multiple_of(2),
        serving: true,
        terminating: false,
        hints: None,
        weight: None,
        grace: None,
    };
    let port = |name: &str| EndpointPort {
        name: name.into(),
        protocol: Protocol::Tcp,
        port: 8000,
    };
    EndpointSlice {
        key: ObjectKey::new("default", format!("slice-{n}")),
        service: key(service),
        ports: vec![port("p0"), port("p1")],
        endpoints: (0..endpoints).map(endpoint).collect(),
        triggered: None,
        probes: Box::default(),
    }
}

impl Model {
    /// Makes a change, and reports it to the cache as a node would.
    fn step(&mut self, step: Operation, cache: &mut StatusCache) {
        match step {
            Operation::Service(n, new) => {
                match new {
                    Some((vips, ports, refused)) => self
                        .services
                        .insert(key(n), allocation(n, &vips, ports, refused)),
                    None => self.services.remove(&key(n)),
                };
                cache.mark_dirty([key(n)].into());
            }
            Operation::Slice(n, new) => {
                let name = slice(n, 0, 0).key;
                let change = match new {
                    Some((service, endpoints)) => {
                        let slice = Arc::new(slice(n, service, endpoints));
                        self.slices.insert(name, Arc::clone(&slice));
                        Change::Upsert(Object::EndpointSlice(slice))
                    }
                    None => {
                        self.slices.remove(&name);
                        Change::Remove(Kind::EndpointSlice, name)
                    }
                };
                cache.source(&[change]);
            }
            Operation::Address(n, new) => {
                let address = new.map(|(owner, conflict)| {
                    Arc::new(Address {
                        barred: None,
                        address: vip(n),
                        owner: ["a", "b"].get(usize::from(owner)).map(|o| (*o).into()),
                        interfaces: ["eth0".into()].into(),
                        reason: Reason::NoOwner,
                        unusual: conflict.then(|| {
                            let conflict = Some(Conflict {
                                mac: "02:00:00:00:00:01".into(),
                                member: None,
                                heard: false,
                                port: 7947,
                            });
                            let unusual = Unusual {
                                conflict,
                                ..Unusual::default()
                            };
                            unusual.into()
                        }),
                    })
                });
                match address.clone() {
                    Some(address) => self.addresses.insert(vip(n), address),
                    None => self.addresses.remove(&vip(n)),
                };
                cache.addresses([(vip(n), address)].into());
            }
            Operation::Programmed(n, new) => {
                if new == Some(true) {
                    self.programmed.insert(key(n));
                } else {
                    self.programmed.remove(&key(n));
                }
                let status = new.map(|programmed| {
                    Arc::new(Proxied {
                        programmed,
                        ..Proxied::default()
                    })
                });
                cache.proxied([(key(n), status)].into());
            }
            Operation::Look => {}
        }
    }

    /// A new cache of the current model.
    fn cache(&self) -> StatusCache {
        let mut cache = StatusCache::new("a", true);
        let slices = self.slices.values().cloned();
        let changes: Vec<Change> = slices
            .map(|slice| Change::Upsert(Object::EndpointSlice(slice)))
            .collect();
        cache.source(&changes);
        let addresses = self.addresses.iter();
        cache.addresses(
            addresses
                .map(|(ip, a)| (*ip, Some(Arc::clone(a))))
                .collect(),
        );
        let programmed = Proxied {
            programmed: true,
            ..Proxied::default()
        };
        let programmed = Arc::new(programmed);
        let services = self.programmed.iter();
        cache.proxied(
            services
                .map(|key| (key.clone(), Some(Arc::clone(&programmed))))
                .collect(),
        );
        cache.mark_dirty(self.services.keys().cloned().collect());
        cache.recompute(|key| self.services.get(key).cloned());
        cache
    }
}

fn step() -> impl Strategy<Value = Operation> {
    let n = 0..4_u8;
    let vips = proptest::collection::vec(0..3_u8, 0..2);
    let service = proptest::option::of((vips, 0..3_u8, any::<bool>()));
    prop_oneof![
        (n.clone(), service).prop_map(|(n, s)| Operation::Service(n, s)),
        (n.clone(), proptest::option::of((0..4_u8, 0..4_u8)))
            .prop_map(|(n, s)| Operation::Slice(n, s)),
        (0..3_u8, proptest::option::of((0..3_u8, any::<bool>())))
            .prop_map(|(n, a)| Operation::Address(n, a)),
        (n, proptest::option::of(any::<bool>())).prop_map(|(n, p)| Operation::Programmed(n, p)),
        Just(Operation::Look),
    ]
}

proptest! {
    #[test]
    fn a_cache_kept_from_change_to_change_is_the_one_made_from_nothing(
        steps in proptest::collection::vec(step(), 1..40)
    ) {
        let (mut model, mut cache) = (Model::default(), StatusCache::new("a", true));
        let mut shown: BTreeMap<ObjectKey, Arc<ServiceStatus>> = BTreeMap::new();
        for step in steps.into_iter().chain([Operation::Look]) {
            let look = matches!(step, Operation::Look);
            model.step(step, &mut cache);
            if !look {
                continue;
            }
            for (key, status) in cache.recompute(|key| model.services.get(key).cloned()) {
                match status {
                    Some(status) => shown.insert(key, status),
                    None => shown.remove(&key),
                };
            }
            let expected = model.cache();
            prop_assert_eq!(cache.entries(), expected.entries());
            let statuses = expected.entries().iter();
            let statuses: BTreeMap<_, _> =
                statuses.map(|(key, e)| (key.clone(), Arc::clone(&e.status))).collect();
            prop_assert_eq!(&shown, &statuses, "what was reported adds up to what there is");
            for member in ["a", "b"] {
                prop_assert_eq!(cache.announced(member), expected.announced(member));
            }
            let conflicts: Vec<&Address> = cache.conflicts().collect();
            prop_assert_eq!(conflicts, expected.conflicts().collect::<Vec<_>>());
            prop_assert_eq!(&cache.by_address, &expected.by_address);
        }
    }
}

/// The Services that the cache asked about.
fn asked(cache: &mut StatusCache, model: &Model) -> Vec<ObjectKey> {
    let asked = RefCell::new(Vec::new());
    cache.recompute(|key| {
        asked.borrow_mut().push(key.clone());
        model.services.get(key).cloned()
    });
    asked.into_inner()
}

#[test]
fn a_change_looks_at_the_services_that_it_concerns_however_many_there_are() {
    let mut model = Model::default();
    for n in 0..200 {
        model.services.insert(key(n), allocation(n, &[n], 1, false));
    }
    let mut cache = model.cache();
    assert!(asked(&mut cache, &model).is_empty());
    let concerned = [
        (Operation::Slice(1, Some((7, 2))), vec![key(7)]),
        // If a slice moves to another Service, the one that loses it changes too.
        (Operation::Slice(1, Some((9, 2))), vec![key(7), key(9)]),
        (Operation::Address(5, Some((0, false))), vec![key(5)]),
        (Operation::Programmed(3, Some(true)), vec![key(3)]),
        (Operation::Programmed(3, Some(true)), vec![]),
    ];
    for (step, expected) in concerned {
        model.step(step.clone(), &mut cache);
        assert_eq!(asked(&mut cache, &model), expected, "{step:?}");
    }
}

#[test]
fn endpoints_are_counted_again_only_where_they_or_the_service_changed() {
    let mut model = Model::default();
    model.services.insert(key(1), allocation(1, &[1], 1, false));
    let mut cache = model.cache();
    model.step(Operation::Slice(1, Some((1, 3))), &mut cache);
    cache.recompute(|key| model.services.get(key).cloned());
    assert_eq!(cache.entries()[&key(1)].status.endpoints.total, 3);
    // If endpoints were counted again for the next change, none would be found.
    cache.slices = EndpointIndex::default();
    model.step(Operation::Address(1, Some((0, false))), &mut cache);
    cache.recompute(|key| model.services.get(key).cloned());
    assert_eq!(cache.entries()[&key(1)].status.endpoints.total, 3);
    model.step(Operation::Service(1, Some((vec![1], 2, false))), &mut cache);
    cache.recompute(|key| model.services.get(key).cloned());
    assert_eq!(cache.entries()[&key(1)].status.endpoints.total, 0);
}

#[test]
fn an_advertisement_that_cannot_be_read_is_named_where_one_is_missing() {
    use ferrolb_api::problem::{Cause, Subject};
    let mut model = Model::default();
    model.services.insert(key(1), allocation(1, &[1], 1, false));
    let mut cache = model.cache();
    let address = Address {
        barred: None,
        address: vip(1),
        owner: None,
        interfaces: Arc::default(),
        reason: Reason::NoAdvertisement,
        unusual: None,
    };
    cache.addresses([(vip(1), Some(Arc::new(address)))].into());
    model.step(Operation::Programmed(1, Some(true)), &mut cache);
    let mut says = |problems: &[Problem], text: &str| {
        cache.problems(problems);
        cache.recompute(|key| model.services.get(key).cloned());
        let message = &cache.entries()[&key(1)].status.message;
        assert!(message.contains(text), "{message}");
    };
    let key = ObjectKey::new("metallb-system", "lan");
    let subject = Subject::object_of(Kind::L2Advertisement, key);
    let problem = Problem::new(subject, Cause::Invalid { text: "x".into() });
    says(
        &[],
        "no L2Advertisement selects its pool, and no BGPAdvertisement. Add one",
    );
    says(
        &[problem.so(Consequence::Kept)],
        "Fix L2Advertisement metallb-system/lan, which cannot be read",
    );
    says(&[], "Add one");
}
