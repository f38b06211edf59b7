//! Keeps an agent that starts with an unusable peer or advertisement from becoming ready. Pure.
//!
//! Running agents keep the last valid version of that object, so continuing a rollout would withdraw all routes. Session state is ignored,
//! because a router outage must not block a rollout. So are later configuration errors, because a DaemonSet replaces unready pods all at
//! once.

use ferrolb_api::Labels;
use ferrolb_api::bgp::BgpObjects;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject, kinds};

#[derive(Debug, Default)]
pub(crate) struct Readiness {
    /// The agent has had a usable BGP configuration, or needs none.
    was_ready: bool,
    objects: BgpObjects,
    /// The labels of this node's Node object.
    labels: Option<Labels>,
    /// A BGP configuration object that could not be decoded. It may select any node.
    undecoded: Option<Subject>,
    /// The invalid BGP configuration object that keeps the agent unready.
    obstacle: Option<Subject>,
}

impl Readiness {
    pub(crate) fn new(speaks_bgp: bool) -> Self {
        Self {
            was_ready: !speaks_bgp,
            ..Self::default()
        }
    }

    pub(crate) fn follow(&mut self, batch: &Batch, me: &str) {
        if self.was_ready {
            return;
        }
        for change in &batch.changes {
            match change {
                Change::Upsert(Object::Node(node)) if node.name == me => {
                    self.labels = Some(node.labels.clone())
                }
                _ => self.objects.apply(change),
            }
        }
        if let Some(problems) = &batch.problems {
            let first = problems.iter().find(|problem| withdraws_routes(problem));
            self.undecoded = first.map(|problem| problem.subject.clone());
        }
        let unusable = self.objects.unusable(self.labels.as_ref());
        self.obstacle = self.undecoded.clone().or(unusable);
        self.was_ready = self.obstacle.is_none();
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.obstacle.is_none()
    }

    pub(crate) fn problem(&self) -> Option<Problem> {
        let text = "this agent has no valid version of the object, and stays unready so that a rollout does not withdraw the other nodes' \
                    routes too: fix or delete the object";
        let cause = Cause::reported(kinds::NOT_READY, text);
        Some(Problem::new(self.obstacle.clone()?, cause))
    }
}

fn withdraws_routes(problem: &Problem) -> bool {
    let kind = problem.subject.kind();
    matches!(kind, Some(Kind::BgpPeer | Kind::BgpAdvertisement))
        && problem.consequence == Consequence::Unused
}

#[cfg(test)]
mod tests {
    use ferrolb_source::files::document;

    use super::*;

    fn batch(version: &str, kind: &str, rest: &str) -> Batch {
        let text = format!(
            "{{apiVersion: v1, kind: Node, metadata: {{name: a}}}}\n---\n\
             {{apiVersion: {version}, kind: {kind}, metadata: {{name: config, namespace: metallb-system}}, {rest}}}"
        );
        let read = document::read("a.yaml", "default", &text);
        let objects = read.objects.into_iter();
        Batch {
            changes: objects.map(|one| Change::Upsert(one.object)).collect(),
            problems: Some(read.problems),
            ..Batch::default()
        }
    }

    fn peer(more: &str) -> Batch {
        let spec = format!("spec: {{myASN: 1, peerASN: 2, peerAddress: 192.0.2.1, {more}}}");
        batch("metallb.io/v1beta2", "BGPPeer", &spec)
    }

    #[test]
    fn only_a_mistake_from_before_the_start_keeps_an_agent_unready() {
        let advertisement = |spec| batch("metallb.io/v1beta1", "BGPAdvertisement", spec);
        let legacy = |data| batch("v1", "ConfigMap", data);
        let elsewhere = "bfdProfile: absent, nodeSelectors: [{matchLabels: {rack: b}}]";
        for (bad, good) in [
            (peer("holdTime: 1s"), peer("")),
            (peer("passwordSecret: {name: absent}"), peer("")),
            (peer("bfdProfile: absent"), peer(elsewhere)),
            (
                advertisement("spec: {communities: [absent]}"),
                advertisement("spec: {}"),
            ),
            (
                legacy("data: {config: 'peers: [{my-asn: 1}]'}"),
                legacy("data: {config: 'peers: []'}"),
            ),
        ] {
            let mut readiness = Readiness::new(true);
            for (batch, is_ready) in [
                (&bad, false),
                (&Batch::default(), false),
                (&good, true),
                (&bad, true),
            ] {
                readiness.follow(batch, "a");
                assert_eq!(readiness.is_ready(), is_ready, "{bad:?}");
                assert_eq!(readiness.problem().is_none(), is_ready);
            }
            let mut beside_metallb = Readiness::new(false);
            beside_metallb.follow(&bad, "a");
            assert!(beside_metallb.is_ready());
        }
    }
}
