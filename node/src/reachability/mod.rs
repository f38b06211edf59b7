//! Whether the kernel of another node can be reached, which is not the same as whether its agent runs. A task asks the kernels with ICMP
//! echo requests, and tells the proxy. [`machine`] has the rules.

mod machine;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::future::pending;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::wait::{or_pending, until};
use ferrolb_host::ping::KernelPing;
use ferrolb_proxy::config::Nodes;
use ferrolb_speaker::ownership::timers::Timers;
use ferrolb_speaker::ownership::wire::key::random;
use ferrolb_speaker::snapshot::{Snapshot, Status};
use tokio::sync::watch;

use self::machine::{Agent, Member, Reachability};
use crate::agents::{self, Agents};
use crate::config::Config;

/// The file in the state folder with the kernels that answer. Without it, a restart would bring back the endpoints of a dead node.
const FILE: &str = "kernels.json";
/// So many endpoints of a member without an agent are asked too.
const MAX_ASKED_ENDPOINTS: usize = 4;
/// They are chosen again at this interval, because pods come and go.
const ENDPOINT_CHOICE_INTERVAL: Duration = Duration::from_secs(2);

type Members = BTreeMap<String, Member>;

/// The handle of the task, which ends with it.
#[derive(Debug)]
pub(crate) struct Prober {
    members: watch::Sender<Members>,
    next_choice: Instant,
}

impl Prober {
    pub(crate) fn start(args: &Config, nodes: watch::Sender<Nodes>) -> Self {
        let (members, known) = watch::channel(Members::new());
        let (file, now) = (args.state.join(FILE), Instant::now());
        let timers = Timers::default().scaled(args.timer_scale);
        let machine = Reachability::new(timers, agents::read(&file), now);
        tokio::spawn(probe(machine, known, nodes, agents::keep(file)));
        Self {
            members,
            next_choice: now,
        }
    }

    /// Takes in what the speaker knows about the members.
    pub(crate) fn follow(&mut self, speaker: &Snapshot, slices: &EndpointIndex, now: Instant) {
        let others = speaker.members.iter().filter(|m| m.name != speaker.node);
        let members = Members::from_iter(others.filter_map(|m| {
            let agent = match m.status {
                Status::Alive if m.settled => Agent::Settled,
                Status::Alive => Agent::Starting,
                Status::Held => Agent::Away,
                Status::Unknown if !speaker.settled => Agent::Away,
                Status::Unknown | Status::Dead => Agent::Dead,
            };
            let member = Member {
                agent,
                incarnation: m.incarnation,
                address: m.address?,
                endpoints: Vec::new(),
            };
            Some((m.name.clone(), member))
        }));
        let outline =
            |(name, m): (&String, &Member)| (name.clone(), m.agent, m.incarnation, m.address);
        let is_new = (members.iter().map(outline)).ne(self.members.borrow().iter().map(outline));
        if is_new {
            self.send(members, slices, now);
        }
    }

    pub(crate) fn tick(&mut self, slices: &EndpointIndex, now: Instant) {
        if now >= self.next_choice {
            let members = self.members.borrow().clone();
            self.send(members, slices, now);
        }
    }

    fn send(&mut self, mut members: Members, slices: &EndpointIndex, now: Instant) {
        self.next_choice = now + ENDPOINT_CHOICE_INTERVAL;
        choose_endpoints(&mut members, slices);
        let renew = |known: &mut Members| std::mem::replace(known, members) != *known;
        self.members.send_if_modified(renew);
    }
}

fn choose_endpoints(members: &mut Members, slices: &EndpointIndex) {
    let dead = members.iter_mut().filter(|(_, m)| m.agent == Agent::Dead);
    let mut lacking = BTreeMap::from_iter(dead.map(|(name, m)| (name.as_str(), &mut m.endpoints)));
    lacking.values_mut().for_each(|chosen| chosen.clear());
    let mut endpoints = slices.all().flat_map(|slice| &slice.endpoints);
    while !lacking.is_empty()
        && let Some(endpoint) = endpoints.next()
    {
        if let Some(node) = endpoint.node.as_deref().filter(|_| endpoint.ready)
            && let Some(chosen) = lacking.get_mut(node)
            && !chosen.contains(&endpoint.address)
        {
            chosen.push(endpoint.address);
            if chosen.len() == MAX_ASKED_ENDPOINTS {
                lacking.remove(node);
            }
        }
    }
}

/// A socket that fails gives no answers, and the silence of all members means nothing.
async fn answer(socket: &KernelPing) -> IpAddr {
    match socket.answered().await {
        Ok(from) => from,
        Err(_) => pending().await,
    }
}

async fn probe(
    mut machine: Reachability,
    mut members: watch::Receiver<Members>,
    nodes: watch::Sender<Nodes>,
    memory: watch::Sender<Agents>,
) {
    // The speaker reports a missing right to open them.
    let open = |family: IpAddr| KernelPing::open(family, random().ok()?).ok();
    let (v4, v6) = (
        open(Ipv4Addr::UNSPECIFIED.into()),
        open(Ipv6Addr::UNSPECIFIED.into()),
    );
    loop {
        tokio::select! {
            biased;
            from = or_pending(v4.as_ref().map(answer)) => machine.answered(from, Instant::now()),
            from = or_pending(v6.as_ref().map(answer)) => machine.answered(from, Instant::now()),
            news = members.changed() => match news {
                Ok(()) => machine.set_members(&members.borrow_and_update(), Instant::now()),
                Err(_) => return,
            },
            () = until(machine.next_step()) => machine.step(Instant::now(), |to| {
                let socket = if to.is_ipv4() { &v4 } else { &v6 };
                socket.as_ref().is_some_and(|socket| socket.ping(to).is_ok())
            }),
        }
        let (unreachable, known) = (machine.unreachable(), machine.known_to_answer());
        nodes.send_if_modified(|nodes| {
            for node in unreachable.difference(&nodes.unreachable) {
                tracing::warn!(
                    node,
                    "neither the agent nor the kernel of a node answers; its endpoints are left out"
                );
            }
            for node in nodes.unreachable.difference(&unreachable) {
                tracing::info!(node, "the endpoints of a node are no longer left out");
            }
            std::mem::replace(&mut nodes.unreachable, unreachable) != nodes.unreachable
        });
        memory.send_if_modified(|before| std::mem::replace(before, known) != *before);
    }
}
