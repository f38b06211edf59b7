//! A reader who types the commands of the documents into a shell, for a cluster with two real kubelets: installs, uses, upgrades, leaves.

use std::net::Ipv4Addr;
use std::process::{Command, Output};
use std::time::Duration;

use ferrolb_tests::client::arp;
use ferrolb_tests::lan::{Host, Lan};
use ferrolb_tests::manual::{Manual, commands, in_tables};
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::{Node, PodLinks};
use ferrolb_tests::paths::{TempDir, ferrolb, workspace};
use ferrolb_tests::plane::containers::Containers;
use ferrolb_tests::plane::programs::program;
use ferrolb_tests::plane::{Plane, Relay, User};
use ferrolb_tests::process::Process;
use ferrolb_tests::{need, wait};

use crate::commands::predecessors;
use crate::install::try_apply;

const SOON: Duration = Duration::from_secs(60);
const README: &str = "README.md";
const INSTALL: &str = "docs/install.md";
const UPGRADE: &str = "docs/upgrade.md";
const OPERATE: &str = "docs/operate.md";
const EXAMPLES: &str = "docs/examples.md";
const TROUBLE: &str = "docs/troubleshooting.md";
const CONFIGURE: &str = "docs/configure.md";

/// The beginnings of the commands that do not run here, and why.
const ELSEWHERE: [(&str, &str); 3] = [
    ("make", "it runs this test; the image is made by its script"),
    ("docker ", "the lab has no registry, and imports the image"),
    (
        "dig ",
        "these kubelets have no network for pods; the kernel tier asks CoreDNS",
    ),
];

/// What the reader puts in place of the words of the documents.
const OWN: [(&str, &str); 12] = [
    ("TAG", "next"),
    ("REGISTRY", "registry.example"),
    ("https://192.0.2.1:6443", "https://172.17.0.2:6443"),
    ("192.0.2.10-192.0.2.50", "172.17.255.1-172.17.255.50"),
    ("192.0.2.", "172.17.255."),
    ("NAMESPACE/NAME", "default/web-svc-lb"),
    ("service NAME", "service web-svc-lb"),
    ("NAME", "viewer"),
    ("USER", "ann"),
    ("POD", "daemonset/ferrolb-node"),
    ("NODE", "node-1"),
    ("node-a", "node-1"),
];

/// The pods of the examples do not start without a network plugin.
const ENDPOINTS: &str = "
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web, namespace: default, labels: {kubernetes.io/service-name: web-svc-lb}}
addressType: IPv4
endpoints: [{addresses: [10.244.1.5], conditions: {ready: true}}]
ports: [{port: 8000, protocol: TCP}]
---
{apiVersion: v1, kind: Namespace, metadata: {name: ingress-nginx}}
";

/// Fields are dropped in order.
struct Reader {
    manual: Manual,
    kubelets: Containers,
    _relay: Relay,
    client: Host,
    _nodes: [Node; 2],
    _lan: Lan,
    plane: Plane,
    folder: TempDir,
}

fn own(text: &str) -> String {
    OWN.iter().fold(text.to_owned(), |text, (word, ours)| {
        text.replace(word, ours)
    })
}

fn is_elsewhere(command: &str) -> bool {
    ELSEWHERE
        .iter()
        .any(|(begin, _)| command.starts_with(begin))
}

impl Reader {
    fn new() -> Self {
        let (plane, mut lan, folder) = (Plane::start(), Lan::new(), TempDir::new("manual"));
        let nodes = [1, 2].map(|number| Node::new(&mut lan, number, PodLinks::Routed));
        let relay = Relay::start(&mut lan, plane.server());
        let binary = ferrolb();
        let images = [
            "registry.example/ferrolb:0.3.0",
            "registry.example/ferrolb:next",
        ]
        .map(|name| (&*binary, name));
        let bin = folder.path().join("bin");
        std::fs::create_dir(&bin).unwrap();
        for (name, path) in [
            ("kubectl", program("kubectl")),
            ("helm", program("helm")),
            ("ferrolb", ferrolb()),
        ] {
            std::os::unix::fs::symlink(path, bin.join(name)).unwrap();
        }
        Self {
            manual: Manual::read(&[
                README, INSTALL, UPGRADE, OPERATE, EXAMPLES, TROUBLE, CONFIGURE,
            ]),
            kubelets: Containers::start(&plane, &relay, &nodes, folder.path(), &images),
            _relay: relay,
            client: lan.plug("client", 100),
            _nodes: nodes,
            _lan: lan,
            plane,
            folder,
        }
    }

    /// The arguments of `env` that run a script in the reader's shell.
    fn shell(&self, script: &str) -> Vec<String> {
        let home = self.folder.path().display();
        let mut words = vec![
            format!("--chdir={}", workspace().display()),
            format!("PATH={home}/bin:/usr/bin:/bin"),
            format!("HOME={home}"),
            format!(
                "KUBECONFIG={}",
                self.plane.kubeconfig(User::Admin).display()
            ),
        ];
        words.extend(["bash", "-eu", "-o", "pipefail", "-c", &own(script)].map(str::to_owned));
        words
    }

