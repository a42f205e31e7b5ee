//! The servers whose changes clients of this node wait for. For each of them, one task asks for its version: at once when the
//! server's node tells of a change, with each new view, and from time to time.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, watch};

use crate::call::Version;
use crate::protocol::part::ASKED_AGAIN_MS;
use crate::protocol::types::Key;
use crate::sync::lock;

/// The longest time until a version is asked for again.
pub(super) const ASKED_AGAIN: Duration = Duration::from_millis(ASKED_AGAIN_MS);

/// The servers whose changes clients of this node wait for.
#[derive(Default)]
pub(crate) struct Changes(Mutex<HashMap<Key, Followed>>);

/// A server whose version is followed.
#[derive(Clone)]
pub(super) struct Followed {
    version: watch::Sender<Version>,
    /// Wakes who follows it: the server has changed.
    news: Arc<Notify>,
}

impl Changes {
    /// The latest version of a server that this node has heard of. If nobody has followed the server so far, `begin` must.
    pub(super) fn follow(
        &self,
        key: &Key,
        begin: impl FnOnce(Followed),
    ) -> watch::Receiver<Version> {
        match lock(&self.0).entry(key.clone()) {
            Entry::Occupied(followed) => followed.get().version.subscribe(),
            Entry::Vacant(entry) => {
                let (version, latest) = watch::channel(Version::default());
                let news = Arc::new(Notify::new());
                begin(entry.insert(Followed { version, news }).clone());
                latest
            }
        }
    }

    /// The server's node says that the server has changed.
    pub(super) fn hear(&self, key: &Key) {
        if let Some(followed) = lock(&self.0).get(key) {
            followed.news.notify_one();
        }
    }

    /// Forgets a server. Whoever waits for its changes hears that the node leaves.
    pub(super) fn end(&self, key: &Key) {
        lock(&self.0).remove(key);
    }

    /// Forgets a server if nobody waits for its changes any more.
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
    /// Notes the version that the server's node has told.
    pub(super) fn set(&self, now: Version) {
        self.version.send_if_modified(|last| {
            let is_new = now > *last;
            *last = now.max(*last);
            is_new
        });
    }

    /// Waits until it is time to ask again: the server has changed, or nobody waits for it any more, or `pause` is over.
    pub(super) async fn until_news(&self, pause: Duration) {
        tokio::select! {
            () = self.version.closed() => {}
            () = self.news.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}
