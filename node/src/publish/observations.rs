//! What only a node can see of Services and BGP peers, in an annotation of its Lease, for `ferrolb status --kubeconfig`. Others may write
//! Leases too, so what is read is bounded and safe for a terminal.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::reason::Reason;
use ferrolb_proxy::snapshot::LOST_CONNECTIONS;

use super::problems::short;
use crate::report::view::ServiceStatus;

/// The annotation: a JSON list, in which each item has a kind, an object, a word for the problem, and a text.
pub const OBSERVATIONS: &str = "ferrolb.io/observations";

/// How many Services of a node are written for each kind of problem.
pub(super) const MAX_SERVICES: usize = 10;
/// How many observations are written and shown.
const MAX_OBSERVATIONS: usize = 32;

/// The Services that ask for a port which this host uses itself.
pub(crate) type TakenPorts = BTreeMap<ObjectKey, Problem>;

/// Takes in the new status of a Service; `None` if it is gone.
pub(super) fn note_ports(taken: &mut TakenPorts, key: &ObjectKey, status: Option<&ServiceStatus>) {
    taken.remove(key);
    if let Some(status) = status.filter(|status| status.reason == Reason::HostListens) {
        let subject = Subject::object_of(Kind::Service, key.clone());
        let cause = Cause::reported(&status.reason.to_string(), &status.message);
        taken.insert(key.clone(), Problem::new(subject, cause));
    }
}

/// The value of the annotation, from the problems of the proxy, and `others` that are all shown; `None` if there is nothing to say.
pub(super) fn text(of_proxy: &[Problem], others: &[Problem]) -> Option<String> {
    let word = |problem: &Problem| match &problem.cause {
        Cause::Reported { problem, .. } => problem.clone(),
        _ => kinds::INVALID.to_owned(),
    };
    let losses = of_proxy
        .iter()
        .filter(|problem| word(problem) == LOST_CONNECTIONS)
        .take(MAX_SERVICES);
    let all = losses.chain(others).filter_map(|problem| {
        let (kind, key) = problem.subject.object()?;
        Some((kind, key, word(problem), short(&problem.message())))
    });
    let all = Vec::from_iter(all.take(MAX_OBSERVATIONS));
    serde_json::to_string(&all).ok().filter(|_| !all.is_empty())
}

/// The problems in the annotation of this node's Lease. What cannot be read is left out.
pub fn parse(node: &str, text: &str) -> Vec<Problem> {
    let all: Vec<serde_json::Value> = serde_json::from_str(text).unwrap_or_default();
    let problem = |(kind, key, word, text): (Kind, ObjectKey, String, String)| {
        let key = ObjectKey::new(short(key.namespace()), short(key.name()));
        let text = short(&format!("node {node} reports: {text}"));
        Problem::new(
            Subject::object_of(kind, key),
            Cause::reported(&short(&word), text),
        )
    };
    let all = all.into_iter().take(MAX_OBSERVATIONS);
    all.filter_map(|value| serde_json::from_value(value).ok())
        .map(problem)
        .collect()
}

#[cfg(test)]
mod tests {
    use ferrolb_api::quote::harmless;

    use super::*;

    fn problem(kind: Kind, name: &str, word: &str, text: &str) -> Problem {
        Problem::new(
            Subject::object_of(kind, ObjectKey::new("shop", name)),
            Cause::reported(word, text),
        )
    }

    fn shown(text: Option<String>) -> Vec<String> {
        parse("a", &text.unwrap_or_default())
            .iter()
            .map(Problem::to_string)
            .collect()
    }

    #[test]
    fn lost_connections_and_peers_are_shown_with_their_node() {
        let other = problem(Kind::Service, "db", "NoEffect", "other");
        assert_eq!(text(std::slice::from_ref(&other), &[]), None);
        let lost = problem(Kind::Service, "web", LOST_CONNECTIONS, "lost");
        let down = problem(Kind::BgpPeer, "router", "BGPSessionDown", "down");
        assert_eq!(
            shown(text(&[other, lost], &[down])),
            [
                "Service shop/web: node a reports: lost",
                "BGPPeer shop/router: node a reports: down"
            ]
        );
    }

    #[test]
    fn a_port_of_the_host_is_shown_until_the_service_gets_it() -> serde_json::Result<()> {
        let mut status: ServiceStatus = serde_json::from_value(serde_json::json!({
            "namespace": "shop", "name": "web", "clusterIps": [], "addresses": [], "ports": [],
            "endpoints": {"used": 1, "total": 1}, "state": "Refused", "reason": "HostListens", "message": "port 22",
        }))?;
        let mut taken = TakenPorts::new();
        note_ports(&mut taken, &status.key, Some(&status));
        let all = Vec::from_iter(taken.values().cloned());
        assert_eq!(
            shown(text(&[], &all)),
            ["Service shop/web: node a reports: port 22"]
        );
        status.reason = Reason::Announced;
        note_ports(&mut taken, &status.key, Some(&status));
        assert!(taken.is_empty());
        Ok(())
    }

    #[test]
    fn whatever_is_written_is_bounded_and_harmless() {
        let evil = "\u{202e}\u{1b}[2J\n".repeat(10_000);
        let many = vec![problem(Kind::Service, &evil, LOST_CONNECTIONS, &evil); 20];
        assert_eq!(shown(text(&many, &[])).len(), MAX_SERVICES);
        let forged = serde_json::json!(vec![
            ("Service", ObjectKey::new(&evil, "web"), &evil, &evil);
            40
        ])
        .to_string();
        let lines = shown(Some(forged));
        assert_eq!(lines.len(), MAX_OBSERVATIONS);
        assert!(
            lines
                .iter()
                .all(|line| line.len() < 7000 && harmless(line) == *line)
        );
        assert_eq!(shown(Some("[[7]]".to_owned())), [""; 0]);
    }
}
