//! The networks that the proxy never changes (`ipvs.excludeCIDRs`), in a file in the state directory: a cleanup runs without the
//! configuration and must keep them too.

use std::io;
use std::path::{Path, PathBuf};

use ferrolb_api::state_file;
use ipnet::IpNet;

use crate::linux::KernelError;
use crate::linux::netlink::refused;
use crate::linux::record::{MAX_RECORD_BYTES, replace};

#[derive(Debug)]
pub(crate) struct ExcludedCidrs(PathBuf);

impl ExcludedCidrs {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self(state_dir.join("excluded.json"))
    }

    /// Reads the excluded CIDRs. The list is empty if no agent has stored any.
    pub(crate) fn load(&self) -> Result<Vec<IpNet>, KernelError> {
        let nets = match state_file::read(&self.0, MAX_RECORD_BYTES) {
            Ok(Some(bytes)) => serde_json::from_slice(&bytes).map_err(io::Error::from),
            Ok(None) => Ok(Vec::new()),
            Err(e) => Err(e.into()),
        };
        nets.map_err(|e| {
            let what = "read the saved excludeCIDRs from";
            refused(format!("{what} {}", self.0.display()), e)
        })
    }

    /// Stores the excluded CIDRs if they have changed.
    pub(crate) fn store(&self, nets: &[IpNet]) -> Result<(), KernelError> {
        if self.load().is_ok_and(|before| before == nets) {
            return Ok(());
        }
        let bytes = serde_json::to_vec(nets).map_err(io::Error::from);
        let written = bytes.and_then(|bytes| replace(&self.0, &bytes));
        written.map_err(|e| refused(format!("write {}", self.0.display()), e))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;
    use crate::linux::record::Record;

    #[test]
    fn the_files_of_b544e62_are_read_and_written_as_they_were() {
        let old = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/recorded/b544e62");
        let new = tempfile::tempdir().unwrap();
        ExcludedCidrs::new(new.path())
            .store(&ExcludedCidrs::new(&old).load().unwrap())
            .unwrap();
        for file in ["ipvs.json", "sysctls.json"] {
            let changes = Record::new(old.join(file)).load().unwrap();
            Record::new(new.path().join(file)).store(&changes).unwrap();
        }
        for file in ["excluded.json", "ipvs.json", "sysctls.json"] {
            let [old, new] =
                [&old, new.path()].map(|folder| std::fs::read(folder.join(file)).unwrap());
            assert_eq!(old, new, "{file}");
        }
    }

    #[test]
    fn what_a_node_recorded_is_known_to_the_next_process() {
        let dir = tempfile::tempdir().unwrap();
        let kept = |nets: &[&str]| {
            nets.iter()
                .map(|n| n.parse().unwrap())
                .collect::<Vec<IpNet>>()
        };
        assert_eq!(ExcludedCidrs::new(dir.path()).load().unwrap(), []);
        for nets in [kept(&["10.9.0.0/16", "fd00::/48"]), kept(&[])] {
            ExcludedCidrs::new(dir.path()).store(&nets).unwrap();
            assert_eq!(ExcludedCidrs::new(dir.path()).load().unwrap(), nets);
        }
    }

    #[test]
    fn a_damaged_file_is_an_error_until_a_node_writes_it_again() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("excluded.json"), "[\"10.9.0").unwrap();
        let error = ExcludedCidrs::new(dir.path())
            .load()
            .unwrap_err()
            .to_string();
        assert!(error.contains("excluded.json"), "{error}");
        ExcludedCidrs::new(dir.path()).store(&[]).unwrap();
        assert_eq!(ExcludedCidrs::new(dir.path()).load().unwrap(), []);
    }
}
