//! How long the measurements wait and watch.

use std::time::Duration;

use ferrolb_tests::proxies::seconds;

/// How long a node gets to finish what it was doing.
pub(crate) const REST: Duration = Duration::from_secs(10);
/// How long a start with IPVS may go on for each Service after all are served: ferrolb then adds their addresses to `kube-ipvs0`.
pub(crate) const START_EACH: Duration = Duration::from_millis(10);

/// How long an idle node is watched: a whole number of ferrolb's audits, if there is time for one.
pub(crate) fn idle_time(services: usize) -> Duration {
    let most = seconds("FERROLB_IDLE", 150).as_secs().max(1);
    let period = (services as u64 / 200).clamp(30, 50).min(most);
    Duration::from_secs(most - most % period)
}

/// How long a contender may take to serve all.
pub(crate) fn start_limit() -> Duration {
    seconds("FERROLB_START_LIMIT", 900)
}
