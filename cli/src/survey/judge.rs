//! Evaluates a cluster survey before installation, after installation, and for a migration. Pure.

use ferrolb_node::internal::roles::{Holder, Record};
use ferrolb_node::internal::status::{Agent, ClusterNode};

use super::distribution::Distribution;
use super::facts::{Survey, reassigned, running, workloads};
use super::workload::{METALLB, Program, STATIC_POD, Workload};
use super::{external_ips, losses, settings};
use crate::steps::{CheckStep, Mark, step};

const HOW_TO_STOP: &str = "`ferrolb migrate check` prints the commands";
const HOW_TO_REPLACE: &str = "`ferrolb migrate apply` takes over";
pub(crate) const STOP_SERVICE_LB: &str = "k3s ServiceLB still manages Services: start the k3s servers with --disable=servicelb, and then run \
    `ferrolb migrate apply`";
/// The effects of IPVS on users of kube-proxy's other modes.
pub(crate) const TO_IPVS: &str = "IPVS differs from kube-proxy's iptables and nftables modes. Service traffic passes the INPUT chain, where host \
    firewalls filter it. ClusterIPs appear on the interface kube-ipvs0, and Calico needs a restart. Open connections survive now, but not a \
    later `ferrolb migrate undo`. To avoid these changes, add --proxy nftables to `ferrolb migrate apply`.";

/// Whether all agents run with `--coexist`. True before the installation, because that is the default.
fn coexists(survey: &Survey) -> bool {
    workloads(survey, &[Program::Node, Program::Announcer]).all(|w| w.coexists)
}

/// The name of the running kube-proxy, if any.
fn running_kube_proxy(survey: &Survey) -> Option<String> {
    let running = running(survey, &[Program::KubeProxy]);
    let built_in = survey
        .has_built_in_proxy
        .then(|| "the distribution's kube-proxy".to_owned());
    running.first().map(ToString::to_string).or(built_in)
}

/// The checks for replacing kube-proxy: whether it would be restarted, and which settings would be lost.
fn replacement(survey: &Survey) -> [CheckStep; 2] {
    let comeback = survey.distribution.restart_warning();
    [
        step("kube-proxy stays disabled", Mark::Warning, comeback),
        settings::check(survey),
    ]
}

/// Checks whether ferrolb can be installed now. `is_proxy`: ferrolb is to replace kube-proxy.
pub(crate) fn before_install(
    survey: &Survey,
    is_proxy: bool,
    class: Option<&str>,
) -> Vec<CheckStep> {
    let mut steps = vec![
        no_other_balancer(survey),
        webhook(survey),
        proxy(survey, is_proxy),
    ];
    steps.extend(replacement(survey).into_iter().filter(|_| is_proxy));
    steps.push(external_ips::check(survey, is_proxy));
    // If MetalLB is installed but stopped, check for traffic that MetalLB served and ferrolb would not.
    if workloads(survey, &METALLB).next().is_some() && running(survey, &METALLB).is_empty() {
        steps.extend(losses::check(survey, class));
    }
    steps.push(losses::announcers(survey, Mark::Warning));
    steps.push(crds_installed(survey, Mark::Warning));
    steps
}

/// Checks that ferrolb is installed and running.
pub(crate) fn after_install(survey: &Survey) -> Vec<CheckStep> {
    let is_proxy = running(survey, &[Program::Announcer]).is_empty();
    let mut steps = vec![
        crds_installed(survey, Mark::Fault),
        ready(survey, "the controllers are ready", &[Program::Controller]),
        ready(
            survey,
            "the nodes are ready",
            &[Program::Node, Program::Announcer],
        ),
        no_other_balancer(survey),
        webhook(survey),
        proxy(survey, is_proxy),
    ];
    if is_proxy && running_kube_proxy(survey).is_none() {
        steps.extend(replacement(survey));
    }
    steps.push(losses::announcers(survey, Mark::Fault));
    steps.push(record(survey));
    if let Some(workload) = survey.workloads.iter().find(|w| w.is_migrating()) {
        let says = format!(
            "the migration of {workload} has not ended: run `ferrolb migrate apply` or `ferrolb migrate undo`"
        );
        steps.push(step("no migration is under way", Mark::Warning, Some(says)));
    }
    steps
}

