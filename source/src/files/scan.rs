//! Reads the current content of the manifest directory. A file that has not changed since the last scan is not read again.
//!
//! A ConfigMap mounted by the kubelet is a directory of symlinks into `..data`, itself a symlink that is swapped on update. Symlinks to
//! files are therefore followed, and names that begin with a dot are skipped.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ferrolb_api::near;
use ferrolb_api::problem::{Cause, Consequence, Excess, Problem, Subject, Unreadable, list};

use super::disk::{Disk, Kernel};
use super::document::{self, Read};
use super::index::reuse_unchanged;
use crate::decode::json::check_name;
use crate::text;

/// Limits on the manifest files that a scan reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of one file, in bytes.
    pub file_bytes: u64,
    /// The maximum number of files.
    pub files: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            file_bytes: 16 << 20,
            files: 10_000,
        }
    }
}

/// The files and errors found by one scan of the manifest directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Scan {
    /// Why the directory could not be read at all.
    pub missing: Option<String>,
    /// The content of each file, by its path within the directory.
    pub files: BTreeMap<String, Arc<Read>>,
    /// Subdirectories that could not be read completely (path with a trailing slash; empty for the directory itself).
    pub blind: Vec<String>,
    /// Problems that are not about the content of a file.
    pub problems: Vec<Problem>,
}

