//! The tables of `iptables-legacy`. Netlink shows nothing of them: each is read and replaced as a whole, through socket options.

use std::fs::File;
use std::io;

use ferrolb_api::Family;

mod socket;
mod table;

pub(crate) use self::table::{Chain, Table};
use super::netlink::refused;
use super::nft::rule::HookPoint;
use super::{KernelError, StrictChain};

/// The lock file that `iptables` holds while it reads and replaces a table.
const LOCK: &str = "/run/xtables.lock";

/// The legacy tables that exist in this thread's network namespace. Querying any other table would create it.
fn names() -> impl Iterator<Item = (Family, String)> {
    [(Family::V4, "ip"), (Family::V6, "ip6")]
        .into_iter()
        .flat_map(|(family, prefix)| {
            // The file exists while the `ip_tables` or `ip6_tables` module is loaded.
            let names =
                std::fs::read_to_string(format!("/proc/thread-self/net/{prefix}_tables_names"));
            let names: Vec<String> = names
                .iter()
                .flat_map(|all| all.lines())
                .map(str::to_owned)
                .collect();
            names.into_iter().map(move |name| (family, name))
        })
}

fn read(family: Family, name: &str) -> Result<Table, KernelError> {
    socket::read(family, name)
        .map_err(|e| refused(format!("read the table {name} of iptables-legacy"), e))
}

/// Reads the `iptables-legacy` tables lazily, one at a time.
pub(crate) fn tables() -> impl Iterator<Item = Result<Table, KernelError>> {
    names().map(|(family, name)| read(family, &name))
}

/// The default-deny filter chains of `iptables-legacy`.
pub(crate) fn filters() -> Result<Vec<StrictChain>, KernelError> {
    let mut found = Vec::new();
    for (family, name) in names().filter(|(_, name)| name == "filter") {
        let table = read(family, &name)?;
        found.extend(table.strict().filter_map(|chain| {
            let hook = match chain.name.as_str() {
                "INPUT" => HookPoint::Input,
                "FORWARD" => HookPoint::Forward,
                "OUTPUT" => HookPoint::Output,
                _ => return None,
            };
            Some(StrictChain {
                family: if family == Family::V4 { "ip" } else { "ip6" },
                table: name.clone(),
                chain: chain.name.clone(),
                hook,
                legacy: true,
            })
        }));
    }
    Ok(found)
}

/// Removes the chains that `goes` selects, and the jumps to them from built-in chains. Each table changes atomically. The other rules keep
/// their counters.
pub(crate) fn remove(goes: impl Fn(&Table, &Chain) -> bool) -> Result<(), KernelError> {
    // The xtables lock is best effort, because a pod does not see the host's lock file. Without the lock, the kernel still refuses to
    // replace a table whose number of rules has changed since it was read.
    let _lock = File::open(LOCK).and_then(|file| file.lock().map(|()| file));
    for table in tables() {
        let table = table?;
        if !table.chains().iter().any(|chain| goes(&table, chain)) {
            continue;
        }
        let rest = table.without(|chain| goes(&table, chain));
        let rest = rest.ok_or_else(|| io::Error::other("a third-party chain now references them"));
        let what = format!(
            "delete kube-proxy's chains from the table {} of iptables-legacy",
            table.name()
        );
        rest.and_then(|rest| socket::replace(&table, &rest))
            .map_err(|e| refused(what, e))?;
    }
    Ok(())
}
