//! Counts the objects that datapaths may have left in this thread's network namespace. It changes nothing, but the kernel may load `ip_vs`.
//!
//! The counts include objects of other programs. The difference before and after a cleanup is what ferrolb removed.

use super::direct::rules as direct;
use super::ipvs::rules::table;
use super::kernel::config::{LinuxConfig, TIMEOUTS};
use super::nftables::rules as nat;
use super::sysctl::Sysctls;
use crate::hand_back::rules as hand_back;
use crate::linux::KernelError;
use crate::linux::ipvs::IpVs;
use crate::linux::links::loopback::LocalRoutes;
use crate::linux::links::{LINK, Links};
use crate::linux::nft::Nft;
use crate::linux::record::Record;

/// Counts each kind of kernel object, always in the same order. Each count comes with the message to print if a cleanup lowers it.
pub async fn count(config: &LinuxConfig) -> Result<Vec<(String, usize)>, KernelError> {
    let mut all = Vec::new();
    let mut add = |done: &str, count| all.push((done.to_owned(), count));
    let of_datapaths = [table(), nat::table(), direct::table()];
    for table in of_datapaths.into_iter().chain(hand_back::all_tables()) {
        let done = format!("removed the table {}", table.title());
        add(&done, Nft::open(table)?.exists().await?.into());
    }
    let servers = match IpVs::open().await {
        Err(KernelError::Missing { .. }) => 0,
        ipvs => ipvs?.read().await?.0.len(),
    };
    add("removed virtual servers", servers);
    let mut links = Links::open(None, None, Vec::new())?;
    let (bound, astray) = links.read().await?;
    let has_link = links.exists().await?;
    let routed = LocalRoutes::open()?.read().await?.0;
    let addresses = bound.union(&astray).count() + routed.len();
    add("removed local Service IPs", addresses);
    add(&format!("removed the interface {LINK}"), has_link.into());
    let sysctls = Sysctls::new(config.net_sysctls.clone(), &config.state_dir);
    add("restored sysctls", sysctls.count_changed());
    let timeouts = Record::new(config.state_dir.join(TIMEOUTS)).load();
    add("restored IPVS timeouts", timeouts.map_or(0, |t| t.len()));
    Ok(all)
}
