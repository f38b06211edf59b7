//! Takes the kernel's place behind a program's socket for generic netlink (seccomp_unotify(2); Linux 5.14).
//!
//! The program gets one end of a socket pair instead. It waits in each `sendto` until the answers are there, as it does with the kernel.
// No maintained crate offers notifications without a C library.
#![allow(unsafe_code)]

use std::fs::File;
use std::io::IoSlice;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::FileExt;

use nix::libc::{self, seccomp_notif};
use nix::sys::socket::{
    AddressFamily, MsgFlags, MultiHeaders, SockFlag, SockType, UnixAddr, bind, sendmmsg,
    setsockopt, socketpair, sockopt::SndBuf, sockopt::SndBufForce,
};

use crate::netns::Netns;
use crate::seccomp::{self, control, next};

/// The descriptor of the socket in the program. A filter cannot tell it from others by anything else.
const SOCKET: u32 = 1000;
/// `SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP`.
const SYNC_WAKE_UP: u64 = 1;
/// Room for the longest dump, in bytes.
const BUFFER: usize = 256 << 20;

/// Lets `answer` turn each datagram of the programs that start in this namespace into the datagrams that they get back.
pub(super) fn generic_netlink(
    netns: &Netns,
    answer: impl FnMut(&[u8]) -> Vec<Vec<u8>> + Send + 'static,
) {
    let (ask, succeed) = (libc::SECCOMP_RET_USER_NOTIF, libc::SECCOMP_RET_ERRNO);
    let family = (0, libc::AF_NETLINK as u32);
    let protocol = (2, libc::NETLINK_GENERIC as u32);
    let rules = [
        (libc::SYS_socket, &[family, protocol][..], ask),
        (libc::SYS_sendto, &[(0, SOCKET)], ask),
        (libc::SYS_bind, &[(0, SOCKET)], succeed),
        (libc::SYS_getsockname, &[(0, SOCKET)], succeed),
        (libc::SYS_setsockopt, &[(0, SOCKET)], succeed),
    ];
    let listener = seccomp::listen(netns, &rules);
    std::thread::spawn(move || serve(&listener, answer));
}

/// A program may end at any time, so failures to reach it are ignored.
fn serve(listener: &OwnedFd, mut answer: impl FnMut(&[u8]) -> Vec<Vec<u8>>) {
    // Both sides then stay on one processor, as a program and the kernel do. Linux before 6.6 refuses this.
    // SAFETY: this request takes a number.
    unsafe {
        libc::ioctl(
            listener.as_raw_fd(),
            libc::SECCOMP_IOCTL_NOTIF_SET_FLAGS,
            SYNC_WAKE_UP,
        )
    };
    let mut program = None;
    while let Some(call) = next(listener) {
        if i64::from(call.data.nr) == libc::SYS_socket {
            program = connect(listener, &call);
            continue;
        }
        let [_, at, length, ..] = call.data.args;
        let mut sent = vec![0; length as usize];
        if let Some((socket, memory)) = &program
            && memory.read_exact_at(&mut sent, at).is_ok()
        {
            deliver(socket, &answer(&sent));
        }
        seccomp::respond(listener, &call, Some(length as i64));
    }
}

/// Gives the program its socket. Returns the other end, and the program's memory.
fn connect(listener: &OwnedFd, call: &seccomp_notif) -> Option<(OwnedFd, File)> {
    let memory = File::open(format!("/proc/{}/mem", call.pid)).ok()?;
    let (kind, flags) = (SockType::SeqPacket, SockFlag::SOCK_CLOEXEC);
    let (ours, theirs) = socketpair(AddressFamily::Unix, kind, None, flags).unwrap();
    // Only the root of the machine may go beyond `net.core.wmem_max`.
    setsockopt(&ours, SndBufForce, &BUFFER)
        .or_else(|_| setsockopt(&ours, SndBuf, &BUFFER))
        .unwrap();
    // Read as an address of netlink, this name has port 0: the kernel.
    let name = [&[0; 5][..], &call.id.to_ne_bytes()].concat();
    bind(ours.as_raw_fd(), &UnixAddr::new_abstract(&name).unwrap()).unwrap();
    let mut given = libc::seccomp_notif_addfd {
        id: call.id,
        flags: (libc::SECCOMP_ADDFD_FLAG_SETFD | libc::SECCOMP_ADDFD_FLAG_SEND) as u32,
        srcfd: theirs.as_raw_fd() as u32,
        newfd: SOCKET,
        newfd_flags: libc::O_CLOEXEC as u32,
    };
    // SAFETY: this request takes a descriptor to add.
    unsafe { control(listener, libc::SECCOMP_IOCTL_NOTIF_ADDFD, &mut given) }.ok()?;
    Some((ours, memory))
}

fn deliver(socket: &OwnedFd, datagrams: &[Vec<u8>]) {
    for some in datagrams.chunks(libc::UIO_MAXIOV as usize) {
        let slices: Vec<_> = some.iter().map(|bytes| [IoSlice::new(bytes)]).collect();
        let mut headers = MultiHeaders::<()>::preallocate(some.len(), None);
        let (fd, to) = (socket.as_raw_fd(), vec![None; some.len()]);
        _ = sendmmsg(fd, &mut headers, &slices, to, [], MsgFlags::MSG_NOSIGNAL);
    }
}
