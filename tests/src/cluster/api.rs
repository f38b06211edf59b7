//! The parts that only a cluster with a real control plane has.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::lan::Host;
use crate::plane::kubelet::Kubelet;
use crate::plane::{Plane, Relay};
use crate::process::Process;

/// Namespace of the daemons.
pub const NAMESPACE: &str = "ferrolb-system";

/// The control plane and its parts. Fields are dropped in order: the daemons end before the servers that they use.
#[derive(Debug)]
pub struct Api {
    /// `ferrolb controller`, if it is running.
    pub controller: Option<Process>,
    /// The kubelet that runs the pods.
    pub kubelet: Kubelet,
    /// The nodes' path to the API server.
    pub relay: Relay,
    /// The host on which the controller runs.
    pub host: Host,
    /// The control plane.
    pub plane: Arc<Plane>,
    /// ClusterIP of web-svc-cip, for CoreDNS.
    pub(super) web: Arc<Mutex<Option<Ipv4Addr>>>,
}

impl Api {
    /// Pods with this label that are ready and not being deleted.
    pub fn ready_pods(&self, namespace: &str, label: &str) -> Result<Vec<Value>, String> {
        let selector = label.replace('=', "%3D").replace('/', "%2F");
        let path = format!("/api/v1/namespaces/{namespace}/pods?labelSelector={selector}");
        let list = self.plane.get(&path)?;
        let pods = list["items"].as_array().cloned().unwrap_or_default();
        let ready = |pod: &Value| {
            let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
            let mut ready = conditions.filter(|c| c["type"] == "Ready" && c["status"] == "True");
            ready.next().is_some() && pod["metadata"]["deletionTimestamp"].is_null()
        };
        Ok(pods.into_iter().filter(ready).collect())
    }

    /// The EXTERNAL-IP that `kubectl get svc` prints.
    pub fn external_ip(&self, namespace: &str, name: &str) -> String {
        let line = self
            .plane
            .kubectl(&["get", "svc", "-n", namespace, name, "--no-headers"]);
        line.split_whitespace()
            .nth(3)
            .unwrap_or_default()
            .to_owned()
    }
}
