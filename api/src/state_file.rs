//! Safe access to size-limited regular files in the agent's state directory. Never follows a symlink, which could point
//! to any file, and never blocks on a FIFO.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::OFlag;

/// Why a state file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file is a symlink, is not a regular file or is too large, so no agent wrote it.
    #[error("{0}")]
    Strange(String),
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<FileError> for io::Error {
    fn from(error: FileError) -> Self {
        match error {
            FileError::Strange(why) => Self::new(io::ErrorKind::InvalidData, why),
            FileError::Io(error) => error,
        }
    }
}

/// Opens a regular file with the options in `how`, without following a symlink.
pub fn open(path: &Path, how: &mut OpenOptions) -> Result<File, FileError> {
    open_regular(path, how, OFlag::O_NOFOLLOW)
}

/// Opens a regular file at a path given by an administrator. Follows symlinks, because mounted Secrets use them.
pub fn open_named(path: &Path) -> Result<File, FileError> {
    open_regular(path, OpenOptions::new().read(true), OFlag::empty())
}

/// Reads a text file at a path given by an administrator, following symlinks. Fails if the file exceeds `most` bytes.
pub fn read_named(path: &Path, most: u64) -> Result<String, FileError> {
    let mut text = String::new();
    open_named(path)?.take(most + 1).read_to_string(&mut text)?;
    match u64::try_from(text.len()) {
        Ok(size) if size <= most => Ok(text),
        _ => Err(FileError::Strange(format!("it has more than {most} bytes"))),
    }
}

fn open_regular(path: &Path, how: &mut OpenOptions, more: OFlag) -> Result<File, FileError> {
    let irregular = || FileError::Strange("it is not a regular file".to_owned());
    let flags = OFlag::O_NONBLOCK | OFlag::O_CLOEXEC | more;
    let opened = how.custom_flags(flags.bits()).open(path);
    let file = opened.map_err(|e| match e.raw_os_error().map(Errno::from_raw) {
        Some(Errno::ELOOP) => {
            FileError::Strange("it is a symbolic link, which is not followed".to_owned())
        }
        // The path is a socket, or a FIFO without a reader.
        Some(Errno::ENXIO) => irregular(),
        _ => e.into(),
    })?;
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(irregular())
    }
}

/// Reads a state file, or returns `None` if it does not exist. Fails if the file exceeds `most` bytes.
pub fn read(path: &Path, most: u64) -> Result<Option<Vec<u8>>, FileError> {
    let file = match open(path, OpenOptions::new().read(true)) {
        Err(FileError::Io(e)) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let size = file.metadata()?.len();
    if size > most {
        return Err(FileError::Strange(format!(
            "it has {size} bytes, but a state file has at most {most}"
        )));
    }
    let mut bytes = Vec::new();
    file.take(most).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

/// Unlinks `path` and creates an empty file there. If `path` was a symlink, its target is untouched.
pub fn create_anew(path: &Path) -> io::Result<File> {
    match fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        _ => {}
    }
    OpenOptions::new().write(true).create_new(true).open(path)
}

/// Atomically replaces a file, through a temporary file with the suffix `.new`. A crash leaves either the old or the new content. On
/// success, the new content is synced to disk.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = Path::new(&temporary);
    let mut file = create_anew(temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    match path.parent() {
        Some(folder) => File::open(folder)?.sync_all(),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use std::os::unix::fs::symlink;

    use nix::sys::stat::Mode;
    use nix::unistd::mkfifo;

    use super::*;

    #[test]
    fn only_a_regular_file_of_a_limited_size_is_read_and_whatever_is_there_can_be_replaced() {
        type Put = fn(&Path);
        let cases: [(&str, Put, Result<&str, &str>); 6] = [
            (
                "full",
                |p| fs::write(p, "12345678").unwrap(),
                Ok("12345678"),
            ),
            (
                "large",
                |p| fs::write(p, "123456789").unwrap(),
                Err("it has 9 bytes, but a state file has at most 8"),
            ),
            (
                "link",
                |p| symlink("full", p).unwrap(),
                Err("it is a symbolic link, which is not followed"),
            ),
            (
                "dangling",
                |p| symlink("none", p).unwrap(),
                Err("it is a symbolic link, which is not followed"),
            ),
            (
                "pipe",
                |p| mkfifo(p, Mode::S_IRWXU).unwrap(),
                Err("it is not a regular file"),
            ),
            (
                "folder",
                |p| fs::create_dir(p).unwrap(),
                Err("it is not a regular file"),
            ),
        ];
        let dir = tempfile::tempdir().unwrap();
        for (name, put, expected) in cases {
            let path = dir.path().join(name);
            assert!(read(&path, 8).unwrap().is_none(), "{name}");
            put(&path);
            let found = read(&path, 8).map(|bytes| String::from_utf8(bytes.unwrap()).unwrap());
            let found = found.map_err(|e| e.to_string());
            assert_eq!(found.as_deref().map_err(String::as_str), expected, "{name}");
            let written = open(&path, OpenOptions::new().write(true));
            assert_eq!(written.is_ok(), ["full", "large"].contains(&name), "{name}");
            // A folder may hold something, so it stays.
            assert_eq!(replace(&path, name.as_bytes()).is_ok(), name != "folder");
        }
        for name in ["full", "large", "link", "dangling", "pipe"] {
            assert_eq!(fs::read_to_string(dir.path().join(name)).unwrap(), name);
        }
        assert!(!dir.path().join("none").exists());
    }

    #[test]
    fn a_file_that_an_administrator_named_may_be_behind_a_link_but_a_pipe_is_not_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::write(at("key"), "12345678").unwrap();
        symlink("key", at("link")).unwrap();
        mkfifo(&at("pipe"), Mode::S_IRWXU).unwrap();
        assert!(open_named(&at("link")).is_ok());
        let refused = open_named(&at("pipe")).unwrap_err().to_string();
        assert_eq!(refused, "it is not a regular file");
        assert_eq!(read_named(&at("link"), 8).unwrap(), "12345678");
        let refused = read_named(&at("link"), 7).unwrap_err().to_string();
        assert_eq!(refused, "it has more than 7 bytes");
    }
}
