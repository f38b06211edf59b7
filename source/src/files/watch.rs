//! Decides when to rescan, by debouncing inotify events. Watches the manifest directory, its subdirectories, and its entry in the parent
//! directory, because the whole directory may be replaced.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use inotify::{EventStream, Inotify, WatchDescriptor, WatchMask, Watches};

use super::disk::Disk;

/// The inotify read buffer size: enough for a few hundred events.
const EVENT_BUFFER_BYTES: usize = 16 << 10;

/// Debounces inotify events: fires `quiet` after the last event, but at most `busy` after the first.
#[derive(Debug)]
pub struct Debounce {
    quiet: Duration,
    busy: Duration,
    /// The times of the first and last unhandled inotify events.
    events: Option<(Instant, Instant)>,
}

impl Debounce {
    /// Creates a debouncer that fires `quiet` after the last event, or at most `busy` after the first.
    pub fn new(quiet: Duration, busy: Duration) -> Self {
        Self {
            quiet,
            busy,
            events: None,
        }
    }

    /// Records an inotify event.
    pub fn event(&mut self, now: Instant) {
        let first = self.events.map_or(now, |(first, _)| first);
        self.events = Some((first, now));
    }

    /// When the next scan is due, or `None` if no event is pending.
    pub fn due(&self) -> Option<Instant> {
        let (first, last) = self.events?;
        Some((last + self.quiet).min(first + self.busy))
    }

    /// Clears the pending inotify events, unless one arrived after the scan `began`.
    pub fn done(&mut self, began: Instant) {
        if self.events.is_some_and(|(_, last)| last <= began) {
            self.events = None;
        }
    }
}

/// Receives inotify events for a manifest directory.
pub struct Watch {
    /// The last component of the manifest directory's path.
    name: Option<OsString>,
    stream: Option<EventStream<Vec<u8>>>,
    followed: Followed,
}

/// The active inotify watch descriptors.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Followed {
    /// The watch on the manifest directory's parent.
    parent: Option<WatchDescriptor>,
    directories: Vec<WatchDescriptor>,
}

/// Adds and removes inotify watches as directories change. Separate from the event stream, because file system calls may hang.
#[derive(Debug)]
pub(super) struct Follower {
    dir: PathBuf,
    watches: Watches,
    followed: BTreeMap<PathBuf, WatchDescriptor>,
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl Watch {
    /// Opens inotify; needs a tokio runtime. If inotify is unavailable, the directory is only polled.
    pub fn new(dir: &Path) -> Self {
        let stream = Inotify::init()
            .and_then(|inotify| inotify.into_event_stream(vec![0; EVENT_BUFFER_BYTES]))
            .inspect_err(|error| tracing::warn!(%error, "inotify is not available, so the manifests directory is read every second"))
            .ok();
        Self {
            name: dir.file_name().map(OsString::from),
            stream,
            followed: Followed::default(),
        }
    }

    /// Whether inotify is unavailable, so that the directory must be polled.
    pub fn needs_polling(&self) -> bool {
        self.stream.is_none()
    }

    /// The former name of [`Watch::needs_polling`].
    #[doc(hidden)]
    pub fn is_deaf(&self) -> bool {
        self.needs_polling()
    }

    /// A handle for adding and removing inotify watches, or `None` without inotify.
    pub(super) fn follower(&self, dir: &Path) -> Option<Follower> {
        let stream = self.stream.as_ref()?;
        Some(Follower {
            dir: dir.to_owned(),
            watches: stream.watches(),
            followed: BTreeMap::new(),
        })
    }

    /// Records the active watch descriptors, which are used to filter events.
    pub(super) fn follows(&mut self, followed: Followed) {
        self.followed = followed;
    }

    /// Waits for a change in the directory. Never returns without inotify. Cancel-safe.
    pub async fn changed(&mut self) {
        loop {
            let event = match &mut self.stream {
                Some(stream) => stream.next().await,
                None => std::future::pending().await,
            };
            match event {
                Some(Ok(event)) => {
                    // Ignore events for other entries of the parent directory, which may be busy.
                    let elsewhere = self.followed.parent.as_ref() == Some(&event.wd)
                        && !self.followed.directories.contains(&event.wd)
                        && event.name.is_some()
                        && event.name != self.name;
                    if !elsewhere {
                        return;
                    }
                }
                Some(Err(error)) => {
                    tracing::warn!(%error, "inotify failed, so the manifests directory is read every second");
                    self.stream = None;
                    return;
                }
                None => {
                    self.stream = None;
                    return;
                }
            }
        }
    }
}

impl Follower {
    /// Adds inotify watches for the current manifest directories. Call this before they are read, so that changes in the meantime are
    /// noticed.
    pub(super) fn follow(&mut self, disk: &dyn Disk) -> Followed {
        let replaced = WatchMask::CREATE | WatchMask::MOVE | WatchMask::DELETE;
        let inside = replaced
            | WatchMask::CLOSE_WRITE
            | WatchMask::MODIFY
            | WatchMask::ATTRIB
            | WatchMask::DELETE_SELF
            | WatchMask::MOVE_SELF;
        let mut parent = None;
        if let Some(above) = self.dir.parent() {
            let mask = replaced | WatchMask::ONLYDIR;
            parent = self.watches.add(above, mask).ok();
        }
        let mut followed = BTreeMap::new();
        for folder in std::iter::once(self.dir.clone()).chain(disk.subdirectories(&self.dir)) {
            // This fails if the directory was just deleted or the inotify watch limit is reached. Polling is the fallback.
            if let Ok(watch) = self.watches.add(&folder, inside | WatchMask::ONLYDIR) {
                followed.insert(folder, watch);
            }
        }
        for old in self.followed.values() {
            if !followed.values().any(|new| new == old) && parent.as_ref() != Some(old) {
                // Ignore errors: the kernel removes the inotify watch of a deleted directory.
                self.watches.remove(old.clone()).ok();
            }
        }
        self.followed = followed;
        Followed {
            parent,
            directories: self.followed.values().cloned().collect(),
        }
    }
}
