//! The control plane of one job, with MetalLB's controller. Starting it is expensive, so the job's seeds use it in turn.

use std::path::PathBuf;
use std::sync::Arc;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::metallb;
use ferrolb_tests::plane::{Admin, Plane};
use ferrolb_tests::process::Process;

/// Fields are dropped in order: the controller ends before its API server.
pub(crate) struct Api {
    pub(crate) admin: Admin,
    pub(crate) speaker_kubeconfig: PathBuf,
    pub(crate) proxy_kubeconfig: PathBuf,
    _controller: Process,
    /// Provides the Node objects. The nodes of every stack have the same names and IPs, on a LAN of their own.
    pub(crate) cluster: Cluster,
}

impl Api {
    pub(crate) fn start(plane: Plane) -> Self {
        let admin = Admin::new(&plane);
        let cluster = Cluster::on_api(Arc::new(plane), "none");
        cluster.admit_kube_proxy();
        metallb::prepare(&cluster);
        Self {
            admin,
            speaker_kubeconfig: metallb::kubeconfig(&cluster),
            proxy_kubeconfig: cluster.kube_proxy_kubeconfig(),
            _controller: metallb::controller(&cluster),
            cluster,
        }
    }
}
