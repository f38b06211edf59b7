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
  The same line on each control-plane machine, before `kubeadm init` or `join`:
    ferrolb control-plane 192.0.2.100 --key-file /etc/ferrolb.key \\
      --member a=192.0.2.1 --member b=192.0.2.2 --member c=192.0.2.3
  Who has the address, and why:
    ferrolb status --control-plane
    ferrolb explain --control-plane

The address is on a machine whose API server is ready, if there is one. To make
a key, run this on one machine and copy the file to the others:
  (umask 077; head -c 32 /dev/urandom > /etc/ferrolb.key)

After SIGTERM, the holder keeps the address for 10 s, so that it can restart.
After SIGINT, it hands it over first.

Exit codes: 0 stopped by SIGTERM or SIGINT, 1 it cannot run, 2 a mistake in the
arguments.";

#[derive(Debug, Args)]
#[command(override_usage = "ferrolb control-plane ADDRESS --key-file FILE --member NAME=IP...")]
pub(crate) struct ControlPlaneArgs {
    /// A free IPv4 or IPv6 address of the machines' LAN
    #[arg(value_name = "ADDRESS", value_parser = usable)]
    address: IpAddr,

    /// A control-plane machine; give one for each, this one included
    #[arg(long = "member", value_name = "NAME=IP", required = true)]
    members: Vec<Member>,

    /// File with the members' key. It has at least 16 bytes, and may come later
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,

    /// TCP port of the API servers
    #[arg(long, value_name = "PORT", default_value_t = 6443, value_parser = value_parser!(u16).range(1..))]
    api_port: u16,

    /// Credentials for an API server that refuses anonymous requests. Without it,
    /// those of the kubelet of kubeadm, k3s or RKE2. The file may come later
    #[arg(long, value_name = "FILE")]
    probe_kubeconfig: Option<PathBuf>,

    /// Another TCP port that must be open at ADDRESS. Without it, a machine's API
    /// server counts as unready. RKE2 needs 9345
    #[arg(long = "extra-port", value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    extra_ports: Vec<u16>,

    /// Print a static pod with this image. It runs the command as it is given
    #[arg(long, value_name = "IMAGE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    static_pod: Option<String>,

    /// UDP port on which the members talk
    #[arg(long, value_name = "PORT", default_value_t = 7951, value_parser = value_parser!(u16).range(1..))]
    port: u16,

    /// Factor for the timers between the members. All need the same
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = scale)]
    timer_scale: f64,

    /// Take the address without asking the LAN who has it (RFC 5227). Needed where
    /// a router answers ARP for every address
    #[arg(long)]
    no_probes: bool,

    /// Folder that remembers a drain
    #[arg(long, value_name = "DIR", default_value = DEFAULT_STATE)]
    state: PathBuf,

    /// Unix socket for `ferrolb status`
    #[arg(long, value_name = "FILE", default_value = DEFAULT_SOCKET, help_heading = STATUS_HEADING)]
    socket: PathBuf,

    /// Where to show metrics; port 0 shows none
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7951", help_heading = STATUS_HEADING)]
    metrics_bind_address: SocketAddr,

    #[command(flatten)]
    log: crate::log::LogArgs,
}

fn usable(text: &str) -> Result<IpAddr, String> {
    let ip = address::parse(text)
        .ok_or("expected an IP address without a prefix or a port, for example 192.0.2.100")?;
    let range = format!("{ip}-{ip}").parse::<AddressRange>();
    range.map(|_| ip).map_err(|_| {
        "no client can reach that: choose a free address of the members' LAN".to_owned()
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
