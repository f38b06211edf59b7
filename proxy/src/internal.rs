//! Items for ferrolb's other crates. Unstable: any release may change them.

pub use crate::datapath::inventory::count as count_kernel_objects;
pub use crate::datapath::ipvs::rules::table as ipvs_table;
pub use crate::datapath::kernel::cleanup::{has_settings, kept_forwarding, leave_to_kube_proxy};
pub use crate::datapath::kernel::config::LinuxConfig;
pub use crate::datapath::preflight::{DATAPATH_FILE, datapath_in_use, dry_run, filters_input};
pub use crate::datapath::support::{has_ipvs, has_nftables, ipvs_tcp_timeout, leftover_table};
pub use crate::hand_back::kernel::missing_hand_back;
pub use crate::hand_back::table::HAND_BACK_NOTE;
pub use crate::hand_back::task::{HandBackWiring, run_hand_back};
pub use crate::kube_proxy::handover::{remove_datapath, strict_chains};
pub use crate::kube_proxy::leftovers::{KubeProxy, Leftovers};
pub use crate::linux::KernelError;
pub use crate::losses::firewall::in_the_way_of;
