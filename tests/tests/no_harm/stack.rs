//! Three nodes that run ferrolb or the reference, and the faults that can happen to them.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ferrolb_tests::cluster::{await_first_sync, start_kube_proxy};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::{SOON, Site};
use ferrolb_tests::kernel_modules::{self, Module};
use ferrolb_tests::plane::Relay;
use ferrolb_tests::process::Process;
use ferrolb_tests::settle::settled;
use ferrolb_tests::{kept, metallb};
use k8s_openapi::jiff::Timestamp;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::api::Api;
use crate::history::{Environment, Event, Fault};
use crate::network::{self, Network};
use crate::objects::{self, NODES, PODS, Service, Vip};
use crate::sessions::{self, Sessions};
use crate::verdict::{self, Origin, Outcome, Owners};

/// Sessions exchange packets for this long before an event. Conntrack treats UDP as a stream only after two seconds.
const WARM_UP: Duration = Duration::from_secs(3);
/// Sessions are judged this long after an event, when every five-second timer that the event started has expired.
const RECOVERY: Duration = Duration::from_secs(7);
/// The interval between new connections to an overloaded pod.
const OVERLOAD_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Product {
    /// Reads a directory of manifests.
    Ferrolb,
    /// Reads the API server, and runs with kube-proxy.
    MetalLb,
}

/// Fields are dropped in order: processes end before their namespaces.
pub(crate) struct Stack<'a> {
    product: Product,
    environment: Environment,
    api: &'a Api,
    metallb_speakers: Vec<Process>,
    kube_proxies: Vec<Process>,
    _relay: Relay,
    network: Network,
    site: Site,
}

impl<'a> Stack<'a> {
    /// Builds the network and writes the objects. No daemon runs yet.
    pub(crate) fn new(product: Product, environment: Environment, api: &'a Api) -> Self {
        let mut site = Site::new(&PODS);
        let stack = Self {
            product,
            environment,
            api,
            metallb_speakers: Vec::new(),
            kube_proxies: Vec::new(),
            network: Network::new(&mut site, environment),
            _relay: Relay::start(&mut site.lan, api.cluster.api().plane.server()),
            site,
        };
        if product == Product::MetalLb {
            // The API server still has the objects of the previous seed.
            (0..NODES).for_each(|node| stack.set_cordoned(node, false));
            for object in objects::advertisements(!environment.uses_bgp) {
                api.admin.delete(&object);
            }
        }
        let services = objects::services(&stack.site.endpoints);
        for object in [services, objects::advertisements(environment.uses_bgp)].concat() {
            stack.apply(&object);
        }
        stack
    }

    pub(crate) fn product(&self) -> Product {
        self.product
    }

    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// Starts the daemons, and waits until the speakers have found each other.
    pub(crate) fn start(&mut self) {
        if self.product == Product::MetalLb || self.environment.uses_kube_proxy {
            let (mode, logs) = (Datapath::current().name(), &self.site.setup.folder);
            let start = |node| start_kube_proxy(node, &self.api.proxy_kubeconfig, logs, mode, &[]);
            self.kube_proxies = self.site.nodes.iter().map(start).collect();
            for (node, proxy) in self.site.nodes.iter().zip(&mut self.kube_proxies) {
                await_first_sync(node, proxy, SOON);
            }
        }
        match self.product {
            Product::Ferrolb => self.start_agents(),
            Product::MetalLb => {
                self.metallb_speakers = (0..NODES).map(|node| self.start_metallb(node)).collect();
                for speaker in &self.metallb_speakers {
                    metallb::await_members(speaker, 0);
                }
            }
        }
    }

    fn start_agents(&mut self) {
        let Site { nodes, setup, .. } = &mut self.site;
        // The lab would stretch the timers in a VM.
        setup.timer_scale = 1;
        setup.extra = vec!["--healthz-bind-address=[::]:7948".to_owned()];
        if self.environment.uses_kube_proxy {
            setup.proxy = "none".to_owned();
        } else {
            setup.extra.push("--cluster-cidr=10.244.0.0/16".to_owned());
        }
        for node in nodes.iter_mut() {
            if self.environment.is_dup_missing {
                kernel_modules::hide(node.netns(), &[Module::DupIp]);
            }
            node.start_agent(setup);
        }
        let vips = Vip::ALL.map(|vip| vip.ip().into());
        settled(
            nodes,
            setup,
            if self.environment.uses_bgp {
                &[]
            } else {
                &vips
            },
        )
        .unwrap();
    }

    fn start_metallb(&self, node: usize) -> Process {
        metallb::start_speaker(
            &self.site.nodes[node],
            &self.api.speaker_kubeconfig,
            &self.site.setup.folder,
        )
    }

    /// Plays an event while the sessions are in use, and checks them after recovery.
    pub(crate) fn play(
        &mut self,
        event: Event,
        owners: &Owners,
        mut sessions: Sessions,
    ) -> Outcome {
        let node = event.role.map(|role| verdict::target(role, owners));
        std::thread::scope(|scope| {
            let timeline = scope.spawn(|| {
                std::thread::sleep(WARM_UP);
                if event.fault == Fault::Control {
                    return;
                }
                let target = node.map_or("the cluster", |node| &self.site.nodes[node].name);
                self.log(&format!("{event}: begins on {target}"));
                self.set_fault(event.fault, node, true);
                self.hold(event);
                self.set_fault(event.fault, node, false);
                self.log(&format!("{event}: ended"));
                std::thread::sleep(RECOVERY);
            });
            sessions.use_until(|| timeline.is_finished());
        });
        let (outcome, losses) = sessions.finish();
        self.log(&format!("{event}: checked{losses}"));
        outcome
    }

