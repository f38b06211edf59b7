//! The timeouts of IPVS connections and their previous values.

use std::time::Duration;

use super::super::netlink::{Socket, refused};
use super::super::record::{Change, Record};
use super::super::{CorrectedSetting, KernelError};
use super::IpVs;
use super::attr::TIMEOUTS;

/// The default timeout of IPVS for idle TCP connections, in seconds. It expires long before the first keepalive.
const KERNEL_TCP: u32 = 900;
/// `ip_vs_set_timeout` refuses more than `INT_MAX / HZ` seconds.
const MAX_SECONDS: u32 = 2_000_000;

/// Raises the TCP timeout of IPVS to `seconds` if it was the default. A value that the administrator chose stays.
pub(crate) async fn raise_tcp<S: Socket>(
    ipvs: &mut IpVs<S>,
    seconds: u32,
    record: &Record,
) -> Result<(), KernelError> {
    let [(name, _), ..] = TIMEOUTS;
    let [now, ..] = ipvs.timeouts().await?;
    let now = now.to_string();
    let changes = record.load().unwrap_or_default();
    let original = changes.get(name).map_or(&*now, |c| c.original(&now));
    if original.parse() == Ok(KERNEL_TCP) {
        let tcp = seconds.clamp(KERNEL_TCP, MAX_SECONDS).into();
        set(ipvs, [tcp, 0, 0].map(Duration::from_secs), record).await?;
    }
    Ok(())
}

/// Sets the IPVS timeouts for TCP, TCP after FIN, and UDP, if they differ. Zero leaves a timeout unchanged. The previous values go into the
/// state file `record`. Returns the changed timeouts.
pub(crate) async fn set<S: Socket>(
    ipvs: &mut IpVs<S>,
    timeouts: [Duration; 3],
    record: &Record,
) -> Result<Vec<CorrectedSetting>, KernelError> {
    let wanted = timeouts.map(|t| u32::try_from(t.as_secs()).unwrap_or(u32::MAX));
    if wanted == [0; 3] {
        return Ok(Vec::new());
    }
    let now = ipvs.timeouts().await?;
    let differs = |((name, _), (before, set)): (&(&str, u16), (u32, u32))| {
        let change = Change::new(&before.to_string(), &set.to_string());
        (set != 0 && set != before).then(|| ((*name).to_owned(), change))
    };
    let pairs = now.into_iter().zip(wanted);
    let changes: Vec<_> = TIMEOUTS.iter().zip(pairs).filter_map(differs).collect();
    if changes.is_empty() {
        return Ok(Vec::new());
    }
    let corrected = changes.iter().map(|(name, change)| CorrectedSetting {
        what: format!("the IPVS timeout {name} (in seconds)"),
        was: change.before.clone(),
        is: change.set.clone(),
    });
    let corrected = corrected.collect();
    record
        .note(changes)
        .map_err(|e| refused(format!("write {}", record.file().display()), e))?;
    ipvs.write_timeouts(wanted)?;
    Ok(corrected)
}

/// Restores the IPVS timeouts that [`set`] changed, unless another program has changed them since, and clears the state file.
pub(crate) async fn restore<S: Socket>(
    ipvs: &mut IpVs<S>,
    record: &Record,
) -> Result<(), KernelError> {
    let broken = |e| refused(format!("read {}", record.file().display()), e);
    let changes = record.load().map_err(broken)?;
    if !record.file().exists() {
        return Ok(());
    }
    let mut old = [0; 3];
    let places = TIMEOUTS.iter().zip(ipvs.timeouts().await?).zip(&mut old);
    for (((name, _), now), old) in places {
        if let Some(change) = changes.get(*name)
            && change.set == now.to_string()
        {
            *old = change.before.parse().unwrap_or(0);
        }
    }
    if old != [0; 3] {
        ipvs.write_timeouts(old)?;
    }
    record
        .store(&Default::default())
        .map_err(|e| refused(format!("remove {}", record.file().display()), e))
}
