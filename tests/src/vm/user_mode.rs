//! User Mode Linux: the kernel that `hack/setup vm` built, as a program of this machine (Documentation/virt/uml of Linux). It boots
//! in a second, and programs in it compute as fast as outside; only their system calls take longer.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::unistd::Pid;

use super::error::{VmError, io};
use super::guest::{self, Limits};
use super::script::{Frame, Job, in_folder};
use crate::netns::Netns;
use crate::paths::lab_dir;
use crate::plane::{Forward, Shared};

/// This machine, as the guest sees it.
pub(super) const HOST: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 2);
const GUEST: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 15);

/// The kernel, if it was built.
pub(super) fn kernel() -> Option<PathBuf> {
    Some(lab_dir().join("linux")).filter(|path| path.exists())
}

/// Runs the job in a guest. With a plane, the guest has a network on which it reaches the ports of the plane and nothing else.
pub(super) fn run(
    kernel: &Path,
    job: &Job<'_>,
    timeout: Duration,
    plane: Option<&Shared>,
) -> Result<i32, VmError> {
    in_folder(job, &frame(plane.is_some()), |folder, script| {
        let mut command = command(kernel, folder, script);
        let limits = Limits::within(timeout);
        let Some(plane) = plane else {
            return on_one_processor(command, folder, limits);
        };
        // Without gro, the guest has no room for the large packets that this kernel sends over a veth.
        command.arg("vec0:transport=raw,ifname=guest,gro=1");
        let cable = Netns::new("vm");
        cable.ip(&format!(
            "link add host type veth peer name guest\naddr add {HOST}/24 dev host\nlink set host up\nlink set guest up\n"
        ));
        let forwards = plane.addresses().map(|target| {
            let address = SocketAddr::from((HOST, target.port()));
            Forward::start(&cable, address, target)
        });
        let own = folder.to_path_buf();
        let ended = cable.thread(move || on_one_processor(command, &own, limits));
        let result = ended
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        drop(forwards);
        result
    })
}

/// Runs the guest on the current processor. Each of its system calls switches between two processes of this machine, and only one of
/// them can run at a time. On two busy processors, each switch waits for its turn: starting a program then takes three times as long.
fn on_one_processor(command: Command, folder: &Path, limits: Limits) -> Result<i32, VmError> {
    let pin = || -> std::io::Result<()> {
        let mut one = CpuSet::new();
        one.set(sched_getcpu()?)?;
        Ok(sched_setaffinity(Pid::from_raw(0), &one)?)
    };
    // The guest inherits the affinity of this thread. The caller keeps its own.
    let run = || {
        pin().map_err(io("sched_setaffinity"))?;
        guest::run(command, folder, limits)
    };
    std::thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn command(kernel: &Path, folder: &Path, script: &Path) -> Command {
    // All tests in the guest share one processor, so they need it more than any one program outside. Without the right to a
    // higher priority, `nice` goes on with the usual one.
    let mut command = Command::new("nice");
    command.args(["-n", "-10"]).arg(kernel);
    // The guest's random numbers come from this machine. Without trust in them, the first TLS connection waits for 14 s.
    command
        .args([
            "mem=3G",
            "root=/dev/root",
            "rootfstype=hostfs",
            "ro",
            "random.trust_cpu=on",
        ])
        .args(["con=null", "con0=null,fd:1"])
        .arg(format!("uml_dir={}/", folder.display()))
        .arg(format!("init={}", script.display()));
    command
}

fn frame(network: bool) -> Frame {
    let mut before = "mount -t hostfs -o \"ro,$workspace\" host \"$workspace\"\n\
         mount -t hostfs -o \"rw,$folder\" host \"$folder\"\n"
        .to_owned();
    if network {
        before.push_str(&format!(
            "ip addr add {GUEST}/24 dev vec0\nip link set vec0 up\n"
        ));
    }
    Frame {
        before,
        slowness: 2,
    }
}