    fn hold(&self, event: Event) {
        if event.fault != Fault::OverloadedPods {
            return std::thread::sleep(event.duration);
        }
        let (began, client) = (Instant::now(), self.network.client(Origin::Outside, 0));
        while began.elapsed() < event.duration {
            sessions::knock(&client, Service::SinglePod.external_address());
            std::thread::sleep(OVERLOAD_INTERVAL);
        }
    }

    fn set_fault(&mut self, fault: Fault, node: Option<usize>, is_on: bool) {
        let node = || node.expect("the event has a role");
        let signal = if is_on {
            Signal::SIGSTOP
        } else {
            Signal::SIGCONT
        };
        let site = &self.site;
        match fault {
            Fault::Control => {}
            Fault::Stall => self.speaker(node()).signal(signal),
            Fault::Restart if is_on => _ = self.speaker(node()).stop(SOON),
            Fault::Crash if is_on => _ = self.speaker(node()).kill(),
            Fault::Restart | Fault::Crash => self.restart_speaker(node()),
            Fault::VmPause => {
                site.lan.set_forwarding(&site.nodes[node()].host, !is_on);
                self.speaker(node()).signal(signal);
                if let Some(proxy) = self.kube_proxies.get(node()) {
                    proxy.signal(signal);
                }
            }
            Fault::LinkFlap if is_on => site.lan.unplug(&site.nodes[node()].host),
            Fault::LinkFlap => site.lan.replug(&site.nodes[node()].host),
            Fault::FullConntrack => network::set_conntrack_full(site.nodes[node()].netns(), is_on),
            Fault::Cordon => self.set_cordoned(node(), is_on),
            Fault::OverloadedPods => {
                for endpoint in site
                    .endpoints
                    .iter()
                    .filter(|endpoint| endpoint.node == NODES - 1)
                {
                    network::set_overloaded(&endpoint.pod, is_on);
                }
            }
            Fault::NetworkPolicy => {
                network::set_default_deny(site, is_on != self.environment.has_default_deny)
            }
            Fault::TrafficPolicy => self.apply(&Service::Local.object(!is_on)),
        }
    }

    /// ferrolb's agent or MetalLB's speaker.
    fn speaker(&mut self, node: usize) -> &mut Process {
        match self.product {
            Product::Ferrolb => self.site.nodes[node].agent().unwrap(),
            Product::MetalLb => &mut self.metallb_speakers[node],
        }
    }

    fn restart_speaker(&mut self, node: usize) {
        match self.product {
            Product::Ferrolb => {
                self.site.nodes[node].start_agent(&self.site.setup);
                self.site.settled();
            }
            Product::MetalLb => {
                let logged = self.metallb_speakers[node].log().len();
                self.metallb_speakers[node] = self.start_metallb(node);
                metallb::await_members(&self.metallb_speakers[node], logged);
            }
        }
    }

    fn set_cordoned(&self, node: usize, is_cordoned: bool) {
        let node = &self.site.nodes[node];
        match self.product {
            Product::Ferrolb => self.site.manifests.set_cordoned(node, is_cordoned),
            Product::MetalLb => self.apply(&json!({
                "apiVersion": "v1", "kind": "Node", "metadata": {"name": node.name}, "spec": {"unschedulable": is_cordoned},
            })),
        }
    }

    /// Writes an object to the product's source. A kube-proxy alongside ferrolb reads the copy that the reference writes at the same time.
    fn apply(&self, object: &Value) {
        match self.product {
            Product::Ferrolb => {
                let [kind, name] = [&object["kind"], &object["metadata"]["name"]]
                    .map(|text| text.as_str().unwrap());
                self.site
                    .manifests
                    .write(&format!("{kind}-{name}.yaml"), &object.to_string());
            }
            Product::MetalLb => self.api.admin.apply(object),
        }
    }

    /// Appends to `history.log`, with the clock of the daemons' logs.
    pub(crate) fn log(&self, text: &str) {
        let path = self.site.setup.folder.join("history.log");
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(path)
            .unwrap();
        writeln!(file, "{:.3} {text}", Timestamp::now()).unwrap();
    }

    /// Copies the logs to a directory that outlives the test, and returns its path.
    pub(crate) fn keep_logs(&self, seed: u64) -> PathBuf {
        let folder = &self.site.setup.folder;
        if let Some(log) = self.network.router_log() {
            std::fs::write(folder.join("router.log"), log).unwrap();
        }
        let files = std::fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let logs = files.filter(|file| file.extension().is_some_and(|end| end == "log"));
        let name = format!(
            "no-harm-{}-{seed}-{:?}",
            Datapath::current().name(),
            self.product
        );
        kept::keep(&name.to_lowercase(), logs).unwrap()
    }
}
