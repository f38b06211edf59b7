//! The events of each row. They are the same for every stack.

use std::time::{Duration, Instant};

use ferrolb_tests::client::{Ask, Flow, mac};
use ferrolb_tests::direct::SOON;
use ferrolb_tests::wait;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::clients::Clients;
use crate::owner::Owner;
use crate::stack::{NODES, Stack};

/// The pods of each node. Every row starts its own, which is slow in the VM.
const PODS: [usize; NODES] = [1; NODES];
const PAUSES_MS: [u64; 4] = [1000, 2000, 3000, 4000];
const STALLS_MS: [u64; 4] = [300, 500, 700, 900];
/// The pods of one revision in a roll-out, all on one node.
const REPLICAS: usize = 2;
/// How long a roll-out waits for the address. MetalLB may leave it with the old pods until they end.
const ROLLOUT_WAIT: Duration = Duration::from_secs(1);
/// How long a reload waits for the repair, so that the next one has something to remove.
const REPAIR_WAIT: Duration = Duration::from_secs(2);
/// For so long all speakers run before a death.
const CALM: Duration = Duration::from_secs(2);
/// It begins as Debian's /etc/nftables.conf does, and masquerades for the pods.
const FIREWALL: &str = "flush ruleset
table inet host {
  chain in { type filter hook input priority 0; ct state established accept; }
  chain pre { type nat hook prerouting priority -100; }
  chain out { type nat hook postrouting priority 100; ip saddr 10.244.0.0/16 ip daddr != 10.244.0.0/16 masquerade; }
}
";

/// One row on one stack.
pub(crate) struct Run<'a> {
    stack: &'a mut dyn Stack,
    owner: Owner,
    clients: Clients,
    connections: usize,
    events: usize,
}

impl<'a> Run<'a> {
    pub(crate) fn new(stack: &'a mut dyn Stack, connections: usize, events: usize) -> Self {
        // The bridge is the router too, and would change its MAC when a port joins.
        let switch = stack.lan().netns();
        switch.ip(&format!("link set br0 address {}\n", mac(switch, "br0")));
        Self {
            owner: Owner::watch(stack),
            clients: Clients::new(stack.client().netns.clone(), stack.servers()),
            stack,
            connections,
            events,
        }
    }

    /// Starts so many pods on each node, and waits until these nodes serve and the address is announced.
    fn serve(&mut self, pods: &[usize], policy: &str) {
        for (node, count) in pods.iter().enumerate() {
            (0..*count).for_each(|_| self.stack.add_pod(node));
        }
        self.stack.publish(policy);
        let ask = Ask {
            timeout: Duration::from_millis(500),
            ..Ask::default()
        };
        for node in self.stack.nodes().iter().take(pods.len()) {
            for &to in self.stack.servers() {
                wait::expect("the node serves", SOON, || {
                    node.netns().run(move || Flow::open(to, ask))
                });
            }
        }
        self.owner.current();
    }

    /// Lets an event happen again and again; it gets its number and the owner. Four fifths of the connections see all events. The
    /// others are opened a few before each, so that every owner has some.
    fn repeat(&mut self, mut event: impl FnMut(&mut Self, usize, usize)) -> Value {
        self.serve(&PODS, "Cluster");
        let later = self.connections / 5;
        let mut beginnings = Vec::new();
        for n in 0..self.events {
            self.stack.keep_families_together(self.owner.current());
            let first = if n == 0 { self.connections - later } else { 0 };
            self.clients.open(first + self.share(later, n));
            let owner = self.owner.in_use(self.stack.client());
            beginnings.push(Instant::now());
            event(self, n, owner);
            self.clients.await_echoes();
        }
        let mut figures = self.clients.finish();
        figures["moved"] = json!(self.owner.events_with_move(&beginnings));
        figures
    }

    /// One event's part of a total.
    fn share(&self, total: usize, event: usize) -> usize {
        total * (event + 1) / self.events - total * event / self.events
    }

    /// Lets the switch pass a node's frames or not. The link stays up.
    fn set_port(&self, node: usize, passes: bool) {
        self.stack
            .lan()
            .set_forwarding(&self.stack.nodes()[node].host, passes);
    }

    /// Moves the address to the next node, and returns that.
    fn move_on(&mut self, owner: usize) -> usize {
        let next = (owner + 1) % NODES;
        self.stack.move_to(next);
        self.owner.expect(next);
        next
    }

    /// A node reloads its firewall. Returns whether that removed a table of the proxy.
    fn reload(&self, node: usize) -> bool {
        let node = self.stack.nodes()[node].netns();
        let has_table = || {
            let tables = node.sh("nft", &["list", "tables"]);
            tables
                .lines()
                .any(|table| table != "table inet host" && !table.contains("flush_guard"))
        };
        let had_table = has_table();
        node.nft(FIREWALL);
        if had_table {
            let _ = wait::holds("it is missing", REPAIR_WAIT, || !has_table());
        }
        had_table
    }

