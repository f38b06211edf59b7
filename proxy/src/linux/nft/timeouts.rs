//! The chains that record a client's session affinity. An element's timeout is a constant in the rule that adds it (`nft_dynset.c`), so
//! each timeout needs a chain. The chains for [`TIMEOUTS`] always exist; others are added when a map element first refers to them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::rule::{Chain, Statement, Table};

/// Common session affinity timeouts in seconds, with their chain names. The last is the maximum that Kubernetes allows.
pub(crate) const TIMEOUTS: [(u32, &str); 16] = [
    (5, "remember_5s"),
    (10, "remember_10s"),
    (15, "remember_15s"),
    (30, "remember_30s"),
    (60, "remember_1m"),
    (120, "remember_2m"),
    (300, "remember_5m"),
    (600, "remember_10m"),
    (900, "remember_15m"),
    (1800, "remember_30m"),
    (3600, "remember_1h"),
    (7200, "remember_2h"),
    (10_800, "remember_3h"),
    (21_600, "remember_6h"),
    (43_200, "remember_12h"),
    LONGEST,
];
const LONGEST: (u32, &str) = (86_400, "remember_24h");

/// The chain's name for each supported session affinity timeout. Long timeouts have larger steps, so that no user can make a table grow
/// beyond 500 of these chains.
static NAMES: LazyLock<BTreeMap<u32, String>> = LazyLock::new(|| {
    let all = (5..300)
        .chain((300..3600).step_by(60))
        .chain((3600..LONGEST.0).step_by(600));
    let mut names =
        BTreeMap::from_iter(all.map(|seconds| (seconds, format!("remember_{seconds}s"))));
    names.extend(TIMEOUTS.map(|(seconds, name)| (seconds, name.to_owned())));
    names
});

/// The name of the chain that records a client's session affinity for at least `seconds`.
pub fn remember(seconds: u32) -> &'static str {
    NAMES
        .range(seconds..)
        .next()
        .map_or(LONGEST.1, |(_, name)| name)
}

/// Builds the session affinity timeout chain `name`. `None` if the table has it already, or if `name` is no timeout chain.
pub(crate) fn missing_chain(table: &Table, name: &str) -> Option<Chain> {
    let seconds = name
        .strip_prefix("remember_")?
        .strip_suffix('s')?
        .parse()
        .ok()?;
    let name = NAMES.get(&seconds).filter(|known| *known == name)?;
    if table.chains.iter().any(|chain| chain.name == name) {
        return None;
    }
    let mut chain = table
        .chains
        .iter()
        .find(|chain| chain.name == LONGEST.1)?
        .clone();
    chain.name = name;
    for statement in chain.rules.iter_mut().flat_map(|rule| &mut rule.statements) {
        if let Statement::Update(_, _, timeout, _) = statement {
            *timeout = seconds;
        }
    }
    Some(chain)
}
