//! The cluster that the tests in `rows` share.

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::node::PodLinks;
use ferrolb_tests::rows;

/// A cluster with the users' manifests from a directory, served.
pub(crate) fn cluster() -> Cluster {
    let mut cluster = Cluster::new(Datapath::current().name(), PodLinks::Routed);
    cluster.start();
    rows::serving(&cluster).expect("the cluster settles");
    cluster
}
