//! The error of all kernel clients.

/// Why a kernel operation failed.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// A capability is missing.
    #[error(
        "no permission to change {what}: run as root or with CAP_NET_ADMIN (and CAP_NET_RAW), or announce only with --proxy none"
    )]
    Permission {
        /// What should have been changed.
        what: String,
    },
    /// The kernel lacks a feature.
    #[error("the kernel has no {what}: {hint}")]
    Missing {
        /// The feature.
        what: String,
        /// What to do.
        hint: String,
    },
    /// The scheduler is neither built in nor a module that can be loaded.
    #[error(
        "the kernel has no IPVS scheduler {name}: load it with `modprobe ip_vs_{name}`, or name another one in ipvs.scheduler of the \
         KubeProxyConfiguration; Services are not served until then"
    )]
    NoScheduler {
        /// Its name.
        name: String,
    },
    /// The kernel refused an operation.
    #[error("{what}: {source}")]
    Refused {
        /// The operation and the object.
        what: String,
        /// The error number's text.
        source: std::io::Error,
    },
    /// The kernel did not answer a request.
    #[error(
        "{what}: the kernel did not answer, so it is not known whether this was done; the kernel is read again"
    )]
    Unanswered {
        /// The operation and the object.
        what: String,
    },
    /// The operation was not sent, because the kernel did not answer an earlier one.
    #[error(
        "{what}: not done, because the kernel did not answer an earlier request; it is tried again"
    )]
    Unsent {
        /// The operation and the object.
        what: String,
    },
    /// A message could not be understood.
    #[error("{what}: unexpected answer of the kernel: {detail}")]
    Protocol {
        /// The operation.
        what: String,
        /// What was wrong.
        detail: String,
    },
}

impl KernelError {
    /// Whether the operation may have been done anyway.
    pub fn is_unanswered(&self) -> bool {
        matches!(self, Self::Unanswered { .. })
    }

    /// Whether the kernel did not answer.
    pub(crate) fn is_silence(&self) -> bool {
        matches!(self, Self::Unanswered { .. } | Self::Unsent { .. })
    }

    /// Takes out the operation and the object. What is left names the cause alone.
    pub(crate) fn take_what(&mut self) -> String {
        self.what().map(std::mem::take).unwrap_or_default()
    }

    /// The same cause for this operation and object.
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

    /// The same error for another affected operation.
    pub(crate) fn again(&self) -> Self {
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
