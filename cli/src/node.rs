//! `ferrolb node`: converts its arguments to settings.

use std::num::NonZeroU32;

use ferrolb_node::config::Patterns;
use ferrolb_node::internal::{AgentConfig, run_agent};
use ferrolb_node::{ExternalIps, Pace};
use ferrolb_source::cluster::access::Access;
use tracing::warn;

use crate::args::NodeArgs;
use crate::error::Error;

/// Runs the agent until SIGTERM or SIGINT.
pub(crate) fn main(args: &NodeArgs) -> Result<(), Error> {
    let _log = crate::log::init(&args.log);
    let flags = args.proxy_flags.replaced();
    if args.config.is_some() && !flags.is_empty() {
        let flags = flags.join(", ");
        warn!("--config replaces {flags}, as with kube-proxy: set this in its file instead");
    }
    Ok(run_agent(&config(args))?)
}

fn config(args: &NodeArgs) -> AgentConfig {
    let members = args.members.iter().map(|m| (m.name.clone(), m.ip));
    AgentConfig {
        manifests: args.manifests.clone(),
        access: Access {
            master: args.master.clone().filter(|url| !url.is_empty()),
            ..args.cluster.access(None)
        },
        namespace: args.cluster.namespace.clone(),
        class: args.cluster.class(),
        state: args.state.clone(),
        node_name: args.node_name.clone(),
        node_ip: args.node_ip.clone(),
        members: members.collect(),
        agents: Some(args.agents_service.clone()),
        key_file: args.key_file.clone(),
        port: args.port,
        service_cidrs: args.service_cidr.clone(),
        proxy_config: args.config.clone(),
        proxy_flags: args.proxy_flags.configuration(),
        inherit: args.inherit_kube_proxy_config,
        ignore_exclusion: args.ignore_exclude_lb,
        proxy: args.proxy.mode(),
        external_ips: match args.external_ips {
            crate::args::ExternalIps::On => ExternalIps::On,
            crate::args::ExternalIps::Pools => ExternalIps::Pools,
            crate::args::ExternalIps::Off => ExternalIps::Off,
        },
        healthz: args.healthz_bind_address,
        metrics: args.metrics_bind_address,
        protected: Vec::new(),
        probes: !args.no_probes,
        exclude: Patterns::new(args.exclude_interfaces.iter().cloned()),
        pace: Pace {
            repeat: args.garp_repeat,
            interval: args.garp_interval,
            refresh: args.garp_refresh,
        },
        arp_limit: NonZeroU32::new(args.arp_rate_limit),
        bridged_pods: args.bridged_pods,
        keep_unreachable_endpoints: args.keep_unreachable_endpoints,
        forwarding: args.forwarding,
        pod_weights: args.pod_weights.clone(),
        net_sysctls: args.net_sysctls.clone(),
        socket: args.socket.clone(),
        socket_group: args.socket_group.clone(),
        timer_scale: args.timer_scale,
        audit: args.audit,
        other_proxy: args.other_proxy_healthz.filter(|at| at.port() != 0),
        hand_back: !args.no_hand_back,
        flush_guard: !args.no_flush_guard,
        accounting: !args.no_accounting,
        coexist: args.cluster.coexist,
        bgp_restart_time: args.bgp_restart_time,
    }
}
