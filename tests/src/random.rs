//! Small random numbers that a seed gives alike on every machine (Steele, Lea, Flood: SplitMix64).

use std::collections::BTreeSet;

/// The value of `FERROLB_SEEDS`, such as `1-20,35`, and the seeds that it lists. The default is seed 1.
pub fn chosen_seeds() -> (String, BTreeSet<u64>) {
    let text = std::env::var("FERROLB_SEEDS").unwrap_or_else(|_| "1".to_owned());
    let seeds = parse_seeds(&text)
        .unwrap_or_else(|| panic!("FERROLB_SEEDS is {text:?}; write it like 7 or 1-20,35"));
    (text, seeds)
}

fn parse_seeds(text: &str) -> Option<BTreeSet<u64>> {
    let mut seeds = BTreeSet::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let range = first.parse::<u64>().ok()?..=last.parse().ok()?;
        if range.is_empty() {
            return None;
        }
        seeds.extend(range);
    }
    Some(seeds)
}

/// A sequence of random numbers.
#[derive(Debug)]
pub struct Random(u64);

impl Random {
    /// The sequence of a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A number from 0 to `end`, without that.
    pub fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % end as u64).unwrap()
    }

    /// Any element.
    pub fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }
}
