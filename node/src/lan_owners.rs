//! Tracks the LAN IPs that this node reports as unavailable to Services. Some are known from the start: the node's own IPs, gateways, and
//! network and broadcast addresses. A conflict with a host is found only once a Service has the IP. That Service then moves and no node
//! probes the old IP any more, so the conflict is remembered for a while; otherwise the next Service would get the IP. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::delta::Delta;
use ferrolb_api::ownership::Owner;
use ferrolb_controller::cluster::lease::{self, MAX_REPORTED_ADDRESSES};
use ferrolb_speaker::snapshot::{Address, Reserved};

use crate::agreement::machine::View;

/// How long an IP conflict is remembered after the IP was last probed.
const OWNER_TTL: Duration = Duration::from_secs(600);

/// How long an IP conflict must last before it is reported. Until two agents discover each other, each may mistake the other for a
/// conflicting LAN host.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// How long a LAN host must have used a VIP before this node's proxy stops serving it. Stopping breaks the connections through this node,
/// and the host may be a node on which another load balancer is about to release the VIP.
const YIELD_TO_HOST_DELAY: Duration = Duration::from_secs(30);

/// The LAN IPs that are in use by something other than a Service, with their owners.
#[derive(Debug, Default)]
pub(crate) struct LanOwners {
    /// The IP conflicts that the speaker detected. Capped at [`MAX_REPORTED_ADDRESSES`]: otherwise a host that answers ARP for every IP
    /// would make Services move through every IP of a pool.
    observations: BTreeMap<IpAddr, Observation>,
    /// The IPs that are unavailable according to the node's interfaces and routes.
    reserved: Arc<Reserved>,
    /// Whether this node has learnt each VIP's owner and is in contact with more than half of the members, itself included. Otherwise it
    /// may mistake a member for a conflicting LAN host.
    has_majority: bool,
    /// The IP conflicts that were confirmed when this node was last in contact with a majority.
    confirmed: lease::ReportedOwners,
    /// The unavailable IPs that `take_changes` last returned.
    report: lease::ReportedOwners,
    /// The VIPs in use by LAN hosts, as [`LanOwners::hosts`] last returned them.
    hosts: BTreeSet<IpAddr>,
}

#[derive(Debug)]
struct Observation {
    owner: Owner,
    first: Instant,
    /// When the speaker stopped probing the conflicting IP. `None` while the speaker still detects the conflict.
    last: Option<Instant>,
}

impl LanOwners {
    /// Records the IP conflicts in the speaker's VIP status changes.
    pub(crate) fn record(&mut self, changes: &Delta<IpAddr, Arc<Address>>, now: Instant) {
        for (ip, address) in changes {
            match address.as_ref().map(|a| (a.owned(), a.owner.is_some())) {
                // Record only conflicts with a LAN host, gateway, peer, or network or broadcast address. The IP allocator knows the other
                // kinds already.
                Some((
                    Some(
                        owner @ (Owner::Host(_)
                        | Owner::Gateway
                        | Owner::Peer
                        | Owner::Network(_)
                        | Owner::Broadcast(_)),
                    ),
                    _,
                )) => {
                    if self.observations.contains_key(ip)
                        || self.observations.len() < MAX_REPORTED_ADDRESSES
                    {
                        let observation =
                            self.observations.entry(*ip).or_insert_with(|| Observation {
                                owner: owner.clone(),
                                first: now,
                                last: None,
                            });
                        observation.last = None;
                        observation.owner.clone_from(owner);
                    }
                }
                // Forget the IP conflict: the speaker no longer detects it, and a ferrolb node owns the VIP.
                Some((None, true)) => {
                    self.observations.remove(ip);
                }
                _ => {
                    if let Some(observation) = self.observations.get_mut(ip) {
                        observation.last.get_or_insert(now);
                    }
                }
            }
        }
    }

    /// Records whether this node has learnt each VIP's owner and is in contact with a majority of members.
    pub(crate) fn view(&mut self, view: &View, me: &str) {
        let others = view.live.iter().filter(|name| ***name != *me).count();
        self.has_majority = view.placer.is_some() && 2 * (others + 1) > view.known;
    }

