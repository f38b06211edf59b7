//! Intercepts system calls of the processes that start in a namespace (seccomp_unotify(2)).
// No maintained crate offers notifications without a C library.
#![allow(unsafe_code)]

use std::mem::offset_of;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

use nix::errno::Errno;
use nix::libc::{self, seccomp_data, seccomp_notif, sock_filter};

use crate::netns::Netns;

/// A system call, the index and value of each argument that must match, and the `SECCOMP_RET_` action.
pub(crate) type Rule<'a> = (libc::c_long, &'a [(usize, u32)], u32);

/// Applies the rules to the namespace's thread and its later children, and returns the listener. The kernel allows one listener per thread.
pub(crate) fn listen(netns: &Netns, rules: &[Rule<'_>]) -> OwnedFd {
    let filter = filter(rules);
    netns.run(move || install(filter))
}

/// The filter. It reads the lower half of an argument, on a little-endian machine.
fn filter(rules: &[Rule<'_>]) -> Vec<sock_filter> {
    let step = |code: u32, k, jt, jf| sock_filter {
        code: code as u16,
        jt,
        jf,
        k,
    };
    let load = |at: usize| step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, at as u32, 0, 0);
    let unless = |value, skip| step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, value, 0, skip);
    let give = |result| step(libc::BPF_RET | libc::BPF_K, result, 0, 0);
    let argument = |n: usize| offset_of!(seccomp_data, args) + 8 * n;
    let mut program = Vec::new();
    for &(call, arguments, result) in rules {
        let number = (offset_of!(seccomp_data, nr), call as u32);
        let arguments = arguments.iter().map(|(n, value)| (argument(*n), *value));
        let tests: Vec<_> = std::iter::once(number).chain(arguments).collect();
        for (index, (at, value)) in tests.iter().enumerate() {
            let rest = 2 * (tests.len() - index) - 1;
            program.extend([load(*at), unless(*value, rest as u8)]);
        }
        program.push(give(result));
    }
    program.push(give(libc::SECCOMP_RET_ALLOW));
    program
}

/// Filters this thread and its children. Returns where their system calls arrive.
fn install(mut filter: Vec<sock_filter>) -> OwnedFd {
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_mut_ptr(),
    };
    // Without the second flag, some kernels slow the program down against speculation.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    let mode = libc::SECCOMP_SET_MODE_FILTER;
    // SAFETY: the program outlives the call, which returns a new descriptor or an error.
    unsafe {
        let fd = libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program);
        OwnedFd::from_raw_fd(Errno::result(fd).expect("seccomp notifications") as i32)
    }
}

/// # Safety
/// `T` must be the type that the request takes.
pub(crate) unsafe fn control<T>(
    listener: &OwnedFd,
    request: libc::Ioctl,
    value: &mut T,
) -> nix::Result<()> {
    // SAFETY: the caller has matched the type.
    let result = unsafe { libc::ioctl(listener.as_raw_fd(), request, std::ptr::from_mut(value)) };
    Errno::result(result).map(drop)
}

/// The next system call. `None` when no filtered thread is left.
pub(crate) fn next(listener: &OwnedFd) -> Option<seccomp_notif> {
    let mut ready = libc::pollfd {
        fd: listener.as_raw_fd(),
        events: libc::POLLIN,
        revents: 0,
    };
    while ready.revents & libc::POLLHUP == 0 {
        // SAFETY: there is one entry. A notification consists of numbers, and the kernel wants them to be zero.
        unsafe {
            libc::poll(&raw mut ready, 1, -1);
            let mut call: seccomp_notif = std::mem::zeroed();
            if ready.revents & libc::POLLIN != 0
                && control(listener, libc::SECCOMP_IOCTL_NOTIF_RECV, &mut call).is_ok()
            {
                return Some(call);
            }
        }
    }
    None
}

/// Completes a system call with a result. With `None`, the kernel executes the call. Errors are ignored, because the caller may have exited.
pub(crate) fn respond(listener: &OwnedFd, call: &seccomp_notif, result: Option<i64>) {
    let mut response = libc::seccomp_notif_resp {
        id: call.id,
        val: result.unwrap_or(0),
        error: 0,
        flags: if result.is_some() {
            0
        } else {
            libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32
        },
    };
    // SAFETY: this request takes a response.
    _ = unsafe { control(listener, libc::SECCOMP_IOCTL_NOTIF_SEND, &mut response) };
}
