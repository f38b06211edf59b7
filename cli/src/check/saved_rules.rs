//! Whether a saved ruleset would keep this machine's firewall from loading at the next boot.

use std::path::{Path, PathBuf};

use ferrolb_proxy::internal::DIRECT_TABLE;

use crate::steps::{CheckStep, Mark, step};

/// The files that distributions load at boot, and the folders that these include.
const SAVED: [&str; 5] = [
    "nftables.conf",
    "nftables.nft",
    "sysconfig/nftables.conf",
    "nftables",
    "nftables.d",
];

/// A warning, if a file in `etc` holds the table of direct forwarding.
pub(super) fn check(etc: &Path) -> Option<CheckStep> {
    let files = |path: PathBuf| match path.read_dir() {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => vec![path],
    };
    let has_table = |path: &PathBuf| {
        let bytes = std::fs::read(path).unwrap_or_default();
        let begins = |line: &str| {
            line.split_whitespace()
                .take(3)
                .eq(["table", "netdev", DIRECT_TABLE])
        };
        String::from_utf8_lossy(&bytes).lines().any(begins)
    };
    let all = SAVED.iter().flat_map(|name| files(etc.join(name)));
    let file = all.filter(|path| path.is_file()).find(has_table)?;
    let says = format!(
        "{} holds the table {DIRECT_TABLE}, so nft will load none of its rules at boot. Delete that table from the file",
        file.display()
    );
    Some(step("the saved firewall loads", Mark::Warning, Some(says)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_the_table_of_direct_forwarding_is_reported_with_its_file() {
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
        assert!(says.contains("nftables.d/saved.nft holds"), "{says}");
    }
}
