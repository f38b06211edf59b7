//! Plays one seed on both stacks in lockstep, and prints the result.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::Builder;
use std::time::Instant;

use ferrolb_tests::datapath::Datapath;

use crate::api::Api;
use crate::history::{Event, Fault, History};
use crate::sessions::Sessions;
use crate::stack::{Product, Stack};
use crate::verdict::{self, Fate, KINDS, Outcome};

/// Returns whether the whole history was played and ferrolb did no harm.
pub(crate) fn passes(seed: u64, api: &Api) -> bool {
    let (
        History {
            environment,
            events,
        },
        began,
    ) = (History::new(seed), Instant::now());
    let mut stacks =
        [Product::Ferrolb, Product::MetalLb].map(|product| Stack::new(product, environment, api));
    let (mut report, mut is_harmless) = (String::new(), true);
    let finished = catch_unwind(AssertUnwindSafe(|| {
        // The reference starts first, so that its CPU usage cannot stall ferrolb's agents.
        stacks.iter_mut().rev().for_each(Stack::start);
        for (number, event) in events.into_iter().enumerate() {
            let [ferrolb, reference] = play(&mut stacks, number, event);
            report += &describe(event, &ferrolb, &reference);
            is_harmless &= verdict::harmed(&ferrolb, &reference).is_empty();
            assert!(
                event.fault != Fault::Control || reference.values().all(verdict::are_all_kept),
                "seed {seed}: MetalLB with kube-proxy loses sessions without a fault"
            );
        }
    }));
    let verdict = match finished {
        Ok(()) if is_harmless => "passed",
        Ok(()) => "FAILED",
        Err(_) => "ERROR, see the panic above",
    };
    let has_passed = finished.is_ok() && is_harmless;
    let (datapath, seconds) = (Datapath::current().name(), began.elapsed().as_secs());
    let mut report =
        format!("seed {seed} ({datapath}, {environment}), {seconds} s: {verdict}\n{report}");
    if !has_passed {
        for stack in &stacks {
            stack.log(&report);
            report += &format!("  logs: {}\n", stack.keep_logs(seed).display());
        }
    }
    print!("{report}");
    has_passed
}

fn play(stacks: &mut [Stack<'_>; 2], number: usize, event: Event) -> [Outcome; 2] {
    let owners = on_both(stacks, [(); 2], |stack, ()| stack.network().owners());
    let mut kinds = KINDS.to_vec();
    kinds.retain(|kind| verdict::is_comparable(*kind, event.role, &owners));
    let opened = on_both(stacks, owners, |stack, owners| {
        (owners, Sessions::open(stack.network(), &kinds, number))
    });
    on_both(stacks, opened, |stack, (owners, sessions)| {
        stack.play(event, &owners, sessions)
    })
}

/// Runs a step on both stacks at once. Each thread is named after its product, so a panic shows which stack failed.
fn on_both<I: Send, O: Send>(
    stacks: &mut [Stack<'_>; 2],
    inputs: [I; 2],
    step: impl Fn(&mut Stack<'_>, I) -> O + Sync,
) -> [O; 2] {
    let (mut inputs, step) = (inputs.into_iter(), &step);
    std::thread::scope(|scope| {
        let threads = stacks.each_mut().map(|stack| {
            let (name, input) = (format!("{:?}", stack.product()), inputs.next().unwrap());
            Builder::new()
                .name(name)
                .spawn_scoped(scope, move || step(stack, input))
                .unwrap()
        });
        threads.map(|thread| {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    })
}

/// One line with the totals of an event, and one for each kind of which a stack lost a session.
fn describe(event: Event, ferrolb: &Outcome, reference: &Outcome) -> String {
    let kept = |outcome: &Outcome| {
        outcome
            .values()
            .filter_map(|fates| fates.get(&Fate::Kept))
            .sum::<usize>()
    };
    let total: usize = reference.values().flat_map(|fates| fates.values()).sum();
    let mut text = format!(
        "  {:<40} of {total:>3} sessions, ferrolb kept {:>3} and MetalLB {:>3}\n",
        event.to_string(),
        kept(ferrolb),
        kept(reference)
    );
    let harmed = verdict::harmed(ferrolb, reference);
    for (kind, theirs) in reference {
        let ours = &ferrolb[kind];
        if !verdict::are_all_kept(ours) || !verdict::are_all_kept(theirs) {
            let mark = if harmed.contains(kind) { "HARM" } else { "" };
            text += &format!("    {mark:<4} {kind}: ferrolb {ours:?}, MetalLB {theirs:?}\n");
        }
    }
    text
}
