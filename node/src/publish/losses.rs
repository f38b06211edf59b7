//! The Services that lose connections through a node, in an annotation of its Lease, for `ferrolb status --kubeconfig`. Others may
//! write Leases too, so what is read is bounded and safe for a terminal.

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_proxy::snapshot::{LOST_CONNECTIONS, Severity, Snapshot};

use super::problems::short;

/// The annotation: a JSON list of pairs, each a Service and a text.
pub const LOSSES: &str = "ferrolb.io/lost-connections";

/// How many Services of a node are written and shown.
const MAX_SERVICES: usize = 3;

/// The value of the annotation; `None` if there is no problem.
pub(super) fn text(proxy: &Snapshot) -> Option<String> {
    let alarms = proxy
        .losses
        .iter()
        .filter(|(_, loss)| loss.severity == Severity::Alarm);
    let all = Vec::from_iter(
        alarms
            .take(MAX_SERVICES)
            .map(|(key, loss)| (key, short(&loss.text))),
    );
    serde_json::to_string(&all).ok().filter(|_| !all.is_empty())
}

/// The problems in the annotation of this node's Lease.
pub fn parse(node: &str, text: &str) -> Vec<Problem> {
    let all: Vec<(ObjectKey, String)> = serde_json::from_str(text).unwrap_or_default();
    let problem = |(key, text): (ObjectKey, String)| {
        let key = ObjectKey::new(short(key.namespace()), short(key.name()));
        let text = short(&format!("node {node} reports: {text}"));
        Problem::new(
            Subject::object_of(Kind::Service, key),
            Cause::reported(LOST_CONNECTIONS, text),
        )
    };
    all.into_iter().take(MAX_SERVICES).map(problem).collect()
}

#[cfg(test)]
mod tests {
    use ferrolb_api::quote::harmless;
    use ferrolb_proxy::snapshot::Loss;

    use super::*;

    #[test]
    fn the_first_alarms_are_shown_with_their_node_and_are_harmless() {
        let written = |severity, services, says: &str| {
            let loss = Loss {
                severity,
                legs: Default::default(),
                text: says.to_owned(),
            };
            let all =
                (0..services).map(|n| (ObjectKey::new("shop", format!("web{n}")), loss.clone()));
            text(&Snapshot {
                losses: std::sync::Arc::new(all.collect()),
                ..Snapshot::default()
            })
        };
        let shown = |text: Option<String>| {
            Vec::from_iter(
                parse("a", &text.unwrap_or_default())
                    .iter()
                    .map(Problem::to_string),
            )
        };
        assert_eq!(written(Severity::Note, 1, "lost"), None);
        assert_eq!(
            shown(written(Severity::Alarm, 1, "lost")),
            ["Service shop/web0: node a reports: lost"]
        );
        let evil = "\u{202e}\u{1b}[2J\n".repeat(10_000);
        let forged = serde_json::json!(vec![(ObjectKey::new(&evil, "web"), &evil); 10]).to_string();
        for lines in [
            shown(written(Severity::Alarm, 100, &evil)),
            shown(Some(forged)),
        ] {
            assert_eq!(lines.len(), MAX_SERVICES);
            assert!(
                lines
                    .iter()
                    .all(|line| line.len() < 7000 && harmless(line) == *line)
            );
        }
        assert_eq!(shown(Some("[[7]]".to_owned())), [""; 0]);
    }
}
