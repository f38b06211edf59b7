//! Preserves the administrator's settings against the side effects of turning IP forwarding on or off in Linux.
//!
//! - Both families overwrite `forwarding` of every interface and of `default`.
//! - IPv4 sets `conf/all/accept_redirects` to the opposite (`inet_forward_change`).
//! - Turning IPv6 on deletes the routes from router advertisements, and ignores later ones, on every interface whose `accept_ra` is not
//!   2 (`rt6_purge_dflt_routers`, `ipv6_accept_ra`).
//! - Turning IPv6 off clears `force_forwarding`, in kernels that have it (`addrconf_forward_change`).

use std::io;
use std::path::{Path, PathBuf};

use crate::linux::record::{Change, Changes};
use crate::linux::sysctl::{self as files, Sysctl};

/// The sysctl that turns IPv4 forwarding on.
pub(super) const IPV4: &str = "ipv4/ip_forward";
/// The sysctl that turns IPv6 forwarding on.
pub(super) const IPV6: &str = "ipv6/conf/all/forwarding";
pub(super) const SWITCHES: [&str; 2] = [IPV4, IPV6];

const ACCEPT_REDIRECTS: &str = "ipv4/conf/all/accept_redirects";

/// Name prefixes of the interfaces that CNI plugins and container engines create.
const CONTAINER_INTERFACES: [&str; 16] = [
    "antrea",
    "br-",
    "cali",
    "cbr",
    "cilium",
    "cni",
    "docker",
    "flannel",
    "kube-bridge",
    "lxc",
    "ovn",
    "podman",
    "tunl",
    "veth",
    "virbr",
    "vxlan",
];

/// The directory of per-interface sysctls for the IP family of the forwarding sysctl `switch`.
fn conf(switch: &str) -> &'static str {
    match switch {
        IPV4 => "ipv4/conf",
        _ => "ipv6/conf",
    }
}

/// Whether a recorded sysctl is the forwarding sysctl `switch`, or was changed because of it.
pub(super) fn concerns(switch: &str, name: &str) -> bool {
    let dependents = ["/forwarding", "/accept_redirects", "/accept_ra"];
    name == switch
        || name.starts_with(conf(switch)) && dependents.iter().any(|end| name.ends_with(end))
}

/// Whether forwarding is on, and would be off without ferrolb.
pub(super) fn is_ours(net: &Path, switch: &str, changes: &Changes) -> bool {
    let is_on = |change: &Change| {
        files::read(&net.join(switch)).is_ok_and(|now| now != "0" && change.original(&now) == "0")
    };
    changes.get(switch).is_some_and(is_on)
}

/// The sysctls that the kernel will overwrite when the sysctl `name` is turned on.
pub(super) fn side_effects(net: &Path, name: &str) -> Vec<(String, Change)> {
    if !SWITCHES.contains(&name) {
        return Vec::new();
    }
    let interfaces = files::read_each(net, conf(name), "forwarding").into_iter();
    let interfaces = interfaces.map(|old| (old.name, Change::new(&old.value, "1")));
    let redirects = files::read(&net.join(ACCEPT_REDIRECTS))
        .ok()
        .filter(|_| name == IPV4);
    let redirects = redirects.map(|old| (ACCEPT_REDIRECTS.to_owned(), Change::new(&old, "0")));
    interfaces.chain(redirects).collect()
}

/// Looks up how ferrolb changed a per-interface sysctl. For an interface created later, returns the inherited change of `conf/default`.
fn change_of<'c>(name: &str, changes: &'c Changes) -> Option<&'c Change> {
    changes.get(name).or_else(|| {
        let (folder, sysctl) = name.rsplit_once('/')?;
        let (conf, _interface) = folder.rsplit_once('/')?;
        changes.get(&format!("{conf}/default/{sysctl}"))
    })
}

/// The value that an interface's `forwarding` would have without ferrolb. Earlier versions recorded only the global sysctl.
fn original_forwarding<'a>(
    switch: &str,
    name: &str,
    now: &'a str,
    changes: &'a Changes,
) -> &'a str {
    let change = change_of(name, changes).or(changes.get(switch));
    change.map_or(now, |change| change.original(now))
}

