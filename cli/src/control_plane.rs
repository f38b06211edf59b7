//! `ferrolb control-plane`: converts its arguments to settings, or prints them as a static pod.

mod static_pod;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::{Args, value_parser};
use ferrolb_api::address;
use ferrolb_api::crd::AddressRange;
use ferrolb_node::control_plane::{self, DEFAULT_SOCKET, DEFAULT_STATE};
use ferrolb_node::internal::{ControlPlaneConfig, run_control_plane};

use crate::args::{Member, scale};
use crate::error::{Error, print};
use crate::headings::STATUS_HEADING;

pub(crate) const EXAMPLES: &str = "\
Examples:
  Run this on every control-plane machine, before `kubeadm init` or `join`:
    ferrolb control-plane 192.0.2.100 --key-file /etc/ferrolb.key \\
      --member a=192.0.2.1 --member b=192.0.2.2 --member c=192.0.2.3
  Show which machine owns the VIP, and why:
    ferrolb status --control-plane
    ferrolb explain --control-plane

The VIP goes to a machine with a ready API server, if there is one. To create a
key, run this on one machine and copy the file to the others:
  (umask 077; head -c 32 /dev/urandom > /etc/ferrolb.key)

After SIGTERM, the owner keeps the VIP for 10 s to allow a restart. After
SIGINT, the owner hands the VIP over before it exits.

Exit codes: 0 stopped by SIGTERM or SIGINT, 1 a fatal error, 2 invalid
arguments.";

#[derive(Debug, Args)]
#[command(override_usage = "ferrolb control-plane ADDRESS --key-file FILE --member NAME=IP...")]
pub(crate) struct ControlPlaneArgs {
    /// The VIP: an unused IPv4 or IPv6 address on the LAN
    #[arg(value_name = "ADDRESS", value_parser = parse_vip)]
    address: IpAddr,

    /// A control-plane machine; repeat for every machine, including this one
    #[arg(long = "member", value_name = "NAME=IP", required = true)]
    members: Vec<Member>,

    /// File with the shared key. It needs at least 16 bytes, and may be created after startup
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,

    /// TCP port of the API servers
    #[arg(long, value_name = "PORT", default_value_t = 6443, value_parser = value_parser!(u16).range(1..))]
    api_port: u16,

    /// Kubeconfig for probing the API server. Used if anonymous requests are refused. Defaults to
    /// the kubelet's credentials from kubeadm, k3s or RKE2. The file may be created after startup
    #[arg(long, value_name = "FILE")]
    probe_kubeconfig: Option<PathBuf>,

    /// Another TCP port that must be open on the VIP. While it is closed, the machine's API server
    /// counts as not ready. RKE2 needs 9345
    #[arg(long = "extra-port", value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    extra_ports: Vec<u16>,

    /// Print a static pod with this image. The pod runs this command with the same arguments
    #[arg(long, value_name = "IMAGE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    static_pod: Option<String>,

    /// UDP port for membership traffic
    #[arg(long, value_name = "PORT", default_value_t = 7951, value_parser = value_parser!(u16).range(1..))]
    port: u16,

    /// Multiplier for the failure detection timers. Use the same value on all members
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = scale)]
    timer_scale: f64,

    /// Claim the VIP without probing for IP conflicts (RFC 5227). Required if a router answers ARP
    /// for every IP (proxy ARP)
    #[arg(long)]
    no_probes: bool,

    /// Directory for the drain state
    #[arg(long, value_name = "DIR", default_value = DEFAULT_STATE)]
    state: PathBuf,

    /// Unix socket for `ferrolb status`
    #[arg(long, value_name = "FILE", default_value = DEFAULT_SOCKET, help_heading = STATUS_HEADING)]
    socket: PathBuf,

    /// Metrics listen address; port 0 disables metrics
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7951", help_heading = STATUS_HEADING)]
    metrics_bind_address: SocketAddr,

    #[command(flatten)]
    log: crate::log::LogArgs,
}

fn parse_vip(text: &str) -> Result<IpAddr, String> {
    let ip = address::parse(text)
        .ok_or("expected an IP address without a prefix or a port, for example 192.0.2.100")?;
    let range = format!("{ip}-{ip}").parse::<AddressRange>();
    range.map(|_| ip).map_err(|_| {
        "clients cannot reach this IP: choose an unused IP on the members' LAN".to_owned()
    })
}

pub(crate) fn main(args: &ControlPlaneArgs) -> Result<(), Error> {
    let config = ControlPlaneConfig {
        address: args.address,
        api_port: args.api_port,
        extra_ports: args.extra_ports.clone(),
        members: args
            .members
            .iter()
            .map(|m| (m.name.clone(), m.ip))
            .collect(),
        key_file: args.key_file.clone(),
        port: args.port,
        timer_scale: args.timer_scale,
        probes: !args.no_probes,
        state: args.state.clone(),
        socket: args.socket.clone(),
        metrics: args.metrics_bind_address,
        probe_kubeconfig: args.probe_kubeconfig.clone(),
    };
    if let Some(image) = &args.static_pod {
        config.check()?;
        let words = std::env::args_os()
            .skip(1)
            .map(|word| word.to_string_lossy().into_owned());
        let credentials = match &args.probe_kubeconfig {
            Some(file) => file.parent(),
            None => Some(control_plane::kubelet_folder()),
        };
        return print(static_pod::manifest(&config, credentials, image, words)?.as_bytes());
    }
    let _log = crate::log::init(&args.log);
    Ok(run_control_plane(&config)?)
}
