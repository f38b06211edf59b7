//! Lets a history happen to a site, and collects what is seen.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use ferrolb_tests::arp::{Heard, Questions};
use ferrolb_tests::direct::SOON;
use ferrolb_tests::wait;

use crate::clients;
use crate::clock::{Clock, Millis};
use crate::history::{History, Service, Setup};
use crate::machine::mac;
use crate::oracle::{HEALING, Oracle};
use crate::seen::{ARP_PACE, Kernels, Look, Question, Seen};
use crate::site::Site;
use crate::timeline::{NEVER, Timeline};

/// The time between two looks at the statuses.
const LOOK_PACE: Millis = 900;
/// The time between two listings of a kernel, which cost more.
const LISTING_PACE: Millis = 4000;
/// An agent tidies up within this time after a change.
const STEADY: Millis = 1500;
/// A listing is not atomic, and may catch an agent at work. So it takes several after the deadline to show a difference.
const LATE_LISTINGS: usize = 3;

pub(crate) struct Record {
    pub(crate) timeline: Timeline,
    pub(crate) seen: Seen,
    /// The wall clock at time 0, as the agents' logs show it.
    pub(crate) began: std::time::SystemTime,
}

struct Run<'a> {
    setup: &'a Setup,
    seen: Arc<Mutex<Seen>>,
    site: Site,
    clock: Clock,
    timeline: Timeline,
}

pub(crate) fn run(history: &History, folder: &Path) -> Record {
    let (setup, fresh) = (
        &history.setup,
        fresh_kernels(history, &folder.join("fresh")),
    );
    let site = Site::start(setup, &setup.start, folder);
    let (clock, began) = (Clock::start(), std::time::SystemTime::now());
    let ask = |service: Service| {
        (
            service,
            Questions::start(site.witness(), service.address, clock.real(ARP_PACE)),
        )
    };
    let asking = (!setup.is_bgp).then(|| setup.services.map(ask));
    let mut run = Run {
        setup,
        seen: clients::start(site.clients(), setup.services, clock),
        site,
        clock,
        timeline: Timeline::new(&setup.start),
    };
    for (pause, event) in &history.steps {
        run.watch(*pause);
        let start = clock.now();
        run.site.apply(event);
        run.timeline.push(start..clock.now(), event.clone());
    }
    let deadline = clock.now() + HEALING;
    run.watch(setup.final_calm());
    run.compare_kernels(&fresh, deadline);
    run.await_health(deadline);
    let mut seen = run.seen().clone();
    seen.slowness = wait::slowness().into();
    for (service, questions) in asking.into_iter().flatten() {
        seen.questions
            .extend(run.questions(service, &questions.finish()));
    }
    if let Some(router) = run.site.router() {
        std::fs::write(folder.join("router.log"), router.log()).unwrap();
    }
    Record {
        timeline: run.timeline,
        seen,
        began,
    }
}

/// The kernels of a site that starts with the pods with which the history ends.
fn fresh_kernels(history: &History, folder: &Path) -> Vec<BTreeSet<String>> {
    let site = Site::start(&history.setup, &history.end, folder);
    std::thread::sleep(Clock::start().real(STEADY));
    let steady = |node| {
        let mut last = site.kernel(node);
        wait::until("two listings of a fresh kernel agree", SOON, || {
            let now = site.kernel(node);
            let is_steady = now == last;
            last = now;
            is_steady
        });
        last
    };
    history.end.nodes().map(steady).collect()
}

impl Run<'_> {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("the clients run")
    }

    /// Lets time pass. An agent that is asked for its status checks its kernel, so that happens only while connections fail.
    fn watch(&self, duration: Millis) {
        let end = self.clock.now() + duration;
        while self.clock.now() + LOOK_PACE < end {
            let known = self.seen().attempts.len();
            self.clock.sleep_until(self.clock.now() + LOOK_PACE);
            if self.seen().attempts[known..]
                .iter()
                .any(|attempt| attempt.outcome.is_err())
            {
                self.look();
            }
        }
        self.clock.sleep_until(end);
    }

    fn look(&self) {
        let at = self.clock.now();
        if let Some(problems) = self.site.problems() {
            self.seen().looks.push(Look { at, problems });
        }
    }

    /// Waits until each kernel is like a fresh one.
    fn compare_kernels(&self, fresh: &[BTreeSet<String>], deadline: Millis) {
        for (node, fresh) in (1..).zip(fresh) {
            let mut late_listings = 0;
            loop {
                let at = self.clock.now();
                let (healed, fresh) = (self.site.kernel(node), fresh.clone());
                late_listings += usize::from(at >= deadline);
                let is_last = healed == fresh || late_listings == LATE_LISTINGS;
                self.seen().kernels.push(Kernels {
                    at,
                    node,
                    healed,
                    fresh,
                });
                if is_last {
                    break;
                }
                self.watch(LISTING_PACE);
            }
        }
    }

    fn await_health(&self, deadline: Millis) {
        loop {
            let at = self.clock.now();
            self.look();
            if at >= deadline || self.is_healthy() {
                return;
            }
            self.clock.sleep_until(at + 2 * LOOK_PACE);
        }
    }

    /// An agent may need a second look to see a loss.
    fn is_healthy(&self) -> bool {
        let seen = self.seen();
        let oracle = Oracle {
            setup: self.setup,
            timeline: &self.timeline,
            seen: &seen,
        };
        let is_clean =
            |look: &Look| look.problems.is_empty() && look.at > self.timeline.last_change(NEVER);
        seen.looks
            .last_chunk::<2>()
            .is_some_and(|looks| looks.iter().all(is_clean))
            && !seen
                .connections
                .iter()
                .any(|c| oracle.hangs(c) && oracle.must_last(c))
    }

    fn questions(&self, service: Service, heard: &Heard) -> Vec<Question> {
        let node = |sender: &String| {
            self.setup
                .start
                .nodes()
                .find(|node| mac(*node) == *sender)
                .expect("only nodes answer")
        };
        let questions = heard.asked.windows(2).map(|times| {
            let answers = heard
                .answers
                .iter()
                .filter(|(at, _)| (times[0]..times[1]).contains(at));
            Question {
                at: self.clock.at(times[0]),
                service,
                nodes: answers.map(|(_, sender)| node(sender)).collect(),
            }
        });
        questions.collect()
    }
}
