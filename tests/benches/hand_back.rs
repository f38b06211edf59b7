//! What the tables of hand-back cost connections that never move. The benchmark `traffic` has one node, and so no such table.
//! `make bench-traffic` runs both. Labs with and without hand-back take turns, and a second group without it shows the noise.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::rows::quantile;
use ferrolb_tests::direct::{Endpoint, PORT, SOON, Site, V4};
use ferrolb_tests::load::{Load, MEASURES, Round, listen};
use ferrolb_tests::usage::setting;
use ferrolb_tests::wait;
use serde_json::json;

/// Two nodes: the first announces, and the second has the pod.
struct Lab {
    load: Option<Load>,
    rounds: Vec<Round>,
    site: Site,
}

impl Lab {
    fn start(hands_back: bool) -> Self {
        let mut site = Site::new(&[0, 0]);
        site.forwarding = "";
        if !hands_back {
            site.setup.extra.push("--no-hand-back".into());
        }
        let pod = site.nodes[1].pod("server");
        let listener = listen(&pod.netns, PORT);
        site.endpoints.push(Endpoint {
            pod,
            node: 1,
            is_ready: true,
        });
        site.start();
        site.expect_targets(&[]);
        site.move_to(0);
        for node in &site.nodes {
            wait::until("its tables are as asked", SOON, || {
                node.status(&site.setup).unwrap()["handBack"] == hands_back
            });
        }
        let SocketAddr::V4(to) = V4 else {
            panic!("{V4}")
        };
        let load = Load::new(listener, vec![to], site.nodes[0].host.v4.into());
        Self {
            load: Some(load),
            rounds: Vec::new(),
            site,
        }
    }

    fn round(&mut self) {
        let mut load = self.load.take().unwrap();
        let (round, load) = self
            .site
            .client
            .netns
            .run(move || (load.round().unwrap(), load));
        self.rounds.push(round);
        self.load = Some(load);
    }
}

fn main() {
    ferrolb_tests::timers::use_defaults();
    // Equal labs differ a little, so each kind has several.
    let mut groups = [(); 3].map(|()| [false, true, false].map(Lab::start));
    for _ in 0..setting("FERROLB_ROUNDS", 200) {
        let (mut turns, random) = (
            Vec::from_iter(groups.iter_mut().flatten().enumerate()),
            RandomState::new(),
        );
        turns.sort_by_key(|(index, _)| random.hash_one(index));
        turns.into_iter().for_each(|(_, lab)| lab.round());
    }
    for (i, (_, measure, _)) in MEASURES.iter().enumerate() {
        let [ratio, control] = [1, 2].map(|kind| {
            let pairs = groups
                .iter()
                .flat_map(|labs| labs[kind].rounds.iter().zip(&labs[0].rounds));
            quantile(
                pairs.map(|(this, without)| (this[i] / without[i] * 1000.0).round() / 1000.0),
                0.5,
            )
        });
        let proxy = Datapath::current().name();
        println!(
            "{}",
            json!({"row": measure, "ratio": ratio, "control": control, "proxy": proxy})
        );
    }
}
