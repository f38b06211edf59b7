//! Classic BPF socket filters. They keep netlink notifications about Service IPs out of the monitor's sockets: thousands arrive at once,
//! and an overflowing socket could drop a carrier-loss event.

// `SO_ATTACH_FILTER` has no safe wrapper.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::AsRawFd;

/// The rtnetlink message type for a new nexthop object. Missing from the libc crate.
pub(crate) const RTM_NEWNEXTHOP: u16 = 104;

const LOAD_WORD: u16 = 0x20;
const LOAD_HALF: u16 = 0x28;
const LOAD_OCTET: u16 = 0x30;
const LOAD_WORD_BEHIND_X: u16 = 0x40;
const SET_A: u16 = 0x00;
const SET_X: u16 = 0x01;
const IPV4_HEADER_LENGTH_TO_X: u16 = 0xb1;
const A_TO_X: u16 = 0x07;
const IF_EQUAL: u16 = 0x15;
const DROP: libc::sock_filter = filter(0x06, 0, 0, 0);
const ACCEPT: libc::sock_filter = filter(0x06, 0, 0, u32::MAX);

/// Builds a classic BPF instruction.
pub const fn filter(code: u16, jt: u8, jf: u8, k: u32) -> libc::sock_filter {
    libc::sock_filter { code, jt, jf, k }
}

/// Attaches a classic BPF filter to a socket (socket(7), `SO_ATTACH_FILTER`).
pub fn attach(fd: &impl AsRawFd, program: &[libc::sock_filter]) -> io::Result<()> {
    let program = libc::sock_fprog {
        len: u16::try_from(program.len()).unwrap_or(u16::MAX),
        filter: program.as_ptr().cast_mut(),
    };
    // SAFETY: the kernel copies the program during the call and does not change it.
    let done = unsafe {
        libc::setsockopt(
            fd.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_ATTACH_FILTER,
            (&raw const program).cast(),
            size_of::<libc::sock_fprog>() as libc::socklen_t,
        )
    };
    if done < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Converts a 16-bit netlink value for comparison in BPF, which loads in network byte order while netlink uses host order.
const fn half(value: u16) -> u32 {
    u16::from_be_bytes(value.to_ne_bytes()) as u32
}

/// A netlink socket filter that accepts only new nexthops and new unicast routes (`rtm_type`, byte 23). Its purpose is to drop the
/// notifications about the local routes of Service IPs.
pub(crate) const WITHOUT_LOCAL_ROUTES: [libc::sock_filter; 7] = [
    filter(LOAD_HALF, 0, 0, 4),
    filter(IF_EQUAL, 4, 0, half(RTM_NEWNEXTHOP)),
    filter(IF_EQUAL, 0, 2, half(libc::RTM_NEWROUTE)),
    filter(LOAD_OCTET, 0, 0, 23),
    filter(IF_EQUAL, 1, 0, libc::RTN_UNICAST as u32),
    DROP,
    ACCEPT,
];

/// Builds a filter that drops IPv4 address notifications for `interface`. Matches the name in `IFA_LABEL`, so the
/// interface need not exist yet.
pub(crate) fn without_addresses_on(interface: &str) -> Vec<libc::sock_filter> {
    let mut program = vec![
        filter(LOAD_HALF, 0, 0, 4),
        filter(IF_EQUAL, 2, 0, half(libc::RTM_NEWADDR)),
        filter(IF_EQUAL, 1, 0, half(libc::RTM_DELADDR)),
        ACCEPT,
        // Find `IFA_LABEL` after `nlmsghdr` and `ifaddrmsg`. The result is 0 if it is absent (the kernel's networking/filter.rst, `nla`).
        filter(SET_A, 0, 0, 24),
        filter(SET_X, 0, 0, libc::IFA_LABEL.into()),
        filter(
            LOAD_WORD,
            0,
            0,
            (libc::SKF_AD_OFF + libc::SKF_AD_NLATTR) as u32,
        ),
        filter(IF_EQUAL, 0, 1, 0),
        ACCEPT,
        filter(A_TO_X, 0, 0, 0),
    ];
    // The kernel NUL-terminates the name and pads it with zeros.
    let mut name = interface.as_bytes().to_vec();
    name.resize((name.len() + 1).next_multiple_of(4), 0);
    for (at, word) in (4..).step_by(4).zip(name.as_chunks().0) {
        program.extend([
            filter(LOAD_WORD_BEHIND_X, 0, 0, at),
            filter(IF_EQUAL, 1, 0, u32::from_be_bytes(*word)),
            ACCEPT,
        ]);
    }
    program.push(DROP);
    program
}

/// Builds a filter for ICMP messages with this identifier and sequence number, so that a flood of other ICMP cannot fill a raw socket.
pub(crate) fn echoes_with(numbers: [u8; 4], is_v6: bool) -> [libc::sock_filter; 5] {
    [
        // X is the offset of the ICMP header. A raw socket delivers the IP header only with IPv4.
        filter(
            if is_v6 {
                SET_X
            } else {
                IPV4_HEADER_LENGTH_TO_X
            },
            0,
            0,
            0,
        ),
        filter(LOAD_WORD_BEHIND_X, 0, 0, 4),
        filter(IF_EQUAL, 1, 0, u32::from_be_bytes(numbers)),
        DROP,
        ACCEPT,
    ]
}
