//! The released entry point of hand-back.

use ferrolb_api::hand_back::TaskEnds;
use ferrolb_api::internal::{Peers, peer_channels};
use tokio::sync::watch;

use crate::hand_back::Status;
use crate::inspections::Inspections;
use crate::internal::{HandBackWiring, run_hand_back};

/// Runs hand-back until the speaker ends. Without a peer table, a failed node counts as flushed, and loses its slots after five seconds.
pub async fn run(
    me: &str,
    timer_scale: f64,
    speaker: TaskEnds,
    status: watch::Sender<Status>,
    asked: Inspections,
) {
    let wiring = HandBackWiring {
        speaker,
        peer_feed: peer_channels(Peers::new()).1,
        has_other_speaker: None,
        status,
        asked,
    };
    run_hand_back(me, timer_scale, wiring).await;
}
