//! Detects typos in the label and taint keys that ferrolb uses. Only near matches are reported, because any other key may be intentional.

use ferrolb_api::near::typo_of;
use ferrolb_api::problem::shown;

use super::FieldError;

/// The maximum number of misspelt keys reported per field.
const MAX_MISSPELT_NAMES: usize = 4;

/// Warnings for the `names` that are one typo away from a `known` key. `field` is the path of the labels or taints.
pub(super) fn names<'n>(
    field: &'static str,
    names: impl Iterator<Item = &'n str>,
    known: &'static [&'static str],
) -> impl Iterator<Item = FieldError> {
    let near = names.filter_map(move |name| {
        let is_other = !known.contains(&name);
        let near = is_other.then(|| typo_of(name, known)).flatten()?;
        let message = format!("it has no effect: did you mean {near}?");
        Some(FieldError::new(
            format!("{field}[{}]", shown(name)),
            message,
        ))
    });
    near.take(MAX_MISSPELT_NAMES)
}
