//! The headings under which `--help` groups the options.

pub(crate) const CLUSTER_HEADING: &str = "Cluster";
pub(crate) const MEMBERS_HEADING: &str = "Members";
pub(crate) const TRAFFIC_HEADING: &str = "Service proxy";
pub(crate) const ANNOUNCING_HEADING: &str = "Announcing VIPs";
pub(crate) const STATUS_HEADING: &str = "Status and logging";
