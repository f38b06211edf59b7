//! Public items kept only for API compatibility. Other modules re-export them at their original paths.

pub(crate) mod tasks;

pub use crate::cluster::known::KnownAddresses as Known;
pub use crate::cluster::leader::{LEASE_DURATION as LASTS, Leader as Office};
pub use crate::cluster::lease::{MAX_REPORTED_ADDRESSES as MOST, ReportedOwners as Found};

#[cfg(test)]
mod tests {
    #[test]
    fn released_paths_name_the_current_items() {
        use crate::cluster::{known, leader, lease};

        assert_eq!(leader::LASTS, leader::LEASE_DURATION);
        assert_eq!(lease::MOST, lease::MAX_REPORTED_ADDRESSES);
        let _: Option<known::Known> = None::<known::KnownAddresses>;
        let _: Option<leader::Office<()>> = None::<leader::Leader<()>>;
        let _: Option<lease::Found> = None::<lease::ReportedOwners>;
    }
}
