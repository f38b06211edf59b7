//! Public items that ferrolb no longer uses, kept for API compatibility. Other modules re-export them at their original paths.

pub mod loopback;
pub(crate) mod machine;
pub(crate) mod run;

pub use crate::ownership::machine::READY_ENDPOINTS_BIT as LASTS;
pub use crate::ownership::wire::key::MIN_KEY_BYTES as SHORTEST;
pub use crate::ownership::wire::seal::MAX_DATAGRAM_BYTES as LARGEST;
pub use crate::ownership::wire::session::MAX_PENDING_MESSAGES as PENDING;
use crate::problem::BindFailure;
use crate::run::{Spreader, Verdicts};

/// The earlier name of [`BindFailure`].
pub type Unheard = BindFailure;

/// Modules that are also exported from the crate root.
pub(crate) mod root {
    pub use crate::layer2::{cleanup, frame, link, meter};
    pub use crate::ownership::{claim, machine, message, timers, wire};
}

/// Items of `ferrolb_host` that are also exported from `layer2::link`.
pub(crate) mod link {
    pub use ferrolb_host::{self as monitor, HostSnapshot as Links, Link, LinkAddress, LinkChange};
    #[doc(hidden)]
    pub mod state {
        pub use ferrolb_host::{HostSnapshot as Links, Link, LinkAddress, LinkChange};
    }
    #[doc(hidden)]
    pub mod reverse {
        pub use ferrolb_host::route::rp_filter_drops as drops;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn released_paths_name_the_current_items() {
        use crate::wire::{key, seal, session};
        use crate::{link, machine, problem};

        assert_eq!(machine::LASTS, machine::READY_ENDPOINTS_BIT);
        assert_eq!(key::SHORTEST, key::MIN_KEY_BYTES);
        assert_eq!(seal::LARGEST, seal::MAX_DATAGRAM_BYTES);
        assert_eq!(session::PENDING, session::MAX_PENDING_MESSAGES);
        let _: Option<problem::Unheard> = None::<problem::BindFailure>;
        let _: Option<link::state::Links> = None::<link::monitor::HostSnapshot>;
    }
}
