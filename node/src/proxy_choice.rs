//! Chooses the node's datapath, once at startup.

use std::path::Path;

use ferrolb_proxy::datapath::Kind;
use ferrolb_proxy::internal::{KernelError, datapath_in_use, dry_run, filters_input, has_ipvs};

use crate::config::{AgentConfig, ProxyMode};

/// The datapath that a [`ProxyMode`] resolves to on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProxyChoice {
    /// The chosen datapath. `None` if another proxy serves the traffic.
    pub datapath: Option<Kind>,
    /// Why `--proxy auto` chose the datapath. `None` for an explicit mode.
    pub reason: Option<&'static str>,
}

impl ProxyChoice {
    /// Resolves `mode` to a datapath. Only [`ProxyMode::Auto`] queries the kernel, which may load the IPVS module as a result.
    ///
    /// # Errors
    ///
    /// Fails if IPVS support cannot be determined. Falling back to nftables would then reset any connections that IPVS carries.
    pub async fn of(mode: ProxyMode) -> Result<Self, KernelError> {
        match mode {
            ProxyMode::Ipvs => Ok(Self::named(Some(Kind::Ipvs))),
            ProxyMode::Nftables => Ok(Self::named(Some(Kind::Nftables))),
            ProxyMode::None => Ok(Self::named(None)),
            ProxyMode::Auto => Self::automatic(has_ipvs().await),
        }
    }

    /// The datapath that an agent with these settings uses.
    pub(crate) async fn for_agent(args: &AgentConfig) -> Result<Self, KernelError> {
        Self::on_host(args.proxy, &args.state, &args.net_sysctls).await
    }

    /// Like [`Self::of`], but `auto` keeps the node's current datapath, and otherwise chooses IPVS only where it would work. Changes
    /// nothing. Internal.
    #[doc(hidden)]
    pub async fn on_host(mode: ProxyMode, state: &Path, net: &Path) -> Result<Self, KernelError> {
        if mode != ProxyMode::Auto {
            return Self::of(mode).await;
        }
        if let Some(datapath) = datapath_in_use(state, net).await? {
            return Ok(Self::with_reason(datapath, "this node already uses it"));
        }
        let ipvs = dry_run(Kind::Ipvs, state, net).await;
        if ipvs.is_ok() && filters_input().await? {
            let cause = "a host firewall filters INPUT, where IPVS receives its requests";
            return Ok(Self::with_reason(Kind::Nftables, cause));
        }
        Self::automatic(ipvs)
    }

    pub(crate) fn named(datapath: Option<Kind>) -> Self {
        let reason = None;
        Self { datapath, reason }
    }

    fn automatic(has_ipvs: Result<(), KernelError>) -> Result<Self, KernelError> {
        match has_ipvs {
            Ok(()) => Ok(Self::with_reason(Kind::Ipvs, "the kernel supports it")),
            Err(KernelError::Missing { what, .. }) => {
                let cause = format!("the kernel cannot load {what}");
                Ok(Self::with_reason(Kind::Nftables, &cause))
            }
            Err(error) => Err(error),
        }
    }

    fn with_reason(datapath: Kind, cause: &str) -> Self {
        let mut choice = Self::named(Some(datapath));
        let reason = format!("--proxy auto chose {}, because {cause}", choice.name());
        // Leak the string, because `reason` is `'static`. An agent chooses its datapath only at startup.
        choice.reason = Some(reason.leak());
        choice
    }

    /// The datapath's name: `ipvs`, `nftables` or `none`.
    pub fn name(self) -> &'static str {
        let mode = match self.datapath {
            Some(Kind::Ipvs) => ProxyMode::Ipvs,
            Some(Kind::Nftables) => ProxyMode::Nftables,
            None => ProxyMode::None,
        };
        mode.name()
    }
}

/// Parses the proxy name in a node's status. Returns `None` unless it is `ipvs` or `nftables`.
pub fn datapath_named(name: &str) -> Option<Kind> {
    let mut all = [Kind::Ipvs, Kind::Nftables].into_iter();
    all.find(|kind| ProxyChoice::named(Some(*kind)).name() == name)
}

/// Adds a hint about `--proxy nftables` to an error about missing IPVS support.
pub fn with_alternative(mut error: KernelError) -> KernelError {
    if let KernelError::Missing { what, hint } = &mut error
        && what.starts_with("IPVS")
    {
        hint.push_str(". To serve without IPVS, use --proxy nftables");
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
