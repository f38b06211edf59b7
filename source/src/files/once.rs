//! Reads manifests once, without watching, for validation.

use std::fs::File;
use std::io::{self, stdin};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::change::Batch;
use serde_json::Value;

use super::scan::{Limits, Scan, Scanner};
use super::settle::Settle;
use super::{document, split};
use crate::synth::Synth;
use crate::{decode, text, yaml};

/// Reads all objects from a directory, a file, or standard input (`-`). Reported locations start with `path`.
pub fn read(path: &Path) -> io::Result<Batch> {
    Ok(batch(scan(path)?.0))
}

/// Like [`read`], for several paths that form one set of manifests. Also passes each raw document or list item to `visit`, with its
/// location. An error names its path.
#[doc(hidden)]
pub fn read_each(paths: &[PathBuf], mut visit: impl FnMut(&str, Value)) -> io::Result<Batch> {
    let mut all = Scan::default();
    for path in paths {
        let named = |error| io::Error::other(format!("{}: {error}", path.display()));
        let (one, mut text) = scan(path).map_err(named)?;
        for (name, _) in one.files.iter().filter(|(_, read)| !read.misnamed) {
            let file = Some(Path::new(name)).filter(|file| file.is_file());
            let text = text.take().or_else(|| content(file?).ok());
            for (line, document) in split::documents(&text.unwrap_or_default()) {
                let (mut value, _) = yaml::lenient(document).unwrap_or_default();
                let origin = format!("{name}:{line}");
                match decode::items(&mut value) {
                    Some(items) => items.for_each(|item| visit(&origin, item)),
                    None => visit(&origin, value),
                }
            }
        }
        all.files.extend(one.files);
        all.problems.extend(one.problems);
    }
    Ok(batch(all))
}

/// The text of a file, or of a pipe such as a shell's `<(command)`.
fn content(path: &Path) -> io::Result<String> {
    text::read(File::open(path)?, Limits::default().file_bytes)
}

/// Scans a directory, a file or standard input. Also returns the text unless `path` is a directory, because a pipe cannot be read twice.
fn scan(path: &Path) -> io::Result<(Scan, Option<String>)> {
    let (name, text) = if path == Path::new("-") {
        let text = text::read(stdin(), Limits::default().file_bytes)?;
        ("stdin".to_owned(), text)
    } else if path.metadata()?.is_dir() {
        return Ok((scan_directory(path)?, None));
    } else {
        (path.display().to_string(), content(path)?)
    };
    if text.is_empty() {
        // Empty input is an error, because the command that should have written it may have failed.
        return Err(io::Error::other("it is empty"));
    }
    let read = document::read(&name, "default", &text);
    let mut scan = Scan::default();
    scan.files.insert(name, Arc::new(read));
    Ok((scan, Some(text)))
}

/// Scans a directory, and prefixes all file names and locations with `path`.
fn scan_directory(path: &Path) -> io::Result<Scan> {
    let mut scan = Scanner::new(path.to_owned(), Limits::default()).scan();
    if let Some(error) = scan.missing.take() {
        return Err(io::Error::other(error));
    }
    let within = |origin: &str| path.join(origin).display().to_string();
    let mut problems = Vec::from_iter(&mut scan.problems);
    for read in scan.files.values_mut().map(Arc::make_mut) {
        problems.extend(&mut read.problems);
        for object in &mut read.objects {
            object.origin.file = within(&object.origin.file).into();
        }
    }
    for problem in problems {
        problem.origin = within(&problem.origin);
    }
    let files = scan.files.into_iter();
    scan.files = files.map(|(name, read)| (within(&name), read)).collect();
    Ok(scan)
}

fn batch(scan: Scan) -> Batch {
    let batch = Settle::new(Duration::ZERO).step(scan, Instant::now());
    let mut batch = batch.unwrap_or_default();
    // Derive EndpointSlices from Pods as an agent would, so that validation reports if there are too many endpoints.
    batch.problems = Synth::default().apply(batch.clone()).problems;
    batch
}

#[doc(hidden)]
pub use crate::compat::{read_all, read_with_values};
