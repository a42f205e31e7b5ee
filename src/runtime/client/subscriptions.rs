//! Subscriptions of local clients to the changes of actors. One task per actor polls its version:
//! at once when the owner sends a change notification, on each new view, and periodically.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, watch};

use crate::call::Version;
use crate::call::feeds::Feeds;
use crate::protocol::shard::WATCH_POLL_MS;
use crate::protocol::types::Key;
use crate::util::sync::lock;

/// The longest interval between two polls of a version.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(WATCH_POLL_MS);

/// The actors to which local clients are subscribed.
#[derive(Default)]
pub(crate) struct Subscriptions {
    versions: Mutex<HashMap<Key, Subscription>>,
    /// The buffers of the readers of events.
    pub(crate) feeds: Arc<Feeds>,
}

/// The subscription to one actor's version.
#[derive(Clone)]
pub(crate) struct Subscription {
    version: watch::Sender<Version>,
    /// Wakes the polling task when the actor has changed.
    changed: Arc<Notify>,
}

impl Subscriptions {
    /// Subscribes to the latest version of an actor that this node has seen. For the first
    /// subscriber, `begin` must start the polling task.
    pub(crate) fn follow(
        &self,
        key: &Key,
        begin: impl FnOnce(Subscription),
    ) -> watch::Receiver<Version> {
        match lock(&self.versions).entry(key.clone()) {
            Entry::Occupied(subscription) => subscription.get().version.subscribe(),
            Entry::Vacant(entry) => {
                let (version, latest) = watch::channel(Version::default());
                let changed = Arc::new(Notify::new());
                begin(entry.insert(Subscription { version, changed }).clone());
                latest
            }
        }
    }

    /// Handles a change notification from the actor's owner.
    pub(crate) fn notify(&self, key: &Key) {
        if let Some(subscription) = lock(&self.versions).get(key) {
            subscription.changed.notify_one();
        }
    }

    /// Ends the subscription to an actor. Its subscribers learn that the node is leaving.
    pub(crate) fn end(&self, key: &Key) {
        lock(&self.versions).remove(key);
    }

    /// Removes the subscription to an actor if it has no subscribers left. Returns whether it is
    /// gone.
    pub(crate) fn remove_if_unused(&self, key: &Key) -> bool {
        let mut subscription = lock(&self.versions);
        let is_over = |it: &Subscription| it.version.receiver_count() == 0;
        subscription.get(key).is_none_or(is_over) && {
            subscription.remove(key);
            true
        }
    }
}

impl Subscription {
    /// Records the version that the actor's owner has reported.
    pub(crate) fn set(&self, now: Version) {
        self.version.send_if_modified(|last| {
            let is_new = now > *last;
            *last = now.max(*last);
            is_new
        });
    }

    /// Waits until the next poll is due: the actor has changed, the last subscriber is gone, or
    /// `pause` has elapsed.
    pub(crate) async fn until_next_poll(&self, pause: Duration) {
        tokio::select! {
            () = self.version.closed() => {}
            () = self.changed.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}
