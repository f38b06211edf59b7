//! How the clients of ferrolb and of its peers behave.

use std::time::Duration;

use ferrolb_tests::attempts::Ports;

pub(crate) const SOON: Duration = Duration::from_secs(60);
pub(crate) const PACE: Duration = Duration::from_millis(5);
/// For so long no attempt must have failed before an outage counts as over.
pub(crate) const CALM: Duration = Duration::from_secs(2);

pub(crate) fn ports() -> Ports {
    match std::env::var("FERROLB_PORTS").as_deref() {
        Ok("reused") | Err(_) => Ports::Reused,
        Ok("fresh") => Ports::Fresh,
        Ok(other) => panic!("FERROLB_PORTS must be reused or fresh, not {other}"),
    }
}
