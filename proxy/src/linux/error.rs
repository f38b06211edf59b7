//! The error type of the netlink, IPVS, nftables and conntrack clients.

/// Why a kernel operation failed.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// A Linux capability, such as CAP_NET_ADMIN, is missing.
    #[error(
        "no permission to change {what}: run as root or with CAP_NET_ADMIN (and CAP_NET_RAW), or announce only with --proxy none"
    )]
    Permission {
        /// The kernel object that could not be changed.
        what: String,
    },
    /// The kernel lacks a feature.
    #[error("the kernel has no {what}: {hint}")]
    Missing {
        /// The missing kernel feature.
        what: String,
        /// How to enable the missing feature.
        hint: String,
    },
    /// The IPVS scheduler is neither built in nor a module that can be loaded.
    #[error(
        "the kernel has no IPVS scheduler {name}: load it with `modprobe ip_vs_{name}`, or choose another scheduler in ipvs.scheduler of \
         the KubeProxyConfiguration; Services are not served until then"
    )]
    NoScheduler {
        /// The IPVS scheduler's name.
        name: String,
    },
    /// The kernel refused an operation.
    #[error("{what}: {source}")]
    Refused {
        /// A description of the refused operation and its object.
        what: String,
        /// The errno that the kernel returned.
        source: std::io::Error,
    },
    /// The kernel did not answer a request.
    #[error(
        "{what}: the kernel did not answer, so the result is unknown; rereading the kernel state"
    )]
    Unanswered {
        /// A description of the unanswered operation and its object.
        what: String,
    },
    /// The operation was not sent, because the kernel did not answer an earlier one.
    #[error("{what}: skipped, because the kernel did not answer an earlier request; retrying")]
    Unsent {
        /// A description of the unsent operation and its object.
        what: String,
    },
    /// The kernel's reply could not be decoded.
    #[error("{what}: unexpected reply from the kernel: {detail}")]
    Protocol {
        /// The operation whose reply was malformed.
        what: String,
        /// The decoding error.
        detail: String,
    },
}

impl KernelError {
    /// Whether the kernel did not answer the request, so the operation may have been applied.
    pub fn is_unanswered(&self) -> bool {
        matches!(self, Self::Unanswered { .. })
    }

    /// Whether the kernel did not answer this request or an earlier one.
    pub(crate) fn is_unanswered_or_skipped(&self) -> bool {
        matches!(self, Self::Unanswered { .. } | Self::Unsent { .. })
    }

    /// Removes and returns the operation's description, so that the error names only the cause.
    pub(crate) fn take_what(&mut self) -> String {
        self.what().map(std::mem::take).unwrap_or_default()
    }

    /// Replaces the operation's description, and keeps the cause.
    #[must_use]
    pub(crate) fn with_what(mut self, what: String) -> Self {
        if let Some(place) = self.what() {
            *place = what;
        }
        self
    }

    fn what(&mut self) -> Option<&mut String> {
        match self {
            Self::Permission { what }
            | Self::Missing { what, .. }
            | Self::Refused { what, .. }
            | Self::Unanswered { what }
            | Self::Unsent { what }
            | Self::Protocol { what, .. } => Some(what),
            Self::NoScheduler { .. } => None,
        }
    }

    /// Copies the error, to report it for another affected operation.
    pub(crate) fn duplicate(&self) -> Self {
        let source = |e: &std::io::Error| {
            e.raw_os_error()
                .map_or_else(|| e.kind().into(), std::io::Error::from_raw_os_error)
        };
        match self {
            Self::Permission { what } => Self::Permission { what: what.clone() },
            Self::Missing { what, hint } => Self::Missing {
                what: what.clone(),
                hint: hint.clone(),
            },
            Self::NoScheduler { name } => Self::NoScheduler { name: name.clone() },
            Self::Refused { what, source: e } => Self::Refused {
                what: what.clone(),
                source: source(e),
            },
            Self::Unanswered { what } => Self::Unanswered { what: what.clone() },
            Self::Unsent { what } => Self::Unsent { what: what.clone() },
            Self::Protocol { what, detail } => Self::Protocol {
                what: what.clone(),
                detail: detail.clone(),
            },
        }
    }
}
