//! Log levels, from `FERROLB_LOG` or from a file that may change at run time.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ferrolb_api::state_file::read_named;
use tracing::{info, warn};
use tracing_subscriber::EnvFilter;

/// Silences noisy libraries. kube logs every attempt, whereas our sources and writers log each problem once, with a fix. The netlink
/// library warns of a full socket, from which its callers recover.
const LIBRARY_LEVELS: &str = "kube_client=off,kube_runtime=error,netlink_proto::framed=error";
/// How often the log level file is read.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The size limit of the log level file.
const MAX_FILE_BYTES: u64 = 4096;

/// The log levels that apply without a file: `FERROLB_LOG`, or `info`.
pub(super) fn default_filter() -> EnvFilter {
    let asked = std::env::var("FERROLB_LOG").ok();
    let asked =
        asked.and_then(|asked| EnvFilter::try_new(format!("{LIBRARY_LEVELS},{asked}")).ok());
    asked.unwrap_or_else(|| EnvFilter::new(format!("info,{LIBRARY_LEVELS}")))
}

/// Applies the log levels in `file` now, and again whenever the file changes.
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
                info!(levels, "the log levels have changed");
            }
            Err(why) => warn!("{}: {why}; the log levels are unchanged", file.display()),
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

/// Reads the log level file. A missing file counts as empty.
fn read(file: &Path) -> Result<String, String> {
    if file.exists() {
        read_named(file, MAX_FILE_BYTES).map_err(|error| error.to_string())
    } else {
        Ok(String::new())
    }
}

/// Parses the log level file; targets that it omits log at `info`. Levels are validated here, because tracing would treat a misspelt
/// level as a target name and log nothing else.
fn parse(text: &str) -> Result<EnvFilter, String> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(default_filter());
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
