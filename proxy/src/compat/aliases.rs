//! Former names of items that were renamed, moved or retired.

use ferrolb_api::Family;

pub use crate::datapath::ipvs::lower::affinity::AffinityLimit as Loose;
pub use crate::datapath::ipvs::lower::service::MissingScheduler as Lack;
pub use crate::datapath::ipvs::{apply, desired, diff, lower};
use crate::datapath::rules::names::names;
pub use crate::datapath::rules::set::{
    affinity_server as twin, affinity_server_inside as twin_inside,
};
pub use crate::plan::detection::warnings as doubts;

names! {
    // Names of nftables counter sets that only an earlier ferrolb version creates.
    #[doc(hidden)]
    pub connections = "connections4", "connections6";
    #[doc(hidden)]
    pub requests = "requests4", "requests6";
    #[doc(hidden)]
    pub answers = "answers4", "answers6";
}
