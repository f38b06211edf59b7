//! Which members do not reach the endpoints of a VIP while another does. Pure.
//!
//! Members notice at different times that a node with endpoints has failed or recovered. A difference therefore affects the ranking
//! only after a delay; otherwise a router would needlessly rehash all connections twice.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::forwarding::Buckets;
use ferrolb_api::hand_back::bucket;

use crate::ownership::message::NodeName;

#[derive(Debug, Default)]
pub(crate) struct Unserved {
    /// The nodes that cannot reach a VIP's endpoints, by the VIP's hash bucket. Each has the time at which it starts to rank below other
    /// nodes for that VIP, or `None` if it already does.
    differences: BTreeMap<usize, BTreeMap<NodeName, Option<Duration>>>,
    deadline: Option<Duration>,
}

impl Unserved {
    /// Records, for each live node, the VIPs (as hash buckets) whose endpoints it cannot reach. A new failure lowers the node's rank at
    /// `counts_at`. If `members` lists every node (`are_all`), failures that all share are ignored. Returns whether a rank has changed.
    pub(crate) fn set(
        &mut self,
        members: &[(&NodeName, Buckets)],
        are_all: bool,
        counts_at: Duration,
    ) -> bool {
        let mut before = std::mem::take(&mut self.differences);
        let of_any = members
            .iter()
            .fold(Buckets::default(), |all, (_, its)| all | *its);
        for bucket in (0..size_of::<Buckets>() * 8).filter(|bucket| of_any.contains(*bucket)) {
            let worse = Vec::from_iter(members.iter().filter(|(_, its)| its.contains(bucket)));
            if are_all && worse.len() == members.len() {
                continue;
            }
            for &(member, _) in worse {
                let known = before.get_mut(&bucket).and_then(|all| all.remove(member));
                let all = self.differences.entry(bucket).or_default();
                all.insert(member.clone(), known.unwrap_or(Some(counts_at)));
            }
        }
        self.renew_deadline();
        before
            .values()
            .flat_map(BTreeMap::values)
            .any(Option::is_none)
    }

    /// Demotes the members that have been unable to reach endpoints for the full delay. Returns whether a rank has changed.
    pub(crate) fn tick(&mut self, now: Duration) -> bool {
        if self.deadline.is_none_or(|at| at > now) {
            return false;
        }
        for counts_at in self.differences.values_mut().flat_map(BTreeMap::values_mut) {
            counts_at.take_if(|at| *at <= now);
        }
        self.renew_deadline();
        true
    }

    fn renew_deadline(&mut self) {
        let all = self.differences.values().flat_map(BTreeMap::values);
        self.deadline = all.flatten().min().copied();
    }

    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.deadline
    }

    pub(super) fn members(&self, address: IpAddr) -> impl Iterator<Item = &NodeName> {
        let all = self.differences.get(&bucket(address)).into_iter().flatten();
        all.filter(|(_, counts_at)| counts_at.is_none())
            .map(|(member, _)| member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_difference_counts_and_a_minority_assumes_one() {
        let (a, b, at) = ("a".into(), "b".into(), Duration::from_secs);
        let worse = |unserved: &Unserved| unserved.members([192, 0, 2, 1].into()).count();
        let differ = [(&a, Buckets::ALL), (&b, Buckets::default())];
        let agree = [(&a, Buckets::ALL), (&b, Buckets::ALL)];
        let mut unserved = Unserved::default();
        assert!(!unserved.set(&differ, true, at(1)));
        assert!(!unserved.set(&agree, true, at(2)));
        assert!(!unserved.tick(at(3)));

        unserved.set(&differ, true, at(4));
        unserved.set(&differ, true, at(5));
        assert_eq!(worse(&unserved), 0);
        assert!(unserved.tick(at(4)));
        assert_eq!(worse(&unserved), 1);
        assert!(unserved.set(&agree, true, at(6)));
        assert_eq!(worse(&unserved), 0);

        unserved.set(&agree, false, at(7));
        unserved.tick(at(7));
        assert_eq!(worse(&unserved), 2);
    }
}