    fn try_run(&self, script: &str) -> Result<String, String> {
        let Output {
            status,
            stdout,
            stderr,
        } = Command::new("env")
            .args(self.shell(script))
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        if status.success() {
            Ok(text)
        } else {
            Err(format!("{script}\n{status}\n{text}"))
        }
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        self.try_run(script)
            .unwrap_or_else(|error| panic!("{error}"))
    }

    /// Runs a script again and again, until it succeeds and says this.
    #[track_caller]
    fn until(&self, script: &str, says: &str) -> String {
        wait::expect(script, SOON, || {
            let text = self
                .try_run(script)
                .inspect_err(|_| std::thread::sleep(Duration::from_millis(300)))?;
            if text.contains(says) {
                Ok(text)
            } else {
                Err(text)
            }
        })
    }

    /// The commands of the block that contains a text.
    fn script(&self, file: &str, text: &str) -> String {
        let mut all = commands(&self.manual.block(file, text));
        all.retain(|command| !is_elsewhere(command));
        all.join("\n")
    }

    #[track_caller]
    fn types(&self, file: &str, text: &str) -> String {
        self.run(&self.script(file, text))
    }

    fn apply(&self, text: &str) {
        wait::expect("it applies", SOON, || try_apply(&self.plane, text));
    }

    fn rolled_out(&self) {
        for workload in ["deployment/ferrolb-controller", "daemonset/ferrolb-node"] {
            let ended = self.try_run(&format!(
                "kubectl -n ferrolb-system rollout status --timeout=180s {workload}"
            ));
            ended.unwrap_or_else(|error| panic!("{error}{}", self.kubelets.logs("ferrolb")));
        }
    }

    /// Waits until so many nodes answer for an address.
    fn answer(&self, address: Ipv4Addr, nodes: usize) {
        wait::expect(&format!("{nodes} answer for {address}"), SOON, || {
            let macs = arp(&self.client.netns, address);
            (macs.len() == nodes).then_some(()).ok_or(macs)
        });
    }

    /// Installs as the README says, and applies the examples. Returns the address of the web server.
    fn installs(&self) -> Ipv4Addr {
        // kubeadm would have noted this address in the cluster.
        let script = self
            .script(README, "helm install")
            .replace("migrate apply", "migrate apply <<<y");
        let said = self.run(&script.replace(
            "--create-namespace",
            "--create-namespace --set server=https://192.0.2.1:6443",
        ));
        assert!(said.contains("ferrolb has taken over"), "{said}");
        self.types(INSTALL, "kubectl label");
        self.apply(ENDPOINTS);
        for example in ["coredns-svc-lb", "nginx-lb", "web-svc-lb.yaml"] {
            self.types(EXAMPLES, example);
        }
        self.rolled_out();
        let address =
            "kubectl get service web-svc-lb -o 'jsonpath={.status.loadBalancer.ingress[0].ip}'";
        let address = self.until(address, "172.").parse().unwrap();
        self.answer(address, 1);
        address
    }

    fn operates(&self) {
        for says in ["may take over", "has answered"] {
            self.until(&self.script(TROUBLE, "ferrolb explain"), says);
        }
        let from = "ferrolb explain NAMESPACE/NAME --client 172.17.0.100 --kubeconfig";
        self.until(from, "rp_filter accepts the packets on eth0");
        let asked = [
            "kubectl ",
            "ferrolb explain",
            "ferrolb status --kubeconfig",
            "ferrolb version",
        ];
        let asked = [README, OPERATE]
            .map(|file| in_tables(file, &asked))
            .concat();
        assert!(asked.len() > 8, "{asked:?}");
        for command in asked {
            self.until(&command, "\n");
        }
        self.types(OPERATE, "--clusterrole=ferrolb-view");
        self.run("kubectl --as=ann get services");
        self.types(OPERATE, "ferrolb drain");
        self.types(TROUBLE, "ferrolb-log");
        self.types(CONFIGURE, "ferrolb.io/reserve");
        // The test of a firewall's reload loads these rules.
        self.manual.block(CONFIGURE, "table inet keep_nat");
        self.run("kubectl label pods -l app=web track=stable");
        assert!(
            self.types(EXAMPLES, "ferrolb.io/weight")
                .contains("pod/web-")
        );
    }

