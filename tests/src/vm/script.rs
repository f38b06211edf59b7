//! The script that a guest runs: it prepares the guest, runs the command and writes its exit code to the shared folder.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::error::{VmError, io};
use crate::kept::SHARED;
use crate::paths::{lab_dir, workspace};

/// This file says that the guest has booted and now runs the command.
pub(super) const UP: &str = "up";
/// The command's output.
pub(super) const OUTPUT: &str = "output";
/// The command's exit code.
pub(super) const CODE: &str = "rc";
/// The guest's processes, written repeatedly as its sign of life.
pub(super) const BEAT: &str = "beat";

/// The host's files are the guest's, read-only. The folders in which programs write are its own, and may hide the workspace.
const MOUNTS: &str = "mount -t proc proc /proc\n\
    mount -t sysfs sys /sys\n\
    mkdir -p /dev/pts /dev/shm\n\
    mount -t devpts -o ptmxmode=666 pts /dev/pts\n\
    ln -s /proc/self/fd /dev/fd\n\
    for own in /dev/shm /run /tmp; do mount -t tmpfs own $own; done\n\
    mkdir -p \"$workspace\" \"$folder\"\n\
    ip link set lo up\n";

/// What a kind of machine adds to the script.
pub(super) struct Frame {
    /// Mounts `$workspace` for reading and `$folder` for writing, and prepares the rest. The first command that fails ends the guest.
    pub(super) before: String,
    /// How many times slower than this machine it is, at most.
    pub(super) slowness: u32,
}

/// A shell script; its files are in `folder`.
fn script(folder: &Path, job: &Job<'_>, frame: &Frame) -> String {
    let folder = quoted(&folder.display().to_string());
    let here = std::env::current_dir()
        .map(|path| path.display().to_string())
        .unwrap_or_else(|_| "/".to_owned());
    let mut exports = String::new();
    let passed = [
        "FERROLB_",
        "RUST_",
        "CARGO_",
        "CI",
        "HOME",
        "PATH",
        "NO_COLOR",
        "KUBEBUILDER_ASSETS",
    ];
    // Cargo sets variables whose names a shell does not accept: CARGO_BIN_EXE_lab-http.
    let fits = |name: &str| {
        name.chars()
            .all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
            && passed.iter().any(|prefix| name.starts_with(prefix))
    };
    let given = job.variables.iter().cloned();
    for (name, value) in std::env::vars().filter(|(name, _)| fits(name)).chain(given) {
        exports.push_str(&format!("export {name}={}\n", quoted(&value)));
    }
    if frame.slowness > 1 && std::env::var_os("FERROLB_SLOW").is_none() {
        exports.push_str(&format!("export FERROLB_SLOW={}\n", frame.slowness));
    }
    let command: Vec<String> = job.command.iter().map(|word| quoted(word)).collect();
    let command = command.join(" ");
    let (before, workspace) = (&frame.before, quoted(&workspace().display().to_string()));
    format!(
        "#!/bin/sh\n\
         {exports}unset FERROLB_FORCE_VM\nexport FERROLB_VM=1 {SHARED}={folder}\n\
         folder={folder}\nworkspace={workspace}\n\
         set -e\n{MOUNTS}{before}set +e\n\
         cd \"$folder\"\n\
         exec >>{OUTPUT} 2>&1 </dev/null\n\
         while :; do cat /proc/uptime >{BEAT}.new; ps --ppid 2 -p 2 --deselect -o pid,stat,etime,wchan:24,args >>{BEAT}.new; mv {BEAT}.new {BEAT}; sleep 20; done &\n\
         : >{UP}\n\
         (cd {here} && exec {command})\n\
         echo $? >{CODE}\nsync\necho o >/proc/sysrq-trigger\nsleep 60\n",
        here = quoted(&here),
    )
}

pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

/// What a guest has to do.
pub(super) struct Job<'a> {
    pub(super) command: &'a [String],
    /// Additional variables.
    pub(super) variables: Vec<(String, String)>,
}

/// Writes the script of a job to a new folder, boots a guest with both, and removes the folder.
pub(super) fn in_folder(
    job: &Job<'_>,
    frame: &Frame,
    boot: impl FnOnce(&Path, &Path) -> Result<i32, VmError>,
) -> Result<i32, VmError> {
    let folder = lab_dir().join("vm").join(std::process::id().to_string());
    std::fs::create_dir_all(&folder).map_err(io(folder.display().to_string()))?;
    let file = folder.join("run.sh");
    let result = std::fs::write(&file, script(&folder, job, frame))
        .and_then(|()| std::fs::set_permissions(&file, PermissionsExt::from_mode(0o755)))
        .map_err(io(file.display().to_string()))
        .and_then(|()| boot(&folder, &file));
    let collected = crate::kept::collect(&folder).map_err(io("the files that the tests kept"));
    let _ = std::fs::remove_dir_all(&folder);
    collected.and(result)
}
