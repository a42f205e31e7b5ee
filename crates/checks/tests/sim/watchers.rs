//! Clients that watch for changes. In some runs, each node watches one key as in production: it
//! asks for the version again when it is notified of a change, with each new view, and
//! periodically.

use statekeeper_protocol::engine::CallAnswer;
use statekeeper_protocol::shard::{Input, WATCH_POLL_MS, requests};

use super::calls::{Reply, key, shard_of};
use super::clients::TIMEOUT_MS;
use super::cluster::{Cluster, Event};

/// The backoff before a node asks again after a refusal.
const PAUSE_MS: u64 = 500;

/// Watches the version of one key from one node.
#[derive(Debug)]
pub struct Watcher {
    key: usize,
    /// The request that has no answer yet.
    token: Option<u64>,
    /// When that request times out, or the node polls again.
    until: u64,
    /// Whether a change notification or a view has arrived since the node last asked.
    is_notified: bool,
}

impl Watcher {
    pub fn new(key: usize) -> Self {
        Self {
            key,
            token: None,
            until: 0,
            is_notified: false,
        }
    }
}

impl Cluster {
    fn watcher(&mut self, p: u64) -> Option<&mut Watcher> {
        self.processes.get_mut(&p)?.watcher.as_mut()
    }

    /// Asks for the version, if it is time.
    pub(super) fn follow(&mut self, p: u64) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let is_due =
            |it: &&mut Watcher| self.now >= it.until || it.is_notified && it.token.is_none();
        let Some(watcher) = process.watcher.as_mut().filter(is_due) else {
            return;
        };
        let (at, abandoned) = (watcher.key, watcher.token);
        let token = (!self.clients.stopped).then(|| self.clients.token());
        (watcher.token, watcher.until, watcher.is_notified) = (token, self.now + TIMEOUT_MS, false);
        let (key, request) = (key(at), requests::watch(&process.id().name));
        let shard = shard_of(&key);
        if let Some(token) = abandoned {
            let key = key.clone();
            self.shard(p, shard, Input::Cancel { token, key });
        }
        if let Some(token) = token {
            self.checker.watchers.asks(p, at, self.now);
            self.shard(
                p,
                shard,
                Input::Call {
                    token,
                    key,
                    request,
                    is_inside: false,
                },
            );
        }
    }

    /// Handles an answer, if the watcher of that process waits for it.
    pub(super) fn answer_watcher(&mut self, p: u64, token: u64, answer: &CallAnswer) {
        let now = self.now;
        let Some(watcher) = self.watcher(p).filter(|it| it.token == Some(token)) else {
            return;
        };
        (watcher.token, watcher.until) = (None, now + PAUSE_MS);
        if let Some(Reply::Version(count)) = Reply::of(answer) {
            watcher.until = now + WATCH_POLL_MS;
            self.checker.watchers.sees(p, count);
        }
        self.pass(p, Event::Follow(p));
    }

    /// A shard reports that the watched key has changed.
    pub(super) fn on_change(&mut self, p: u64) {
        let asked_at = self.checker.watchers.notified(p);
        self.count(
            match self.quiescent_since.is_some() && asked_at > self.quiescent_since {
                true => "changes notified in quiescent periods",
                false => "changes notified in other periods",
            },
        );
        self.wake_watcher(p);
    }

    /// Makes the watcher of that process ask again.
    pub(super) fn wake_watcher(&mut self, p: u64) {
        if let Some(watcher) = self.watcher(p) {
            watcher.is_notified = true;
            self.pass(p, Event::Follow(p));
        }
    }
}
