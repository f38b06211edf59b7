//! The static pod that runs `ferrolb control-plane`. Pure.

use std::path::Path;

use ferrolb_node::internal::ControlPlaneConfig;
use serde_json::json;

use crate::error::Error;

const OPTION: &str = "--static-pod";

/// Renders the static pod for `ferrolb control-plane` as YAML. `words` are the arguments of this process. `credentials` is a directory,
/// because its files may be created or replaced after the pod has started.
pub(super) fn manifest(
    config: &ControlPlaneConfig,
    credentials: Option<&Path>,
    image: &str,
    mut words: impl Iterator<Item = String>,
) -> Result<String, Error> {
    let mut args = Vec::new();
    while let Some(word) = words.next() {
        match word.split_once('=') {
            None if word == OPTION => _ = words.next(),
            Some((OPTION, _)) => {}
            // Escape `$`, because the kubelet expands `$(NAME)` in container arguments.
            _ => args.push(word.replace('$', "$$")),
        }
    }
    let (mut mounts, mut volumes) = (Vec::new(), Vec::new());
    for (name, option, path, kind) in [
        ("key", "--key-file", Some(&*config.key_file), "File"),
        (
            "state",
            "--state",
            Some(&*config.state),
            "DirectoryOrCreate",
        ),
        (
            "run",
            "--socket",
            config.socket.parent(),
            "DirectoryOrCreate",
        ),
        (
            "credentials",
            "--probe-kubeconfig",
            credentials,
            "DirectoryOrCreate",
        ),
    ] {
        let path = path
            .filter(|path| path.is_absolute() && path.components().count() > 2)
            .and_then(Path::to_str);
        let path = path.ok_or_else(|| {
            Error::Usage(format!(
                "a pod cannot mount that {option}: give an absolute path, in a directory of its own"
            ))
        })?;
        if !volumes
            .iter()
            .any(|volume: &serde_json::Value| volume["hostPath"]["path"] == path)
        {
            mounts.push(json!({"name": name, "mountPath": path, "readOnly": matches!(name, "key" | "credentials")}));
            volumes.push(json!({"name": name, "hostPath": {"path": path, "type": kind}}));
        }
    }
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": if config.address.is_ipv4() { "ferrolb-control-plane" } else { "ferrolb-control-plane-ipv6" }, "namespace": "kube-system"},
        "spec": {
            "hostNetwork": true,
            "priorityClassName": "system-node-critical",
            "priority": 2_000_001_000,
            "securityContext": {"seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "ferrolb",
                "image": image,
                "imagePullPolicy": "IfNotPresent",
                "args": args,
                "resources": {"requests": {"cpu": "50m", "memory": "32Mi"}},
                "securityContext": {
                    "runAsUser": 0,
                    "allowPrivilegeEscalation": false,
                    "readOnlyRootFilesystem": true,
                    "capabilities": {"drop": ["ALL"], "add": ["NET_ADMIN", "NET_RAW", "SYS_NICE"]},
                },
                "volumeMounts": mounts,
            }],
            "volumes": volumes,
        },
    });
    ferrolb_source::yaml::documents(&[pod]).map_err(Error::failed)
}
