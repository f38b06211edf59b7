//! The source of all randomness. Pure logic takes random numbers as arguments, so only its callers use this module. Internal.

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};

/// Random bytes from the kernel, fit for keys and nonces.
pub fn bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// A random number for jitter and identifiers, not for secrets. Needs no file descriptor, so retries still work when
/// descriptors are exhausted.
pub fn number() -> u64 {
    // The standard library seeds its hashers from the kernel, and gives each a different key.
    RandomState::new().hash_one(0_u8)
}
