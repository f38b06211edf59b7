//! What the nodes have reported to the API server about the addresses that they announce.

use std::time::Duration;

use super::{Cluster, NAMESPACE};
use crate::rows::EXTERNAL;
use crate::wait;

const REPORT_TIMEOUT: Duration = Duration::from_secs(40);

impl Cluster {
    /// Waits until the audit log has the announcer's status and event for every Service of the manifests.
    ///
    /// Call it before counting writes. Each node reports in its own time, and the log gets a request only after its answer.
    pub fn wait_for_reports(&self) {
        let account = format!("system:serviceaccount:{NAMESPACE}:node");
        wait::expect("every announcer has reported", REPORT_TIMEOUT, || {
            let mut writes = self.api().plane.writes(&account);
            writes.retain(|write| write.response_status.code < 300);
            let objects = || writes.iter().map(|write| &write.request_object);
            for (_, name, address) in EXTERNAL {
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
        });
    }
}
