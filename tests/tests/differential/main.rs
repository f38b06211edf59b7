//! kube-proxy as the oracle. Random changes of Services go through a real API server to a node with the real kube-proxy in nftables
//! mode, and to one with the datapath that `FERROLB_PROXY` names. After each, their clients must see the same.
//!
//! `FERROLB_CHANGES` says how many changes there are, and `FERROLB_SEED` which. docs/comparison.md lists the differences that are meant.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod addresses;
mod meant;
mod model;
mod side;
mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ferrolb_tests::need::Need;
use ferrolb_tests::random::Random;
use ferrolb_tests::usage::setting;
use ferrolb_tests::{need, wait};

use crate::model::Model;
use crate::side::{Connection, Probe, Seen, Side};
use crate::site::Site;

/// A difference counts when it has lasted so long.
const SETTLED: Duration = Duration::from_secs(4);
/// A run with more ends early, because each takes seconds to establish.
const MAX_DIFFERENCES: usize = 60;
/// Chance may hide an endpoint from one look.
const LOOKS_REMEMBERED: u32 = 6;

/// What new connections of one probe see, until both sides agree or the time is over.
fn compare(sides: &[Side; 2], probe: Probe, model: &Model) -> Result<BTreeSet<Seen>, String> {
    let mut all: [BTreeSet<Seen>; 2] = Default::default();
    let mut patience = Duration::from_millis(40) * wait::slowness();
    let mut looks = 0;
    wait::value(&format!("{probe:?}"), SETTLED, || {
        looks += 1;
        let samples = sides.each_ref().map(|side| side.sample(probe, patience));
        for (sample, all) in samples.into_iter().zip(&mut all) {
            // Silence may have been a busy machine's, and an early answer may have come before the change.
            all.retain(|seen| *seen != Seen::Silence && looks % LOOKS_REMEMBERED != 0);
            all.extend(sample.join().unwrap());
        }
        patience = (patience * 2).min(SETTLED / 4);
        let [theirs, ours] = &all;
        // With affinity, chance chooses one endpoint on each side.
        let is_one = |seen: &BTreeSet<Seen>| matches!(Vec::from_iter(seen)[..], [Seen::Answer(..)]);
        let is_same = if model.has_affinity() && is_one(theirs) {
            is_one(ours)
        } else {
            theirs == ours
        };
        is_same
            .then(|| theirs.clone())
            .ok_or_else(|| format!("kube-proxy: {theirs:?}, ferrolb: {ours:?}"))
    })
}

/// What a change has done to the connections of one probe, if it is the same on both sides or the difference is meant.
fn compare_fates(
    probe: Probe,
    [mut theirs, mut ours]: [Connection; 2],
    before: &Model,
    now: &Model,
) -> Result<String, String> {
    let meant = meant::difference(probe, theirs.pod(), before, now);
    let what = format!("open {probe:?} to {:?}", theirs.pod());
    let fate = wait::value(&what, SETTLED, || {
        match (theirs.fate(), ours.fate(), meant) {
            (theirs, ours, _) if theirs == ours => Ok(format!("{ours:?}")),
            (_, ours, Some((why, fate))) if fate == ours => Ok(why.to_owned()),
            (theirs, ours, _) => Err(format!("kube-proxy: {theirs:?}, ferrolb: {ours:?}")),
        }
    })?;
    Ok(format!("open {:?}: {fate}", probe.protocol))
}

/// Most of the time goes into waiting for answers that do not come.
fn side_by_side<T: Send, R: Send>(all: Vec<T>, each: impl Fn(T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(all.into_iter().map(|one| scope.spawn(|| each(one))));
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect()
    })
}

/// A connection on each side to the same endpoint, if the probe is answered.
fn open(sides: &[Side; 2], probe: Probe) -> Option<[Connection; 2]> {
    let theirs = sides[0].open(probe)?;
    let mut tries = (0..40).map_while(|_| sides[1].open(probe));
    let ours = tries.find(|ours| ours.pod() == theirs.pod())?;
    Some([theirs, ours])
}

#[test]
fn clients_see_what_they_see_with_kube_proxy() {
    need!(
        "clients_see_what_they_see_with_kube_proxy",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::Nft
    );
    let (changes, seed) = (setting("FERROLB_CHANGES", 30), setting("FERROLB_SEED", 1));
    let (mut site, mut random) = (Site::start(), Random::new(seed as u64));
    let mut model = Model::new();
    let mut connections: Vec<(Probe, [Connection; 2])> = Vec::new();
    let (mut counts, mut differences) = (BTreeMap::<String, usize>::new(), Vec::new());
    let mut count = |what: String| *counts.entry(what).or_default() += 1;
    for number in 0..changes {
        let before = model.clone();
        model.change(&mut random);
        site.apply(&before, &model);
        let (sides, known) = (site.sides(), differences.len());
        let fates = side_by_side(std::mem::take(&mut connections), |(probe, pair)| {
            compare_fates(probe, pair, &before, &model)
        });
        for fate in fates {
            fate.map_or_else(|error| differences.push(error), &mut count);
        }
        let compared = side_by_side(model.probes(), |probe| {
            (probe, compare(sides, probe, &model))
        });
        for (probe, seen) in compared {
            match seen.as_ref().map(|seen| seen.first().unwrap()) {
                Ok(Seen::Answer(..)) => {
                    count("new: answered".to_owned());
                    connections.extend(open(sides, probe).map(|pair| (probe, pair)));
                }
                Ok(other) => count(format!("new: {other:?}")),
                Err(error) => differences.push(error.clone()),
            }
        }
        if differences.len() > known {
            println!(
                "change {number} of seed {seed}\nfrom {before:?}\nto {model:?}\n  {}",
                differences[known..].join("\n  ")
            );
        }
        assert!(
            differences.len() < MAX_DIFFERENCES,
            "there are too many differences to go on"
        );
    }
    println!("{changes} changes of seed {seed}: {counts:#?}");
    assert!(differences.is_empty(), "{} differences", differences.len());
    for kind in ["new: answered", "open Tcp: Stays", "open Udp: Stays"] {
        assert!(
            counts.contains_key(kind),
            "nothing was compared that is {kind}"
        );
    }
}
