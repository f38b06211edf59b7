//! A directory of YAML manifests as a source: like a continuous `kubectl apply -f DIR`.
//!
//! [`scan`] reads the directory, [`document`] turns files into objects, [`settle`] decides which differences to apply
//! and when, and [`watch`] decides when to rescan. An object without a namespace gets `default` in a top-level file,
//! and the subdirectory's name in a subdirectory.
//!
//! The directory may be edited, replaced or unmounted at any time. Additions and changes therefore apply at once, removals apply only after
//! a settling period, and an unreadable file removes nothing.
//!
//! A scan can be slow or hang (a large directory, an unreachable network file system). Scans therefore run one at a time on a blocking
//! thread, and continue while the caller of [`Source::next`] does other work. Shutdown must not wait for a scan: use
//! `Runtime::shutdown_background`.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use ferrolb_api::change::Batch;
use ferrolb_api::wait::or_pending;
use tokio::task::{JoinError, JoinHandle};

use crate::Source;
use crate::synth::Synth;

mod disk;
pub mod document;
mod index;
mod locate;
mod node_ports;
pub mod once;
mod pasted;
pub mod scan;
pub mod settle;
mod split;
pub mod watch;

#[cfg(test)]
mod tests;

use disk::{Disk, Kernel};
use scan::{Limits, Scan, Scanner};
use settle::Settle;
use watch::{Debounce, Followed, Follower, Watch};

/// Settings for watching a manifest directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The debounce time: how long file writes must pause before a directory scan.
    pub quiet: Duration,
    /// The longest that continuous file writes can delay a directory scan.
    pub busy: Duration,
    /// How long an object must be missing from the manifests before it is removed.
    pub settle: Duration,
    /// The polling interval, needed because bind mounts and network file systems send no inotify events. A large
    /// directory is polled less often.
    pub rescan: Duration,
    /// How long a directory scan may run before it is reported as slow.
    pub patience: Duration,
    /// The limits on file size and file count.
    pub limits: Limits,
}

/// The idle polling interval as a multiple of the last scan's duration, which bounds the CPU time spent on a large directory.
const IDLE_SCAN_FACTOR: u32 = 200;
/// The upper limit to which slow scans can stretch the manifest directory's polling interval.
const MAX_SCAN_INTERVAL: Duration = Duration::from_secs(30);

impl Default for Settings {
    fn default() -> Self {
        Self {
            quiet: Duration::from_millis(200),
            busy: Duration::from_secs(2),
            settle: Duration::from_secs(2),
            rescan: Duration::from_secs(5),
            patience: Duration::from_secs(30),
            limits: Limits::default(),
        }
    }
}

/// Why the manifest directory cannot be watched.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// The directory does not exist or cannot be read.
    #[error("the manifests directory {} cannot be read: {error}; create it or name another one", dir.display())]
    Unreadable {
        /// The directory's path.
        dir: PathBuf,
        /// The I/O error.
        error: std::io::Error,
    },
    /// The path is not a directory.
    #[error("{} is not a directory: specify the directory that contains the manifests", .0.display())]
    NotAFolder(PathBuf),
}

/// A source that watches a manifest directory.
#[derive(Debug)]
pub struct FilesSource {
    dir: PathBuf,
    settings: Settings,
    disk: Arc<dyn Disk>,
    reader: Arc<Mutex<Reader>>,
    reading: Option<Reading>,
    settle: Settle,
    synth: Synth,
    watch: Option<Watch>,
    debounce: Debounce,
    /// When the last directory scan ended, and how long it took. The duration stretches the polling interval, so it is stored as zero if
    /// the scan found changes. `None` before the first scan.
    scanned: Option<(Instant, Duration)>,
}

/// The state that the blocking thread needs to scan the manifest directory.
#[derive(Debug)]
struct Reader {
    scanner: Scanner,
    follower: Option<Follower>,
}

/// A manifest directory scan in progress.
#[derive(Debug)]
struct Reading {
    scan: JoinHandle<(Followed, Scan)>,
    began: Instant,
    /// Whether this scan has been reported as slow.
    reported: bool,
}

impl FilesSource {
    /// Watches `dir`, which must exist but may be empty.
    pub fn new(dir: impl AsRef<Path>, settings: Settings) -> Result<Self, FilesError> {
        let unreadable = |error| FilesError::Unreadable {
            dir: dir.as_ref().to_owned(),
            error,
        };
        let dir = std::path::absolute(dir.as_ref()).map_err(unreadable)?;
        if !std::fs::metadata(&dir).map_err(unreadable)?.is_dir() {
            return Err(FilesError::NotAFolder(dir));
        }
        std::fs::read_dir(&dir).map_err(unreadable)?;
        Ok(Self::on(Arc::new(Kernel), dir, settings))
    }

