//! Programs of classic BPF that keep the kernel's reports about Services out of the monitor's sockets (socket(7),
//! `SO_ATTACH_FILTER`). There are thousands at once, and a full socket would lose the report of a lost carrier.

use super::socket::filter;

const LOAD_WORD: u16 = 0x20;
const LOAD_HALF: u16 = 0x28;
const LOAD_OCTET: u16 = 0x30;
const LOAD_WORD_BEHIND_X: u16 = 0x40;
const SET_A: u16 = 0x00;
const SET_X: u16 = 0x01;
const A_TO_X: u16 = 0x07;
const IF_EQUAL: u16 = 0x15;
const IF_ANY_BIT: u16 = 0x45;
const DROP: libc::sock_filter = filter(0x06, 0, 0, 0);
const ACCEPT: libc::sock_filter = filter(0x06, 0, 0, u32::MAX);

/// Accepts reports about unicast routes alone (`rtm_type`, octet 23): each Service has a local route.
pub(super) const UNICAST_ONLY: [libc::sock_filter; 4] = [
    filter(LOAD_OCTET, 0, 0, 23),
    filter(IF_EQUAL, 1, 0, libc::RTN_UNICAST as u32),
    DROP,
    ACCEPT,
];

/// Drops reports about the IPv4 addresses of an interface. They have its name in `IFA_LABEL`, so this works before it exists.
pub(super) fn without_addresses_on(interface: &str) -> Vec<libc::sock_filter> {
    // BPF loads in network order, and netlink writes in host order.
    let half = |value: u16| u32::from(u16::from_be_bytes(value.to_ne_bytes()));
    let mut program = vec![
        // A dump has many messages in a datagram, and must arrive completely.
        filter(LOAD_HALF, 0, 0, 6),
        filter(IF_ANY_BIT, 0, 1, half(libc::NLM_F_MULTI as u16)),
        ACCEPT,
        filter(LOAD_HALF, 0, 0, 4),
        filter(IF_EQUAL, 2, 0, half(libc::RTM_NEWADDR)),
        filter(IF_EQUAL, 1, 0, half(libc::RTM_DELADDR)),
        ACCEPT,
        // Searches the attributes behind `nlmsghdr` and `ifaddrmsg`; 0 if there is none (the kernel's networking/filter.rst, `nla`).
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
    // The kernel ends the name with a zero and pads it with more.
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
