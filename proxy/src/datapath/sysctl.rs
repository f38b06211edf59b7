//! Sysctls: sets the values that the datapath needs in `/proc/sys/net`, and restores the previous ones.
//!
//! `settings` says which they are, and `forwarding` what else the kernel changes with them. A value that is already right is not
//! written, so a read-only `/proc/sys` works if somebody else has set it. Before a value is changed, the old one is written to
//! `sysctls.json` in the state directory. `/proc/sys/net` belongs to the network namespace of the thread that opens a file in it.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

mod forwarding;
mod settings;
#[cfg(test)]
mod tests;

use crate::linux::links::LINK;
use crate::linux::netlink::refused;
use crate::linux::record::{Change, Changes, Record};
use crate::linux::sysctl as files;
use crate::linux::{CorrectedSetting, KernelError};
pub use settings::Conntrack;
use settings::{IPV6_FORWARDING, REQUIRED, Setting};

/// The file in the state directory with the original sysctl values.
pub(crate) const FILE: &str = "sysctls.json";

/// The path prefix of the IPVS sysctls.
pub(crate) const OF_IPVS: &str = "ipv4/vs/";

/// The network sysctls under one directory, and the state file with their original values.
#[derive(Debug)]
pub(crate) struct Sysctls {
    net: PathBuf,
    record: Record,
    /// IPv6 is served, so its forwarding must stay on.
    serves_ipv6: bool,
    uses_ipvs: bool,
    has_accounting: bool,
}

impl Sysctls {
    pub(crate) fn new(net: PathBuf, state_dir: &Path) -> Self {
        Self {
            net,
            record: Record::new(state_dir.join(FILE)),
            serves_ipv6: false,
            uses_ipvs: true,
            has_accounting: true,
        }
    }

    /// Excludes the IPVS sysctls, for the nftables datapath.
    pub(crate) fn without_ipvs(self) -> Self {
        Self {
            uses_ipvs: false,
            ..self
        }
    }

    pub(crate) fn disable_accounting(&mut self) {
        self.has_accounting = false;
    }

    pub(crate) fn has_accounting(&self) -> bool {
        self.has_accounting
    }

    /// Sets the sysctls that differ from their desired values, and logs the optional ones that cannot be set.
    pub(crate) fn prepare(&self, conntrack: &Conntrack) -> Result<(), KernelError> {
        // Stamp the saved sysctl values from an earlier ferrolb version with the current boot ID. A write error is ignored, because it
        // matters only once a sysctl changes.
        let _ = self.record.note([]);
        self.set_all(conntrack, |sysctl, error| {
            tracing::warn!(sysctl, %error, "cannot set an optional sysctl");
        })
        .map(drop)
    }

    /// Checks that each required sysctl is already right or is writable.
    pub(crate) fn check(&self) -> Result<(), KernelError> {
        for setting in self.required() {
            let (path, fail) = (self.net.join(setting.name()), |e| self.error(setting, e));
            let now = files::read(&path).map_err(fail)?;
            if setting.target(&now, &now).to_string() != now {
                File::options().write(true).open(path).map_err(fail)?;
            }
        }
        Ok(())
    }

    fn required(&self) -> impl Iterator<Item = &Setting> {
        let is_needed = |s: &&Setting| self.uses_ipvs || !s.name().starts_with(OF_IPVS);
        REQUIRED.iter().filter(is_needed)
    }

    /// Turns IPv6 forwarding on, and makes later sysctl checks keep it on. The error explains why this node cannot serve IPv6.
    pub(crate) fn prepare_ipv6(&mut self) -> Result<(), KernelError> {
        let prepared = self
            .check_ipv6()
            .and_then(|()| self.require(&IPV6_FORWARDING, &self.changes()));
        self.serves_ipv6 = prepared.is_ok();
        prepared.map(drop)
    }

