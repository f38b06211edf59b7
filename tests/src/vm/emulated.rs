//! An emulated machine: QEMU with a kernel and an initramfs that `hack/setup` prepared. The guest sees the host's files over 9p
//! with a cache, which lets a program start four times faster.

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::error::VmError;
use super::guest::{self, Limits};
use super::script::{Frame, Job, in_folder, quoted};
use crate::need::find_tool;
use crate::paths::{lab_dir, workspace};

/// How much a boot relies on the emulation behaving like fast hardware.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Style {
    /// All shortcuts.
    Quick,
    /// No shortcuts: the kernel's defaults.
    Plain,
    /// No shortcuts and a single processor, so there is nothing to keep in step.
    Single,
    /// All shortcuts and a single CPU, whose clock advances by one nanosecond per instruction.
    Counting,
}

/// Without this, the kernel gives up if a timer does not tick in time, which happens in a VM that gets too little processor time.
const ALWAYS: &str = "no_timer_check";

// Each of these saves time under emulation: a clock that is not a device, no self-tests, no zeroing, short grace periods, interrupts
// from a plain table. If a program has the same addresses in every process, the emulator translates its code once.
const SHORTCUTS: [&str; 12] = [
    "acpi=noirq",
    "norandmaps",
    "mitigations=off",
    "nokaslr",
    "tsc=reliable",
    "clocksource=tsc",
    "apparmor=0",
    "audit=0",
    "nowatchdog",
    "rcupdate.rcu_expedited=1",
    "init_on_alloc=0",
    "cryptomgr.notests",
];

/// A kernel that `hack/setup` unpacked.
#[derive(Debug)]
pub(super) struct Kernel {
    /// Its folder in `target/lab`.
    folder: &'static str,
    /// The modules that are loaded before the job begins.
    modules: &'static str,
}

/// The distribution's kernel, with what the nodes need. It would load that by itself, but nf_tables begins a transaction anew for each
/// module that it misses, and starts a program each time: 50 s with three nodes.
pub(super) const CURRENT: Kernel = Kernel {
    folder: "kernel",
    modules: "ip_vs ip_vs_rr veth bridge dummy nft_chain_nat nft_ct nft_fib_inet nft_masq nft_nat nft_reject_inet",
};

/// The oldest supported kernel, with what the lab's LAN needs. Tests show that a node loads the rest.
pub(super) const OLDEST: Kernel = Kernel {
    folder: "oldest-kernel",
    modules: "veth bridge",
};

/// Debian 12's kernel, with the modules of both ferrolb and kube-proxy, so that a count does not depend on which proxy ran earlier.
const PACKETS: Kernel = Kernel {
    folder: "packets-kernel",
    modules: "crc32c_generic tun veth bridge dummy ip_vs_rr ip_vs_wrr nf_conntrack_netlink nft_chain_nat nft_ct nft_fib_inet nft_masq \
              nft_nat nft_reject_inet nft_reject_ipv4 nft_reject_ipv6 nft_numgen nft_hash nft_limit nft_fwd_netdev nft_dup_ipv4 \
              nft_dup_ipv6 nft_compat xt_mark xt_conntrack xt_addrtype xt_tcpudp xt_comment xt_nat xt_MASQUERADE xt_nfacct xt_set",
};

/// Runs the job in a guest whose clock counts instructions.
pub(super) fn run_counting(job: &Job<'_>, timeout: Duration) -> Result<i32, VmError> {
    attempt(&PACKETS, job, timeout, false, Style::Counting)
}

/// Runs the job. If the guest does not boot, the job has not run yet, so it is tried again with lower demands on the emulation.
pub(super) fn run(kernel: &Kernel, job: &Job<'_>, timeout: Duration) -> Result<i32, VmError> {
    let kvm = kvm_works(kernel);
    for style in [Style::Quick, Style::Plain] {
        match attempt(kernel, job, timeout, kvm, style) {
            Err(error @ VmError::NotUp(..)) if !kvm => {
                eprintln!("lab: {error}\nlab: trying again");
            }
            result => return result,
        }
    }
    attempt(kernel, job, timeout, kvm, Style::Single)
}