/// Finds a node with neither an agent nor kube-proxy, in a cluster where ferrolb is the proxy. Such a node cannot report that itself.
pub(crate) fn unserved_node(survey: &Survey, heard: &[ClusterNode]) -> Option<CheckStep> {
    let alive = || heard.iter().filter(|node| node.agent == Agent::Alive);
    alive().find(|node| node.proxy.as_ref().is_some_and(|proxy| proxy != "none"))?;
    let node = survey.nodes.iter().find(|node| {
        let is_selected_by =
            |programs| workloads(survey, programs).any(|w| w.selects(&node.labels));
        let has_agent = is_selected_by(&[Program::Node, Program::Announcer])
            && alive().any(|heard| heard.name == node.name);
        !has_agent && !is_selected_by(&[Program::KubeProxy])
    })?;
    let says = format!(
        "node {} has no service proxy, because neither an agent nor kube-proxy runs there: check the node, and the chart's \
         node.nodeSelector, node.affinity and node.tolerations",
        node.name
    );
    Some(step("every node has a proxy", Mark::Fault, Some(says)))
}

/// The checks before `migrate apply`, with warnings about what the user must do by hand.
pub(crate) fn takeover(
    survey: &Survey,
    class: Option<&str>,
    replaces_proxy: bool,
) -> Vec<CheckStep> {
    let mut steps = vec![
        crds_installed(survey, Mark::Fault),
        losses::announcers(survey, Mark::Fault),
    ];
    if !running(survey, &METALLB).is_empty() {
        steps.extend(losses::check(survey, class));
    }
    steps.extend(changed_services(survey, class));
    steps.extend(Some(record(survey)).filter(|step| step.mark == Mark::Fault));
    if running_kube_proxy(survey).is_none() {
        return steps;
    }
    if !replaces_proxy {
        steps.push(proxy(survey, false));
        return steps;
    }
    let [stays_away, settings] = replacement(survey);
    steps.extend([settings, external_ips::check(survey, true)]);
    // On kubeadm, omit the warning that upgrades restart kube-proxy, because `migrate apply` disables the kube-proxy add-on.
    steps.extend(Some(stays_away).filter(|_| survey.distribution != Distribution::Kubeadm));
    steps
}

/// Warns of each Service whose load-balancer IPs change in a migration to ferrolb, and of annotations that lose their effect.
fn changed_services(survey: &Survey, class: Option<&str>) -> [CheckStep; 2] {
    let mut changed = Vec::from_iter(reassigned(survey, class).map(|one| {
        let ips = one.ingress.join(", ");
        format!(
            "Service {} would lose {ips}, which {} assigned",
            one.service, one.manager
        )
    }));
    if !changed.is_empty() {
        changed.push("To keep one IP per family, add it to a pool (`ferrolb migrate config` converts pools). To keep node IPs, set the chart's value nodeIPs=true. Stop that controller before the takeover".to_owned());
    }
    let warning = |title, all: &[String]| {
        step(
            title,
            Mark::Warning,
            (!all.is_empty()).then(|| all.join(". ")),
        )
    };
    [
        warning("all Services keep their load-balancer IPs", &changed),
        warning(
            "ferrolb supports the Services' annotations",
            &survey.ignored_annotations,
        ),
    ]
}

/// Checks that the `ferrolb-roles` ConfigMap is valid, and that MetalLB's speakers have not returned after a takeover.
fn record(survey: &Survey) -> CheckStep {
    let (title, record) = ("the recorded roles are in effect", survey.record.as_ref());
    if let Some(mistake) = record.and_then(Record::mistake) {
        return step(title, Mark::Fault, Some(mistake));
    }
    let is_recorded = record.and_then(Record::announcement) == Some(Holder::Ferrolb);
    let class = workloads(survey, &[Program::Controller]).find_map(Workload::class);
    let mut speakers = running(survey, &[Program::MetalLbSpeaker]).into_iter();
    let says = speakers.find(|w| is_recorded && w.class() == class).map(|w| {
        format!("{w} runs again, and announces the same VIPs as ferrolb: run `ferrolb migrate apply` or `ferrolb migrate undo`")
    });
    step(title, Mark::Warning, says)
}