    fn check_ipv6(&self) -> Result<(), KernelError> {
        let link = if self.uses_ipvs { LINK } else { "lo" };
        // Check the interface's own `disable_ipv6`, not that of `all`: only the former makes the kernel refuse a route (`fib6_nh_init`).
        let disabled = files::read(&self.net.join(format!("ipv6/conf/{link}/disable_ipv6")));
        let hint = if !self.net.join("ipv6").exists() {
            "the kernel was booted with ipv6.disable=1, or built without IPv6. Boot the node with IPv6".to_owned()
        } else if disabled.is_ok_and(|value| value != "0") {
            format!(
                "the sysctl net.ipv6.conf.{link}.disable_ipv6 disables IPv6, and follows the values for `all` and `default`. Set \
                 net.ipv6.conf.all.disable_ipv6=0"
            )
        } else {
            return Ok(());
        };
        let what = "IPv6".to_owned();
        Err(KernelError::Missing { what, hint })
    }

    /// Corrects the sysctls that have changed since `prepare`, and returns them.
    pub(crate) fn correct_settings(
        &self,
        conntrack: &Conntrack,
    ) -> Result<Vec<CorrectedSetting>, KernelError> {
        self.set_all(conntrack, |_, _| {})
    }

    /// For how many seconds conntrack keeps an idle TCP connection.
    pub(crate) fn tcp_established(&self) -> Option<u32> {
        let path = self.net.join(settings::TCP_ESTABLISHED);
        files::read(&path).ok()?.parse().ok()
    }

    /// Sets `expire_nodest_conn` without recording the old value, because the caller switches it back at once.
    pub(crate) fn set_expire_nodest_conn(&self, is_on: bool) -> io::Result<()> {
        let path = self.net.join(settings::EXPIRE_NODEST_CONN);
        files::update(&path, if is_on { "1" } else { "0" })
    }

    /// Loads the sysctl changes from the state file. Empty if the file is unreadable; the next attempt to change a
    /// sysctl reports that error.
    fn changes(&self) -> Changes {
        self.record.load().unwrap_or_default()
    }

    fn set_all(
        &self,
        conntrack: &Conntrack,
        unfulfilled: impl Fn(&str, &io::Error),
    ) -> Result<Vec<CorrectedSetting>, KernelError> {
        let (changes, mut corrected) = (self.changes(), Vec::new());
        let ipv6 = self.serves_ipv6.then_some(&IPV6_FORWARDING);
        for setting in self.required().chain(ipv6) {
            corrected.extend(self.require(setting, &changes)?);
        }
        let accounting = settings::ACCOUNTING
            .into_iter()
            .filter(|_| self.has_accounting);
        for setting in settings::optional(conntrack).into_iter().chain(accounting) {
            match self.set(&setting, &changes) {
                Ok(changed) => corrected.extend(changed),
                Err(error) => unfulfilled(setting.name(), &error),
            }
        }
        // With IPv6 forwarding on, `accept_ra=1` ignores router advertisements. Raise it to 2 every time: earlier ferrolb versions left it
        // at 1, and reconfiguring an interface may reset it.
        if forwarding::is_ours(&self.net, forwarding::IPV6, &changes)
            && let Err(error) = self.keep_router_advertisements(&changes)
        {
            unfulfilled("ipv6/conf/*/accept_ra", &error);
        }
        Ok(corrected)
    }

    /// Sets a required sysctl. Returns the correction, or `None` if the value was already acceptable.
    fn require(
        &self,
        setting: &Setting,
        changes: &Changes,
    ) -> Result<Option<CorrectedSetting>, KernelError> {
        self.set(setting, changes)
            .map_err(|e| self.error(setting, e))
    }

    fn error(&self, setting: &Setting, error: io::Error) -> KernelError {
        let path = self.net.join(setting.name());
        let what = format!("sysctl {} (should be {})", path.display(), setting.value());
        // A container gets EROFS, an unprivileged process EACCES.
        match error.kind() {
            io::ErrorKind::ReadOnlyFilesystem => KernelError::Permission {
                what: format!("{what}, its file system is read-only"),
            },
            io::ErrorKind::PermissionDenied => KernelError::Permission { what },
            _ => refused(what, error),
        }
    }

