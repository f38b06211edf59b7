//! Some stations on the LAN that are not members and were heard a short time ago, so that their kernels will answer. Pure.
//!
//! A node that hears none of the others asks them for an answer, to find out whether it hears anything at all. A gateway counts like
//! any other station: one that never spoke on this interface may be behind another one, or switched off.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use crate::layer2::apply::schedule::Binding;

/// How many are remembered.
const MAX_STATIONS: usize = 4;
/// How long a station is expected to be there after its last frame.
const STATION_LIFETIME: Duration = Duration::from_secs(60);

/// The last stations that were heard, the latest one last.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stations(VecDeque<(Binding, Duration)>);

impl Stations {
    /// A frame came from this address, on this interface.
    pub(crate) fn heard(&mut self, station: Binding, now: Duration) {
        if station.0.is_unspecified() {
            return;
        }
        self.0.retain(|(known, _)| *known != station);
        self.0.push_back((station, now));
        if self.0.len() > MAX_STATIONS {
            self.0.pop_front();
        }
    }

    /// Those on this interface that were heard lately.
    pub(crate) fn on(&self, interface: u32, now: Duration) -> Vec<IpAddr> {
        let fits =
            |((_, on), at): &&(Binding, Duration)| *on == interface && now < *at + STATION_LIFETIME;
        let fits = self.0.iter().filter(fits);
        fits.map(|((station, _), _)| *station).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn ip(last: u8) -> IpAddr {
        [192, 0, 2, last].into()
    }

    #[test]
    fn the_last_few_stations_of_an_interface_are_remembered_for_a_minute() {
        let mut stations = Stations::default();
        let at = Duration::from_secs;
        for (second, last) in [1, 2, 1, 3, 4, 4, 5, 3].into_iter().enumerate() {
            stations.heard((ip(last), 2), at(second as u64));
        }
        stations.heard((Ipv4Addr::UNSPECIFIED.into(), 2), at(8));
        assert_eq!(stations.on(2, at(8)), [1, 4, 5, 3].map(ip));
        stations.heard((ip(9), 3), at(9));
        assert_eq!(stations.on(2, at(9)), [4, 5, 3].map(ip));
        assert_eq!(stations.on(2, at(66)), [3].map(ip));
        assert!(stations.on(2, at(67)).is_empty());
    }
}
