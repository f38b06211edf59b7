//! The differences that docs/comparison.md explains.

use ferrolb_tests::datapath::Datapath;

use crate::model::Model;
use crate::side::{Client, Fate, Front, Probe, Protocol, Role};

/// Why ferrolb may treat an open connection to a pod otherwise than kube-proxy after a change, and how.
pub(crate) fn difference(
    probe: Probe,
    pod: Role,
    before: &Model,
    now: &Model,
) -> Option<(&'static str, Fate)> {
    let [was, is] = [before, now].map(|model| {
        model
            .endpoint(pod.varied())
            .map(|endpoint| endpoint.conditions)
    });
    let has_left = is.is_none() || before.target_port != now.target_port;
    let is_inside_mark = probe.front != Front::ClusterIp
        && probe.client != Client::Outside
        && before.external_policy == "Local";
    let why = match probe.protocol {
        _ if !now.probes().contains(&probe) => "its port is gone",
        _ if Datapath::current() == Datapath::Ipvs
            && is_inside_mark
            && now.external_policy == "Cluster" =>
        {
            "the policy is no longer Local"
        }
        Protocol::Tcp if has_left && matches!(was, Some([_, _, Some(true)])) => {
            "its terminating endpoint is gone"
        }
        Protocol::Udp if !now.has_serving_endpoint() => "the last endpoint is gone",
        Protocol::Udp if !now.allows(probe) => "its client is excluded",
        Protocol::Udp if is == Some([Some(false), None, None]) => {
            "its endpoint is only said not to be ready"
        }
        Protocol::Udp if matches!(is, Some([Some(true), Some(false), _])) => {
            return Some(("its endpoint is ready and not serving", Fate::Stays));
        }
        _ => return None,
    };
    Some((why, Fate::Ends))
}