/// The `accept_ra` values that keep router advertisements working with IPv6 forwarding. The first call includes unchanged values too, so
/// that the state file distinguishes existing interfaces from later ones.
pub(super) fn accept_ra(net: &Path, changes: &Changes) -> Vec<(Sysctl, String)> {
    let is_first = !changes.keys().any(|name| name.ends_with("/accept_ra"));
    let is_host = |old: &Sysctl| {
        let name = format!("{}/{}/forwarding", conf(IPV6), old.interface);
        let now = files::read(&old.path.with_file_name("forwarding"));
        now.is_ok_and(|now| original_forwarding(IPV6, &name, &now, changes) == "0")
    };
    let all = files::read_each(net, conf(IPV6), "accept_ra").into_iter();
    let planned = all.filter_map(|old| {
        let new = if old.value == "1" && is_host(&old) {
            Some("2".to_owned())
        } else {
            is_first.then(|| old.value.clone())
        };
        Some((old, new?))
    });
    planned.collect()
}

/// The container interfaces that appeared after ferrolb turned forwarding on. Their CNI plugin found forwarding on, so nothing would
/// re-enable it. With an earlier version's state file, which names no interface, all container interfaces count.
pub(super) fn users(net: &Path, switch: &str, changes: &Changes) -> Vec<String> {
    if !is_ours(net, switch, changes) {
        return Vec::new();
    }
    let all = files::read_each(net, conf(switch), "forwarding").into_iter();
    let later = all
        .filter(|one| !changes.contains_key(&one.name))
        .map(|one| one.interface);
    let is_of_containers = |name: &String| CONTAINER_INTERFACES.iter().any(|p| name.starts_with(p));
    let mut users: Vec<String> = later.filter(is_of_containers).collect();
    users.sort();
    users
}

/// Restores the forwarding sysctl `switch` and its dependent sysctls, unless somebody has changed `switch` since.
pub(super) fn restore(net: &Path, switch: &str, changes: &Changes) -> io::Result<()> {
    let path = net.join(switch);
    files::unless_gone(files::read(&path).and_then(|now| {
        let original = changes.get(switch).map_or(&*now, |c| c.original(&now));
        if original != now {
            let dependents = dependents(net, switch, changes);
            files::update(&path, original)?;
            for (path, value) in dependents {
                files::update(&path, &value)?;
            }
        }
        // Restore `accept_ra` last, and only with forwarding off: enabling forwarding on an interface also deletes advertised routes.
        if switch == IPV6 && original == "0" {
            for now in files::read_each(net, conf(IPV6), "accept_ra") {
                if let Some(change) = change_of(&now.name, changes) {
                    files::update(&now.path, change.original(&now.value))?;
                }
            }
        }
        Ok(())
    }))
}

/// The sysctls that the kernel overwrites when the forwarding sysctl `switch` is restored, with their desired values.
fn dependents(net: &Path, switch: &str, changes: &Changes) -> Vec<(PathBuf, String)> {
    let interfaces = files::read_each(net, conf(switch), "forwarding").into_iter();
    let interfaces = interfaces.map(|now| {
        let original = original_forwarding(switch, &now.name, &now.value, changes).to_owned();
        (now.path, original)
    });
    let forced = files::read_each(net, conf(switch), "force_forwarding").into_iter();
    let forced = forced.map(|now| (now.path, now.value));
    let redirects = (switch == IPV4).then(|| accept_redirects(net, changes));
    interfaces
        .chain(forced)
        .chain(redirects.flatten())
        .collect()
}

fn accept_redirects(net: &Path, changes: &Changes) -> Option<(PathBuf, String)> {
    let path = net.join(ACCEPT_REDIRECTS);
    let now = files::read(&path).ok()?;
    let value = match changes.get(ACCEPT_REDIRECTS) {
        Some(change) => change.original(&now).to_owned(),
        // Earlier ferrolb versions did not save `all/accept_redirects`, which the kernel sets to 1 when forwarding is turned off. Keep the
        // current value only if that 1 would override an interface's 0.
        None => {
            let interfaces = files::read_each(net, conf(IPV4), "accept_redirects");
            interfaces
                .iter()
                .any(|one| one.value == "0")
                .then_some(now)?
        }
    };
    Some((path, value))
}
