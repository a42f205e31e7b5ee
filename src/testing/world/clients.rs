//! Who waits for the parts: the open calls with their deadlines, and the followers of changes.

use std::collections::BTreeMap;

use tokio::sync::watch;

use crate::call::{self, Version};
use crate::encoding;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::engine::Answer;
use crate::protocol::types::{Key, NodeId};

use super::agenda::{Agenda, Entry};
use super::port::{PATIENCE_MS, Place, Reply};

/// Who gets the outcome of a request.
pub(super) enum Client {
    /// The handler at that place, or the test.
    Caller(Option<Place>, Reply),
    /// A handler that looks for a circle, or waits for a backup. No fault aims at it, and the story leaves it out.
    Silent(Reply),
    /// The followers of the server.
    Followers,
    /// Nobody: the test has cast the call.
    CastOfTest,
    /// Nobody: a server has cast the call, or a timer rings.
    Cast,
}

/// A request that has no answer yet.
pub(super) struct Open {
    /// The node that was asked.
    pub(super) node: NodeId,
    pub(super) key: Key,
    pub(super) client: Client,
    pub(super) patience_ms: u64,
}

impl Open {
    /// A request with the default patience.
    pub(super) fn plain(node: NodeId, key: Key, client: Client) -> Self {
        Self {
            node,
            key,
            client,
            patience_ms: PATIENCE_MS,
        }
    }
}

/// The open requests, by their tokens. The parts limit their number.
pub(super) struct Clients {
    /// With each request: when it began, and its deadline.
    open: BTreeMap<u64, (Open, u64, Entry)>,
    pub(super) deadlines: Agenda<u64>,
    tokens: u64,
}

impl Clients {
    pub(super) fn new() -> Self {
        Self {
            open: BTreeMap::new(),
            deadlines: Agenda::new(),
            tokens: 0,
        }
    }

    /// Notes a request, and returns its token.
    pub(super) fn add(&mut self, open: Open, now_ms: u64) -> u64 {
        self.tokens += 1;
        let deadline = self
            .deadlines
            .add(now_ms.saturating_add(open.patience_ms), self.tokens);
        self.open.insert(self.tokens, (open, now_ms, deadline));
        self.tokens
    }

    pub(super) fn take(&mut self, token: u64) -> Option<Open> {
        let (open, _, deadline) = self.open.remove(&token)?;
        self.deadlines.remove(deadline);
        Some(open)
    }

    pub(super) fn take_all_of(&mut self, node: &NodeId) -> Vec<Open> {
        let of_node = self
            .open
            .iter()
            .filter(|(_, (open, ..))| open.node == *node);
        let tokens: Vec<u64> = of_node.map(|(token, _)| *token).collect();
        tokens
            .into_iter()
            .filter_map(|token| self.take(token))
            .collect()
    }

    /// When the oldest open request began.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.open.values().next().map(|(_, begun_ms, _)| *begun_ms)
    }

    /// The node through which a cast of the test is under way to this server.
    pub(super) fn node_of_cast(&self, key: &Key) -> Option<NodeId> {
        let mut open = self.open.values().map(|(open, ..)| open);
        let cast = open.find(|it| matches!(it.client, Client::CastOfTest) && it.key == *key);
        cast.map(|it| it.node.clone())
    }
}

/// What the answer of a part means for its client.
pub(super) fn outcome_of(answer: Answer) -> Result<Blob, CallError> {
    Err(match answer {
        Answer::Reply(outcome) => return Ok(outcome),
        Answer::Overloaded => CallError::Overloaded,
        Answer::Full => CallError::Full,
        Answer::Unavailable => CallError::PossibleLoss(Vec::new()),
        Answer::Leaving => CallError::Leaving,
        Answer::NotHosted => CallError::NotHosted,
        Answer::NotServing => CallError::Suspended(Vec::new()),
        Answer::Unknown | Answer::Elsewhere(_) | Answer::Condemned(_) => CallError::Lost,
    })
}

/// Those who wait for changes, by server.
#[derive(Default)]
pub(super) struct Followers(BTreeMap<Key, Vec<watch::Sender<Version>>>);

impl Followers {
    pub(super) fn add(&mut self, key: Key, follower: watch::Sender<Version>) {
        self.0.entry(key).or_default().push(follower);
    }

    /// The servers that somebody still follows.
    pub(super) fn keys(&mut self) -> Vec<Key> {
        self.0.retain(|_, followers| {
            followers.retain(|it| !it.is_closed());
            !followers.is_empty()
        });
        self.0.keys().cloned().collect()
    }

    /// Passes on the outcome of a question for the version. None if it has no version.
    pub(super) fn tell(&self, key: &Key, outcome: Result<Blob, CallError>) -> Option<()> {
        let version: Version = encoding::read(call::read_outcome(&outcome.ok()?).ok()?).ok()?;
        for follower in self.0.get(key).into_iter().flatten() {
            if *follower.borrow() < version {
                follower.send_replace(version);
            }
        }
        Some(())
    }
}