fn crds_installed(survey: &Survey, mark: Mark) -> CheckStep {
    let missing = survey.missing_crds.join(", ");
    let fault = (!missing.is_empty()).then(|| {
        format!("the cluster is missing {missing}: install the chart, or apply these CRDs from the output of `ferrolb crds`")
    });
    step("the CRDs are installed", mark, fault)
}

fn ready(survey: &Survey, title: &'static str, programs: &[Program]) -> CheckStep {
    let all = running(survey, programs);
    let what = title.trim_end_matches(" are ready");
    let fault = match all.iter().find(|w| w.ready < w.pods) {
        _ if all.is_empty() => Some(format!(
            "no DaemonSet or Deployment runs {what}: install ferrolb, or add --pre to check before that"
        )),
        Some(w) => Some(format!(
            "{} of {} pods of {w} are ready: see `kubectl -n {} get pods -o wide`, and the log of one that is not",
            w.ready,
            w.pods,
            w.key.namespace(),
        )),
        None => None,
    };
    step(title, Mark::Fault, fault)
}

fn no_other_balancer(survey: &Survey) -> CheckStep {
    let others = [
        Program::MetalLbSpeaker,
        Program::MetalLbController,
        Program::ServiceLb,
    ];
    let others = running(survey, &others);
    let is_followed = |w: &&Workload| {
        w.program == Program::ServiceLb || w.key.namespace() == survey.pool_namespace
    };
    if coexists(survey) && others.iter().all(is_followed) {
        let foreign = reassigned(survey, None).next();
        let other = others.first().map(ToString::to_string);
        let says = other.or(foreign.map(|one| one.manager.clone())).map(|other| {
            format!("{other} manages Services, so ferrolb leaves their IPs unchanged. {HOW_TO_REPLACE}")
        });
        return step(NO_OTHER_BALANCER, Mark::Warning, says);
    }
    let fault = others.first().map(|other| {
        format!("{other} runs, and two load balancers would serve the same Services. Stop it ({HOW_TO_STOP}), or give ferrolb a class with --lb-class")
    });
    step(NO_OTHER_BALANCER, Mark::Fault, fault)
}

fn active_webhooks(survey: &Survey) -> Vec<&str> {
    let active = survey.webhooks.iter().filter(|webhook| !webhook.is_off);
    active.map(|webhook| webhook.name.as_str()).collect()
}

fn webhook(survey: &Survey) -> CheckStep {
    let answers = !running(survey, &[Program::MetalLbController]).is_empty();
    let fault = active_webhooks(survey).first().filter(|_| !answers).map(|name| {
        format!("MetalLB no longer answers its webhook: run `kubectl delete validatingwebhookconfiguration {name}`")
    });
    step("pools can be changed", Mark::Fault, fault)
}

fn proxy(survey: &Survey, is_proxy: bool) -> CheckStep {
    let kube_proxy = running_kube_proxy(survey);
    if is_proxy && coexists(survey) {
        let beside = proxy(survey, false).says;
        let says = kube_proxy.map(|w| {
            format!("{w} runs, so ferrolb stays on standby on each node that it serves. {HOW_TO_REPLACE}. {beside}")
                .trim_end()
                .to_owned()
        });
        return step("kube-proxy does not run", Mark::Warning, says);
    }
    if is_proxy {
        let fault = kube_proxy.map(|w| format!("{w} runs, and both would program the same kernels. Stop it ({HOW_TO_STOP}), or let it stay with --proxy none"));
        return step("kube-proxy does not run", Mark::Fault, fault);
    }
    let config = survey.kube_proxy.as_ref().filter(|_| kube_proxy.is_some());
    let fault = config.filter(|c| c.is_ipvs && !c.strict_arp).map(|_| {
        "kube-proxy runs in ipvs mode without strictARP, so every node would answer ARP for every VIP: set ipvs.strictARP to true in \
         ConfigMap kube-system/kube-proxy, and restart its pods".to_owned()
    });
    step("the other proxy leaves ARP to ferrolb", Mark::Fault, fault)
}

