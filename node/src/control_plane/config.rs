//! The settings of `ferrolb control-plane`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use crate::error::Error;
use crate::identity::listed;

/// The control-plane VIP settings, which are the same on all members.
#[derive(Debug, Clone)]
pub struct ControlPlaneConfig {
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
    /// The credentials for probing the API server. `None`: the kubelet's.
    pub probe_kubeconfig: Option<PathBuf>,
}

impl ControlPlaneConfig {
    /// Validates the settings that do not depend on this machine: the member list and the VIP.
    pub fn check(&self) -> Result<(), Error> {
        let (address, members) = (self.address, listed(&self.members)?);
        let mistake = if let Some((name, _)) = members.iter().find(|(_, ip)| **ip == address) {
            format!(
                "{address} is the IP of member {name}: choose an unused IP on the members' LAN as the VIP"
            )
        } else if members
            .values()
            .any(|ip| Some(ip.is_ipv4()) != members.values().next().map(IpAddr::is_ipv4))
        {
            "some members have an IPv4 address and others an IPv6 address: use the same IP family for all members"
                .to_owned()
        } else {
            return Ok(());
        };
        Err(Error::Usage(mistake))
    }

    /// The name of the one member whose address is among the `local` ones.
    pub(super) fn me(&self, local: &BTreeSet<IpAddr>) -> Result<&str, Error> {
        let own = self.members.iter().filter(|(_, ip)| local.contains(ip));
        match Vec::from_iter(own.map(|(name, _)| name.as_str()))[..] {
            [me] => Ok(me),
            [] => {
                let usable = Vec::from_iter(
                    local
                        .iter()
                        .filter(|ip| !ip.is_loopback())
                        .map(ToString::to_string),
                );
                Err(Error::Usage(format!(
                    "no --member matches an IP of this machine (local IPs: {}): add this machine as a --member, or bring its interface up first",
                    usable.join(", ")
                )))
            }
            ref several => Err(Error::Usage(format!(
                "this machine has the IPs of several members ({}): list each machine once",
                several.join(", ")
            ))),
        }
    }
}
