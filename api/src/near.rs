//! The known word that a misspelt word most likely stands for.

/// The known word that is nearest to this one, if one is near enough: at most a third of its letters may differ. Case is ignored.
pub fn nearest<'k>(word: &str, known: &[&'k str]) -> Option<&'k str> {
    within(word, known, |letters| letters / 3)
}

/// The known word from which this one differs by one letter at most, or by two that changed places. For words that others may have
/// chosen on purpose.
pub fn typo_of<'k>(word: &str, known: &[&'k str]) -> Option<&'k str> {
    within(word, known, |_| 1)
}

fn within<'k>(word: &str, known: &[&'k str], most: fn(usize) -> usize) -> Option<&'k str> {
    let word: String = word.chars().take(64).collect::<String>().to_lowercase();
    let letters = word.chars().count();
    let distance = |k: &&'k str| {
        let length = k.chars().count();
        let most = most(length);
        // Words differ by at least the difference of their lengths. That excludes most of them at no cost.
        let possible = letters.abs_diff(length) <= most;
        let distance = possible.then(|| strsim::osa_distance(&word, &k.to_lowercase()))?;
        (distance <= most).then_some((distance, *k))
    };
    let near = known.iter().filter_map(distance);
    near.min_by_key(|(distance, _)| *distance).map(|(_, k)| k)
}

#[doc(hidden)]
pub use crate::compat::slip;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_is_recognised_and_another_word_is_not() {
        let known = ["autoAssign", "avoidBuggyIPs", "addresses", "nodeSelectors"];
        for (word, expected) in [
            ("autoassign", Some("autoAssign")),
            ("avoidBuggyIps", Some("avoidBuggyIPs")),
            ("nodeSelector", Some("nodeSelectors")),
            ("adresses", Some("addresses")),
            ("cidr", None),
            ("", None),
        ] {
            assert_eq!(nearest(word, &known), expected, "{word}");
        }
        assert_eq!(nearest("anything", &[]), None);
        let meant =
            ["metalb.io", "metallb.oi", "metal3.io"].map(|word| typo_of(word, &["metallb.io"]));
        assert_eq!(meant, [Some("metallb.io"), Some("metallb.io"), None]);
    }
}
