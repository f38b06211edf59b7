//! A node's problems with Services, BGP peers and its Node, in the Lease annotation that `ferrolb status --kubeconfig` of version 0.2 reads.

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::kinds::LOST_CONNECTIONS;
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::reason::Reason;
use ferrolb_controller::internal::{ReportedProblem, decode_list};

pub use crate::compat::status::observations::parse;

/// The key of the Lease annotation. Its value is a JSON list whose items each have an object kind, an object key, a problem kind and a
/// message.
pub const OBSERVATIONS: &str = "ferrolb.io/observations";

/// The maximum number of Services in the `OBSERVATIONS` Lease annotation for each kind of problem.
const MAX_SERVICES: usize = 10;
/// The maximum number of items written to or read from the `OBSERVATIONS` Lease annotation.
const MAX_OBSERVATIONS: usize = 32;

/// Encodes the relevant `problems` as the `OBSERVATIONS` annotation. `None` if there are none.
pub(super) fn text(problems: &[Problem]) -> Option<String> {
    let select = |wanted: fn(&&Problem) -> bool, limit| problems.iter().filter(wanted).take(limit);
    let is_loss = |p: &&Problem| matches!(&p.cause, Cause::Reported { problem, .. } if problem == LOST_CONNECTIONS);
    let is_of_node = |p: &&Problem| {
        p.subject
            .kind()
            .is_some_and(|kind| matches!(kind, Kind::Node | Kind::LegacyConfig) || kind.is_bgp())
    };
    let is_taken_port = |p: &&Problem| matches!(p.cause, Cause::Request { reason, .. } if reason == Reason::HostListens);
    let all = select(is_loss, MAX_SERVICES)
        .chain(select(is_of_node, MAX_OBSERVATIONS))
        .chain(select(is_taken_port, MAX_SERVICES));
    let all = all.map(ReportedProblem::from).filter_map(|problem| {
        let (kind, key) = problem.subject.object()?;
        Some((kind, key.clone(), problem.kind, problem.text))
    });
    let all = Vec::from_iter(all.take(MAX_OBSERVATIONS));
    serde_json::to_string(&all).ok().filter(|_| !all.is_empty())
}

/// Parses the `OBSERVATIONS` annotation, skipping invalid items.
pub(crate) fn decode(text: &str) -> Vec<ReportedProblem> {
    let problem = |(kind, key, word, text): (Kind, ObjectKey, String, String)| {
        Problem::new(Subject::object_of(kind, key), Cause::reported(&word, text))
    };
    decode_list(text, MAX_OBSERVATIONS, problem)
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
        assert_eq!(text(std::slice::from_ref(&other)), None);
        let lost = problem(Kind::Service, "web", LOST_CONNECTIONS, "lost");
        let down = problem(Kind::BgpPeer, "router", "BGPSessionDown", "down");
        assert_eq!(
            shown(text(&[other, lost, down])),
            [
                "Service shop/web: node a reports: lost",
                "BGPPeer shop/router: node a reports: down"
            ]
        );
    }

    #[test]
    fn a_port_of_the_host_is_shown() {
        let mut taken = problem(Kind::Service, "web", "", "");
        taken.cause = Cause::Request {
            reason: Reason::HostListens,
            text: "port 22".into(),
        };
        assert_eq!(
            shown(text(&[taken])),
            ["Service shop/web: node a reports: port 22"]
        );
    }

    #[test]
    fn whatever_is_written_is_bounded_and_harmless() {
        let evil = "\u{202e}\u{1b}[2J\n".repeat(10_000);
        let many = vec![problem(Kind::Service, &evil, LOST_CONNECTIONS, &evil); 20];
        assert_eq!(shown(text(&many)).len(), MAX_SERVICES);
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
