//! The connections of one row, which are opened in batches, and what became of them.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ferrolb_tests::client::{Ask, Flow};
use ferrolb_tests::direct::connections::{Connections, Outcome};
use ferrolb_tests::direct::rows::{self, PAUSE};
use ferrolb_tests::netns::Netns;
use ferrolb_tests::wait;
use serde_json::{Value, json};

/// A batch is given up if no connection can be opened for so long.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// TCP's next retransmission comes within this time after the longest pause.
const ECHO_WAIT: Duration = Duration::from_secs(5);

pub(crate) struct Clients {
    netns: Netns,
    servers: &'static [SocketAddr],
    open: VecDeque<Option<Connections>>,
    /// By batch.
    outcomes: Vec<Vec<Outcome>>,
    not_opened: usize,
}

impl Clients {
    pub(crate) fn new(netns: Netns, servers: &'static [SocketAddr]) -> Self {
        Self {
            netns,
            servers,
            open: VecDeque::new(),
            outcomes: Vec::new(),
            not_opened: 0,
        }
    }

    /// Opens a batch, whose connections each send a line a second from now on.
    pub(crate) fn open(&mut self, count: usize) {
        let servers = self.servers.iter().copied().cycle().take(count);
        let opening = self
            .netns
            .thread(move || Vec::from_iter(servers.map_while(open)));
        let flows = opening.join().unwrap();
        self.not_opened += count - flows.len();
        self.open
            .push_back((!flows.is_empty()).then(|| Connections::of(flows, PAUSE)));
    }

    /// Waits for an echo on each connection, so that none sleeps through an event. One that stays silent breaks by its own timeout.
    pub(crate) fn await_echoes(&self) {
        let now = Instant::now();
        let _ = wait::holds("an echo is missing", ECHO_WAIT, || {
            !self
                .open
                .iter()
                .flatten()
                .all(|batch| batch.have_echoed_since(now))
        });
    }

    /// Ends the oldest batches, after one more echo.
    pub(crate) fn close(&mut self, batches: usize) {
        let finish = |batch: Option<Connections>| {
            std::thread::spawn(|| batch.map_or_else(Vec::new, |batch| batch.finish(None)))
        };
        for closing in Vec::from_iter(self.open.drain(..batches).map(finish)) {
            self.outcomes.push(closing.join().unwrap());
        }
    }

    /// Ends all, says which broke, and returns the figures.
    pub(crate) fn finish(&mut self) -> Value {
        self.close(self.open.len());
        let mut broken = BTreeMap::<_, BTreeMap<usize, usize>>::new();
        for (batch, outcomes) in self.outcomes.iter().enumerate() {
            for outcome in outcomes {
                if let Err(error) = &outcome.stall {
                    let kind = (outcome.answer.local.ip(), error.kind());
                    *broken
                        .entry(kind)
                        .or_default()
                        .entry(batch + 1)
                        .or_default() += 1;
                }
            }
        }
        for ((client, error), counts) in broken {
            println!("  {client}, {error}, by the event before which they were opened: {counts:?}");
        }
        let mut figures = rows::figures(&Vec::from_iter(self.outcomes.drain(..).flatten()));
        figures["not_opened"] = json!(self.not_opened);
        figures
    }
}

/// Tries more than once, because MetalLB announces before kube-proxy serves.
fn open(to: SocketAddr) -> Option<Flow> {
    let (began, limit) = (Instant::now(), OPEN_TIMEOUT * wait::slowness());
    let ask = Ask {
        timeout: limit / 4,
        ..Ask::default()
    };
    while began.elapsed() < limit {
        match Flow::open(to, ask) {
            Ok(flow) => return Some(flow),
            Err(_) => std::thread::sleep(Duration::from_millis(20)),
        }
    }
    None
}