/// The metadata that reveals a change of a file without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    device: u64,
    inode: u64,
    size: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl Stamp {
    fn of(metadata: &Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            size: metadata.size(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

#[derive(Debug)]
struct CachedFile {
    stamp: Stamp,
    /// Whether the file was modified so shortly before the read that a later write could have the same timestamps.
    fresh: bool,
    read: Arc<Read>,
    /// Whether the file's problems were truncated at the scan's reporting limit.
    truncated: bool,
}

/// The resolution of timestamps: a file system's clock may be as coarse as a jiffy, and that of a network file system coarser.
const TIMESTAMP_RESOLUTION: Duration = Duration::from_millis(1500);

/// Scans a manifest directory, and caches unchanged files between scans.
#[derive(Debug)]
pub struct Scanner {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    limits: Limits,
    known: BTreeMap<String, CachedFile>,
    /// How many more manifest errors the current scan may record. Starts one above the reporting limit, so that truncation is detectable.
    problem_budget: usize,
}

impl Scanner {
    /// Creates a scanner for a directory.
    pub fn new(dir: PathBuf, limits: Limits) -> Self {
        Self::on(Arc::new(Kernel), dir, limits)
    }

    /// Creates a scanner for a directory on this file system.
    pub(super) fn on(disk: Arc<dyn Disk>, dir: PathBuf, limits: Limits) -> Self {
        Self {
            disk,
            dir,
            limits,
            known: BTreeMap::new(),
            problem_budget: 0,
        }
    }

    /// Scans the directory, rereading only files that may have changed.
    pub fn scan(&mut self) -> Scan {
        let mut scan = Scan::default();
        self.problem_budget = list::MAX_PROBLEMS + 1;
        match self.list(&self.dir) {
            Err(error) => {
                scan.missing = Some(format!("{}: {error}", self.dir.display()));
                return scan;
            }
            Ok(names) => self.scan_directory("", "default", names, &mut scan),
        }
        self.known.retain(|path, _| scan.files.contains_key(path));
        scan
    }

    /// Scans the files of one directory; `prefix` is its path with a trailing slash.
    fn scan_directory(
        &mut self,
        prefix: &str,
        namespace: &str,
        names: Vec<String>,
        scan: &mut Scan,
    ) {
        for name in names {
            let path = format!("{prefix}{name}");
            let full = self.dir.join(&path);
            match self.disk.metadata(&full) {
                Ok(metadata) if metadata.is_dir() => {
                    self.scan_subdirectory(path, &full, prefix, scan)
                }
                _ if !is_manifest(&name) && misnamed(&name).is_none() => {}
                Ok(metadata) => self.file(path, &full, &metadata, namespace, scan),
                Err(error) if self.is_gone(&full, &error) => {}
                // Probably a dangling symlink, which may be temporary, so keep the file's objects.
                Err(error) => unreadable(path, &error, scan),
            }
        }
    }

    /// Whether a file was deleted since its directory was listed.
    fn is_gone(&self, full: &Path, error: &io::Error) -> bool {
        error.kind() == io::ErrorKind::NotFound && !self.disk.is_link(full)
    }

    fn scan_subdirectory(&mut self, path: String, full: &Path, prefix: &str, scan: &mut Scan) {
        let misplaced = |text: String| {
            let cause = Cause::Misplaced { text };
            Problem::new(Subject::Input, cause).at(path.clone())
        };
        if !prefix.is_empty() {
            let text = "a directory within a subdirectory is not read: move its files up, or validate it as a separate path";
            scan.problems.push(misplaced(text.into()));
        } else if self.disk.is_link(full) {
            let text = "a symlink to a directory is not followed: replace it with a real directory";
            scan.problems.push(misplaced(text.into()));
        } else if let Err(error) = check_name("", &path, 63) {
            let text = format!("a subdirectory is a namespace, and {}", error.message);
            scan.problems.push(misplaced(text));
        } else {
            match self.list(full) {
                Ok(names) => self.scan_directory(&format!("{path}/"), &path, names, scan),
                // The subdirectory may have just been deleted. Keep its objects until the next scan confirms that.
                Err(error) => {
                    let problem = cannot_read(Unreadable::Folder, &path, &error);
                    scan.problems.push(problem);
                    scan.blind.push(format!("{path}/"));
                }
            }
        }
    }

    /// The names in a directory that are not hidden, sorted.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = self.disk.list(dir)?;
        names.retain(|name| !name.starts_with('.'));
        names.sort_unstable();
        Ok(names)
    }

    fn file(
        &mut self,
        path: String,
        full: &Path,
        metadata: &Metadata,
        namespace: &str,
        scan: &mut Scan,
    ) {
        if scan.files.len() >= self.limits.files {
            if !scan.blind.iter().any(String::is_empty) {
                scan.blind.push(String::new());
                let cause = Cause::TooMany {
                    what: Excess::Files,
                    most: self.limits.files,
                };
                let problem = Problem::new(Subject::Input, cause);
                scan.problems.push(problem.at(path));
            }
            return;
        }
        let stamp = Stamp::of(metadata);
        if let Some(known) = self.known.get(&path)
            && known.stamp == stamp
            && !known.fresh
            && !(known.truncated && known.read.problems.len() < self.problem_budget)
        {
            self.problem_budget = self
                .problem_budget
                .saturating_sub(known.read.problems.len());
            scan.files.insert(path, Arc::clone(&known.read));
            return;
        }
        match read_text(&*self.disk, full, self.limits.file_bytes) {
            Ok(text) => {
                let mut read = document::read(&path, namespace, &text);
                let meant = misnamed(&path).filter(|_| !is_manifest(&path));
                if let Some(meant) = meant {
                    let error = format!("its name does not end in .{meant}, rename it");
                    let error = io::Error::other(error);
                    read = read.misnamed(cannot_read(Unreadable::File, &path, &error));
                }
                let truncated = read.problems.len() > self.problem_budget;
                read.problems.truncate(self.problem_budget);
                read.problems.shrink_to_fit();
                self.problem_budget -= read.problems.len();
                // Reuse the `Arc`s of unchanged content, so that later comparisons are cheap.
                let read = match self.known.get(&path) {
                    Some(known) if *known.read == read => Arc::clone(&known.read),
                    Some(known) => {
                        reuse_unchanged(&mut read, &known.read);
                        Arc::new(read)
                    }
                    None => Arc::new(read),
                };
                scan.files.insert(path.clone(), Arc::clone(&read));
                let fresh = metadata
                    .modified()
                    .ok()
                    .and_then(|m| SystemTime::now().duration_since(m).ok())
                    .is_none_or(|age| age < TIMESTAMP_RESOLUTION);
                let known = CachedFile {
                    stamp,
                    fresh,
                    read,
                    truncated,
                };
                self.known.insert(path, known);
            }
            Err(error) if self.is_gone(full, &error) => {}
            Err(error) => unreadable(path, &error, scan),
        }
    }
}

fn unreadable(path: String, error: &io::Error, scan: &mut Scan) {
    let read = Read {
        unknown: true,
        problems: vec![cannot_read(Unreadable::File, &path, error)],
        ..Read::default()
    };
    scan.files.insert(path, Arc::new(read));
}

fn cannot_read(what: Unreadable, path: &str, error: &io::Error) -> Problem {
    let error = error.to_string();
    let cause = Cause::Unreadable { what, error };
    Problem::new(Subject::Input, cause)
        .at(path)
        .so(Consequence::Unused)
}

fn is_manifest(name: &str) -> bool {
    let ending = Path::new(name).extension();
    ending.is_some_and(|ending| {
        ["yaml", "yml", "json"]
            .iter()
            .any(|e| ending.eq_ignore_ascii_case(e))
    })
}

/// The intended extension, if the file's extension is a typo of yaml, yml or json. Without this check, the file's objects would vanish
/// silently. Editor backups do not match.
fn misnamed(name: &str) -> Option<&'static str> {
    let ending = Path::new(name).extension()?.to_str()?;
    let meant = near::typo_of(ending, &["yaml", "yml", "json"])?;
    let is_slip = !ending.ends_with('~') && ending.chars().next() == meant.chars().next();
    is_slip.then_some(meant)
}

fn read_text(disk: &dyn Disk, path: &Path, most: u64) -> io::Result<String> {
    // Reading a device might never end, and opening a pipe waits for a writer.
    if !disk.metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let text = text::decode(disk.read(path, most.saturating_add(1))?, most)?;
    if text.is_empty() {
        // An empty file usually means a full disk, or an editor that is about to write.
        return Err(io::Error::other(
            "it is empty; delete the file to remove its objects",
        ));
    }
    Ok(text)
}