    /// Watches `dir` on the file system `disk`.
    fn on(disk: Arc<dyn Disk>, dir: PathBuf, settings: Settings) -> Self {
        let scanner = Scanner::on(Arc::clone(&disk), dir.clone(), settings.limits.clone());
        let reader = Reader {
            scanner,
            follower: None,
        };
        Self {
            disk,
            reader: Arc::new(Mutex::new(reader)),
            reading: None,
            settle: Settle::new(settings.settle),
            synth: Synth::default(),
            watch: None,
            debounce: Debounce::new(settings.quiet, settings.busy),
            scanned: None,
            dir,
            settings,
        }
    }

    /// Starts a manifest directory scan on a blocking thread.
    fn begin(&mut self) {
        let new = self.watch.is_none();
        let watch = self.watch.get_or_insert_with(|| Watch::new(&self.dir));
        let follower = new.then(|| watch.follower(&self.dir)).flatten();
        let (reader, disk) = (Arc::clone(&self.reader), Arc::clone(&self.disk));
        let scan = tokio::task::spawn_blocking(move || {
            let mut reader = reader.lock().unwrap_or_else(PoisonError::into_inner);
            if follower.is_some() {
                reader.follower = follower;
            }
            let followed = reader.follower.as_mut().map(|f| f.follow(&*disk));
            (followed.unwrap_or_default(), reader.scanner.scan())
        });
        self.reading = Some(Reading {
            scan,
            began: Instant::now(),
            reported: false,
        });
    }

    /// Processes a finished directory scan. Returns the resulting object changes, if any.
    fn end(&mut self, read: Result<(Followed, Scan), JoinError>, began: Instant) -> Option<Batch> {
        self.debounce.done(began);
        let took = began.elapsed();
        let batch = match read {
            Ok((followed, scan)) => {
                if let Some(watch) = &mut self.watch {
                    watch.follows(followed);
                }
                self.settle.step(scan, Instant::now())
            }
            Err(error) => {
                tracing::error!(%error, "reading the manifests directory failed; retrying");
                None
            }
        };
        // The polling interval grows with the recorded scan duration. Record zero after a change, so that the next scan comes soon.
        let took = if batch.is_some() {
            Duration::ZERO
        } else {
            took
        };
        self.scanned = Some((Instant::now(), took));
        batch
    }

    /// Reports that reading the directory takes too long.
    fn report_slow_scan(&mut self) -> Option<Batch> {
        let limit = self.settings.patience;
        tracing::warn!(folder = %self.dir.display(), "reading the manifests directory has taken more than {limit:?} and is still in progress. The directory is very large, or its file system is unresponsive");
        let scan = Scan {
            missing: Some(format!(
                "{}: reading it takes more than {limit:?}",
                self.dir.display()
            )),
            ..Scan::default()
        };
        self.settle.step(scan, Instant::now())
    }

    fn due(&self) -> Instant {
        let Some((scanned, took)) = self.scanned else {
            return Instant::now();
        };
        let rescan = match &self.watch {
            Some(watch) if watch.needs_polling() => {
                self.settings.rescan.min(Duration::from_secs(1))
            }
            _ => self
                .settings
                .rescan
                .max((took * IDLE_SCAN_FACTOR).min(MAX_SCAN_INTERVAL)),
        };
        [self.debounce.due(), self.settle.due()]
            .into_iter()
            .flatten()
            .fold(scanned + rescan, Instant::min)
    }
}

impl Source for FilesSource {
    /// Waits for the next batch. Cancel-safe: a scan in progress continues.
    async fn next(&mut self) -> Option<Batch> {
        loop {
            let Some(reading) = &mut self.reading else {
                let due = self.due();
                if due <= Instant::now() {
                    self.begin();
                    continue;
                }
                tokio::select! {
                    () = or_pending(self.watch.as_mut().map(Watch::changed)) => self.debounce.event(Instant::now()),
                    () = tokio::time::sleep_until(due.into()) => {}
                }
                continue;
            };
            let began = reading.began;
            let late = tokio::time::sleep_until((began + self.settings.patience).into());
            let batch = tokio::select! {
                read = &mut reading.scan => {
                    self.reading = None;
                    self.end(read, began)
                }
                () = or_pending(self.watch.as_mut().map(Watch::changed)) => {
                    self.debounce.event(Instant::now());
                    continue;
                }
                () = late, if !reading.reported => {
                    reading.reported = true;
                    self.report_slow_scan()
                }
            };
            if let Some(batch) = batch {
                return Some(self.synth.apply(batch));
            }
        }
    }
}
