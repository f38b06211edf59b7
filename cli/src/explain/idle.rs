//! The `ferrolb explain` step that shows the kernel's idle timeout for TCP connections. Every Service has this timeout, so it is not a
//! warning.

use ferrolb_node::internal::status::{ServiceState, ServiceStatus};
use ferrolb_proxy::datapath::Kind;
use ferrolb_proxy::internal::ipvs_tcp_timeout;

use super::titles::IDLE;
use crate::steps::{CheckStep, Mark};

const CONNTRACK_TIMEOUT: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established";

/// Reads the TCP idle timeout from the local kernel. `None`: no TCP connection to the Service passes through ferrolb's proxy.
pub(super) async fn of_node(datapath: Option<Kind>, service: &ServiceStatus) -> Option<CheckStep> {
    let has_tcp = service.ports.iter().any(|port| port.ends_with("/TCP"));
    if !has_tcp || service.state == ServiceState::Ignored {
        return None;
    }
    Some(match datapath? {
        Kind::Ipvs => of_ipvs().await,
        Kind::Nftables => {
            of_conntrack(&std::fs::read_to_string(CONNTRACK_TIMEOUT).unwrap_or_default())
        }
    })
}

fn of_conntrack(sysctl: &str) -> CheckStep {
    let (mark, time) = match sysctl.trim().parse::<u32>() {
        Ok(seconds) => (Mark::Good, format!("{seconds} s")),
        Err(_) => (
            Mark::Unknown,
            format!("the time in {CONNTRACK_TIMEOUT}, which cannot be read"),
        ),
    };
    CheckStep {
        title: IDLE,
        mark,
        says: format!(
            "conntrack expires them after {time}. To keep them, send keepalives more often, or raise conntrack.tcpEstablishedTimeout \
             (--conntrack-tcp-timeout-established)"
        ),
    }
}

async fn of_ipvs() -> CheckStep {
    let (mark, time) = match ipvs_tcp_timeout().await {
        Ok(seconds) => (Mark::Good, format!("{seconds} s")),
        Err(error) => {
            tracing::debug!("cannot read the IPVS timeouts: {error}");
            (
                Mark::Unknown,
                "a time that only root can read, by default 24 hours".to_owned(),
            )
        }
    };
    CheckStep {
        title: IDLE,
        mark,
        says: format!(
            "IPVS expires them after {time}, and resets them at their next packet. To keep them, send keepalives more often, or raise \
             ipvs.tcpTimeout (--ipvs-tcp-timeout)"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_conntrack_is_named_only_if_it_was_read() {
        assert!(of_conntrack("77\n").says.contains("after 77 s."));
        assert_eq!(of_conntrack("").mark, Mark::Unknown);
    }
}
