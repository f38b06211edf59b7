//! Runs agents as on a kernel that was built without some modules, such as the kernel of Talos.
//!
//! The lab changes each netlink request for a module to name something unknown, so the real kernel rejects it with its own error.
//! Only send(2) is intercepted. The `nft` command uses sendmsg(2) and still has all modules.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use nix::libc::{self, seccomp_notif};

use crate::netns::Netns;
use crate::seccomp;

const HEADER_LEN: usize = size_of::<libc::nlmsghdr>();
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NEW_RULE: u16 = (libc::NFNL_SUBSYS_NFTABLES << 8 | libc::NFT_MSG_NEWRULE) as u16;
/// The header of an `NFTA_EXPR_NAME` attribute with a name of three letters, on a little-endian machine.
const NAME_HEADER: [u8; 4] = [8, 0, 1, 0];

/// An optional part of the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Module {
    /// `nft_dup_ipv4` and `nft_dup_ipv6`.
    DupIp,
    /// `nft_fwd_netdev`.
    FwdNetdev,
    /// `nft_fib_inet`.
    Fib,
    /// All of `nf_tables`.
    NfTables,
    /// `dummy`.
    Dummy,
    /// `tcp_diag` and `udp_diag`.
    InetDiag,
}

impl Module {
    /// Whether the module implements the named expression in tables of this family.
    fn provides(self, family: u8, name: &[u8]) -> bool {
        match self {
            Self::DupIp => name == b"dup\0" && i32::from(family) != libc::NFPROTO_NETDEV,
            Self::FwdNetdev => name == b"fwd\0",
            Self::Fib => name == b"fib\0",
            Self::NfTables | Self::Dummy | Self::InetDiag => false,
        }
    }

    /// The offset of the byte by which a message other than a rule selects the module.
    fn selector(self, kind: u16, body: &[u8]) -> Option<usize> {
        match self {
            Self::NfTables if i32::from(kind >> 8) == libc::NFNL_SUBSYS_NFTABLES => Some(5),
            Self::Dummy if kind == libc::RTM_NEWLINK => {
                Some(HEADER_LEN + body.windows(5).position(|name| name == b"dummy")?)
            }
            // `RTM_NEWADDR` has the same number, but a prefix length in place of the protocol.
            Self::InetDiag if kind == SOCK_DIAG_BY_FAMILY && matches!(body, [_, 6 | 17, ..]) => {
                Some(HEADER_LEN + 1)
            }
            _ => None,
        }
    }
}

/// Hides the modules from all agents and `ferrolb` commands that start in the namespace from now on. Call it at most once per namespace.
pub fn hide(netns: &Netns, modules: &[Module]) {
    // Netlink requests have no flags and no address, so heartbeats and TCP are not delayed.
    let rule = (
        libc::SYS_sendto,
        &[(3, 0), (5, 0)][..],
        libc::SECCOMP_RET_USER_NOTIF,
    );
    let (listener, modules) = (seccomp::listen(netns, &[rule]), modules.to_vec());
    std::thread::spawn(move || {
        while let Some(call) = seccomp::next(&listener) {
            if let Err(error) = rewrite(&call, &modules) {
                eprintln!("cannot hide {modules:?} from thread {}: {error}", call.pid);
            }
            seccomp::respond(&listener, &call, None);
        }
    });
}

/// Renames the modules' expressions in the memory of the waiting caller.
fn rewrite(call: &seccomp_notif, modules: &[Module]) -> io::Result<()> {
    let [_, address, length, ..] = call.data.args;
    let path = format!("/proc/{}/mem", call.pid);
    let memory = File::options().read(true).write(true).open(path)?;
    let mut datagram = vec![0; length as usize];
    memory.read_exact_at(&mut datagram, address)?;
    for offset in name_offsets(&datagram, modules) {
        memory.write_all_at(b"_", address + offset as u64)?;
    }
    Ok(())
}

/// The offsets at which a netlink datagram names the modules or their expressions.
fn name_offsets(datagram: &[u8], modules: &[Module]) -> Vec<usize> {
    let (mut offsets, mut start) = (Vec::new(), 0);
    while let Some(header) = datagram.get(start..start + HEADER_LEN) {
        let length = u32::from_ne_bytes(header[..4].try_into().unwrap()) as usize;
        let Some(body) = datagram.get(start + HEADER_LEN..start + length) else {
            break;
        };
        let kind = u16::from_ne_bytes([header[4], header[5]]);
        let selectors = modules.iter().filter_map(|m| m.selector(kind, body));
        offsets.extend(selectors.map(|offset| start + offset));
        if kind == NEW_RULE {
            for (index, attribute) in body.windows(8).enumerate().step_by(4) {
                if let Some(name) = attribute.strip_prefix(&NAME_HEADER)
                    && modules.iter().any(|module| module.provides(body[0], name))
                {
                    offsets.push(start + HEADER_LEN + index + NAME_HEADER.len());
                }
            }
        }
        start += length.next_multiple_of(4);
    }
    offsets
}
