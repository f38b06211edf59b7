//! The plan for one Service: a pure function of the Service, its endpoints, the owners of addresses, and the configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use ferrolb_api::internal::PeerState;
use ferrolb_api::traffic::choices::Choices;
use ferrolb_api::traffic::{Selection, refusal};
use ferrolb_api::view::{Service, TrafficPolicy};
use ferrolb_api::{Family, ObjectKey};
use ipnet::IpNet;

use super::backends::{self, backends};
use super::direct::{self, Direct};
use super::fronts::FrontRequest;
use super::ranges::merged;
use super::{
    Cause, Clients, Front, FrontKey, Masquerade, PortPlan, Reach, Served, ServicePlan, Standing,
    Targets,
};
use crate::state::State;

/// Plans one Service. `holder` returns the winning Service for a frontend that several Services claim.
pub(super) fn plan<'h>(
    state: &State,
    service: &Service,
    requests: &[Vec<FrontRequest>],
    holder: impl Fn(&FrontKey) -> Option<(&'h ObjectKey, Reach)>,
) -> ServicePlan {
    let node = state.own_name();
    let zone = state.own_node().and_then(|n| n.zone.as_deref());
    let slices = state.endpoints().of(&service.key);
    // With direct forwarding (DSR), a node serves clients from its own endpoints, so select them as for `externalTrafficPolicy: Local`.
    let is_direct = requests
        .iter()
        .flatten()
        .any(|request| direct::applies(state, service, request));
    let as_local = is_direct.then(|| {
        let mut service = service.clone();
        service.external_policy = TrafficPolicy::Local;
        service
    });
    let chooser = as_local.as_ref().unwrap_or(service);
    let endpoints = || slices.clone().flat_map(|slice| &slice.endpoints);
    let choose = |family| {
        let mut choices = Choices::new(slices.clone(), chooser, family, node, zone);
        let mut with_suspects = None;
        // Exclude endpoints on failed (Down) nodes before those on possibly failed (Suspect) nodes, so that the latter remain if no
        // endpoint is on a healthy node.
        for failure in [PeerState::Down, PeerState::Suspect] {
            if !endpoints().any(|e| state.liveness(e) == failure) {
                continue;
            }
            if failure == PeerState::Suspect && service.affinity_seconds.is_some() {
                with_suspects = Some(choices.clone());
            }
            choices.leave_out(|e| state.liveness(e) >= failure, chooser, node, zone);
        }
        FamilyPlan {
            family,
            choices,
            with_suspects,
            sources: sources(service, family),
        }
    };
    let families: Vec<FamilyPlan<'_>> = Family::ALL
        .into_iter()
        .filter(|family| {
            let mut all = requests.iter().flatten();
            all.any(|w| w.refused.is_none() && Family::of(w.key.0) == *family)
        })
        .map(choose)
        .collect();
    let mut out = ServicePlan {
        affinity: service.affinity_seconds,
        scheduler: match &service.annotations().scheduler {
            Some(Ok(scheduler)) => Some(*scheduler),
            _ => None,
        },
        limited_to: families.iter().filter_map(|f| f.choices.limited_to()).min(),
        ..ServicePlan::default()
    };
    let mut planner = Planner {
        state,
        service,
        families,
        sets: BTreeMap::new(),
        direct: BTreeMap::new(),
        out: &mut out,
    };
    for (index, wanted) in requests.iter().enumerate() {
        planner.port(index, wanted, &holder);
    }
    limit(&mut out, node);
    out
}

/// The endpoint selections and source ranges that a Service's ports share in one IP family.
struct FamilyPlan<'a> {
    family: Family,
    choices: Choices<'a>,
    /// The endpoint selections that include possibly failed (Suspect) nodes, for clients with an existing session affinity. `None` without
    /// session affinity or an endpoint on such a node.
    with_suspects: Option<Choices<'a>>,
    sources: Option<Arc<[IpNet]>>,
}

struct Planner<'a, 'o> {
    state: &'a State,
    service: &'a Service,
    families: Vec<FamilyPlan<'a>>,
    /// Indices into `ServicePlan::backends`, by IP family and endpoint selection. A set is created only if a served port uses it.
    sets: BTreeMap<(Family, usize), usize>,
    /// The direct forwarding plans, by IP family and endpoint selection.
    direct: BTreeMap<(Family, usize), Arc<Direct>>,
    out: &'o mut ServicePlan,
}

