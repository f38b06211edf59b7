//! Real kubelets, each with containerd and runc, on nodes of the lab. They run Pods as a cluster does: images, volumes, capabilities,
//! probes, `/proc/sys`. There is no network plugin, so they run only Pods that use the network of their host.
//!
//! Everything of a node runs in process and mount namespaces of its own, and ends with them. Folders of the host that Pods mount
//! (`/var/lib`, `/run`) are the lab's.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use super::programs::program;
use super::tunnel::Tunnel;
use super::{Relay, User};
use crate::need::find_tool;
use crate::netns::Netns;
use crate::node::Node;
use crate::paths::workspace;
use crate::plane::Plane;
use crate::process::Process;

/// The image of the process that holds a Pod's namespaces.
const PAUSE: &str = "ferrolb.example/pause:1";

/// The running kubelets and their scheduler.
#[derive(Debug)]
pub struct Containers {
    // Fields are in the order of shutdown.
    _scheduler: Process,
    /// Each with its folder.
    kubelets: Vec<(Process, PathBuf)>,
    _tunnel: Tunnel,
}

impl Containers {
    /// Starts them for these nodes, with images: a program, and the name of the image that consists of it.
    pub fn start(
        plane: &Plane,
        relay: &Relay,
        nodes: &[Node],
        folder: &Path,
        images: &[(&Path, &str)],
    ) -> Self {
        let archives = archives(folder, images);
        let token = plane.access().token(User::Admin);
        let kubeconfig = plane
            .access()
            .kubeconfig_with("containers", token, relay.address());
        let start = |node: &Node| {
            let own = folder.join(&node.name);
            (kubelet(node, &own, &archives, &kubeconfig), own)
        };
        Self {
            _scheduler: scheduler(plane, folder),
            kubelets: nodes.iter().map(start).collect(),
            _tunnel: Tunnel::start(plane.folder(), &relay.host.netns),
        }
    }

    /// What the containers of a workload's Pods have printed so far.
    pub fn logs(&self, workload: &str) -> String {
        let mut text = String::new();
        let folders = self.kubelets.iter().map(|(_, folder)| folder.join("pods"));
        let mut folders: Vec<PathBuf> = folders.collect();
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
                let path = entry.path();
                if path.is_dir() {
                    folders.push(path);
                } else if shown(&path).contains(workload) {
                    text += &fs::read_to_string(path).unwrap_or_default();
                }
            }
        }
        text
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        for (kubelet, _) in &mut self.kubelets {
            kubelet.kill();
        }
        if std::thread::panicking() {
            eprintln!("--- containers:\n{}", self.logs(""));
        }
        // Killed containers leave their empty control groups behind: one in each hierarchy, or in the only one.
        let ids = self.kubelets.iter().flat_map(|(_, folder)| {
            let known = folder.join("containerd/io.containerd.grpc.v1.cri");
            ["sandboxes", "containers"].map(|kind| folders(&known.join(kind)))
        });
        let ids: Vec<Vec<PathBuf>> = ids.collect();
        let root = PathBuf::from("/sys/fs/cgroup");
        for root in folders(&root).into_iter().chain([root]) {
            let all = root.join("k8s.io");
            for id in ids.iter().flatten().filter_map(|path| path.file_name()) {
                let _ = fs::remove_dir(all.join(id));
            }
            let _ = fs::remove_dir(all);
        }
    }
}

/// Starts the kubelet of one node, and its containerd.
fn kubelet(node: &Node, folder: &Path, images: &Path, kubeconfig: &Path) -> Process {
    fs::create_dir_all(folder.join("lib")).expect("a folder can be made");
    configure(folder, folder);
    write(folder, "start.sh", SCRIPT);
    let words = "--mount --pid --fork --kill-child --mount-proc --propagation private";
    let mut words: Vec<String> = words.split(' ').map(str::to_owned).collect();
    words.push(shown(find_tool("bash").expect("bash")));
    words.extend([&folder.join("start.sh"), folder, images, kubeconfig].map(shown));
    let programs = shown(program("kubelet").parent().expect("it lies in a folder"));
    words.extend([node.name.clone(), node.host.v4.to_string(), programs]);
    let unshare = find_tool("unshare").expect("unshare");
    let log = folder.join("kubelet.log");
    Process::start(node.netns(), "kubelet", &unshare, &words, &log)
}

fn folders(of: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(of).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    paths.filter(|path| path.is_dir()).collect()
}