    /// The owner dies and comes back. Returns the milliseconds until another node announced the address.
    fn death(&mut self) -> u128 {
        let (owner, died) = (self.owner.current(), Instant::now());
        // A speaker that is killed first would give itself away by its closed port.
        self.stack.speaker(owner).signal(Signal::SIGSTOP);
        self.set_port(owner, false);
        self.stack.speaker(owner).kill();
        let took = wait::expect("another owner", SOON, || {
            self.owner.moved_after(died).ok_or("none")
        });
        self.set_port(owner, true);
        self.stack.start_speaker(owner);
        took.as_millis()
    }
}

/// The address goes round the nodes.
pub(crate) fn moves(mut run: Run<'_>) -> Value {
    run.repeat(|run, _, owner| {
        run.move_on(owner);
    })
}

/// Each speaker in turn is stopped, and started again when all connections have talked. `moved` counts restarts here.
pub(crate) fn upgrades(mut run: Run<'_>) -> Value {
    run.events *= NODES;
    let mut figures = run.repeat(|run, n, _| {
        run.stack.speaker(n % NODES).stop(SOON);
        run.clients.await_echoes();
        run.stack.start_speaker(n % NODES);
    });
    figures["restarts"] = json!(run.events);
    figures
}

/// The owner's machine stands still. Members wait longer for one that often does, so not every pause moves the address.
pub(crate) fn pauses(mut run: Run<'_>) -> Value {
    run.repeat(|run, n, owner| {
        run.stack.speaker(owner).signal(Signal::SIGSTOP);
        run.set_port(owner, false);
        std::thread::sleep(Duration::from_millis(PAUSES_MS[n % PAUSES_MS.len()]));
        run.set_port(owner, true);
        run.stack.speaker(owner).signal(Signal::SIGCONT);
    })
}

/// Under Local, new pods start on the next node and the old ones terminate. Each revision gets an equal share of the connections,
/// which talk until just before its pods end. Only a move before that counts.
pub(crate) fn rollouts(mut run: Run<'_>) -> Value {
    run.serve(&[REPLICAS], "Local");
    run.owner.expect(0);
    run.clients.open(run.share(run.connections, 0));
    let mut moved = 0;
    for n in 1..=run.events {
        let (next, began) = (n % NODES, Instant::now());
        (0..REPLICAS).for_each(|_| run.stack.add_pod(next));
        run.stack.publish("Local");
        for old in &mut run.stack.endpoints()[..REPLICAS] {
            old.is_ready = false;
        }
        run.stack.publish("Local");
        let stays = wait::holds("it stays", ROLLOUT_WAIT, || run.owner.current() != next).is_ok();
        let count = if n < run.events {
            run.share(run.connections, n)
        } else {
            0
        };
        // The new pods get their connections as soon as the address is with them.
        if !stays {
            run.clients.open(count);
        }
        run.clients.close(1);
        moved += usize::from(run.owner.moved_after(began).is_some());
        run.stack.endpoints().retain(|endpoint| endpoint.is_ready);
        run.stack.publish("Local");
        if stays {
            run.owner.expect(next);
            run.clients.open(count);
        }
    }
    let mut figures = run.clients.finish();
    figures["moved"] = json!(moved);
    figures
}

/// The owner really dies. No connection is open, since it would take them along.
pub(crate) fn deaths(mut run: Run<'_>) -> Value {
    run.serve(&PODS, "Cluster");
    let times = Vec::from_iter((0..run.events).map(|_| {
        std::thread::sleep(CALM);
        run.death()
    }));
    let mut figures = run.clients.finish();
    figures["moved"] = json!(times.len());
    figures["back_ms"] = json!(times);
    figures
}

/// The owner's speaker gets no CPU time while its kernel keeps forwarding, so no VIP should move. `warned` counts the agents that
/// reported the stalls. A node failure follows at the end, when the members have learnt to wait longer.
pub(crate) fn stalls(mut run: Run<'_>) -> Value {
    let mut figures = run.repeat(|run, n, owner| {
        run.stack.speaker(owner).signal(Signal::SIGSTOP);
        std::thread::sleep(Duration::from_millis(STALLS_MS[n % STALLS_MS.len()]));
        run.stack.speaker(owner).signal(Signal::SIGCONT);
    });
    let logs = run.stack.nodes().iter().map(|node| node.agent_log());
    figures["warned"] = json!(logs.filter(|log| log.contains("stalls so often")).count());
    figures["back_after_stalls_ms"] = json!(run.death());
    figures
}

/// The owner reloads its firewall. `flushed` counts the reloads that found a table of the proxy to remove.
pub(crate) fn reloads(mut run: Run<'_>) -> Value {
    let mut flushed = 0;
    let mut figures = run.repeat(|run, _, owner| {
        flushed += usize::from(run.reload(owner));
    });
    figures["flushed"] = json!(flushed);
    figures
}

/// The address moves, and the new owner reloads its firewall while other nodes have the state of all connections.
pub(crate) fn mixed(mut run: Run<'_>) -> Value {
    run.repeat(|run, _, owner| {
        let next = run.move_on(owner);
        run.clients.await_echoes();
        run.reload(next);
    })
}
