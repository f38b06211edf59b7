//! Labels and taints whose names are almost ones that mean something here. Any other name may have been chosen on purpose.

use ferrolb_api::near::typo_of;
use ferrolb_api::problem::shown;

use super::FieldError;

/// The most of them that are reported of one object.
const MAX_MISSPELT_NAMES: usize = 4;

/// Which of these names are almost known ones. `field`: where the names are.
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