    fn set(&self, setting: &Setting, changes: &Changes) -> io::Result<Option<CorrectedSetting>> {
        let (name, path) = (setting.name(), self.net.join(setting.name()));
        let was = files::read(&path)?;
        let original = changes.get(name).map_or(&*was, |c| c.original(&was));
        let is = setting.target(&was, original).to_string();
        if is == was {
            return Ok(None);
        }
        // Open the sysctl first, so that an unwritable one is not saved as changed in the state file.
        let mut file = files::open(&path)?;
        let mut changed = vec![(name.to_owned(), Change::new(&was, &is))];
        if !changes.contains_key(name) {
            changed.extend(forwarding::side_effects(&self.net, name));
        }
        if name == forwarding::IPV6 {
            self.keep_router_advertisements(changes)?;
        }
        self.note(changed)?;
        if let Err(error) = file.write_all(is.as_bytes()) {
            self.note(vec![(name.to_owned(), Change::new(&is, &was))])?;
            return Err(error);
        }
        let what = format!("sysctl net/{name}");
        Ok(Some(CorrectedSetting { what, was, is }))
    }

    /// Sets `accept_ra` so that interfaces keep accepting router advertisements once forwarding is on.
    fn keep_router_advertisements(&self, changes: &Changes) -> io::Result<()> {
        let planned = forwarding::accept_ra(&self.net, changes);
        if planned.is_empty() {
            return Ok(());
        }
        let change =
            |(old, new): &(files::Sysctl, String)| (old.name.clone(), Change::new(&old.value, new));
        self.note(planned.iter().map(change).collect())?;
        let mut planned = planned.iter();
        planned.try_for_each(|(old, new)| files::update(&old.path, new))
    }

    fn note(&self, changed: Vec<(String, Change)>) -> io::Result<()> {
        self.record.note(changed).map_err(|error| {
            let file = self.record.file().display();
            io::Error::other(format!(
                "the old value cannot be recorded in {file}: {error}"
            ))
        })
    }

    /// How many sysctls still have another value than they would have without ferrolb.
    pub(crate) fn count_changed(&self) -> usize {
        let changed = self.changes().into_iter().filter(|(name, change)| {
            files::read(&self.net.join(name)).is_ok_and(|now| change.original(&now) != now)
        });
        changed.count()
    }

    /// Restores the original sysctl values and clears their state file. Forwarding that [containers need](Self::kept_forwarding) stays on
    /// and recorded.
    pub(crate) fn restore(&self) -> Vec<KernelError> {
        self.restore_below("")
    }

    /// Like `restore`, for the sysctls whose path starts with `prefix`.
    pub(crate) fn restore_below(&self, prefix: &str) -> Vec<KernelError> {
        let mut changes = match self.record.load() {
            Ok(changes) => changes,
            Err(e) => return vec![refused(format!("read {}", self.record.file().display()), e)],
        };
        let others = changes.extract_if(.., |name, _| !name.starts_with(prefix));
        let (mut errors, mut kept) = (Vec::new(), Changes::from_iter(others));
        let mut is_done = |name: &str, result: io::Result<()>| {
            let what = || format!("restore {}", self.net.join(name).display());
            result.map_err(|e| errors.push(refused(what(), e))).is_ok()
        };
        for switch in forwarding::SWITCHES {
            let own = changes.extract_if(.., |name, _| forwarding::concerns(switch, name));
            let own: Changes = own.collect();
            let is_needed = !forwarding::users(&self.net, switch, &own).is_empty();
            if is_needed || !is_done(switch, forwarding::restore(&self.net, switch, &own)) {
                kept.extend(own);
            }
        }
        for (name, change) in changes {
            let path = self.net.join(&name);
            let restored =
                files::read(&path).and_then(|now| files::update(&path, change.original(&now)));
            if !is_done(&name, files::unless_gone(restored)) {
                kept.insert(name, change);
            }
        }
        let stored = self.record.store(&kept).err();
        errors
            .extend(stored.map(|e| refused(format!("write {}", self.record.file().display()), e)));
        errors
    }

    /// The sysctls of forwarding that a cleanup leaves on, each with the interfaces of the containers that need it.
    pub(crate) fn kept_forwarding(&self) -> Vec<(&'static str, Vec<String>)> {
        let changes = self.changes();
        let all = forwarding::SWITCHES
            .map(|switch| (switch, forwarding::users(&self.net, switch, &changes)));
        all.into_iter()
            .filter(|(_, users)| !users.is_empty())
            .collect()
    }
}
