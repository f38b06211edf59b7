//! What a survey means before the installation, after it, and for a migration. Pure.

use super::distribution::Distribution;
use super::{Program, STATIC_POD, Survey, Workload};
use crate::steps::{CheckStep, Mark};

const HOW_TO_STOP: &str = "`ferrolb migrate check` prints the commands";
pub(super) const METALLB: [Program; 2] = [Program::MetalLbController, Program::MetalLbSpeaker];

impl Survey {
    /// The workloads of these programs, stopped ones too.
    pub(super) fn of<'a>(&'a self, programs: &'a [Program]) -> impl Iterator<Item = &'a Workload> {
        self.workloads
            .iter()
            .filter(|w| programs.contains(&w.program))
    }

    /// The kube-proxy that runs.
    fn kube_proxy(&self) -> Option<String> {
        let running = self.running(&[Program::KubeProxy]);
        let built_in =
            (self.distribution == Distribution::K3s).then(|| "the kube-proxy of k3s".to_owned());
        running.first().map(ToString::to_string).or(built_in)
    }

    /// What matters where ferrolb is the proxy, apart from a kube-proxy that runs.
    fn replacement(&self) -> [CheckStep; 2] {
        let comeback = self.distribution.comeback();
        [
            step("kube-proxy stays away", Mark::Warning, comeback),
            self.settings(),
        ]
    }

    fn running(&self, programs: &[Program]) -> Vec<&Workload> {
        let runs = |w: &&Workload| w.pods > 0 && programs.contains(&w.program);
        self.workloads.iter().filter(runs).collect()
    }

    /// Whether ferrolb can be installed now. `is_proxy`: it is to replace kube-proxy.
    pub(crate) fn before(&self, is_proxy: bool, class: Option<&str>) -> Vec<CheckStep> {
        let mut definitions = self.definitions();
        if definitions.mark == Mark::Fault {
            definitions.mark = Mark::Warning;
        }
        let mut steps = vec![self.alone(), self.webhook(), self.proxy(is_proxy)];
        steps.extend(self.replacement().into_iter().filter(|_| is_proxy));
        // One that runs goes on serving its own.
        if self.of(&METALLB).next().is_some() && self.running(&METALLB).is_empty() {
            steps.extend(self.losses(class));
        }
        steps.extend([self.announcers(Mark::Warning), definitions]);
        steps
    }

    /// Whether it is installed and runs.
    pub(crate) fn after(&self) -> Vec<CheckStep> {
        let is_proxy = self.running(&[Program::Announcer]).is_empty();
        let mut steps = vec![
            self.definitions(),
            self.ready("the controllers are ready", &[Program::Controller]),
            self.ready("the nodes are ready", &[Program::Node, Program::Announcer]),
            self.alone(),
            self.webhook(),
            self.proxy(is_proxy),
        ];
        steps.extend(self.replacement().into_iter().filter(|_| is_proxy));
        steps.push(self.announcers(Mark::Fault));
        steps
    }

    fn definitions(&self) -> CheckStep {
        let missing = self.undefined.join(", ");
        let fault = (!missing.is_empty()).then(|| {
            format!("the cluster lacks {missing}: apply those from the output of `ferrolb crds`")
        });
        step("the definitions are installed", Mark::Fault, fault)
    }

    fn ready(&self, title: &'static str, programs: &[Program]) -> CheckStep {
        let all = self.running(programs);
        let fault = match all.iter().find(|w| w.ready < w.pods) {
            _ if all.is_empty() => Some("no DaemonSet or Deployment has such pods: install ferrolb, or add --pre to check before that".to_owned()),
            Some(w) => Some(format!(
                "{} of {} pods of {w} are ready: see `kubectl -n {} logs {}/{}`",
                w.ready, w.pods, w.key.namespace(), w.kind.to_lowercase(), w.key.name()
            )),
            None => None,
        };
        step(title, Mark::Fault, fault)
    }

    fn alone(&self) -> CheckStep {
        let others = [
            Program::MetalLbSpeaker,
            Program::MetalLbController,
            Program::ServiceLb,
        ];
        let fault = self.running(&others).first().map(|other| {
            format!("{other} runs, and two load balancers would serve the same Services. Stop it ({HOW_TO_STOP}), or give ferrolb a class with --lb-class")
        });
        step(NO_OTHER_BALANCER, Mark::Fault, fault)
    }

    fn webhook(&self) -> CheckStep {
        let answers = !self.running(&[Program::MetalLbController]).is_empty();
        let fault = self.webhooks.first().filter(|_| !answers).map(|name| {
            format!("MetalLB no longer answers its webhook: run `kubectl delete validatingwebhookconfiguration {name}`")
        });
        step("pools can be changed", Mark::Fault, fault)
    }

