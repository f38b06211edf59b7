//! Sends on a watch channel without needless wake-ups.

use tokio::sync::watch;

/// Stores `new`, and notifies the receivers only if it differs from the previous value.
pub fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, new: T) {
    sender.send_if_modified(|current| {
        let has_changed = *current != new;
        *current = new;
        has_changed
    });
}
