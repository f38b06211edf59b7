//! The rights that the installation grants are sufficient, and no more than necessary. The API server's own log says what the daemons
//! ask for.

use std::process::Command;

use ferrolb_source::cluster::nodes::MIN_NODES;
use ferrolb_tests::client::arp;
use ferrolb_tests::cluster::NAMESPACE;
use ferrolb_tests::direct::documents;
use ferrolb_tests::manifests::MIGRATED;
use ferrolb_tests::node::problems;
use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::plane::{AuditEvent, User};
use ferrolb_tests::rows::WEB;
use ferrolb_tests::{router, wait};
use serde_json::{Value, json};

use crate::needs;
use crate::story::{SOON, Story};

fn texts(list: &Value) -> Vec<String> {
    let texts = list.as_array().into_iter().flatten();
    texts.filter_map(|t| Some(t.as_str()?.to_owned())).collect()
}

/// One rule of a daemon's role.
struct Rule {
    user: String,
    /// The namespace of a Role; empty for a ClusterRole.
    namespace: String,
    role: String,
    rule: Value,
    /// The other rules of the role.
    others: Vec<Value>,
}

impl Rule {
    fn all(story: &Story) -> Vec<Self> {
        let mut all = Vec::new();
        for kind in ["clusterroles", "roles"] {
            let list = story
                .plane
                .get(&format!("/apis/rbac.authorization.k8s.io/v1/{kind}"))
                .unwrap();
            for role in list["items"].as_array().unwrap() {
                let text = |field: &str| role["metadata"][field].as_str().unwrap_or_default();
                let Some(account @ ("controller" | "node")) = text("name").strip_prefix("ferrolb-")
                else {
                    continue;
                };
                let rules = role["rules"].as_array().unwrap();
                all.extend(rules.iter().enumerate().map(|(index, rule)| Self {
                    user: format!("system:serviceaccount:{NAMESPACE}:{account}"),
                    namespace: text("namespace").to_owned(),
                    role: text("name").to_owned(),
                    others: [&rules[..index], &rules[index + 1..]].concat(),
                    rule: rule.clone(),
                }));
            }
        }
        all
    }

    /// For each of its verbs and resources, a request that used it.
    fn uses<'a>(&self, audit: &'a [AuditEvent]) -> Result<Vec<&'a AuditEvent>, String> {
        let mut uses = Vec::new();
        for resource in texts(&self.rule["resources"]) {
            for verb in texts(&self.rule["verbs"]) {
                let used = audit.iter().find(|request| {
                    let (object, names) = (&request.object_ref, texts(&self.rule["resourceNames"]));
                    request.is(&self.user, &verb, &resource)
                        && object.api_group == self.rule["apiGroups"][0]
                        && (names.is_empty() || names.contains(&object.name))
                        && match self.namespace.as_str() {
                            "" => request.is_write() || object.namespace.is_empty(),
                            namespace => object.namespace == namespace,
                        }
                });
                uses.push(used.ok_or(format!("{} does not {verb} {resource}", self.user))?);
            }
        }
        Ok(uses)
    }

    /// Writes its role with it, or without it.
    fn grant(&self, story: &Story, is_granted: bool) {
        let rules = self.others.iter().chain(is_granted.then_some(&self.rule));
        let patch = json!({"rules": rules.collect::<Vec<_>>()});
        let kind = if self.namespace.is_empty() {
            "clusterrole"
        } else {
            "role"
        };
        let namespace = format!("--namespace={}", self.namespace);
        story.kubectl(&[
            "patch",
            kind,
            &self.role,
            &namespace,
            "--type=merge",
            "-p",
            &patch.to_string(),
        ]);
    }
}

/// Whether the API server would refuse this request now.
fn is_refused(story: &Story, request: &AuditEvent) -> bool {
    let object = &request.object_ref;
    let attributes = json!({
        "verb": request.verb, "group": object.api_group, "resource": object.resource, "subresource": object.subresource,
        "namespace": object.namespace, "name": object.name,
    });
    let review = json!({"spec": {"user": request.user.username, "resourceAttributes": attributes}});
    let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    let (code, body) = story
        .plane
        .access()
        .request(User::Admin, "POST", path, Some(&review))
        .unwrap();
    assert_eq!(code, 201, "{body}");
    serde_json::from_str::<Value>(&body).unwrap()["status"]["allowed"] == false
}

