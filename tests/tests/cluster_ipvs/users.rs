//! The cluster that the tests of this program share.

use std::sync::Arc;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::paths::workspace;
use ferrolb_tests::plane::Plane;

/// A cluster with the users' manifests, applied with `kubectl apply` and served.
pub(crate) fn cluster() -> Cluster {
    let plane = Arc::new(Plane::connect_or_start());
    let mut cluster = Cluster::on_api(plane, Datapath::current().name());
    let rights = workspace().join("deploy/kustomize/pod-weights/rbac.yaml");
    cluster
        .api()
        .plane
        .kubectl(&["apply", "-f", rights.to_str().unwrap()]);
    cluster.setup.extra.push("--pod-weights=".to_owned());
    cluster.start_controller();
    cluster.start_nodes();
    cluster.apply_manifests();
    ferrolb_tests::rows::serving(&cluster).expect("the cluster settles");
    cluster
}