/// Whether kube-proxy runs in ipvs mode. `None` if the API does not show its mode.
pub(crate) fn is_in_ipvs_mode(survey: &Survey) -> Option<bool> {
    let flags = workloads(survey, &[Program::KubeProxy])
        .next()
        .map(|w| &w.flags);
    // A `--config` file overrides kube-proxy's flags.
    let flags = flags.filter(|flags| flags.get("config").is_none());
    let by_flag = flags.and_then(|flags| flags.get("proxy-mode"));
    let by_file = survey.kube_proxy.as_ref().map(|config| config.is_ipvs);
    by_flag.map(|mode| mode == "ipvs").or(by_file)
}

/// A message that says which datapath preserves the connections that are open through kube-proxy.
pub(super) fn connections(survey: &Survey) -> &'static str {
    match is_in_ipvs_mode(survey) {
        Some(true) => {
            "ferrolb takes over its virtual servers, and open connections continue. With --proxy nftables, they are reset."
        }
        Some(false) => TO_IPVS,
        None => {
            "Its open connections continue with --proxy ipvs, the default, if it runs in ipvs mode, and with --proxy nftables if it runs in \
             iptables or nftables mode."
        }
    }
}

/// The migration checks: the current state, the changes, and the commands in order. A fault means that Services would lose traffic.
pub(crate) fn migration(survey: &Survey, class: Option<&str>) -> Vec<CheckStep> {
    let stop = |programs: &[Program], so: &str| {
        let commands: Vec<String> = running(survey, programs)
            .into_iter()
            .filter_map(stop)
            .collect();
        (!commands.is_empty())
            .then(|| format!("{so} To stop it by hand: {}", commands.join(" && ")))
    };
    let connections = connections(survey);
    let kube_proxy = format!("kube-proxy still runs. {connections} {HOW_TO_REPLACE} node by node.");
    let is_static = |w: &&Workload| w.kind == STATIC_POD;
    let kube_proxy = if running(survey, &[Program::KubeProxy]).iter().all(is_static) {
        running_kube_proxy(survey)
            .map(|_| format!("{kube_proxy} To stop it, {}", survey.distribution.stop()))
    } else {
        stop(&[Program::KubeProxy], &kube_proxy)
    };
    let metallb = "MetalLB still runs. Install ferrolb alongside it, and `ferrolb migrate apply` takes over. Deleting its manifest would \
     delete your pools, so remove it with `ferrolb migrate finish`.";
    let webhooks = active_webhooks(survey).join(" ");
    let webhooks = (!webhooks.is_empty()).then(|| {
        format!(
            "without MetalLB, its webhook rejects every pool change. `ferrolb migrate apply` disables the webhook. To remove it \
             by hand: kubectl delete validatingwebhookconfiguration {webhooks}"
        )
    });
    let legacy = "ferrolb reads the pools in MetalLB's old ConfigMap only if there are no IPAddressPools. `ferrolb migrate config` \
     converts the old pools to IPAddressPools";
    let todo = |title, says| step(title, Mark::Warning, says);
    let [stays_away, settings] = replacement(survey);
    let mut steps = losses::check(survey, class);
    steps.extend(changed_services(survey, class));
    steps.extend([
        losses::announcers(survey, Mark::Warning),
        todo(
            "MetalLB is stopped",
            stop(
                &[
                    Program::MetalLbController,
                    Program::MetalLbSpeaker,
                    Program::FrrK8s,
                ],
                metallb,
            ),
        ),
        todo("its webhook is gone", webhooks),
        todo(
            "no pools are in its old ConfigMap",
            survey.legacy.then(|| legacy.to_owned()),
        ),
        todo(
            "k3s ServiceLB is disabled",
            running(survey, &[Program::ServiceLb])
                .first()
                .map(|_| STOP_SERVICE_LB.to_owned()),
        ),
        todo("kube-proxy is stopped", kube_proxy),
        stays_away,
        settings,
        external_ips::check(survey, true),
        crds_installed(survey, Mark::Warning),
    ]);
    steps
}

/// The title of the check for other load balancers, which does not apply to an installation with a `loadBalancerClass`.
pub(crate) const NO_OTHER_BALANCER: &str = "no other load balancer runs";

/// The command that stops a workload but keeps it for a rollback.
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