impl Planner<'_, '_> {
    fn port<'h>(
        &mut self,
        index: usize,
        wanted: &[FrontRequest],
        holder: &impl Fn(&FrontKey) -> Option<(&'h ObjectKey, Reach)>,
    ) {
        let Some(port) = self.service.ports.get(index) else {
            return;
        };
        if wanted.is_empty() {
            return;
        }
        let fronts: Vec<Front> = wanted
            .iter()
            .map(|request| {
                let clash = || match holder(&request.key) {
                    Some((other, reach)) if *other != self.service.key => Some(Cause::Clash {
                        holder: other.clone(),
                        reach,
                    }),
                    _ => None,
                };
                let standing = match request.refused.clone().or_else(clash) {
                    Some(cause) => Standing::Refused(cause),
                    None => Standing::Served(self.served(index, request)),
                };
                let mut front = Front {
                    addr: request.key.0,
                    port: request.key.1,
                    reach: request.reach,
                    policy: request.reach.policy(self.service),
                    standing,
                };
                if front.served().is_some()
                    && let Some(direct) = self.direct(index, request)
                {
                    direct.adapt(&mut front, self.service, self.state);
                    self.out.direct.push((request.key, direct));
                }
                front
            })
            .collect();
        let served = |family| {
            let mut served = fronts.iter().filter(|f| f.served().is_some());
            served.any(|f| Family::of(f.addr) == family)
        };
        let mut targets = Vec::new();
        for of_family in self.families.iter().filter(|f| served(f.family)) {
            let family = of_family.family;
            let Some(chosen) = of_family.choices.ports().get(index) else {
                continue;
            };
            let set = *self.sets.entry((family, chosen.choice)).or_insert_with(|| {
                let selection = of_family.choices.shared().get(chosen.choice);
                let returning = of_family.with_suspects.as_ref();
                let returning = returning.and_then(|all| all.shared().get(chosen.choice));
                let made = selection.map(|s| backends(self.state, s, returning.unwrap_or(s)));
                self.out.backends.push(made.unwrap_or_default());
                self.out.backends.len() - 1
            });
            targets.push(Targets {
                family,
                set,
                numbers: chosen.numbers.clone(),
            });
        }
        self.out.ports.push(PortPlan {
            name: port.name.clone(),
            port: port.port,
            protocol: port.protocol,
            fronts,
            targets,
        });
    }

    fn direct(&mut self, index: usize, request: &FrontRequest) -> Option<Arc<Direct>> {
        if !direct::applies(self.state, self.service, request) {
            return None;
        }
        let family = Family::of(request.key.0);
        let choices = &self.families.iter().find(|f| f.family == family)?.choices;
        let choice = choices.ports().get(index)?.choice;
        let selection = choices.shared().get(choice)?;
        let scheduler = self.out.scheduler.unwrap_or(self.state.proxy().scheduler);
        let made = || Arc::new(Direct::new(selection, scheduler, self.service));
        Some(Arc::clone(
            self.direct.entry((family, choice)).or_insert_with(made),
        ))
    }

    fn served(&self, index: usize, request: &FrontRequest) -> Served {
        let (service, reach) = (self.service, request.reach);
        let family = Family::of(request.key.0);
        let of_family = self.families.iter().find(|f| f.family == family);
        let nobody = Selection::default();
        let selection = of_family.and_then(|f| {
            let chosen = f.choices.ports().get(index)?;
            f.choices.shared().get(chosen.choice)
        });
        let clients = match refusal(selection.unwrap_or(&nobody), reach.policy(service)) {
            None => Clients::Served,
            Some(ferrolb_api::reason::Reason::NoLocalEndpoint) => Clients::Dropped,
            Some(_) => Clients::Rejected,
        };
        let masquerade = match reach {
            Reach::ClusterIp if self.state.proxy().masquerade_all => Masquerade::Everybody,
            Reach::ClusterIp => Masquerade::Outsiders,
            // A remote pod's connection arrives untranslated only at this node's own IPs, as for a NodePort, so only there can it need
            // SNAT. For any other Service IP, the pod's own node picks the endpoint.
            _ if reach.bypasses_local_policy(service) && !request.bind => Masquerade::NodeAndFar,
            _ if reach.bypasses_local_policy(service) => Masquerade::Node,
            _ => Masquerade::Everybody,
        };
        Served {
            bind: request.bind,
            clients,
            inside_reaches_all: reach.bypasses_local_policy(service),
            masquerade,
            sources: of_family
                .filter(|_| reach == Reach::LoadBalancer)
                .and_then(|f| f.sources.clone()),
        }
    }
}

/// The Service's `loadBalancerSourceRanges` in one IP family. As in kube-proxy, a family without ranges is unrestricted (`None`), even if
/// the other family has ranges.
fn sources(service: &Service, family: Family) -> Option<Arc<[IpNet]>> {
    let ranges = merged(service.source_ranges.iter().copied(), family);
    (!ranges.is_empty()).then(|| ranges.into())
}

/// Disables endpoints if the plan's endpoints times frontends exceed `MAX_REAL_SERVERS_PER_SERVICE`.
fn limit(plan: &mut ServicePlan, node: &str) {
    let mut fronts = vec![0_usize; plan.backends.len()];
    for port in &plan.ports {
        for targets in &port.targets {
            let served = port.fronts.iter().filter(|f| f.served().is_some());
            let of_family = served.filter(|f| Family::of(f.addr) == targets.family);
            if let Some(count) = fronts.get_mut(targets.set) {
                *count += of_family.count();
            }
        }
    }
    let all: usize = fronts
        .iter()
        .zip(&plan.backends)
        .map(|(n, b)| n * b.len())
        .sum();
    if all <= backends::MAX_REAL_SERVERS_PER_SERVICE {
        return;
    }
    let each =
        (backends::MAX_REAL_SERVERS_PER_SERVICE / fronts.iter().sum::<usize>().max(1)).max(1);
    let mut limited = false;
    for set in &mut plan.backends {
        limited |= backends::limit(set, each, node);
    }
    if limited {
        plan.limited_to = Some(plan.limited_to.map_or(each, |known| known.min(each)));
    }
}
