//! Serves the web UI and its JSON status over HTTP, for `ferrolb ui` and for the controller.
//!
//! The UI is served on localhost only. Other users of the machine, and pages of other sites (by DNS rebinding), can reach its port
//! too, but not guess its path. The status is read only while a browser shows it.

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ferrolb_node::http::{self, Method, Port, Reply, StatusCode};
use ferrolb_speaker::ownership::wire::key::random_u64;
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::error::Error;

/// The interval between status refreshes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// If a refresh takes longer than this, the page warns that it may be out of date.
const SLOW_REFRESH_THRESHOLD: Duration = Duration::from_secs(5);
/// The web UI's cached status is discarded if no browser has fetched it for this long.
const STATUS_TTL: Duration = Duration::from_secs(10);

/// The answer for an unknown path. A redirection would reveal the secret path.
const NOT_FOUND_BODY: &str = "The ferrolb web UI has a secret path, which changes at each start. Open the full URL that `ferrolb ui` printed, \
 or that the controller logged.\n";

/// The web UI, served at a secret path.
#[derive(Debug)]
pub(crate) struct Site {
    base: String,
    /// The cached status as JSON. `None` if no browser has requested it recently.
    status: Mutex<Option<String>>,
    requested: Notify,
}

impl Site {
    /// Creates the site with a random secret path.
    pub(crate) fn new() -> Result<Arc<Self>, Error> {
        let [first, second] = [(); 2].map(|()| random_u64().map_err(Error::failed));
        Ok(Arc::new(Self {
            base: format!("/{:016x}{:016x}/", first?, second?),
            status: Mutex::default(),
            requested: Notify::new(),
        }))
    }

    /// Starts listening. Returns the listener and the page's URL.
    pub(crate) fn open(self: &Arc<Self>, at: SocketAddr) -> Result<(Port, String), String> {
        let site = Arc::clone(self);
        let port = http::open(at, move |method, path| site.answer(method, path))?;
        Ok((port, format!("http://{at}{}", self.base)))
    }

    /// Refreshes the cached status whenever browsers request it. `look` returns the status as JSON. Never returns.
    pub(crate) async fn follow<F>(&self, look: impl Fn() -> F)
    where
        F: Future<Output = Result<String, Error>>,
    {
        loop {
            if timeout(STATUS_TTL, self.requested.notified())
                .await
                .is_err()
            {
                *self.status() = None;
                self.requested.notified().await;
            }
            let error = |error: Error| json!({ "error": error.to_string() }).to_string();
            let mut looking = std::pin::pin!(look());
            let now = match timeout(SLOW_REFRESH_THRESHOLD, &mut looking).await {
                Ok(now) => now,
                Err(_) => {
                    let slow = "There is no answer yet, so this page may be out of date";
                    *self.status() = Some(json!({ "error": slow }).to_string());
                    looking.await
                }
            };
            let now = now.unwrap_or_else(error);
            *self.status() = Some(now);
            sleep(REFRESH_INTERVAL).await;
        }
    }

    fn status(&self) -> MutexGuard<'_, Option<String>> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Serves the page's static files and `status.json`.
    fn answer(&self, method: &Method, path: &str) -> Reply {
        if method != Method::GET {
            return http::plain(StatusCode::METHOD_NOT_ALLOWED, "");
        }
        match path.strip_prefix(&self.base) {
            Some("") => http::page("text/html; charset=utf-8", include_str!("page.html")),
            Some("page.css") => http::page("text/css", include_str!("page.css")),
            Some("page.js") => http::page("text/javascript", include_str!("page.js")),
            Some("status.json") => {
                self.requested.notify_one();
                let status = self.status().clone();
                let waiting = || json!({ "waiting": true }).to_string();
                http::page("application/json", status.unwrap_or_else(waiting))
            }
            _ => http::plain(StatusCode::NOT_FOUND, NOT_FOUND_BODY),
        }
    }
}
