//! The proxy's interface to the kernel: operations, rules, and reading back the state.

pub use crate::datapath::kernel::{
    AffinityFailure, Arrivals, Attempts, Damage, EndpointOutcomes, Inspect, Kernel, NatKernel,
    Observed, Outcomes, memory,
};
pub use crate::datapath::support::{has_ipvs, has_nftables, ipvs_tcp_timeout, leftover_table};
pub use crate::linux::conntrack::{Flow, Flows};
pub use crate::linux::ipvs::{Forwarding, RealServer, Reals, VirtualServer, VirtualServerId};
pub use crate::linux::{CorrectedSetting, KernelError, Op, StrictChain};
pub use rule::{Chain, Element, ElementKey, Family, SetDef, Table};

#[doc(hidden)]
pub use self::{AffinityFailure as Lapse, CorrectedSetting as Mended, Inspect as Look};

/// The kernel interface of direct forwarding.
pub mod direct {
    pub use crate::datapath::direct::kernel::{LinuxSteeringKernel, remove};
}

#[doc(hidden)]
pub mod handover {
    pub use crate::kube_proxy::handover::{remove_datapath, strict_chains};
}

/// Counts the kernel objects that datapaths may have left.
pub mod inventory {
    pub use crate::datapath::inventory::count;
}

/// The chains and IP sets that a stopped kube-proxy leaves.
pub mod leftovers {
    pub use crate::kube_proxy::leftovers::{KubeProxy, Leftovers, Place};
}

/// The dummy interface of the IPVS datapath.
pub mod links {
    pub use crate::linux::links::LINK;
}

/// The kernel interface of the nftables datapath.
pub mod nat;

/// The kernel interface of the IPVS datapath, and the removal of either datapath.
pub mod real {
    pub use crate::datapath::kernel::cleanup::{
        cleanup, has_settings, kept_forwarding, leave_to_kube_proxy, remove_ipvs, remove_nftables,
    };
    pub use crate::datapath::kernel::config::LinuxConfig;
    pub use crate::datapath::kernel::real::LinuxKernel;
}

/// The vocabulary of nftables tables: sets, chains and statements.
pub mod rule {
    pub use crate::linux::nft::rule::{
        Chain, Data, Element, ElementKey, Family, Field, HASH_SEED, Hook, HookPoint, IPV4_TTL, Key,
        Rule, Selector, SetDef, Slot, Statement, Table, Value, Verdict,
    };

    #[doc(hidden)]
    pub use self::{Selector as Variable, Statement as NatStatement};

    #[doc(hidden)]
    pub mod ingress {
        pub use super::{IPV4_TTL, Selector as Operand, Statement as IngressStatement};
    }
}

/// The sysctls that the datapaths need.
pub mod sysctl {
    pub use crate::datapath::sysctl::Conntrack;
    pub use crate::linux::sysctl::NET;
}

/// The nftables table of the IPVS datapath.
pub mod table {
    pub use crate::datapath::ipvs::rules::{TABLE, table};
    pub use crate::datapath::rules::{class, count, set};

    /// Session affinity across all IPs of a Service port.
    pub mod affinity {
        pub use crate::datapath::ipvs::rules::affinity::{HOME, MARKS, remember};
    }

    /// The nftables table of direct forwarding (DSR).
    pub mod direct {
        pub use crate::datapath::direct::rules::{
            BUCKETS, SECOND_CHANCE_TTL, TABLE, TCP_TIMEOUT, name, probe, table,
        };
    }

    /// The table of the nftables datapath.
    pub mod nat {
        pub use crate::datapath::nftables::rules::{
            DEFAULT_SLOTS, HASH_SLOTS, MAX_SLOTS, TABLE, chain_for, name, range_sets, table,
        };
    }
}
