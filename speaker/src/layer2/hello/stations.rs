//! A few hosts recently seen on one LAN, which are likely to answer ARP or NDP. Pure.
//!
//! An interface on which no member answers probes these hosts, to find out whether it reaches anything at all.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

/// How many hosts are remembered for each interface.
const MAX_STATIONS: usize = 4;
/// How long a host is expected to be there after its last frame.
const STATION_LIFETIME: Duration = Duration::from_secs(60);

/// The most recently seen LAN hosts, newest last.
#[derive(Clone, Debug, Default)]
pub(super) struct Stations(VecDeque<(IpAddr, Duration)>);

impl Stations {
    /// Records a frame from this host's IP.
    pub(super) fn heard(&mut self, station: IpAddr, now: Duration) {
        if station.is_unspecified() {
            return;
        }
        self.0.retain(|(known, _)| *known != station);
        self.0.push_back((station, now));
        if self.0.len() > MAX_STATIONS {
            self.0.pop_front();
        }
    }

    /// The hosts seen within `STATION_LIFETIME`.
    pub(super) fn recent(&self, now: Duration) -> impl Iterator<Item = IpAddr> {
        let all = self.0.iter();
        all.filter_map(move |(station, at)| (now < *at + STATION_LIFETIME).then_some(*station))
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
    fn the_last_few_stations_are_remembered_for_a_minute() {
        let mut stations = Stations::default();
        let at = Duration::from_secs;
        for (second, last) in [1, 2, 1, 3, 4, 4, 5, 3].into_iter().enumerate() {
            stations.heard(ip(last), at(second as u64));
        }
        stations.heard(Ipv4Addr::UNSPECIFIED.into(), at(8));
        assert!(stations.recent(at(8)).eq([1, 4, 5, 3].map(ip)));
        assert!(stations.recent(at(66)).eq([ip(3)]));
        assert_eq!(stations.recent(at(67)).count(), 0);
    }
}