#[test]
fn every_right_is_used_no_request_is_refused_and_each_rule_is_missed_when_it_is_taken_away() {
    needs!(
        "every_right_is_used_no_request_is_refused_and_each_rule_is_missed_when_it_is_taken_away"
    );
    let story = Story::begin();
    let rules = Rule::all(&story);
    assert!(rules.len() >= 25, "{}", rules.len());
    let unused = || {
        let audit = story.plane.audit();
        let unused = rules.iter().filter_map(|rule| rule.uses(&audit).err());
        unused.collect::<Vec<_>>()
    };
    let turn = |kind: &str| {
        let patch = json!({"spec": {"type": kind}}).to_string();
        story.kubectl(&["patch", "svc", "web-svc-lb", "-p", &patch]);
    };
    story.has_announcers();
    // Only a large cluster has a digest of its Nodes.
    let node =
        |n| format!("---\napiVersion: v1\nkind: Node\nmetadata: {{name: without-agent-{n}}}\n");
    let nodes: String = (0..MIN_NODES).map(node).collect();
    crate::controller::apply(&story.plane, "nodes.yaml", &nodes);
    // Only an IPAddressPool has a status, and this cluster began with a ConfigMap.
    crate::controller::apply(&story.plane, "migrated.yaml", MIGRATED);
    story.kubectl(&["-n", "metallb-system", "delete", "configmap", "config"]);
    // A ServiceBGPStatus names the configured peers, so it needs no router.
    let routed = [
        router::peer(json!({})),
        router::object("BGPAdvertisement", "all", json!({})),
    ];
    crate::controller::apply(&story.plane, "bgp.yaml", &documents(&routed));
    // Addresses are given, announced and reported again, because a repeated event changes the first one. An event repeats once
    // one of the three nodes announces the address for the second time. The third turn makes this happen at the latest.
    for _ in 0..3 {
        turn("ClusterIP");
        wait::expect("nobody announces it", SOON, || {
            let told = story.told_announcers();
            match arp(&story.cluster.client.netns, WEB) {
                macs if macs.is_empty() && !told.contains_key("default/web-svc-lb") => Ok(()),
                macs => Err(format!("{macs:?}, {told:?}")),
            }
        });
        turn("LoadBalancer");
        story.has_addresses();
        story.has_announcers();
        if unused().is_empty() {
            break;
        }
    }
    wait::expect("every right is used", SOON, || match unused() {
        unused if unused.is_empty() => Ok(()),
        unused => Err(format!("{unused:?}")),
    });
    let audit = story.plane.audit();
    let refused: Vec<_> = audit
        .iter()
        .filter(|e| e.response_status.code == 403)
        .filter(|e| rules.iter().any(|rule| e.user.username == rule.user))
        .map(|e| (&e.user.username, &e.verb, e.resource()))
        .collect();
    assert!(refused.is_empty(), "{refused:?}");
    for rule in &rules {
        let uses = rule.uses(&audit).unwrap();
        let is_missed = || uses.iter().any(|request| is_refused(&story, request));
        let what = format!("{} of {}", rule.rule, rule.role);
        wait::until(&format!("{what} is in force"), SOON, || !is_missed());
        rule.grant(&story, false);
        wait::until(&format!("{what} is missed"), SOON, is_missed);
        rule.grant(&story, true);
    }
}

#[test]
fn who_may_only_look_sees_the_status_of_the_cluster() {
    needs!("who_may_only_look_sees_the_status_of_the_cluster");
    let story = Story::begin();
    story.has_announcers();
    story.kubectl(&["create", "serviceaccount", "viewer"]);
    story.kubectl(&[
        "create",
        "clusterrolebinding",
        "viewer",
        "--clusterrole=ferrolb-view",
        "--serviceaccount=default:viewer",
    ]);
    let plane = &story.plane;
    let kubeconfig = plane.service_account_kubeconfig("default", "viewer", plane.server());
    wait::expect("the status, as soon as the binding is known", SOON, || {
        let output = Command::new(ferrolb())
            .args(["status", "-o", "json", "--kubeconfig"])
            .arg(&kubeconfig)
            .output()
            .unwrap();
        let status: Value = serde_json::from_slice(&output.stdout)
            .map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())?;
        let services = status["services"].as_array().unwrap();
        let mut web = services.iter().filter(|s| s["name"] == "web-svc-lb");
        let seen = web.next().is_some_and(|s| s["reason"] == "Announced");
        if seen && problems(&status).is_empty() {
            Ok(())
        } else {
            Err(status.to_string())
        }
    });
    // To run commands in the agents' pods is more than to look.
    let output = Command::new(ferrolb())
        .args(["explain", "web-svc-lb", "--kubeconfig"])
        .arg(&kubeconfig)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let missing = "RBAC permission to get and create pods/exec in namespace ferrolb-system";
    assert!(text.contains(missing), "{output:?}");
    assert_eq!(output.status.code(), Some(0), "{text}");
}
