//! Starts hand-back on a thread of its own, where neither a long pass of the proxy nor a long list of Services delays it.

use ferrolb_api::hand_back::{SpeakerEnds, channels};
use ferrolb_proxy::hand_back::{Status, run};
use ferrolb_proxy::inspections::Inspections;
use tokio::sync::watch;

use crate::error::Error;
use crate::thread;

/// The agent's handle on hand-back, which is off until it is started.
#[derive(Debug, Default)]
pub(crate) struct HandBackPart {
    status: watch::Sender<Status>,
    asked: Inspections,
}

impl HandBackPart {
    /// Starts the thread, and returns the channels for the speaker. The thread ends with the speaker.
    pub(crate) fn start(&self, me: &str, timer_scale: f64) -> Result<SpeakerEnds, Error> {
        let (speaker, ends) = channels();
        let (me, status, asked) = (me.to_owned(), self.status.clone(), self.asked.clone());
        thread::spawn_ordinary("hand-back", move || async move {
            run(&me, timer_scale, ends, status, asked).await;
            Ok(())
        })?;
        Ok(speaker)
    }

    /// The latest status. This also requests a new count of the connections, which a later call returns.
    pub(crate) fn status(&self) -> Status {
        self.asked.ask();
        self.status.borrow().clone()
    }
}
