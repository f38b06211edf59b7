//! What the nodes have reported to the API server about the addresses that they announce.

use std::net::Ipv4Addr;
use std::time::Duration;

use super::{Cluster, NAMESPACE};
use crate::rows::EXTERNAL;
use crate::wait;

const REPORT_TIMEOUT: Duration = Duration::from_secs(40);

impl Cluster {
    /// Waits until the audit log has the announcer's status and event for each example Service that has one of these VIPs.
    ///
    /// Each node reports in its own time, and the audit log records a request only after its response.
    pub(super) fn wait_for_reports(&self, vips: &[Ipv4Addr]) -> Result<(), String> {
        let mut services = EXTERNAL.to_vec();
        services.retain(|(_, _, vip)| vips.contains(vip));
        if services.is_empty() {
            return Ok(());
        }
        let account = format!("system:serviceaccount:{NAMESPACE}:node");
        wait::value("every announcer has reported", REPORT_TIMEOUT, || {
            let mut writes = self.api().plane.writes(&account);
            writes.retain(|write| write.response_status.code < 300);
            let objects = || writes.iter().map(|write| &write.request_object);
            for &(_, name, address) in &services {
                let node = self.announcer(address.into())?;
                let status = objects().rfind(|object| object["status"]["serviceName"] == name);
                if status.is_none_or(|object| object["status"]["node"] != node) {
                    return Err(format!("{node} has not written the status of {name}"));
                }
                let note =
                    format!("announcing {address} from node \"{node}\" with protocol \"layer2\"");
                if !objects()
                    .any(|event| event["regarding"]["name"] == name && event["note"] == note)
                {
                    return Err(format!("{node} has not written the event of {name}"));
                }
            }
            Ok(())
        })
    }
}