    /// Records the IPs that are unavailable according to the node's interfaces and routes.
    pub(crate) fn reserved(&mut self, reserved: &Arc<Reserved>) {
        self.reserved = Arc::clone(reserved);
    }

    /// Returns the VIPs that LAN hosts have used for `YIELD_TO_HOST_DELAY`, if that set changed. No VIP is added while this node has no
    /// majority.
    pub(crate) fn hosts(&mut self, now: Instant) -> Option<&BTreeSet<IpAddr>> {
        self.expire(now);
        let is_there = |ip: &IpAddr, observation: &Observation| {
            let passed = now.saturating_duration_since(observation.first);
            let lasts = self.has_majority && passed >= YIELD_TO_HOST_DELAY;
            matches!(observation.owner, Owner::Host(_))
                && observation.last.is_none()
                && (lasts || self.hosts.contains(ip))
        };
        let confirmed = self.observations.iter().filter(|(ip, f)| is_there(ip, f));
        let confirmed: BTreeSet<IpAddr> = confirmed.map(|(ip, _)| *ip).collect();
        (confirmed != self.hosts).then(|| {
            self.hosts = confirmed;
            &self.hosts
        })
    }

    /// Forgets the conflicts whose IP has not been probed for `OWNER_TTL`.
    fn expire(&mut self, now: Instant) {
        let is_old = |observation: &Observation| {
            let last = observation.last;
            last.is_some_and(|at| now.saturating_duration_since(at) >= OWNER_TTL)
        };
        self.observations
            .retain(|_, observation| !is_old(observation));
    }

