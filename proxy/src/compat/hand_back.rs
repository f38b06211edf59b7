//! The hand-back entry point from earlier releases, kept for API compatibility.

use ferrolb_api::hand_back::TaskEnds;
use ferrolb_api::internal::{Peers, peer_channels};
use tokio::sync::watch;

use crate::hand_back::Status;
use crate::inspections::Inspections;
use crate::internal::{HandBackWiring, run_hand_back};

/// Runs hand-back (forwarding unknown TCP segments to a VIP's previous owners) until the speaker ends, without node liveness data. A failed
/// node is treated like one whose nftables tables were flushed, and gets no more segments after five seconds.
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
