//! `ferrolb cleanup`: removes the kernel state that an agent created on this host.

use std::path::PathBuf;

use clap::Args;
use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_node::lock::{StateLock, lock_datapath};
use ferrolb_proxy::config::Config;
use ferrolb_proxy::internal::{
    DATAPATH_FILE, LinuxConfig, count_kernel_objects, has_settings, ipvs_table, kept_forwarding,
    leave_to_kube_proxy,
};
use ferrolb_proxy::run::cleanup;
use ferrolb_speaker::layer2::cleanup::remove_leftovers;

use crate::error::{Error, print};
use crate::reply_path;

const CLEANUP_EXAMPLES: &str = "\
Examples:
  ferrolb cleanup --state /var/lib/ferrolb
  ferrolb cleanup --state /var/lib/ferrolb --keep-ipvs    # for kube-proxy

Stop the agent first. For IPVS, the command removes kube-ipvs0 with its IPs and
their virtual servers, ferrolb's firewall-mark servers and the table
`inet ferrolb`. Within ipvs.excludeCIDRs, it removes only the IPs and virtual
servers of Services. For nftables, it removes the table `inet ferrolb_nft` and
the local routes for Service IPs. The hand-back and direct forwarding tables are
also removed.

Sysctls return to their original values, but IP forwarding stays enabled for
containers attached in the meantime. IP assignments are kept, and --proxy auto
chooses a datapath again.

Exit codes: 0 everything was removed, 1 something could not be removed,
2 invalid arguments.";

#[derive(Debug, Args)]
#[command(after_help = CLEANUP_EXAMPLES)]
pub(crate) struct CleanupArgs {
    /// The agent's --state directory
    #[arg(long, value_name = "DIR")]
    pub(crate) state: PathBuf,
    /// Keep kube-ipvs0 and the virtual servers for kube-proxy in ipvs mode, which takes them over with all open connections. Remove
    /// only the table `inet ferrolb`, the nftables datapath and the firewall-mark servers that have no open connections
    #[arg(long)]
    pub(crate) keep_ipvs: bool,
}

pub(crate) fn main(args: &CleanupArgs) -> Result<(), Error> {
    if !args.state.is_dir() {
        return Err(Error::Usage(format!(
            "--state {}: no such directory. Pass the agent's --state directory, which stores the original sysctls for cleanup to restore",
            args.state.display()
        )));
    }
    let _lock = StateLock::take(&args.state)?;
    let marks = Config::new("", ProxyConfig::default()).marks;
    let config = LinuxConfig::new(
        args.state.clone(),
        marks.start..=marks.end - 1,
        ipvs_table(),
    );
    crate::api::runtime()?.block_on(async {
        lock_datapath().await?;
        let before = read_inventory(&config).await;
        let note = if args.keep_ipvs {
            remove_except_ipvs(config.clone()).await
        } else {
            remove(&config).await
        };
        let unknown = |error| format!("cannot determine what was removed: {error}\n");
        let report = report(before, read_inventory(&config).await).unwrap_or_else(unknown);
        print(report.as_bytes())?;
        let failed = |why| Error::Failed(format!("cleanup is incomplete: {why}"));
        print(note.map_err(failed)?.as_bytes())
    })?;
    let file = args.state.join(DATAPATH_FILE);
    if file.exists() {
        let failed = |error| Error::Failed(format!("cannot remove {}: {error}", file.display()));
        std::fs::remove_file(&file).map_err(failed)?;
    }
    Ok(())
}

/// For each kind of ferrolb's kernel objects: the message to print after removing them, and their current count.
type Inventory = Result<Vec<(String, usize)>, Error>;

async fn read_inventory(config: &LinuxConfig) -> Inventory {
    let mut all = count_kernel_objects(config).await.map_err(Error::failed)?;
    let host = reply_path::interfaces().await.map_err(Error::failed)?;
    let done = "removed VIPs that were kept on the LAN for a restart";
    all.push((done.to_owned(), host.leftovers().count()));
    Ok(all)
}

/// Removes the kernel state that kube-proxy does not adopt. Returns a message about the IPVS state that stays, or the errors.
async fn remove_except_ipvs(config: LinuxConfig) -> Result<String, String> {
    let stay = "kube-ipvs0 and its virtual servers stay for kube-proxy in ipvs mode";
    match leave_to_kube_proxy(config).await {
        Ok(0) => Ok(format!("{stay}\n")),
        Ok(open) => Ok(format!(
            "{stay}. Firewall-mark servers stay for their open connections ({open}): run this again after the connections close\n"
        )),
        Err(errors) => Err(Vec::from_iter(errors.iter().map(ToString::to_string)).join("; ")),
    }
}

/// Removes all of ferrolb's kernel state. Returns a message about the forwarding sysctls that stay enabled, or the errors.
async fn remove(config: &LinuxConfig) -> Result<String, String> {
    let had_settings = has_settings(&config.state_dir);
    let errors = cleanup(config.clone()).await;
    let mut errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
    errors.extend(remove_leftovers().await.err().map(|e| e.to_string()));
    match had_settings {
        _ if !errors.is_empty() => Err(errors.join("; ")),
        true => Ok(describe_kept_sysctls(&kept_forwarding(config))),
        false => Ok(format!(
            "no sysctl was restored, because {} has no record of one. If that is not the agent's --state directory, run this again with \
             the right one\n",
            config.state_dir.display()
        )),
    }
}

/// One output line for each kind of kernel object that the cleanup removed. Pure.
fn report(before: Inventory, after: Inventory) -> Result<String, Error> {
    let mut text = String::new();
    for ((done, before), (_, after)) in before?.into_iter().zip(after?) {
        match before.saturating_sub(after) {
            0 => {}
            1 => text += &format!("{done}\n"),
            count => text += &format!("{done} ({count})\n"),
        }
    }
    if text.is_empty() {
        text.push_str("nothing was removed\n");
    }
    Ok(text)
}

/// A message that names the forwarding sysctls that stay enabled, and why. Empty if there are none.
fn describe_kept_sysctls(kept: &[(&str, Vec<String>)]) -> String {
    let Some(user) = kept.iter().flat_map(|(_, users)| users).next() else {
        return String::new();
    };
    let names = kept
        .iter()
        .map(|(name, _)| format!("net.{}", name.replace('/', ".")));
    format!(
        "all sysctls are restored, except for {}: containers have been attached since (interface {user}), and need forwarding. Run this \
         again when their interfaces are gone\n",
        names.collect::<Vec<_>>().join(" and ")
    )
}