    /// Upgrades to another image with the page, opens it, and rolls back.
    fn upgrades(&self, address: Ipv4Addr) {
        self.run(
            &(self.script(UPGRADE, "helm upgrade")
                + " --set controller.ui=true --set 'pools.more={172.17.254.0/28}'"),
        );
        let pools = "kubectl -n metallb-system get ipaddresspools,l2advertisements -o name | wc -l";
        self.rolled_out();
        self.until(pools, "4");
        self.answer(address, 1);
        let script = self.script(OPERATE, "port-forward");
        let (find, forward) = script.split_once('\n').unwrap();
        let log = self.folder.path().join("forward.log");
        // It is a free port of this machine, whatever else runs there.
        let forward = self.shell(&format!("exec {}", forward.replace(" 7950", " :7950")));
        let forward = Process::start(
            &Netns::host(),
            "forward",
            "/usr/bin/env".as_ref(),
            &forward,
            &log,
        );
        let here = wait::expect("the port is forwarded", SOON, || {
            let log = forward.log();
            log.split(' ')
                .find(|word| word.starts_with("127."))
                .map(str::to_owned)
                .ok_or(log.clone())
        });
        let found = self.run(find);
        let url = found
            .lines()
            .next()
            .unwrap()
            .replace("127.0.0.1:7950", &here);
        let status = self.until(
            &format!("curl -sSf --noproxy '*' {url}status.json"),
            "is announced by node-",
        );
        assert!(!status.contains("not allowed"), "{status}");
        self.types(UPGRADE, "helm rollback");
        self.rolled_out();
        self.until(pools, "2");
        self.answer(address, 1);
        self.types(UPGRADE, "--cascade=foreground");
        let without = self.run(
            &(self.script(UPGRADE, "helm upgrade") + " --set pools.lan=null --dry-run=server"),
        );
        assert!(
            without.contains("FERROLB_POOLS") && !without.contains("172.17.255.1-"),
            "{without}"
        );
        self.types(UPGRADE, "helm upgrade");
        self.rolled_out();
        self.answer(address, 1);
    }

    fn leaves(&self) {
        self.types(INSTALL, "helm uninstall");
        self.run("kubectl -n metallb-system get ipaddresspool lan");
    }

    /// The pods of these predecessors never start. `make installers` has the real ones.
    fn replaces_metallb_and_kube_proxy(&self, address: Ipv4Addr) {
        self.apply(&predecessors());
        self.until(
            "ferrolb status --kubeconfig",
            "On 2 of 2 nodes, ferrolb is the proxy only until kube-proxy serves",
        );
        self.until(
            "kubectl -n ferrolb-system logs --tail=-1 -l app.kubernetes.io/component=controller",
            "this controller waits",
        );
        self.run("kubectl create service loadbalancer late --tcp=80");
        let refused = self.try_run("ferrolb migrate apply <<<n").unwrap_err();
        assert!(refused.contains("nothing was changed"), "{refused}");
        let printed = self.run("ferrolb migrate apply --print");
        assert!(
            printed.contains("kubectl patch deployment controller -n metallb-system"),
            "{printed}"
        );
        assert!(self.run("kubectl get service late").contains("<pending>"));

        self.run("ferrolb migrate apply --yes");
        self.until("kubectl get service late", "172.17.255.");
        self.until("ferrolb migrate check", "ok     kube-proxy stays disabled");
        self.run("kubectl -n metallb-system delete deployment/controller daemonset/speaker");
        self.run("kubectl delete validatingwebhookconfiguration --all");
        let failed = self
            .try_run("ferrolb migrate undo --yes --timeout 15")
            .unwrap_err();
        assert!(
            failed.contains("kube-proxy does not serve")
                && failed.contains("The step was rolled back"),
            "{failed}"
        );
        self.answer(address, 1);
    }

    fn installs_in_the_other_ways(&self) {
        self.types(INSTALL, "get configmap kube-proxy");
        for way in ["migrate undo", "minikube image load"] {
            self.run(self.script(INSTALL, way).lines().next().unwrap());
            self.leaves();
        }
        self.types(INSTALL, "kubectl apply -k");
        self.run("kubectl delete -k deploy/kustomize/base --wait=false");
    }
}

#[test]
fn the_commands_of_the_documents_install_use_upgrade_and_remove_it() {
    need!(
        "the_commands_of_the_documents_install_use_upgrade_and_remove_it",
        Need::Root,
        Need::Plane,
        Need::Ferrolb,
        Need::Tool("runc"),
        Need::Tool("busybox"),
        Need::Tool("curl"),
        Need::Tool("unshare")
    );
    let reader = Reader::new();
    let address = reader.installs();
    reader.operates();
    reader.upgrades(address);
    reader.replaces_metallb_and_kube_proxy(address);
    reader.leaves();
    reader.answer(address, 0);
    let undo = reader.run("ferrolb migrate undo --print");
    for text in [
        "patch daemonset kube-proxy",
        "--image=registry.example/ferrolb:next",
    ] {
        assert!(undo.contains(text), "{undo}");
    }
    reader.types(INSTALL, "kubectl debug");
    reader.until(
        "kubectl get pods -l app.kubernetes.io/managed-by=kubectl-debug",
        "Completed",
    );
    reader.installs_in_the_other_ways();
    let mut rest = reader.manual.rest();
    rest.retain(|command| !is_elsewhere(command));
    assert_eq!(rest, [""; 0], "no test runs these");
}
