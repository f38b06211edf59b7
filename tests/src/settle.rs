//! The lab's one definition of a settled system. A test calls [`settled`] before it injects a fault or starts to count.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::Value;

use crate::node::{AgentSetup, Node};
use crate::wait;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The reasons of a Service or VIP that an agent has not finished processing.
const IN_PROGRESS: [&str; 4] = [
    "NotSettled",
    "NoMajority",
    "NotProgrammed",
    "AddressUnchecked",
];

/// Waits until all of these conditions hold in one poll of the running agents:
///
/// - Every agent has joined, sees the other running agents as alive, and has finished its proxy's first sync.
/// - All agents name the same announcer for each of `vips`.
/// - No agent is still processing one of `vips` or its Services, so every eligible node could take over.
///
/// The error names the first condition that does not hold.
pub fn settled(nodes: &[Node], setup: &AgentSetup, vips: &[IpAddr]) -> Result<(), String> {
    wait::value("the agents settle", TIMEOUT, || {
        let running = nodes.iter().filter(|node| node.has_agent());
        let statuses: Result<Vec<_>, _> = running.map(|node| node.status(setup)).collect();
        check(&statuses?, vips)
    })
}

/// Whether a reason in a node's status means that the agent has yet to decide.
pub fn is_in_progress(reason: &Value) -> bool {
    IN_PROGRESS.iter().any(|known| reason == known)
}

fn check(statuses: &[Value], vips: &[IpAddr]) -> Result<(), String> {
    let (first, others) = statuses.split_first().ok_or("no agent is running")?;
    for status in statuses {
        check_agent(status, statuses)?;
    }
    for &vip in vips {
        let expected = announcer(first, vip)?;
        for status in others {
            let named = announcer(status, vip)?;
            if named != expected {
                return Err(format!("{vip} is announced by {expected} or by {named}"));
            }
        }
    }
    Ok(())
}

fn check_agent(status: &Value, running: &[Value]) -> Result<(), String> {
    let node = &status["node"];
    if status["settled"] != true {
        return Err(format!("{node} has not joined"));
    }
    if status["isProxyStarting"] == true {
        return Err(format!("the proxy of {node} is starting"));
    }
    for peer in running.iter().map(|peer| &peer["node"]) {
        let is_alive = |member: &Value| member["name"] == *peer && member["state"] == "Alive";
        if !items(&status["members"]).any(is_alive) {
            return Err(format!("{node} does not see {peer} as alive"));
        }
    }
    Ok(())
}

/// The announcer of a VIP in one node's status, once that node has finished processing the VIP.
fn announcer(status: &Value, vip: IpAddr) -> Result<&str, String> {
    let (node, vip) = (&status["node"], vip.to_string());
    let mut announcer = None;
    for service in items(&status["services"]) {
        for address in items(&service["addresses"]).filter(|address| address["ip"] == vip) {
            if is_in_progress(&service["reason"]) || is_in_progress(&address["barred"]) {
                return Err(format!("{node} is still processing {service}"));
            }
            announcer = address["node"].as_str();
        }
    }
    announcer.ok_or_else(|| format!("{node} reports no announcer of {vip}"))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status(node: &str) -> Value {
        json!({
            "node": node, "settled": true, "isProxyStarting": false,
            "members": [
                {"name": "a", "state": "Alive"}, {"name": "b", "state": "Alive"}, {"name": "stopped", "state": "Dead"},
            ],
            "services": [{"reason": "Announced", "addresses": [{"ip": "192.0.2.1", "node": "a", "barred": null}]}],
        })
    }

    #[test]
    fn one_lagging_agent_keeps_the_system_unsettled() {
        let vips = [IpAddr::from([192, 0, 2, 1])];
        assert_eq!(check(&[status("a"), status("b")], &vips), Ok(()));
        assert!(check(&[], &[]).is_err());
        for (field, value, expected) in [
            ("/settled", json!(false), "has not joined"),
            ("/isProxyStarting", json!(true), "is starting"),
            ("/members/0/state", json!("Held"), "as alive"),
            ("/services", json!([]), "no announcer"),
            ("/services/0/reason", json!("NoMajority"), "processing"),
            (
                "/services/0/addresses/0/barred",
                json!("NotProgrammed"),
                "processing",
            ),
            ("/services/0/addresses/0/node", json!(null), "no announcer"),
            ("/services/0/addresses/0/node", json!("b"), "by a or by b"),
        ] {
            let mut lagging = status("b");
            *lagging.pointer_mut(field).unwrap() = value;
            let error = check(&[status("a"), lagging], &vips).unwrap_err();
            assert!(error.contains(expected), "{field}: {error}");
        }
    }
}
