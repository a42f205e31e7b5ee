//! Subscriptions of local clients to the changes of actors. One task per actor polls its version:
//! at once when the owner sends a change notification, on each new view, and periodically.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, watch};

use crate::call::Version;
use crate::protocol::part::ASKED_AGAIN_MS;
use crate::protocol::types::Key;
use crate::sync::lock;

/// The longest interval between two polls of a version.
pub(super) const ASKED_AGAIN: Duration = Duration::from_millis(ASKED_AGAIN_MS);

/// The actors to which local clients are subscribed.
#[derive(Default)]
pub(crate) struct Changes(Mutex<HashMap<Key, Followed>>);

/// The subscription to one actor's version.
#[derive(Clone)]
pub(super) struct Followed {
    version: watch::Sender<Version>,
    /// Wakes the polling task when the actor has changed.
    changed: Arc<Notify>,
}

impl Changes {
    /// Subscribes to the latest version of an actor that this node has seen. For the first
    /// subscriber, `begin` must start the polling task.
    pub(super) fn follow(
        &self,
        key: &Key,
        begin: impl FnOnce(Followed),
    ) -> watch::Receiver<Version> {
        match lock(&self.0).entry(key.clone()) {
            Entry::Occupied(followed) => followed.get().version.subscribe(),
            Entry::Vacant(entry) => {
                let (version, latest) = watch::channel(Version::default());
                let changed = Arc::new(Notify::new());
                begin(entry.insert(Followed { version, changed }).clone());
                latest
            }
        }
    }

    /// Handles a change notification from the actor's owner.
    pub(super) fn hear(&self, key: &Key) {
        if let Some(followed) = lock(&self.0).get(key) {
            followed.changed.notify_one();
        }
    }

    /// Ends the subscription to an actor. Its subscribers learn that the node is leaving.
    pub(super) fn end(&self, key: &Key) {
        lock(&self.0).remove(key);
    }

    /// Removes the subscription to an actor if it has no subscribers left. Returns whether it is
    /// gone.
    pub(super) fn is_over(&self, key: &Key) -> bool {
        let mut followed = lock(&self.0);
        let is_over = |it: &Followed| it.version.receiver_count() == 0;
        followed.get(key).is_none_or(is_over) && {
            followed.remove(key);
            true
        }
    }
}

impl Followed {
    /// Records the version that the actor's owner has reported.
    pub(super) fn set(&self, now: Version) {
        self.version.send_if_modified(|last| {
            let is_new = now > *last;
            *last = now.max(*last);
            is_new
        });
    }

    /// Waits until the next poll is due: the actor has changed, the last subscriber is gone, or
    /// `pause` has elapsed.
    pub(super) async fn until_next_poll(&self, pause: Duration) {
        tokio::select! {
            () = self.version.closed() => {}
            () = self.changed.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}
