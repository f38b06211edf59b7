//! Medians and quartiles of the rounds, and of the ratios between two cases in the same round.

use ferrolb_tests::proxies::contender::Contender;
use ferrolb_tests::proxies::{place, record};
use serde_json::json;

use crate::testbed::PATHS;
use ferrolb_tests::load::{MEASURES, Round};

/// What was measured on one testbed.
pub(crate) struct Case {
    pub(crate) contender: Option<Contender>,
    pub(crate) services: usize,
    /// For each of [`PATHS`].
    pub(crate) rounds: [Vec<Round>; 2],
}

impl Case {
    fn proxy(&self) -> &'static str {
        self.contender.map_or("no proxy", Contender::name)
    }

    pub(crate) fn name(&self) -> String {
        match self.contender {
            Some(_) => format!("{}, {}", self.proxy(), self.services),
            None => self.proxy().to_owned(),
        }
    }

    /// Whether the other is its peer with as many Services.
    fn has_peer(&self, other: &Self) -> bool {
        let peer = self.contender.and_then(Contender::peer);
        peer.is_some() && other.contender == peer && other.services == self.services
    }

    /// Whether the other is its peer, or itself with fewer Services.
    fn is_compared_with(&self, other: &Self) -> bool {
        self.has_peer(other)
            || (other.contender == self.contender && other.services < self.services)
    }

    /// Its figures divided by the other's, round by round.
    fn ratios(&self, other: &Self, path: usize) -> Vec<Round> {
        let pairs = self.rounds[path].iter().zip(&other.rounds[path]);
        let ratios = pairs.map(|(own, its)| std::array::from_fn(|n| own[n] / its[n]));
        ratios.collect()
    }
}

/// For each measure: the first quartile, the median and the third quartile.
fn quartiles(rounds: &[Round]) -> [[f64; 3]; 3] {
    std::array::from_fn(|measure| {
        let mut values: Vec<f64> = rounds.iter().map(|round| round[measure]).collect();
        values.sort_by(f64::total_cmp);
        [1, 2, 3].map(|quarter| values[values.len() * quarter / 4])
    })
}

fn row(name: &str, rounds: &[Round], decimals: [usize; 3]) {
    print!("{name:<34}");
    for ([low, median, high], n) in quartiles(rounds).into_iter().zip(decimals) {
        print!("{:>26}", format!("{median:.n$} ({low:.n$} to {high:.n$})"));
    }
    println!();
}

fn table(cases: &[Case], path: usize) {
    let (through, rounds) = (PATHS[path], cases[0].rounds[path].len());
    println!(
        "\n{}, through a {through}: median (quartiles) of {rounds} rounds",
        place()
    );
    let headings = MEASURES.map(|(heading, ..)| format!("{heading:>26}"));
    println!("{:<34}{}", "proxy, Services", headings.concat());
    for case in cases {
        let rounds = &case.rounds[path];
        row(&case.name(), rounds, MEASURES.map(|(.., n)| n));
        for other in cases.iter().filter(|other| case.is_compared_with(other)) {
            let ratios = case.ratios(other, path);
            row(&format!("  ÷ {}", other.name()), &ratios, [2; 3]);
        }
    }
}

pub(crate) fn print(cases: &[Case]) {
    for case in cases {
        for (path, (through, rounds)) in PATHS.iter().zip(&case.rounds).enumerate() {
            let mut figures = json!({ "through": through, "rounds": rounds.len() });
            for ((_, key, _), [low, median, high]) in MEASURES.into_iter().zip(quartiles(rounds)) {
                figures[key] = json!({ "median": median, "quartiles": [low, high] });
            }
            if let Some(peer) = cases.iter().find(|other| case.has_peer(other)) {
                let ratios = quartiles(&case.ratios(peer, path));
                for ((_, key, _), [low, median, high]) in MEASURES.into_iter().zip(ratios) {
                    figures[key]["ratio"] = json!({ "median": median, "quartiles": [low, high] });
                }
            }
            record(case.proxy(), case.services, figures);
        }
    }
    (0..PATHS.len()).for_each(|path| table(cases, path));
}
