//! The settings and entry points of `ferrolb control-plane` from earlier releases, kept for API compatibility.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use crate::error::Error;
use crate::internal::{ControlPlaneConfig, run_control_plane};

/// The control-plane VIP settings, which are the same on all members.
#[derive(Debug, Clone)]
pub struct Config {
    /// The control-plane VIP.
    pub address: IpAddr,
    /// The port of the API servers.
    pub api_port: u16,
    /// Other ports on which a machine must listen to count as ready.
    pub extra_ports: Vec<u16>,
    /// The name and address of each member. A machine recognises itself by its address.
    pub members: Vec<(String, IpAddr)>,
    /// File with the members' shared key.
    pub key_file: PathBuf,
    /// The UDP port on which the members communicate.
    pub port: u16,
    /// The scale factor for the failure detection timers.
    pub timer_scale: f64,
    /// Whether to probe the LAN for a conflicting host before first announcing the VIP.
    pub probes: bool,
    /// The state directory, which holds the drain marker.
    pub state: PathBuf,
    /// The Unix socket for `ferrolb status`.
    pub socket: PathBuf,
    /// The bind address for metrics. Port 0 disables them.
    pub metrics: SocketAddr,
}

impl Config {
    /// Validates the members and the VIP, which do not depend on this machine.
    pub fn check(&self) -> Result<(), Error> {
        self.clone().merge(None).check()
    }

    fn merge(self, probe_kubeconfig: Option<PathBuf>) -> ControlPlaneConfig {
        ControlPlaneConfig {
            address: self.address,
            api_port: self.api_port,
            extra_ports: self.extra_ports,
            members: self.members,
            key_file: self.key_file,
            port: self.port,
            timer_scale: self.timer_scale,
            probes: self.probes,
            state: self.state,
            socket: self.socket,
            metrics: self.metrics,
            probe_kubeconfig,
        }
    }
}

/// Runs `ferrolb control-plane` until SIGTERM or SIGINT.
pub fn run(config: &Config) -> Result<(), Error> {
    run_with(config, None)
}

/// Like [`run()`], but probes the API server with the credentials of a kubeconfig instead of the kubelet's.
pub fn run_with(config: &Config, kubeconfig: Option<PathBuf>) -> Result<(), Error> {
    run_control_plane(&config.clone().merge(kubeconfig))
}

#[cfg(test)]
mod tests {
    use crate::Error;
    use crate::control_plane::{Config, run};

    #[test]
    fn run_and_check_reject_the_ip_of_a_member_as_the_vip() {
        let ip = [192, 0, 2, 1].into();
        let config = Config {
            address: ip,
            api_port: 6443,
            extra_ports: Vec::new(),
            members: vec![("a".into(), ip)],
            key_file: "key".into(),
            port: 1,
            timer_scale: 1.0,
            probes: true,
            state: "/dev/null/state".into(),
            socket: "socket".into(),
            metrics: (ip, 0).into(),
        };
        for result in [config.check(), run(&config)] {
            assert!(matches!(result, Err(Error::Usage(text)) if text.contains("of member a")));
        }
    }
}
