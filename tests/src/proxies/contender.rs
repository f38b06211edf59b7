//! The proxies that are compared, and which of them a run takes.

use std::path::Path;

use crate::datapath::Datapath::{self, Ipvs, Nftables};

/// A proxy to measure.
#[derive(Clone, Copy, PartialEq)]
pub enum Contender {
    /// ferrolb with this datapath.
    Ferrolb(Datapath),
    /// kube-proxy in the mode of this name.
    KubeProxy(Datapath),
}

impl Contender {
    /// The slowest come last: the kernel may still work for one that was given up.
    const ALL: [Self; 4] = [
        Self::Ferrolb(Nftables),
        Self::Ferrolb(Ipvs),
        Self::KubeProxy(Nftables),
        Self::KubeProxy(Ipvs),
    ];

    /// Those that `FERROLB_ONLY` and `FERROLB_PROXY` leave.
    pub fn chosen() -> Vec<Self> {
        let only = std::env::var("FERROLB_ONLY").unwrap_or_default();
        let datapath = std::env::var_os("FERROLB_PROXY").map(|_| Datapath::current());
        let mut chosen = Self::ALL.to_vec();
        chosen.retain(|it| only.is_empty() || only.split(',').any(|word| it.is_called(word)));
        chosen.retain(|it| datapath.is_none_or(|datapath| it.datapath() == datapath));
        assert!(
            !chosen.is_empty(),
            "FERROLB_ONLY={only} leaves no proxy; it takes ferrolb, ferrolb-nftables, ipvs and nftables"
        );
        chosen
    }

    /// `ferrolb` alone is its default datapath, and `nftables` alone is kube-proxy's mode.
    fn is_called(self, word: &str) -> bool {
        match self {
            Self::Ferrolb(Nftables) => word == "ferrolb-nftables",
            _ => self.name().contains(word),
        }
    }

    /// Its name in the results.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ferrolb(Ipvs) => "ferrolb",
            Self::Ferrolb(Nftables) => "ferrolb nftables",
            Self::KubeProxy(Ipvs) => "kube-proxy ipvs",
            Self::KubeProxy(Nftables) => "kube-proxy nftables",
        }
    }

    /// Whether this kernel has what it needs.
    pub fn can_run(&self) -> bool {
        self.datapath() == Nftables || Path::new("/proc/net/ip_vs").exists()
    }

    /// For ferrolb, kube-proxy in the mode of the same name.
    pub fn peer(self) -> Option<Self> {
        Some(Self::KubeProxy(self.datapath())).filter(|&peer| peer != self)
    }

    fn datapath(self) -> Datapath {
        let (Self::Ferrolb(datapath) | Self::KubeProxy(datapath)) = self;
        datapath
    }
}
