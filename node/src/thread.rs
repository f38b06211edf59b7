//! A thread with its own runtime, for work that nothing else in the process may delay.
//!
//! The speaker runs on such a thread. A list of ten thousand Services, a pass of the proxy, a report or a slow disk can keep the other
//! threads busy, and a heartbeat that is late by a few hundred milliseconds causes a failover. So the thread also requests real-time
//! [`priority`].

mod priority;

use std::future::Future;

use tokio::sync::oneshot;

use crate::error::Error;

/// Runs a future on its own thread, with real-time priority if permitted. The thread ends with the future. `name`: at most 15 bytes, as
/// shown by `ps -L`.
pub(crate) fn spawn<F>(
    name: &'static str,
    start: impl FnOnce() -> F + Send + 'static,
) -> Result<ThreadHandle, Error>
where
    F: Future<Output = Result<(), Error>>,
{
    spawn_with(name, priority::take, start)
}

/// Like [`spawn`], without real-time priority.
pub(crate) fn spawn_ordinary<F>(
    name: &'static str,
    start: impl FnOnce() -> F + Send + 'static,
) -> Result<ThreadHandle, Error>
where
    F: Future<Output = Result<(), Error>>,
{
    spawn_with(name, |_| false, start)
}

fn spawn_with<F>(
    name: &'static str,
    prefer: fn(&str) -> bool,
    start: impl FnOnce() -> F + Send + 'static,
) -> Result<ThreadHandle, Error>
where
    F: Future<Output = Result<(), Error>>,
{
    let (ended, end) = oneshot::channel();
    let run = move || {
        let preferred = prefer(name);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let result = match runtime {
            Ok(runtime) => {
                if preferred {
                    runtime.spawn(priority::throttle(name));
                }
                runtime.block_on(start())
            }
            Err(error) => Err(Error::failed(error)),
        };
        // The receiver is gone if the agent is already shutting down.
        let _ = ended.send(result);
    };
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(run)
        .map_err(Error::failed)?;
    Ok(ThreadHandle { name, end })
}

/// A handle to wait for the end of a thread.
#[derive(Debug)]
pub(crate) struct ThreadHandle {
    name: &'static str,
    end: oneshot::Receiver<Result<(), Error>>,
}

impl ThreadHandle {
    /// Waits for the thread to finish, and returns its future's result.
    pub(crate) async fn wait(self) -> Result<(), Error> {
        self.end.await.unwrap_or_else(|_| {
            Err(Error::Failed(format!(
                "the thread `{}` ended unexpectedly; its last messages are above",
                self.name
            )))
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[tokio::test]
    async fn the_result_of_the_thread_is_waited_for() {
        let end = spawn("test", || async {
            assert_eq!(std::thread::current().name(), Some("test"));
            Err(Error::Failed("as asked".into()))
        });
        assert_eq!(
            end.unwrap().wait().await.unwrap_err().to_string(),
            "as asked"
        );
    }

    #[tokio::test]
    async fn a_thread_that_panics_ends_with_an_error() {
        let end = spawn("test", || async { panic!("this is part of the test") });
        let error = end.unwrap().wait().await.unwrap_err().to_string();
        assert!(error.contains("thread `test` ended"), "{error}");
    }
}