    /// Returns the unavailable IPs to report, if they changed since the last call.
    pub(crate) fn take_changes(&mut self, now: Instant) -> Option<&lease::ReportedOwners> {
        self.expire(now);
        if self.has_majority {
            let passed = |observation: &Observation, at: Instant| {
                at.saturating_duration_since(observation.first) >= REPORT_DELAY
            };
            let confirmed = self.observations.iter();
            // If the IP is no longer probed, the conflict counts as having lasted until probing stopped.
            let confirmed = confirmed.filter(|(_, f)| passed(f, f.last.unwrap_or(now)));
            let confirmed = confirmed.map(|(ip, f)| (ip, &f.owner));
            if !confirmed.clone().eq(&self.confirmed) {
                self.confirmed = confirmed.map(|(ip, owner)| (*ip, owner.clone())).collect();
            }
        }
        let is_new = |ip: &IpAddr| !self.reserved.contains_key(ip);
        let more = self.confirmed.iter().filter(|(ip, _)| is_new(ip));
        let all = self
            .reserved
            .iter()
            .chain(more)
            .take(MAX_REPORTED_ADDRESSES);
        let reported = |(ip, owner): (&IpAddr, &Owner)| self.report.get(ip) == Some(owner);
        if all.clone().count() == self.report.len() && all.clone().all(reported) {
            return None;
        }
        self.report = all.map(|(ip, owner)| (*ip, owner.clone())).collect();
        Some(&self.report)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use ferrolb_api::ownership::neighbour::LinkAddress;
    use ferrolb_api::reason::Reason;
    use ferrolb_speaker::snapshot::Unusual;

    use super::*;

    #[test]
    fn an_address_is_left_to_a_host_that_certainly_has_it_and_as_long_as_it_does() {
        let (mut owners, start) = (LanOwners::default(), Instant::now());
        let view = View {
            placer: Some("a".into()),
            known: 1,
            live: ["a".into()].into(),
        };
        owners.record(&news(ip(1), None, true), start);
        assert_eq!(
            owners.hosts(start + YIELD_TO_HOST_DELAY),
            None,
            "it hears too few members"
        );
        owners.view(&view, "a");
        assert_eq!(owners.hosts(start + YIELD_TO_HOST_DELAY / 2), None);
        assert_eq!(
            owners.hosts(start + YIELD_TO_HOST_DELAY),
            Some(&[ip(1)].into())
        );
        assert_eq!(owners.hosts(start + YIELD_TO_HOST_DELAY), None);
        owners.view(
            &View {
                placer: None,
                ..view
            },
            "a",
        );
        assert_eq!(
            owners.hosts(start + YIELD_TO_HOST_DELAY),
            None,
            "the host still has it"
        );
        owners.record(&news(ip(1), None, false), start + YIELD_TO_HOST_DELAY);
        assert_eq!(
            owners.hosts(start + YIELD_TO_HOST_DELAY),
            Some(&BTreeSet::new())
        );
    }

    fn ip(last: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, last])
    }

    fn host() -> Owner {
        Owner::Host(LinkAddress(vec![9]))
    }

    fn news(ip: IpAddr, announcer: Option<&str>, owned: bool) -> Delta<IpAddr, Arc<Address>> {
        let unusual = Unusual {
            owned: Some(host()),
            ..Unusual::default()
        };
        let address = Address {
            barred: None,
            address: ip,
            owner: announcer.map(Into::into),
            interfaces: Arc::default(),
            reason: Reason::NoOwner,
            unusual: owned.then(|| unusual.into()),
        };
        Delta::from([(ip, Some(Arc::new(address)))])
    }

    /// Node a, which hears most members or does not.
    fn hearing(most: bool) -> LanOwners {
        let mut owners = LanOwners::default();
        let view = View {
            placer: Some("a".into()),
            known: if most { 1 } else { 2 },
            live: ["a".into()].into(),
        };
        owners.view(&view, "a");
        owners
    }

    fn reported(owners: &mut LanOwners, now: Instant) -> Vec<IpAddr> {
        owners.take_changes(now);
        owners.report.keys().copied().collect()
    }

    #[test]
    fn a_host_is_reported_for_a_while_after_nobody_asks_any_more() {
        let (mut owners, now) = (hearing(true), Instant::now());
        owners.record(&news(ip(1), None, true), now);
        assert!(reported(&mut owners, now).is_empty(), "it may be a member");
        assert_eq!(
            owners.take_changes(now + REPORT_DELAY),
            Some(&[(ip(1), host())].into())
        );
        assert_eq!(
            owners.take_changes(now + REPORT_DELAY),
            None,
            "that is no news"
        );
        assert_eq!(reported(&mut owners, now + 2 * OWNER_TTL), [ip(1)]);
        let later = now + 2 * OWNER_TTL;
        owners.record(&Delta::from([(ip(1), None)]), later);
        assert_eq!(reported(&mut owners, later + OWNER_TTL / 2), [ip(1)]);
        assert!(reported(&mut owners, later + OWNER_TTL).is_empty());
    }

    #[test]
    fn an_owner_that_was_found_for_a_moment_only_is_not_reported() {
        let (mut owners, now) = (hearing(true), Instant::now());
        owners.record(&news(ip(1), None, true), now);
        owners.record(&Delta::from([(ip(1), None)]), now + REPORT_DELAY / 2);
        assert!(reported(&mut owners, now + 2 * REPORT_DELAY).is_empty());
    }

    #[test]
    fn a_node_that_hears_few_members_reports_no_new_host() {
        let (mut owners, now) = (hearing(false), Instant::now());
        owners.record(&news(ip(1), None, true), now);
        owners.reserved(&Arc::new([(ip(2), Owner::Gateway)].into()));
        assert_eq!(reported(&mut owners, now + REPORT_DELAY), [ip(2)]);
    }

    #[test]
    fn an_address_that_a_member_announces_is_nobody_elses() {
        let (mut owners, now) = (hearing(true), Instant::now());
        owners.record(&news(ip(1), None, true), now);
        assert_eq!(reported(&mut owners, now + REPORT_DELAY), [ip(1)]);
        owners.record(&news(ip(1), Some("a"), false), now);
        assert!(reported(&mut owners, now + REPORT_DELAY).is_empty());
    }

    #[test]
    fn a_host_that_answers_for_everything_does_not_use_up_a_pool() {
        let (mut owners, now) = (hearing(true), Instant::now());
        for n in 0..1000_u32 {
            owners.record(&news(IpAddr::V4(n.into()), None, true), now);
        }
        assert_eq!(
            reported(&mut owners, now + REPORT_DELAY).len(),
            MAX_REPORTED_ADDRESSES
        );
    }
}
