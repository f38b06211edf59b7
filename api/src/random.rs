//! The source of all randomness. Decisions take their random numbers as arguments, and only their drivers call this. Internal.

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};

/// Random bytes from the kernel, fit for keys and nonces.
pub fn bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// A number for jitter and identifiers, not for secrets. It needs no file descriptor, so a retry works when those have run out.
pub fn number() -> u64 {
    // The standard library seeds its hashers from the kernel, and gives each another key.
    RandomState::new().hash_one(0_u8)
}
