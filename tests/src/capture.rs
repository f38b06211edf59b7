//! Keeps the ARP and ICMPv6 frames of a LAN if a test fails, as a file for tcpdump and Wireshark (pcap-savefile(5)).
//!
//! The frames wait in the socket and are read only after a failure, so a test that passes pays almost nothing.
#![allow(unsafe_code)] // A filter can only be attached as the C structure.

use std::io::IoSliceMut;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;

use nix::libc::{self, sock_filter};
use nix::sys::socket::{
    AddressFamily, ControlMessageOwned, MsgFlags, SockFlag, SockProtocol, SockType, recvmsg,
    setsockopt, socket, sockopt,
};
use nix::sys::time::TimeVal;

use crate::netns::Netns;
use crate::paths::lab_dir;

/// The room for frames, in bytes; each takes about a kilobyte. Later ones are lost.
const ROOM: usize = 16 << 20;
/// So much of each frame is kept.
const SNAP: u32 = 256;

/// Takes ARP and ICMPv6 frames when they arrive, not when the bridge sends them on (Documentation/networking/filter.rst).
const FILTER: [(u32, u8, u8, u32); 9] = {
    use libc::{BPF_ABS, BPF_B, BPF_H, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET};
    let (byte, half) = (BPF_LD | BPF_B | BPF_ABS, BPF_LD | BPF_H | BPF_ABS);
    let equals = BPF_JMP | BPF_JEQ;
    [
        (byte, 0, 0, (libc::SKF_AD_OFF + libc::SKF_AD_PKTTYPE) as u32),
        (equals, 6, 0, libc::PACKET_OUTGOING as u32),
        (half, 0, 0, 12),
        (equals, 3, 0, libc::ETH_P_ARP as u32),
        (equals, 0, 3, libc::ETH_P_IPV6 as u32),
        (byte, 0, 0, 20),
        (equals, 0, 1, libc::IPPROTO_ICMPV6 as u32),
        (BPF_RET, 0, 0, SNAP),
        (BPF_RET, 0, 0, 0),
    ]
};

/// Listens on all interfaces of a namespace.
#[derive(Debug)]
pub struct Capture(OwnedFd);

impl Capture {
    /// Begins to listen.
    pub fn start(netns: &Netns) -> Self {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let open = move || {
            socket(
                AddressFamily::Packet,
                SockType::Raw,
                flags,
                SockProtocol::EthAll,
            )
        };
        let socket = netns.run(open).expect("a packet socket works for root");
        let mut filter = FILTER.map(|(code, jt, jf, k)| sock_filter {
            code: code as u16,
            jt,
            jf,
            k,
        });
        let program = libc::sock_fprog {
            len: FILTER.len() as u16,
            filter: filter.as_mut_ptr(),
        };
        // SAFETY: the kernel copies the program during the call, and both parts of it outlive the call.
        let attached = unsafe {
            let (level, name) = (libc::SOL_SOCKET, libc::SO_ATTACH_FILTER);
            let length = size_of_val(&program) as libc::socklen_t;
            libc::setsockopt(
                socket.as_raw_fd(),
                level,
                name,
                (&raw const program).cast(),
                length,
            )
        };
        assert_eq!(attached, 0, "{}", std::io::Error::last_os_error());
        enlarge_receive_buffer(&socket, ROOM);
        setsockopt(&socket, sockopt::ReceiveTimestamp, &true).expect("every socket has it");
        Self(socket)
    }

    /// The file of the test that runs on this thread.
    pub fn path() -> PathBuf {
        let test = std::thread::current()
            .name()
            .unwrap_or("lab")
            .replace("::", "-");
        lab_dir().join("captures").join(format!("{test}.pcap"))
    }

    fn file(&self) -> Vec<u8> {
        // Microseconds, version 2.4, Ethernet.
        let mut file = [0xa1b2_c3d4, 0x0004_0002, 0, 0, SNAP, 1]
            .map(u32::to_le_bytes)
            .concat();
        let (mut frame, mut control) = ([0; SNAP as usize], nix::cmsg_space!(TimeVal));
        loop {
            let mut into = [IoSliceMut::new(&mut frame)];
            let Ok(got) = recvmsg::<()>(
                self.0.as_raw_fd(),
                &mut into,
                Some(&mut control),
                MsgFlags::empty(),
            ) else {
                return file;
            };
            let at = match got.cmsgs().ok().and_then(|mut all| all.next()) {
                Some(ControlMessageOwned::ScmTimestamp(at)) => at,
                _ => TimeVal::new(0, 0),
            };
            let length = got.bytes;
            let header = [
                at.tv_sec() as u32,
                at.tv_usec() as u32,
                length as u32,
                length as u32,
            ];
            file.extend(header.map(u32::to_le_bytes).concat());
            file.extend(&frame[..length]);
        }
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let path = Self::path();
            let written = std::fs::create_dir_all(path.with_file_name(""))
                .and_then(|()| std::fs::write(&path, self.file()));
            match written {
                Ok(()) => eprintln!(
                    "the ARP and NDP frames of the LAN are in {}",
                    path.display()
                ),
                Err(error) => eprintln!("cannot keep the frames in {}: {error}", path.display()),
            }
        }
    }
}

/// In a user namespace, the buffer grows only up to `net.core.rmem_max`.
pub(crate) fn enlarge_receive_buffer(socket: &OwnedFd, bytes: usize) {
    setsockopt(socket, sockopt::RcvBufForce, &bytes)
        .or_else(|_| setsockopt(socket, sockopt::RcvBuf, &bytes))
        .expect("every socket has a buffer");
}
