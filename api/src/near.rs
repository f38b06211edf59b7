//! Spelling suggestions for "did you mean" messages.

/// The closest match for `word` in `known`, ignoring case. At most a third of the known word's letters may differ.
pub fn nearest<'k>(word: &str, known: &[&'k str]) -> Option<&'k str> {
    within(word, known, |letters| letters / 3)
}

/// The known word within one edit or transposition of `word`. Use this strict match where unknown names are valid, as in label keys.
pub fn typo_of<'k>(word: &str, known: &[&'k str]) -> Option<&'k str> {
    within(word, known, |_| 1)
}

fn within<'k>(word: &str, known: &[&'k str], most: fn(usize) -> usize) -> Option<&'k str> {
    let word: String = word.chars().take(64).collect::<String>().to_lowercase();
    let letters = word.chars().count();
    let distance = |k: &&'k str| {
        let length = k.chars().count();
        let most = most(length);
        // The edit distance is at least the length difference, which rules out most candidates cheaply.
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