    fn proxy(&self, is_proxy: bool) -> CheckStep {
        let kube_proxy = self.kube_proxy();
        if is_proxy {
            let fault = kube_proxy.map(|w| format!("{w} runs, and both would program the same kernels. Stop it ({HOW_TO_STOP}), or let it stay with --proxy none"));
            return step("kube-proxy does not run", Mark::Fault, fault);
        }
        let config = self.kube_proxy.as_ref().filter(|_| kube_proxy.is_some());
        let fault = config.filter(|c| c.is_ipvs && !c.strict_arp).map(|_| {
            "kube-proxy runs in ipvs mode without strictARP, so every node would answer for every address: set ipvs.strictARP to true in \
             ConfigMap kube-system/kube-proxy, and restart its pods".to_owned()
        });
        step("the other proxy leaves ARP to ferrolb", Mark::Fault, fault)
    }

    /// What is there, what would change, and the commands for it in their order. A fault is what would cost Services their traffic.
    pub(crate) fn migration(&self, class: Option<&str>) -> Vec<CheckStep> {
        let stop = |programs: &[Program], so: &str| {
            let commands: Vec<String> = self
                .running(programs)
                .into_iter()
                .filter_map(stop)
                .collect();
            (!commands.is_empty()).then(|| format!("{so} To stop it: {}", commands.join(" && ")))
        };
        let connections = match self.kube_proxy.as_ref().map(|config| config.is_ipvs) {
            Some(true) => "ferrolb takes over its virtual servers, and open connections continue.",
            Some(false) => {
                "it does not run in ipvs mode, so open connections may break when its rules are removed."
            }
            None => "open connections continue only if it runs in ipvs mode.",
        };
        let kube_proxy =
            format!("{connections} Afterwards, run `ferrolb migrate clean` on each node.");
        let is_static = |w: &&Workload| w.kind == STATIC_POD;
        let kube_proxy = match self.running(&[Program::KubeProxy]).iter().all(is_static) {
            true => self
                .kube_proxy()
                .map(|_| format!("{kube_proxy} To stop it, {}", self.distribution.stop())),
            false => stop(&[Program::KubeProxy], &kube_proxy),
        };
        let metallb = "Services keep their addresses, but nothing announces them until ferrolb runs. Do not delete its manifest: your pools would go too.";
        let service_lb = "start the servers of k3s with --disable=servicelb. Services then get addresses from your pools instead of those of the nodes";
        let webhooks = self.webhooks.join(" ");
        let webhooks = (!webhooks.is_empty()).then(|| format!("without MetalLB, it refuses every change of a pool: kubectl delete validatingwebhookconfiguration {webhooks}"));
        let legacy = "ferrolb reads it as it is, but not beside IPAddressPools. `ferrolb migrate config` turns it into those";
        let todo = |title, says| step(title, Mark::Warning, says);
        let [stays_away, settings] = self.replacement();
        let mut steps = self.losses(class);
        steps.extend([
            self.announcers(Mark::Warning),
            todo("MetalLB is stopped", stop(&METALLB, metallb)),
            todo("its webhook is gone", webhooks),
            todo(
                "no pools are in its old ConfigMap",
                self.legacy.then(|| legacy.to_owned()),
            ),
            todo(
                "the load balancer of k3s is off",
                self.running(&[Program::ServiceLb])
                    .first()
                    .map(|_| service_lb.to_owned()),
            ),
            todo("kube-proxy is stopped", kube_proxy),
            stays_away,
            settings,
            CheckStep {
                mark: if self.undefined.is_empty() {
                    Mark::Good
                } else {
                    Mark::Warning
                },
                ..self.definitions()
            },
        ]);
        steps
    }
}

/// The step about other load balancers. It does not apply to an installation with a class.
pub(crate) const NO_OTHER_BALANCER: &str = "no other load balancer runs";

/// The command that stops a workload and keeps it for a way back.
fn stop(workload: &Workload) -> Option<String> {
    let (namespace, name) = (workload.key.namespace(), workload.key.name());
    let nowhere =
        r#"{"spec":{"template":{"spec":{"nodeSelector":{"ferrolb.io/stopped":"true"}}}}}"#;
    Some(match workload.kind {
        STATIC_POD => return None,
        "Deployment" => format!("kubectl -n {namespace} scale deployment {name} --replicas=0"),
        _ => format!("kubectl -n {namespace} patch daemonset {name} -p '{nowhere}'"),
    })
}

/// A step that is good, or has this mark and says why.
pub(super) fn step(title: &'static str, mark: Mark, says: Option<String>) -> CheckStep {
    CheckStep {
        title,
        mark: if says.is_some() { mark } else { Mark::Good },
        says: says.unwrap_or_default(),
    }
}
