//! The log on standard error.
//!
//! A dedicated thread writes the log. If the reader stalls (a stopped log collector, a full pipe), lines are dropped and counted, and
//! no other thread blocks.

mod levels;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::time::Duration;

use clap::Args;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

use crate::headings::STATUS_HEADING;

/// How many log lines may be queued before new ones are dropped.
const MAX_QUEUED_LINES: usize = 4096;
/// How long the process waits at exit for the log to be flushed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How a daemon logs.
#[derive(Debug, Args)]
pub(crate) struct LogArgs {
    /// Log in JSON
    #[arg(long, overrides_with = "log_json", help_heading = STATUS_HEADING)]
    log_json: bool,

    /// File with log levels, such as `debug` or `info,ferrolb_speaker=debug`. You can create, edit
    /// or delete the file at runtime. Without the file, $FERROLB_LOG applies
    #[arg(long, value_name = "FILE", help_heading = STATUS_HEADING)]
    log_levels: Option<PathBuf>,
}

/// Starts logging. Keep the returned guard until exit: dropping it flushes the log.
pub(crate) fn init(args: &LogArgs) -> Log {
    let lines = LineWriter::start(io::stderr(), args.log_json);
    let log = Log(lines.to.clone());
    let (filter, handle) = reload::Layer::new(levels::default_filter());
    let format = fmt::layer()
        .with_ansi(false)
        .with_writer(move || lines.clone());
    let format = if args.log_json {
        format.json().boxed()
    } else {
        format.boxed()
    };
    Registry::default().with(filter).with(format).init();
    if let Some(file) = args.log_levels.clone() {
        levels::follow(file, move |filter| drop(handle.reload(filter)));
    }
    log
}

/// Prints an error on standard error, waiting at most `FLUSH_TIMEOUT` if the pipe is blocked.
pub(crate) fn print_error(text: String) {
    let (done, printed) = channel();
    std::thread::spawn(move || {
        eprintln!("{text}");
        let _ = done.send(());
    });
    let _ = printed.recv_timeout(FLUSH_TIMEOUT);
}

enum Entry {
    Line(Vec<u8>),
    /// A flush marker, acknowledged once all earlier lines are written.
    End(Sender<()>),
}

/// A guard that flushes the log when dropped.
pub(crate) struct Log(SyncSender<Entry>);

impl Drop for Log {
    fn drop(&mut self) {
        let (done, written) = channel();
        let to = self.0.clone();
        // Send from another thread, because the log queue may be full and its reader stalled.
        std::thread::spawn(move || to.send(Entry::End(done)));
        let _ = written.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// The tracing subscriber's writer. Each `write` call queues one line.
#[derive(Clone)]
struct LineWriter {
    to: SyncSender<Entry>,
    lost: Arc<AtomicUsize>,
}

impl LineWriter {
    fn start(out: impl Write + Send + 'static, json: bool) -> Self {
        let (to, entries) = sync_channel(MAX_QUEUED_LINES);
        let lost = Arc::default();
        let missing = Arc::clone(&lost);
        std::thread::spawn(move || write(out, json, &entries, &missing));
        Self { to, lost }
    }
}

impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.to.try_send(Entry::Line(line.to_vec())).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write(mut out: impl Write, json: bool, entries: &Receiver<Entry>, lost: &AtomicUsize) {
    for entry in entries {
        if let Entry::Line(line) = &entry {
            let _ = out.write_all(line);
        }
        let lost = lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            let text = format!("{lost} lines of this log are missing, because nothing read it");
            let line = if json {
                format!(
                    r#"{{"level":"WARN","fields":{{"message":"{text}"}},"target":"ferrolb::log"}}"#
                )
            } else {
                format!(" WARN ferrolb::log: {text}")
            };
            let _ = out.write_all(format!("{line}\n").as_bytes());
        }
        if let Entry::End(done) = entry {
            let _ = done.send(());
        }
    }
}

#[cfg(test)]
mod tests;
