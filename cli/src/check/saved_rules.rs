//! Whether a saved ruleset would keep this machine's firewall from loading at the next boot.

use std::path::{Path, PathBuf};

use crate::steps::{CheckStep, Mark, step};

/// The nftables files that distributions load at boot, and the directories that those files include, relative to `/etc`.
const SAVED: [&str; 5] = [
    "nftables.conf",
    "nftables.nft",
    "sysconfig/nftables.conf",
    "nftables",
    "nftables.d",
];

/// Warns if an nftables ruleset saved under `etc` includes one of ferrolb's `netdev` tables, which can make it fail to load at boot.
pub(super) fn check(etc: &Path) -> Option<CheckStep> {
    let files = |path: PathBuf| match path.read_dir() {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => vec![path],
    };
    let with_table = |path: PathBuf| {
        let bytes = std::fs::read(&path).ok()?;
        let table = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
            ["table", "netdev", name, ..] if name.starts_with("ferrolb_") => Some(name.to_owned()),
            _ => None,
        };
        Some((
            path,
            String::from_utf8_lossy(&bytes).lines().find_map(table)?,
        ))
    };
    let all = SAVED.iter().flat_map(|name| files(etc.join(name)));
    let (file, table) = all.filter(|path| path.is_file()).find_map(with_table)?;
    let says = format!(
        "{} contains the table {table}, so nft will load none of its rules at boot. Delete that table from the file",
        file.display()
    );
    Some(step("the saved firewall loads", Mark::Warning, Some(says)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_a_netdev_table_is_reported_with_its_file() {
        let etc = tempfile::tempdir().unwrap();
        let write = |name, text: &[u8]| std::fs::write(etc.path().join(name), text).unwrap();
        assert!(check(etc.path()).is_none());
        write(
            "nftables.conf",
            b"table inet ferrolb_nft {\n}\n# table netdev ferrolb_direct {\n",
        );
        assert!(check(etc.path()).is_none());
        std::fs::create_dir(etc.path().join("nftables.d")).unwrap();
        write(
            "nftables.d/saved.nft",
            b"# \xe4\r\ntable netdev ferrolb_direct {\r\n}\r\n",
        );
        let says = check(etc.path()).unwrap().says;
        assert!(says.contains("nftables.d/saved.nft contains"), "{says}");
    }
}
