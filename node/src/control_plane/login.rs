//! Finds credentials for an API server that refuses anonymous requests.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use ferrolb_api::view::Probe;
use ferrolb_source::probes::{Credentials, Failure, ask};

use crate::report::model::ApiServerState::{self, Listening};

const KUBEADM: &str = "/var/lib/kubelet/pki";
const RANCHER_FILES: [&str; 2] = ["client-kubelet.crt", "client-kubelet.key"];
/// The directory, certificate and key of each installer's kubelet. A kubelet certificate has few permissions, and is rotated automatically.
const KUBELETS: [(&str, [&str; 2]); 3] = [
    ("/var/lib/rancher/rke2/agent", RANCHER_FILES),
    ("/var/lib/rancher/k3s/agent", RANCHER_FILES),
    (KUBEADM, ["kubelet-client-current.pem"; 2]),
];

/// Where this machine's kubelet has its certificate, or will have it after `kubeadm init`.
pub fn kubelet_folder() -> &'static Path {
    let mut all = KUBELETS.iter().map(|(folder, _)| Path::new(*folder));
    all.find(|folder| folder.exists())
        .unwrap_or(Path::new(KUBEADM))
}

/// The API server's state according to one answer of `/readyz`.
pub(super) fn state(answer: &Result<(), Failure>) -> ApiServerState {
    match answer {
        Ok(()) => ApiServerState::Ready,
        Err(Failure::Status(401 | 403)) => ApiServerState::Listening,
        Err(Failure::Unreachable(_)) => ApiServerState::Down,
        Err(_) => ApiServerState::Unready,
    }
}

pub(super) struct Login {
    kubeconfig: Option<PathBuf>,
    /// The credentials of the last API server probe, if it passed. After a failure the credential files are read again, as they may have
    /// been renewed.
    accepted: Option<Credentials>,
}

impl Login {
    pub(super) fn new(kubeconfig: Option<PathBuf>) -> Self {
        Self {
            kubeconfig,
            accepted: None,
        }
    }

    /// Probes the API server, and returns its state and any failure message. Bad credentials never give a worse state than an anonymous
    /// probe.
    pub(super) async fn probe(&mut self, probe: &Probe) -> (ApiServerState, Option<String>) {
        let judged = |answer| {
            (
                state(&answer),
                answer.err().map(|why| format!("{probe} {why}")),
            )
        };
        if let Some(credentials) = self.accepted.take()
            && let Ok(answer) = self.probe_with(credentials, probe).await
        {
            return judged(answer);
        }
        let anonymous = ask(probe).await;
        if state(&anonymous) != Listening {
            return judged(anonymous);
        }
        let mut why =
            "this machine has no kubelet certificate from kubeadm, k3s or RKE2".to_owned();
        for (file, read) in self.read().await {
            why = match read {
                Ok(credentials) => match self.probe_with(credentials, probe).await {
                    Ok(answer) => return judged(answer),
                    Err(refusal) => format!("with {} the probe {refusal}", file.display()),
                },
                Err(error) => format!("{} cannot be used ({error})", file.display()),
            };
        }
        (Listening, Some(why))
    }

    /// Probes the API server with `credentials`. The outer error is about the credentials, and the inner one about the server.
    async fn probe_with(
        &mut self,
        credentials: Credentials,
        probe: &Probe,
    ) -> Result<Result<(), Failure>, Failure> {
        let answer = credentials.ask(probe).await;
        self.accepted = answer.is_ok().then_some(credentials);
        match answer {
            Err(refusal @ (Failure::Status(401 | 403) | Failure::Local(_))) => Err(refusal),
            answer => Ok(answer),
        }
    }

    async fn read(&self) -> Vec<(PathBuf, Result<Credentials, impl Display + use<>>)> {
        if let Some(file) = &self.kubeconfig {
            return vec![(file.clone(), Credentials::of_kubeconfig(file).await)];
        }
        let all = KUBELETS.map(|(folder, files)| files.map(|file| Path::new(folder).join(file)));
        let here = all.iter().filter(|[file, _]| file.exists());
        Vec::from_iter(
            here.map(|[file, key]| (file.clone(), Credentials::of_certificate(file, key))),
        )
    }
}
