//! Reloads the shared key from its file, so that the key can be rotated without a restart.

use std::path::PathBuf;
use std::time::Duration;

use ferrolb_api::internal::send_if_changed;
use ferrolb_api::problem::{Cause, Part, Problem, Subject, kinds};
use ferrolb_speaker::ownership::wire::key::{Key, KeyError};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

/// How often the key file is read.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Polls the key file, and sends the result of `derive` to `key`. The returned receiver holds the file's current problem, if any.
pub(crate) fn watch(
    file: PathBuf,
    key: watch::Sender<Key>,
    derive: impl Fn(Key) -> Key + Send + 'static,
) -> watch::Receiver<Option<Problem>> {
    let (tell, problem) = watch::channel(None);
    tokio::spawn(async move {
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = tell.closed() => return,
                _ = tick.tick() => {}
            }
            let path = file.clone();
            let read = tokio::task::spawn_blocking(move || Key::read(&path)).await;
            let Ok(read) = read else { return };
            let now = match read.map(&derive) {
                Ok(read) => {
                    send_if_changed(&key, read);
                    None
                }
                Err(error) => Some(problem_with(error)),
            };
            tell.send_if_modified(|before| {
                let changed = *before != now;
                if changed {
                    match &now {
                        Some(problem) => warn!("{problem}"),
                        None => info!(file = %file.display(), "the key file can be read again"),
                    }
                    *before = now;
                }
                changed
            });
        }
    });
    problem
}

fn problem_with(error: KeyError) -> Problem {
    let text = format!(
        "{error}. The agent keeps using the previously loaded key, but would fail to restart"
    );
    let cause = Cause::reported(kinds::NO_KEY, text);
    Problem::new(Subject::part(Part::Speaker), cause).field("--key-file")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn another_key_is_used_at_once_and_a_file_without_one_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("key");
        let write = |text: &str| std::fs::write(&file, text).unwrap();
        write("the first key of this cluster");
        let (key, mut used) = watch::channel(Key::read(&file).unwrap());
        let mut problem = watch(file.clone(), key, |key| key);
        write("the next key, for whatever reason");
        used.changed().await.unwrap();
        assert!(*used.borrow_and_update() == Key::derive(b"the next key, for whatever reason"));
        assert_eq!(*problem.borrow(), None);
        let mut said = async || {
            problem.changed().await.unwrap();
            problem
                .borrow_and_update()
                .as_ref()
                .map(ToString::to_string)
        };
        write("short");
        assert!(said().await.unwrap().contains("holds 5 bytes"));
        std::fs::remove_file(&file).unwrap();
        assert!(said().await.unwrap().contains("would fail to restart"));
        write("the next key, for whatever reason\n");
        assert_eq!(said().await, None);
        assert!(!used.has_changed().unwrap());
    }
}
