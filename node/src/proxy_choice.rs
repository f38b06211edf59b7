//! Which datapath serves the traffic of a node, and why. It is chosen once, at the start.

use ferrolb_proxy::datapath::Kind;
use ferrolb_proxy::internal::{KernelError, has_ipvs};

use crate::config::ProxyMode;

/// What a [`ProxyMode`] comes to on this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProxyChoice {
    /// `None`: another proxy serves the traffic.
    pub datapath: Option<Kind>,
    /// Why it is this one. `None`: it was asked for by name.
    pub reason: Option<&'static str>,
}

impl ProxyChoice {
    /// Only [`ProxyMode::Auto`] asks the kernel, which may load IPVS then.
    ///
    /// # Errors
    ///
    /// The kernel does not tell whether it has IPVS. To fall back then would reset the connections that IPVS carries.
    pub async fn of(mode: ProxyMode) -> Result<Self, KernelError> {
        match mode {
            ProxyMode::Ipvs => Ok(Self::named(Some(Kind::Ipvs))),
            ProxyMode::Nftables => Ok(Self::named(Some(Kind::Nftables))),
            ProxyMode::None => Ok(Self::named(None)),
            ProxyMode::Auto => Self::automatic(has_ipvs().await),
        }
    }

    pub(crate) fn named(datapath: Option<Kind>) -> Self {
        let reason = None;
        Self { datapath, reason }
    }

    fn automatic(has_ipvs: Result<(), KernelError>) -> Result<Self, KernelError> {
        let (datapath, reason) = match has_ipvs {
            Ok(()) => (
                Kind::Ipvs,
                "--proxy auto chose ipvs, because the kernel has it",
            ),
            Err(KernelError::Missing { .. }) => (
                Kind::Nftables,
                "--proxy auto chose nftables, because the kernel cannot load IPVS (module ip_vs)",
            ),
            Err(error) => return Err(error),
        };
        Ok(Self {
            datapath: Some(datapath),
            reason: Some(reason),
        })
    }

    /// `ipvs`, `nftables` or `none`.
    pub fn name(self) -> &'static str {
        let mode = match self.datapath {
            Some(Kind::Ipvs) => ProxyMode::Ipvs,
            Some(Kind::Nftables) => ProxyMode::Nftables,
            None => ProxyMode::None,
        };
        mode.name()
    }
}

/// The datapath of a node whose status has this name for its proxy.
pub fn datapath_named(name: &str) -> Option<Kind> {
    let mut all = [Kind::Ipvs, Kind::Nftables].into_iter();
    all.find(|kind| ProxyChoice::named(Some(*kind)).name() == name)
}

/// If an error is about a kernel without IPVS, adds how to do without it.
pub fn with_alternative(mut error: KernelError) -> KernelError {
    if let KernelError::Missing { what, hint } = &mut error
        && what.starts_with("IPVS")
    {
        hint.push_str(". To serve without IPVS, use --proxy nftables or --proxy auto");
    }
    error
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn missing(what: &str) -> KernelError {
        let (what, hint) = (what.to_owned(), "load it".to_owned());
        KernelError::Missing { what, hint }
    }

    #[test]
    fn auto_falls_back_only_if_the_kernel_lacks_ipvs() {
        for (has_ipvs, name) in [(Ok(()), "ipvs"), (Err(missing("IPVS")), "nftables")] {
            let choice = ProxyChoice::automatic(has_ipvs).unwrap();
            assert_eq!(choice.name(), name);
            assert!(choice.reason.unwrap().contains(&format!("{name}, because")));
        }
        let what = || "IPVS".to_owned();
        for error in [
            KernelError::Permission { what: what() },
            KernelError::Unanswered { what: what() },
        ] {
            assert!(ProxyChoice::automatic(Err(error)).is_err());
        }
    }

    #[tokio::test]
    async fn a_proxy_that_is_asked_for_by_name_is_taken_whatever_the_kernel_has() {
        for mode in [ProxyMode::Ipvs, ProxyMode::Nftables, ProxyMode::None] {
            let choice = ProxyChoice::of(mode).await.unwrap();
            assert_eq!((choice.name(), choice.reason), (mode.name(), None));
            assert_eq!(datapath_named(mode.name()), choice.datapath);
        }
    }

    #[test]
    fn nftables_is_offered_only_where_it_helps() {
        let offers = |what| {
            with_alternative(missing(what))
                .to_string()
                .contains("--proxy nftables")
        };
        assert!(offers("IPVS (module ip_vs)"));
        assert!(!offers("nftables"));
    }
}
