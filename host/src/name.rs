//! Converts interface names between text and the kernel's raw bytes, which need not be UTF-8.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// Converts an interface name to text. Invalid UTF-8 bytes are escaped like `\xfc`, so distinct names stay distinct.
pub fn text(bytes: &[u8]) -> String {
    let chunks = bytes.utf8_chunks();
    chunks
        .map(|chunk| format!("{}{}", chunk.valid(), chunk.invalid().escape_ascii()))
        .collect()
}

/// Converts an interface name back to raw bytes: the inverse of [`text`].
pub fn bytes(text: &str) -> Vec<u8> {
    let mut parts = text.split("\\x");
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let escaped = part.split_at_checked(2).and_then(|(digits, rest)| {
            let byte = u8::from_str_radix(digits, 16).ok()?;
            (!byte.is_ascii()).then_some((byte, rest))
        });
        match escaped {
            Some((byte, rest)) => bytes.extend([byte].into_iter().chain(rest.bytes())),
            None => bytes.extend("\\x".bytes().chain(part.bytes())),
        }
    }
    bytes
}

/// The `/proc` path of a per-interface IPv4 sysctl. `interface` may be `all`.
pub fn ipv4_sysctl(interface: &str, sysctl: &str) -> PathBuf {
    let folder = OsString::from_vec(bytes(interface));
    PathBuf::from("/proc/sys/net/ipv4/conf")
        .join(folder)
        .join(sysctl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_has_a_text_that_leads_back_to_it() {
        for (name, shown) in [
            (&b"eth0"[..], "eth0"),
            ("büro".as_bytes(), "büro"),
            (b"b\xfcro", r"b\xfcro"),
            (b"\xe4\xf6\xfcab", r"\xe4\xf6\xfcab"),
            (br"a\x41\x", r"a\x41\x"),
        ] {
            assert_eq!((text(name).as_str(), &bytes(shown)[..]), (shown, name));
        }
    }
}