pub(super) fn scheduler(plane: &Plane, folder: &Path) -> Process {
    let kubeconfig = shown(plane.kubeconfig(User::Admin));
    let arguments = [
        format!("--kubeconfig={kubeconfig}"),
        format!("--authentication-kubeconfig={kubeconfig}"),
        format!("--authorization-kubeconfig={kubeconfig}"),
        "--leader-elect=false".to_owned(),
        "--secure-port=0".to_owned(),
    ];
    Process::start(
        &Netns::host(),
        "kube-scheduler",
        &program("kube-scheduler"),
        &arguments,
        &folder.join("kube-scheduler.log"),
    )
}

/// Writes the archives of these images and of the sandbox's, and returns their folder.
pub(super) fn archives(folder: &Path, images: &[(&Path, &str)]) -> PathBuf {
    let archives = folder.join("images");
    fs::create_dir_all(&archives).expect("a folder can be made");
    find_tool("containerd").expect("containerd (hack/setup cluster)");
    let busybox = find_tool("busybox").expect("busybox");
    image(&archives, &busybox, PAUSE, &["sleep", "infinity"]);
    for (program, name) in images {
        image(&archives, program, name, &[]);
    }
    archives
}

/// Writes the configurations of a node's containerd, which keeps its images under `root`, and of its kubelet.
pub(super) fn configure(folder: &Path, root: &Path) {
    for name in ["pods", "manifests"] {
        fs::create_dir_all(folder.join(name)).expect("a folder can be made");
    }
    write(folder, "containerd.toml", &containerd(root));
    write(folder, "kubelet.yaml", &configuration(folder));
}

/// Writes the archive of an image that contains one program, as `make image` does.
fn image(folder: &Path, program: &Path, name: &str, arguments: &[&str]) {
    let archive = folder.join(name.replace(['/', ':'], "-"));
    let output = Command::new(workspace().join("hack/image"))
        .args([program, &archive])
        .arg(name)
        .args(arguments)
        .output()
        .expect("hack/image runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "hack/image: {errors}");
}

fn write(folder: &Path, name: &str, text: &str) {
    fs::write(folder.join(name), text).expect("a file can be written");
}

fn shown(path: impl AsRef<Path>) -> String {
    path.as_ref().display().to_string()
}

fn containerd(folder: &Path) -> String {
    let folder = folder.display();
    format!(
        "version = 2\n\
         root = \"{folder}/containerd\"\n\
         state = \"/run/containerd\"\n\
         [grpc]\n\
         address = \"/run/containerd.sock\"\n\
         [plugins.\"io.containerd.grpc.v1.cri\"]\n\
         sandbox_image = \"{PAUSE}\"\n\
         # Without this, root needs CAP_SYS_RESOURCE.\n\
         restrict_oom_score_adj = true\n"
    )
}

fn configuration(folder: &Path) -> String {
    json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": { "anonymous": { "enabled": true }, "webhook": { "enabled": false } },
        "authorization": { "mode": "AlwaysAllow" },
        "containerRuntimeEndpoint": "unix:///run/containerd.sock",
        "cgroupDriver": "cgroupfs",
        "cgroupsPerQOS": false,
        "enforceNodeAllocatable": [],
        // Its later versions refuse the first version of control groups unless asked.
        "failCgroupV1": false,
        "failSwapOn": false,
        "makeIPTablesUtilChains": false,
        // The lab says nothing about the disk of this machine.
        "evictionHard": { "nodefs.available": "0%", "imagefs.available": "0%" },
        "imageGCHighThresholdPercent": 100,
        "podLogsDir": folder.join("pods"),
        "staticPodPath": folder.join("manifests"),
        "volumePluginDir": folder.join("plugins"),
    })
    .to_string()
}

/// Process 1 of the namespaces. If it ends, so does everything in them.
const SCRIPT: &str = r#"set -euo pipefail
folder=$1 images=$2 kubeconfig=$3 node=$4 address=$5
export PATH=$6:/usr/sbin:/sbin:$PATH
mount --bind "$folder/lib" /var/lib
mount -t tmpfs tmpfs /run
# Volumes are mounted into the containers from here.
mount --make-rshared /
containerd --config "$folder/containerd.toml" &
until ctr --address /run/containerd.sock version >/dev/null 2>&1; do sleep 0.1; done
for archive in "$images"/*; do
  ctr --address /run/containerd.sock --namespace k8s.io images import "$archive"
done
kubelet --kubeconfig="$kubeconfig" --config="$folder/kubelet.yaml" --root-dir="$folder/kubelet" --cert-dir="$folder/kubelet/pki" \
  --hostname-override="$node" --node-ip="$address" &
wait -n
"#;
