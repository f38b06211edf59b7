//! Counts what datapaths may have left in the network namespace of this thread. It changes nothing, but the kernel may load `ip_vs`.
//!
//! It does not tell whose a thing is. What is there before a cleanup and not after it was ours.

use super::ipvs::IpVs;
use super::links::{LINK, Links, loopback::LocalRoutes};
use super::nft::Nft;
use super::real::{LinuxConfig, TIMEOUTS};
use super::record::Record;
use super::sysctl::Sysctls;
use super::table::{direct, hand_back, nat, table};
use super::{Family, KernelError};

/// For each kind of thing, always in the same order: what a cleanup says if it leaves fewer, and how many there are now.
pub async fn count(config: &LinuxConfig) -> Result<Vec<(String, usize)>, KernelError> {
    let mut all = Vec::new();
    let mut add = |done: &str, count| all.push((done.to_owned(), count));
    let [back4, back6] = Family::ALL.map(|family| hand_back::table(family, true));
    for table in [table(), nat::table(), direct::table(), back4, back6] {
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
    add("removed local addresses of Services", addresses);
    add(&format!("removed the interface {LINK}"), has_link.into());
    let sysctls = Sysctls::new(config.net_sysctls.clone(), &config.state_dir);
    add("restored sysctls", sysctls.count_changed());
    let timeouts = Record::new(config.state_dir.join(TIMEOUTS)).load();
    add("restored timeouts of IPVS", timeouts.map_or(0, |t| t.len()));
    Ok(all)
}
