//! Real nodes on the lab's LAN. Each is a User Mode Linux with IPVS, containerd and a kubelet, and waits for a network plugin.
//! `tests/e2e/node.sh` is its first process.

use std::num::NonZero;
use std::path::Path;

use super::containers::{archives, configure, scheduler};
use super::programs::program;
use super::tunnel::Tunnel;
use super::{Plane, Relay, User};
use crate::lan::{Lan, PREFIX4, ROUTER4};
use crate::need::find_tool;
use crate::paths::{lab_dir, workspace};
use crate::process::Process;

/// The running nodes and their scheduler.
#[derive(Debug)]
pub struct Machines {
    // Fields are in the order of shutdown.
    _scheduler: Process,
    _nodes: [Process; 2],
    _tunnel: Tunnel,
}

/// The images that each node has.
#[derive(Debug)]
pub struct Images<'a> {
    /// A program, and the name of the image that consists of it.
    pub programs: &'a [(&'a Path, &'a str)],
    /// Folders of archives.
    pub folders: &'a [&'a Path],
}

impl Machines {
    /// Starts `node-1` at 172.17.0.11 and `node-2` at 172.17.0.12. Each writes its logs into a folder of its name.
    pub fn start(
        plane: &Plane,
        relay: &Relay,
        lan: &mut Lan,
        folder: &Path,
        images: &Images<'_>,
    ) -> Self {
        let own = archives(folder, images.programs);
        let folders = images.folders.iter().copied().chain([own.as_path()]);
        let folders: Vec<String> = folders.map(|path| path.display().to_string()).collect();
        let access = plane.access();
        let kubeconfig =
            access.kubeconfig_with("machines", access.token(User::Admin), relay.address());
        let variables = [
            format!("IMAGES={}", folders.join(":")),
            format!("KUBECONFIG={}", kubeconfig.display()),
            format!("KUBELET={}", program("kubelet").display()),
            format!("ROUTER={ROUTER4}"),
            format!("PREFIX={PREFIX4}"),
        ];
        Self {
            _scheduler: scheduler(plane, folder),
            _nodes: [1, 2].map(|number| boot(lan, folder, number, &variables)),
            _tunnel: Tunnel::start(plane.folder(), &relay.host.netns),
        }
    }
}

fn boot(lan: &mut Lan, folder: &Path, number: u8, variables: &[String]) -> Process {
    let name = format!("node-{number}");
    let folder = folder.join(&name);
    configure(&folder, Path::new("/var/lib"));
    // The guest has the address, and the namespace only lends it the cable.
    let host = lan.plug(&name, 10 + number);
    host.netns.ip("addr flush dev eth0\n");
    // A guest is much faster on one processor, as `vm::user_mode` explains.
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    let processor = usize::from(number) % processors;
    // The processes of the guest end with their namespace.
    let before =
        format!("--pid --fork --kill-child taskset --cpu-list {processor} setsid --fork --wait");
    let options = "mem=4G root=/dev/root rootfstype=hostfs ro random.trust_cpu=on con=null con0=null,fd:1 \
                   vec0:transport=raw,ifname=eth0,gro=1";
    let mut words: Vec<String> = before.split(' ').map(str::to_owned).collect();
    words.push(lab_dir().join("linux").display().to_string());
    words.extend(options.split(' ').map(str::to_owned));
    words.extend([
        format!("uml_dir={}/", folder.display()),
        format!("init={}", workspace().join("tests/e2e/node.sh").display()),
        format!("FOLDER={}", folder.display()),
        format!("NAME={name}"),
        format!("ADDRESS={}", host.v4),
        format!("MAC=02:00:00:00:00:{number:02}"),
    ]);
    words.extend_from_slice(variables);
    let unshare = find_tool("unshare").expect("unshare");
    Process::start(
        &host.netns,
        &name,
        &unshare,
        &words,
        &folder.join("console"),
    )
}
