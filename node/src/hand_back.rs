//! Starts hand-back (forwarding connections to a VIP's previous owner) on a thread of its own, where neither a long proxy sync nor a long
//! list of Services delays it.

use ferrolb_api::hand_back::{SpeakerEnds, channels};
use ferrolb_api::internal::PeerFeed;
use ferrolb_proxy::hand_back::Status;
use ferrolb_proxy::inspections::Inspections;
use ferrolb_proxy::internal::{HandBackWiring, run_hand_back};
use tokio::sync::watch;

use crate::coexist::launch::Launch;
use crate::error::Error;
use crate::thread;

/// The agent's handle on hand-back, which forwards TCP connections to a VIP's previous owner. Off until started.
#[derive(Debug, Default)]
pub(crate) struct HandBackPart {
    status: watch::Sender<Status>,
    asked: Inspections,
}

impl HandBackPart {
    /// Starts the connection hand-back thread, and returns the channels for the speaker. The thread ends with the speaker.
    pub(crate) fn start(
        &self,
        me: &str,
        timer_scale: f64,
        peer_feed: PeerFeed,
        launch: &Launch,
    ) -> Result<SpeakerEnds, Error> {
        let (speaker, ends) = channels();
        let me = me.to_owned();
        let wiring = HandBackWiring {
            speaker: ends,
            peer_feed,
            has_other_speaker: launch.has_speaker.clone(),
            status: self.status.clone(),
            asked: self.asked.clone(),
        };
        thread::spawn_ordinary("hand-back", move || async move {
            run_hand_back(&me, timer_scale, wiring).await;
            Ok(())
        })?;
        Ok(speaker)
    }

    /// The latest hand-back status. This also requests a new count of the connections to this node's former VIPs, which a later call
    /// returns.
    pub(crate) fn status(&self) -> Status {
        self.asked.ask();
        self.status.borrow().clone()
    }
}
