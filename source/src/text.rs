//! Turns the bytes of a file into text, as kubectl does (`FileVisitor` of k8s.io/cli-runtime): UTF-8, or UTF-16 after a byte order mark.
//!
//! Unlike kubectl, it also recognises UTF-16 without the mark, by the zero byte of its first character (YAML 1.2, 5.2).

use std::io::{self, Read};

/// Reads and decodes text. Fails if the input exceeds `most` bytes.
pub fn read(from: impl Read, most: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    from.take(most.saturating_add(1)).read_to_end(&mut bytes)?;
    decode(bytes, most)
}

/// Decodes UTF-8 or UTF-16 and strips the byte order mark. Fails if the input exceeds `most` bytes. Invalid bytes become U+FFFD, which is
/// safe because every value that ferrolb uses is ASCII.
pub fn decode(bytes: Vec<u8>, most: u64) -> io::Result<String> {
    if u64::try_from(bytes.len()).is_ok_and(|len| len > most) {
        return Err(io::Error::other(format!(
            "it has more than {most} bytes, split it"
        )));
    }
    let mut text = match bytes[..] {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err(io::Error::other("it is UTF-32, save it as UTF-8"));
        }
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(&bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(&bytes, u16::from_be_bytes)?,
        _ => String::from_utf8(bytes)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()),
    };
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    // Convert CR-only line endings, because line counting and document splitting rely on LF.
    if !text.contains('\n') {
        text = text.replace('\r', "\n");
    }
    Ok(text)
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> io::Result<String> {
    let (pairs, []) = bytes.as_chunks() else {
        return Err(io::Error::other(
            "it begins as UTF-16 but ends within a character, save it as UTF-8",
        ));
    };
    let characters = char::decode_utf16(pairs.iter().copied().map(unit));
    let characters = characters.map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER));
    Ok(characters.collect())
}
