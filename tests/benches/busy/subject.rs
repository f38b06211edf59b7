//! The proxies and ways of forwarding that are measured.

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Subject {
    Nat,
    Direct,
    KubeProxy,
}

impl Subject {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Nat => "nat",
            Self::Direct => "direct",
            Self::KubeProxy => "kube-proxy",
        }
    }

    pub(crate) fn named(word: &str) -> Option<Self> {
        [Self::Nat, Self::Direct, Self::KubeProxy]
            .into_iter()
            .find(|it| it.name() == word)
    }
}
