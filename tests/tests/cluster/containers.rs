//! The installation as it is shipped, in containers: its image, run by a real kubelet with containerd and runc.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use ferrolb_tests::client::{arp, ping};
use ferrolb_tests::lan::Lan;
use ferrolb_tests::need::Need;
use ferrolb_tests::node::{Node, PodLinks};
use ferrolb_tests::paths::{TempDir, ferrolb};
use ferrolb_tests::plane::containers::Containers;
use ferrolb_tests::plane::{Plane, Relay, User};
use ferrolb_tests::{need, wait};
use serde_json::Value;

/// How long an image takes from its import to a Pod that is ready.
const SOON: Duration = Duration::from_secs(60);

const CONTROL_PLANE: Ipv4Addr = Ipv4Addr::new(172, 17, 254, 1);

const OBJECTS: &str = r#"
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec: {addresses: [172.17.254.1/32, 172.17.255.1/32]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec: {type: LoadBalancer, ports: [{port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web, namespace: default, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
endpoints: [{addresses: [10.244.1.5], conditions: {ready: true}}]
ports: [{port: 8000, protocol: TCP}]
"#;

/// The Pods of a workload.
fn pods(plane: &Plane, component: &str) -> Result<Vec<Value>, String> {
    let path =
        "/api/v1/namespaces/ferrolb-system/pods?labelSelector=app.kubernetes.io%2Fcomponent%3D";
    let mut list = plane.get(&format!("{path}{component}"))?;
    let pods = list["items"].as_array_mut();
    Ok(pods.map(std::mem::take).unwrap_or_default())
}

/// The statuses of its containers.
fn containers(plane: &Plane, component: &str) -> Result<Vec<Value>, String> {
    let pods = pods(plane, component)?.into_iter();
    let containers = pods.flat_map(|pod| pod["status"]["containerStatuses"].as_array().cloned());
    Ok(containers.flatten().collect())
}

/// What `ferrolb explain` says about the kernels of the nodes, and what each node answered. The API server asks them.
fn explained(plane: &Plane) -> Result<(String, Vec<Value>), String> {
    let output = Command::new(ferrolb())
        .args(["explain", "web", "-o", "json", "--kubeconfig"])
        .arg(plane.kubeconfig(User::Admin))
        .output()
        .unwrap();
    let told: Value = serde_json::from_slice(&output.stdout)
        .map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())?;
    let mut steps = told["steps"].as_array().into_iter().flatten();
    let kernel = steps.find(|step| step["title"] == "it is in the kernel of every node");
    let says = kernel.ok_or(told.to_string())?["says"].to_string();
    Ok((says, told["nodes"].as_array().cloned().unwrap_or_default()))
}

/// The names of its Pods.
fn names(plane: &Plane, component: &str) -> BTreeSet<String> {
    let pods = pods(plane, component).unwrap().into_iter();
    pods.map(|pod| pod["metadata"]["name"].to_string())
        .collect()
}

#[test]
fn the_shipped_image_and_manifests_work_under_a_real_kubelet() {
    let name = "the_shipped_image_and_manifests_work_under_a_real_kubelet";
    need!(
        name,
        Need::Root,
        Need::Plane,
        Need::Ferrolb,
        Need::Tool("runc"),
        Need::Tool("busybox"),
        Need::Tool("unshare")
    );
    let plane = Plane::start();
    let mut lan = Lan::new();
    let nodes = [1, 2].map(|number| Node::new(&mut lan, number, PodLinks::Routed));
    let client = lan.plug("client", 100);
    let relay = Relay::start(&mut lan, plane.server());
    let folder = TempDir::new("containers");
    let images = [(&*ferrolb(), "ferrolb:0.3.0")];
    let kubelets = Containers::start(&plane, &relay, &nodes, folder.path(), &images);
    // Beside the DaemonSet, the static pod holds the first address of the pool.
    let first = folder.path().join(&nodes[0].name);
    std::fs::write(first.join("lib/ferrolb.key"), "7f".repeat(32)).unwrap();
    let line = format!(
        "control-plane {CONTROL_PLANE} --static-pod ferrolb:0.3.0 --key-file /var/lib/ferrolb.key --member a={}",
        nodes[0].host.v4
    );
    let pod = Command::new(ferrolb())
        .args(line.split(' '))
        .output()
        .unwrap();
    std::fs::write(first.join("manifests/ferrolb.yaml"), pod.stdout).unwrap();
    wait::expect("the static pod holds its address", SOON, || {
        ping(&client.netns, CONTROL_PLANE.into())
            .then_some(())
            .ok_or_else(|| kubelets.logs("control-plane"))
    });
    // Before the workloads: a container reads this only when it starts.
    for line in [
        "create namespace ferrolb-system",
        "create configmap ferrolb -n ferrolb-system --from-literal=server=https://172.17.0.2:6443",
    ] {
        plane.kubectl(&Vec::from_iter(line.split(' ')));
    }
    for part in ["crds", "announcer"] {
        plane.kustomization("apply", part);
    }
    std::fs::write(folder.path().join("objects.yaml"), OBJECTS).unwrap();
    wait::expect("the definitions are served", SOON, || {
        let path = folder.path().join("objects.yaml").display().to_string();
        let output = plane.kubectl_as(User::Admin, &["apply", "-f", &path]);
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    });
    for (component, count) in [("controller", 2), ("node", 2)] {
        wait::expect(&format!("{component} is ready"), SOON, || {
            let containers = containers(&plane, component)?;
            let ready = containers.iter().filter(|c| c["ready"] == true).count();
            if ready == count {
                Ok(())
            } else {
                Err(format!("{containers:?}\n{}", kubelets.logs(component)))
            }
        });
    }
    let address = Ipv4Addr::new(172, 17, 255, 1);
    wait::expect("the address is answered", SOON, || {
        match arp(&client.netns, address).len() {
            1 => Ok(()),
            other => Err(format!("{other} answers\n{}", kubelets.logs("node"))),
        }
    });
    let node = plane.get("/api/v1/nodes/node-1").unwrap()["status"].to_string();
    assert!(
        !node.contains(&CONTROL_PLANE.to_string()) && arp(&client.netns, CONTROL_PLANE).len() == 1,
        "{node}"
    );
    for component in ["controller", "node"] {
        for container in containers(&plane, component).unwrap() {
            assert_eq!(container["restartCount"], 0, "{container}");
        }
    }
    wait::expect("`ferrolb check` finds the workloads ready", SOON, || {
        let output = Command::new(ferrolb())
            .args(["check", "-o", "json", "--kubeconfig"])
            .arg(plane.kubeconfig(User::Admin))
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        // The last step comes only after six good ones.
        text.contains("Services are healthy")
            .then_some(())
            .ok_or(text)
    });
    // The agents' own answers come back: nothing in the API says this.
    wait::expect("the agents say that another proxy serves", SOON, || {
        let (says, answers) = explained(&plane)?;
        let mut answers = answers.iter();
        let told = |answer: &Value| answer["says"].to_string().contains("another proxy serves");
        if answers.len() == 2 && answers.all(told) {
            Ok(())
        } else {
            Err(says)
        }
    });
    // As the cluster's own proxy, a node is ready only where the kernel has IPVS. Elsewhere it says what is missing, and the roll-out ends
    // there: the other node goes on serving.
    let set = || plane.get("/apis/apps/v1/namespaces/ferrolb-system/daemonsets/ferrolb-node");
    // The controller replaces a Pod at once if it has not noticed yet that it is available.
    wait::expect("the controller sees that both nodes serve", SOON, || {
        let set = set()?;
        if set["status"]["numberAvailable"] == 2 {
            Ok(())
        } else {
            Err(set["status"].to_string())
        }
    });
    let before = names(&plane, "node");
    crate::controller::record_role(&plane, "proxy");
    plane.kustomization("apply", "base");
    let able = Need::IpVs.met();
    let wanted = if able { (2, 2) } else { (1, 1) };
    let rolled = || {
        let set = set()?;
        let count = |field: &str| set["status"][field].as_u64().unwrap_or_default();
        let log = kubelets.logs("ferrolb-node");
        let said = able || log.contains("ip_vs");
        if (count("updatedNumberScheduled"), count("numberReady")) == wanted && said {
            Ok(())
        } else {
            Err(format!("{}\n{log}", set["status"]))
        }
    };
    wait::expect("the new version starts", SOON, rolled);
    let expected = if able {
        "on 2 of 2 nodes"
    } else {
        "the kernel has no IPVS"
    };
    wait::expect("a node that cannot start is named", SOON, || {
        let (says, _) = explained(&plane)?;
        says.contains(expected).then_some(()).ok_or(says)
    });
    if !able {
        wait::expect("the other node announces", SOON, || {
            match arp(&client.netns, address).len() {
                1 => Ok(()),
                other => Err(format!("{other} answers")),
            }
        });
        // Its Pod is not replaced while the new one has time to start again.
        for _ in 0..5 {
            std::thread::sleep(Duration::from_secs(1));
            assert_eq!(names(&plane, "node").intersection(&before).count(), 1);
        }
    }
}
