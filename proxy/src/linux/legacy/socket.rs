//! The socket options of x_tables (`linux/netfilter_ipv4/ip_tables.h`). IPv6 has the same numbers and structures for them.
#![allow(unsafe_code)] // These options have no safe wrapper: their values vary in length, and one holds a pointer.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use ferrolb_api::Family;
use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};

use super::table::{HOOKS, Hooks, PrunedTable, Table, number};

/// `IPT_SO_*`.
const GET_INFO: libc::c_int = 64;
const GET_ENTRIES: libc::c_int = 65;
const SET_REPLACE: libc::c_int = 64;
const SET_ADD_COUNTERS: libc::c_int = 65;
/// `XT_TABLE_MAXNAMELEN`.
const NAME: usize = 32;
/// Length of `struct xt_counters`.
const COUNTERS: usize = 16;
/// The maximum number of attempts to read an `iptables-legacy` table that other programs are changing.
const MAX_READ_TRIES: usize = 5;

pub(super) fn read(family: Family, name: &str) -> io::Result<Table> {
    let options = Options::open(family)?;
    let malformed = || io::Error::from(io::ErrorKind::InvalidData);
    for _ in 0..MAX_READ_TRIES {
        // `struct ipt_getinfo`: valid hooks, their first rules, their policies, the number of entries, their size.
        let mut info = head(name, [0; 2 * HOOKS + 3])?;
        options.get(GET_INFO, &mut info)?;
        let field = |n: usize| number(&info, NAME + 4 * n).map_or(0, |n| n as usize);
        let hooks: Hooks = std::array::from_fn(|hook| {
            (field(0) & (1 << hook) != 0).then(|| [field(1 + hook), field(1 + HOOKS + hook)])
        });
        let size = field(2 * HOOKS + 2);
        // `struct ipt_get_entries`.
        let mut entries = aligned(head(name, [size])?);
        let start = entries.len();
        entries.resize(start + size, 0);
        match options.get(GET_ENTRIES, &mut entries) {
            Err(Errno::EAGAIN) => continue,
            done => done?,
        }
        entries.drain(..start);
        return Table::parse(family, name, hooks, entries).ok_or_else(malformed);
    }
    Err(Errno::EAGAIN.into())
}

/// Replaces the table `old` with its pruned version, and restores the counters of the remaining rules.
pub(super) fn replace(old: &Table, rest: &PrunedTable) -> io::Result<()> {
    let options = Options::open(old.family())?;
    let mut counters = vec![0_u8; rest.stays.len() * COUNTERS];
    let count = rest.stays.iter().filter(|stays| **stays).count();
    let valid = rest.hooks.iter().enumerate();
    let valid = valid
        .map(|(hook, at)| usize::from(at.is_some()) << hook)
        .sum();
    let offsets = |which: usize| rest.hooks.map(|at| at.map_or(0, |at| at[which]));
    // `struct ipt_replace`.
    let numbers = [
        &[valid, count, rest.bytes.len()][..],
        &offsets(0),
        &offsets(1),
        &[rest.stays.len()],
    ];
    let mut value = head(old.name(), numbers.concat())?;
    value.extend(counters.as_mut_ptr().expose_provenance().to_ne_bytes());
    let value = [&aligned(value)[..], &rest.bytes].concat();
    // SAFETY: the kernel writes the counters of the old entries to the pointer, and refuses unless there are as many as `counters` has
    // room for.
    unsafe { options.set(SET_REPLACE, &value) }?;
    // `struct xt_counters_info`.
    let mut value = aligned(head(old.name(), [count])?);
    let counters = counters.chunks(COUNTERS).zip(&rest.stays);
    value.extend(
        counters
            .filter(|(_, stays)| **stays)
            .flat_map(|(one, _)| one),
    );
    // SAFETY: this value holds no pointer.
    Ok(unsafe { options.set(SET_ADD_COUNTERS, &value) }?)
}

/// Encodes the header that all x_tables structures share: the table name, followed by 32-bit fields.
fn head(name: &str, numbers: impl IntoIterator<Item = usize>) -> io::Result<Vec<u8>> {
    let mut bytes = name.as_bytes().to_vec();
    bytes.resize(NAME, 0);
    for number in numbers {
        bytes.extend(
            u32::try_from(number)
                .map_err(io::Error::other)?
                .to_ne_bytes(),
        );
    }
    Ok(bytes)
}

/// Pads a header to 64-bit alignment, for the entries or counters that follow it.
fn aligned(mut head: Vec<u8>) -> Vec<u8> {
    head.resize(head.len().next_multiple_of(align_of::<u64>()), 0);
    head
}

/// An IPv4 or IPv6 socket, and its socket option level.
struct Options(OwnedFd, libc::c_int);

impl Options {
    fn open(family: Family) -> io::Result<Self> {
        let (domain, level) = match family {
            Family::V4 => (AddressFamily::Inet, libc::IPPROTO_IP),
            Family::V6 => (AddressFamily::Inet6, libc::IPPROTO_IPV6),
        };
        Ok(Self(
            socket(domain, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?,
            level,
        ))
    }

    /// Calls `getsockopt`. The kernel reads the request from `value`, and overwrites it with the reply.
    fn get(&self, option: libc::c_int, value: &mut [u8]) -> nix::Result<()> {
        let mut length = libc::socklen_t::try_from(value.len()).or(Err(Errno::E2BIG))?;
        let (fd, value) = (self.0.as_raw_fd(), value.as_mut_ptr().cast());
        // SAFETY: the kernel writes at most `length` bytes to `value`.
        Errno::result(unsafe { libc::getsockopt(fd, self.1, option, value, &raw mut length) })
            .map(drop)
    }

    /// # Safety
    ///
    /// A pointer in `value` must be valid for what the kernel writes through it.
    unsafe fn set(&self, option: libc::c_int, value: &[u8]) -> nix::Result<()> {
        let length = libc::socklen_t::try_from(value.len()).or(Err(Errno::E2BIG))?;
        let (fd, value) = (self.0.as_raw_fd(), value.as_ptr().cast());
        // SAFETY: the kernel reads `length` bytes from `value`.
        Errno::result(unsafe { libc::setsockopt(fd, self.1, option, value, length) }).map(drop)
    }
}