/// Whether KVM really works: the device opens, the processor supports it, and a guest boots with it.
fn kvm_works(kernel: &Kernel) -> bool {
    let opens = File::options()
        .read(true)
        .write(true)
        .open("/dev/kvm")
        .is_ok();
    let cpuinfo = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let flags = cpuinfo
        .lines()
        .find(|line| line.starts_with("flags"))
        .unwrap_or_default();
    let able = flags
        .split_whitespace()
        .any(|flag| flag == "vmx" || flag == "svm");
    let nothing = Job {
        command: &["true".to_owned()],
        variables: Vec::new(),
    };
    let boots = || {
        attempt(
            kernel,
            &nothing,
            Duration::from_secs(40),
            true,
            Style::Quick,
        )
    };
    opens && able && boots().is_ok_and(|code| code == 0)
}

fn attempt(
    kernel: &Kernel,
    job: &Job<'_>,
    timeout: Duration,
    kvm: bool,
    style: Style,
) -> Result<i32, VmError> {
    let mut limits = Limits::within(timeout);
    if style == Style::Counting {
        // A busy guest's clock runs many times slower than the host's, which delays the boot and the signs of life.
        (limits.up_busy, limits.silent) = (limits.up, timeout);
    }
    in_folder(job, &frame(kernel, kvm), |folder, script| {
        guest::run(command(kernel, folder, script, kvm, style)?, folder, limits)
    })
}

fn frame(kernel: &Kernel, kvm: bool) -> Frame {
    // The modules are beside the image, where the guest's kernel finds them; nothing is created under the host's /lib/modules.
    let root = quoted(&lab_dir().join(kernel.folder).display().to_string());
    let modules = kernel.modules;
    let before = format!(
        "mount -t 9p -o ro,trans=virtio,access=any,msize=512000,cache=loose workspace \"$workspace\"\n\
         mount -t 9p -o trans=virtio,access=any,msize=512000 folder \"$folder\"\n\
         mkdir /run/lab\n\
         printf '#!/bin/sh\\nexec /sbin/modprobe -d %s \"$@\"\\n' {root} >/run/lab/modprobe\n\
         chmod 755 /run/lab/modprobe\n\
         echo /run/lab/modprobe >/proc/sys/kernel/modprobe\n\
         export PATH=/run/lab:$PATH\n\
         modprobe -a {modules} >/dev/null 2>&1 || true\n"
    );
    Frame {
        before,
        slowness: if kvm { 1 } else { 5 },
    }
}

/// The command that boots a guest, which runs the script and powers off.
fn command(
    kernel: &Kernel,
    folder: &Path,
    script: &Path,
    kvm: bool,
    style: Style,
) -> Result<Command, VmError> {
    let qemu = "qemu-system-x86_64";
    let mut command =
        Command::new(find_tool(qemu).ok_or_else(|| VmError::Missing(qemu.to_owned()))?);
    for (option, name) in [("-kernel", "image"), ("-initrd", "initramfs")] {
        let path = lab_dir().join(kernel.folder).join(name);
        if !path.exists() {
            return Err(VmError::Missing(path.display().to_string()));
        }
        command.arg(option).arg(path);
    }
    let processors = match style {
        Style::Quick | Style::Plain => "2",
        Style::Single | Style::Counting => "1",
    };
    if style == Style::Counting {
        command.args(["-icount", "shift=0"]);
    }
    command.args(["-nodefaults", "-no-reboot", "-display", "none"]);
    command.args(["-serial", "stdio", "-m", "3G", "-smp", processors]);
    if kvm {
        command.args(["-accel", "kvm", "-cpu", "host"]);
    } else {
        // Programs use wide vector instructions where they find them, and those are slow to emulate.
        command.args(["-cpu", "Nehalem,+rdrand"]);
    }
    for (tag, path, readonly) in [
        ("host", Path::new("/"), "on"),
        ("workspace", &workspace(), "on"),
        ("folder", folder, "off"),
    ] {
        let path = path.display().to_string().replace(',', ",,");
        command.arg("-virtfs").arg(format!(
            "local,mount_tag={tag},path={path},security_model=none,multidevs=remap,readonly={readonly}"
        ));
    }
    // If a guest does not boot, its kernel messages are needed to find out why.
    let shortcuts = match style {
        Style::Quick | Style::Counting => SHORTCUTS.join(" ") + " quiet",
        Style::Plain | Style::Single => String::new(),
    };
    command.arg("-append").arg(format!(
        "console=ttyS0 panic=-1 {ALWAYS} {shortcuts} script=\"{}\"",
        script.display()
    ));
    Ok(command)
}
