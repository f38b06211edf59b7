//! Which lines the log has: those that `FERROLB_LOG` asks for, or a file that may change while the program runs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ferrolb_api::state_file::read_named;
use tracing::{info, warn};
use tracing_subscriber::EnvFilter;

/// The client library logs every attempt; the sources and writers log each problem once, with a remedy. The netlink library warns of
/// a full socket, which its users make up for.
const LIBRARY_LEVELS: &str = "kube_client=off,kube_runtime=error,netlink_proto::framed=error";
/// How often the file is read.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Its limit, in bytes.
const MAX_FILE_BYTES: u64 = 4096;

/// The levels without a file.
pub(super) fn usual() -> EnvFilter {
    let asked = std::env::var("FERROLB_LOG").ok();
    let asked =
        asked.and_then(|asked| EnvFilter::try_new(format!("{LIBRARY_LEVELS},{asked}")).ok());
    asked.unwrap_or_else(|| EnvFilter::new(format!("info,{LIBRARY_LEVELS}")))
}

/// Sets the levels that the file has now, and then whenever it changes.
pub(super) fn follow(file: PathBuf, set: impl Fn(EnvFilter) + Send + 'static) {
    let mut known = Ok(String::new());
    let mut look = move || {
        let text = read(&file);
        if text == known {
            return;
        }
        match text.clone().and_then(|text| parse(&text)) {
            Ok(filter) => {
                let levels = filter.to_string();
                set(filter);
                info!(levels, "the levels of the log have changed");
            }
            Err(why) => warn!(
                "{}: {why}; the levels of the log stay as they are",
                file.display()
            ),
        }
        known = text;
    };
    look();
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(POLL_INTERVAL);
            look();
        }
    });
}

/// A file that does not exist is empty.
fn read(file: &Path) -> Result<String, String> {
    match file.exists() {
        true => read_named(file, MAX_FILE_BYTES).map_err(|error| error.to_string()),
        false => Ok(String::new()),
    }
}

/// What it does not name logs as usual. The library would take a misspelt level for the name of a part, and log nothing else.
fn parse(text: &str) -> Result<EnvFilter, String> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(usual());
    }
    let level = |one: &str| {
        one.rsplit('=')
            .next()
            .unwrap_or(one)
            .parse::<tracing::level_filters::LevelFilter>()
    };
    if text
        .split(',')
        .any(|one| one.is_empty() || level(one).is_err())
    {
        return Err("write a level (error, warn, info, debug, trace), or a list such as info,ferrolb_speaker=debug".to_owned());
    }
    EnvFilter::try_new(format!("info,{LIBRARY_LEVELS},{text}")).map_err(|error| error.to_string())
}
