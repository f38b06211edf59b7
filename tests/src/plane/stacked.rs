//! Three real API servers on one etcd, each on a machine of the LAN, and kubectl on the client.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::programs::program;
use super::{API_PORT, Access, User, users};
use crate::control_plane::{Machines, NAMES};
use crate::lan::ROUTER4;
use crate::netns::Netns;
use crate::process::Process;
use crate::wait;

/// The servers. Fields are in the order of shutdown.
#[derive(Debug)]
pub struct ApiServers {
    /// After SIGTERM, each goes on for a minute and says that it is not ready.
    pub servers: [Process; 3],
    /// It runs on the router.
    pub etcd: Process,
    client: Netns,
    kubeconfig: PathBuf,
}

fn start(
    netns: &Netns,
    folder: &Path,
    (program_name, log): (&str, &str),
    arguments: &str,
) -> Process {
    let arguments = Vec::from_iter(arguments.split_whitespace().map(str::to_owned));
    Process::start(
        netns,
        log,
        &program(program_name),
        &arguments,
        &folder.join(format!("{log}.log")),
    )
}

fn api_server(machines: &Machines, n: usize) -> Process {
    let (host, folder) = (&machines.hosts[n], machines.folder().display());
    let arguments = format!(
        "--etcd-servers=http://{ROUTER4}:2379 --advertise-address={} --secure-port={API_PORT} --authorization-mode=RBAC
         --tls-cert-file={folder}/server.crt --tls-private-key-file={folder}/server.key --token-auth-file={folder}/{}
         --service-account-issuer=https://kubernetes.default.svc --service-account-key-file={folder}/sa.pub
         --service-account-signing-key-file={folder}/sa.key --service-cluster-ip-range=10.96.0.0/16 --shutdown-delay-duration=60s",
        host.v4,
        users::FILE,
    );
    start(
        &host.netns,
        machines.folder(),
        ("kube-apiserver", &format!("api-{}", NAMES[n])),
        &arguments,
    )
}

impl ApiServers {
    /// Waits until all are ready.
    pub fn start(machines: &Machines) -> Self {
        let folder = machines.folder();
        users::write(folder);
        let urls = format!(
            "--listen-client-urls=http://{ROUTER4}:2379 --advertise-client-urls=http://{ROUTER4}:2379"
        );
        let arguments = format!(
            "{urls} --data-dir={}/etcd --log-level=warn --unsafe-no-fsync",
            folder.display()
        );
        let etcd = start(machines.lan.netns(), folder, ("etcd", "etcd"), &arguments);
        // The first one creates what all would otherwise race for.
        let first = api_server(machines, 0);
        await_ready(machines, 0);
        let servers = [first, api_server(machines, 1), api_server(machines, 2)];
        (1..3).for_each(|n| await_ready(machines, n));
        let access = Access::new(SocketAddr::new(machines.address, API_PORT), folder, folder);
        Self {
            servers,
            etcd,
            client: machines.client.netns.clone(),
            kubeconfig: access.kubeconfig(User::Admin),
        }
    }

    /// Replaces one, and waits until it is ready.
    pub fn restart(&mut self, machines: &Machines, n: usize) {
        self.servers[n].kill();
        self.servers[n] = api_server(machines, n);
        await_ready(machines, n);
    }

    /// Starts kubectl on the client, with the address of the control plane as its server.
    pub fn kubectl(&self, words: &str) -> Process {
        let folder = self.kubeconfig.parent().unwrap();
        let own = format!(
            "--kubeconfig={} --cache-dir={}/kubectl",
            self.kubeconfig.display(),
            folder.display()
        );
        start(
            &self.client,
            folder,
            ("kubectl", "kubectl"),
            &format!("{own} {words}"),
        )
    }
}

fn await_ready(machines: &Machines, n: usize) {
    let url = format!("https://127.0.0.1:{API_PORT}/readyz");
    wait::until("the API server is ready", Duration::from_secs(60), || {
        std::thread::sleep(Duration::from_millis(200));
        machines.hosts[n]
            .netns
            .output("curl", &["-skf", "--noproxy", "*", &url])
            .status
            .success()
    });
}
