//! Reads and writes the sysctls in `/proc/sys/net`. An interface's or module's sysctls may vanish at any time.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The directory of the network sysctls.
pub const NET: &str = "/proc/sys/net";

/// A sysctl of one interface, as it was read.
#[derive(Debug)]
pub(crate) struct Sysctl {
    /// The interface, or `default` for interfaces created later.
    pub(crate) interface: String,
    /// The sysctl's name in the state file, such as `ipv4/conf/eth0/rp_filter`.
    pub(crate) name: String,
    /// The sysctl's file. Unlike `interface` and `name`, the path is exact even if the interface name is not UTF-8.
    pub(crate) path: PathBuf,
    pub(crate) value: String,
}

pub(crate) fn read(path: &Path) -> io::Result<String> {
    Ok(fs::read_to_string(path)?.trim().to_owned())
}

/// Reads one sysctl of every interface and of `default`. `conf` is `ipv4/conf` or `ipv6/conf`.
pub(crate) fn read_each(net: &Path, conf: &str, sysctl: &str) -> Vec<Sysctl> {
    let folders = fs::read_dir(net.join(conf)).into_iter().flatten().flatten();
    let folders = folders.filter(|folder| folder.file_name() != "all");
    let found = folders.filter_map(|folder| {
        let interface = folder.file_name().to_string_lossy().into_owned();
        let path = folder.path().join(sysctl);
        Some(Sysctl {
            name: format!("{conf}/{interface}/{sysctl}"),
            value: read(&path).ok()?,
            interface,
            path,
        })
    });
    found.collect()
}

/// Opens a sysctl for writing, and never creates one.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    File::options().write(true).truncate(true).open(path)
}

/// Writes a sysctl, unless it already has the value or no longer exists.
pub(crate) fn update(path: &Path, value: &str) -> io::Result<()> {
    unless_gone(read(path).and_then(|now| {
        if now == value {
            Ok(())
        } else {
            open(path)?.write_all(value.as_bytes())
        }
    }))
}

pub(crate) fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Reads `nf_conntrack_NAME` in the network namespace of this thread.
pub(crate) fn of_conntrack(name: &str) -> Option<u32> {
    let path = format!("{NET}/netfilter/nf_conntrack_{name}");
    read(path.as_ref()).ok()?.parse().ok()
}
