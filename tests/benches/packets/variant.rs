//! The ways of forwarding that the benchmark compares.

use ferrolb_tests::datapath::Datapath;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Variant {
    /// No proxy and no conntrack.
    Routing,
    /// kube-proxy in the mode named like this datapath, or else in iptables mode.
    KubeProxy(Option<Datapath>),
    /// ferrolb with `nat` forwarding.
    Nat(Datapath),
    /// ferrolb with direct forwarding and the nftables datapath.
    Direct,
}

impl Variant {
    const ALL: [Self; 7] = [
        Self::Routing,
        Self::Nat(Datapath::Ipvs),
        Self::Nat(Datapath::Nftables),
        Self::Direct,
        Self::KubeProxy(None),
        Self::KubeProxy(Some(Datapath::Nftables)),
        Self::KubeProxy(Some(Datapath::Ipvs)),
    ];

    /// The variants that `FERROLB_ONLY` lists, or all variants.
    pub(crate) fn chosen() -> Vec<Self> {
        let all = Self::ALL.map(Self::name).join(",");
        let only = std::env::var("FERROLB_ONLY")
            .ok()
            .filter(|only| !only.is_empty());
        let named = |word| {
            let found = Self::ALL.into_iter().find(|variant| variant.name() == word);
            found.unwrap_or_else(|| {
                panic!("FERROLB_ONLY: unknown variant {word:?}; choose from {all}")
            })
        };
        only.as_ref()
            .unwrap_or(&all)
            .split(',')
            .map(named)
            .collect()
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Routing => "routing",
            Self::KubeProxy(None) => "kube-proxy-iptables",
            Self::KubeProxy(Some(Datapath::Nftables)) => "kube-proxy-nftables",
            Self::KubeProxy(Some(Datapath::Ipvs)) => "kube-proxy-ipvs",
            Self::Nat(datapath) => datapath.name(),
            Self::Direct => "direct",
        }
    }
}
