//! The simulator's pending requests with their deadlines, and the subscribers to changes of actors.

use std::collections::BTreeMap;

use tokio::sync::watch;

use crate::call::{self, Version};
use crate::encoding;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::engine::CallAnswer;
use crate::protocol::sends::Purpose;
use crate::protocol::types::{Key, NodeId};

use super::event_queue::{EventKey, EventQueue};
use super::port::{ActorOnNode, SimReplySender, TIMEOUT_MS};

/// The recipient of a request's outcome.
pub(super) enum SimClient {
    /// The handler of that actor, or the test.
    Caller(Option<ActorOnNode>, SimReplySender),
    /// A handler that probes for a deadlock or waits for a backup, or a job between two attempts.
    /// It is exempt from faults, and is not traced.
    Silent(SimReplySender),
    /// The courier of the node that received the request.
    Courier(Purpose),
    /// The followers of the actor.
    Followers,
    /// No recipient: the test has cast the call.
    CastOfTest,
    /// No recipient: an actor has cast the call, or a timer fires.
    Cast,
}

/// A pending request.
pub(super) struct SimRequest {
    /// The node that received the request.
    pub(super) node: NodeId,
    pub(super) key: Key,
    pub(super) client: SimClient,
    pub(super) timeout_ms: u64,
}

impl SimRequest {
    /// A request with the default timeout.
    pub(super) fn plain(node: NodeId, key: Key, client: SimClient) -> Self {
        Self {
            node,
            key,
            client,
            timeout_ms: TIMEOUT_MS,
        }
    }
}

/// The pending requests, by token. The shards limit their number.
pub(super) struct SimClients {
    /// Each request with its start time and its deadline.
    open: BTreeMap<u64, (SimRequest, u64, EventKey)>,
    pub(super) deadlines: EventQueue<u64>,
    tokens: u64,
}

impl SimClients {
    pub(super) fn new() -> Self {
        Self {
            open: BTreeMap::new(),
            deadlines: EventQueue::new(),
            tokens: 0,
        }
    }

    /// Records a request, and returns its token.
    pub(super) fn add(&mut self, open: SimRequest, now_ms: u64) -> u64 {
        self.tokens += 1;
        let deadline = self
            .deadlines
            .add(now_ms.saturating_add(open.timeout_ms), self.tokens);
        self.open.insert(self.tokens, (open, now_ms, deadline));
        self.tokens
    }

    pub(super) fn take(&mut self, token: u64) -> Option<SimRequest> {
        let (open, _, deadline) = self.open.remove(&token)?;
        self.deadlines.remove(deadline);
        Some(open)
    }

    pub(super) fn take_all_of(&mut self, node: &NodeId) -> Vec<SimRequest> {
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

    /// When the oldest pending request began.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.open.values().next().map(|(_, begun_ms, _)| *begun_ms)
    }

    /// The node through which a cast of the test to this actor is in flight.
    pub(super) fn node_of_cast(&self, key: &Key) -> Option<NodeId> {
        let mut open = self.open.values().map(|(open, ..)| open);
        let cast = open.find(|it| matches!(it.client, SimClient::CastOfTest) && it.key == *key);
        cast.map(|it| it.node.clone())
    }
}

/// Converts a shard's answer into the client's result.
pub(super) fn outcome_of(answer: CallAnswer) -> Result<Blob, CallError> {
    Err(match answer {
        CallAnswer::Reply(outcome) => return Ok(outcome),
        CallAnswer::Overloaded | CallAnswer::Refused => CallError::Overloaded,
        CallAnswer::Full => CallError::Full,
        CallAnswer::Unavailable => CallError::PossibleLoss(Vec::new()),
        CallAnswer::Leaving => CallError::Leaving,
        CallAnswer::NotHosted => CallError::NotHosted,
        CallAnswer::NotServing => CallError::Suspended(Vec::new()),
        CallAnswer::DiskFailed => CallError::DiskFailed(Vec::new()),
        CallAnswer::Unknown | CallAnswer::Elsewhere(_) | CallAnswer::Quarantined(_) => {
            CallError::Lost
        }
    })
}

/// The subscribers to changes, by actor.
#[derive(Default)]
pub(super) struct Followers(BTreeMap<Key, Vec<watch::Sender<Version>>>);

impl Followers {
    pub(super) fn add(&mut self, key: Key, follower: watch::Sender<Version>) {
        self.0.entry(key).or_default().push(follower);
    }

    /// The actors that still have followers.
    pub(super) fn keys(&mut self) -> Vec<Key> {
        self.0.retain(|_, followers| {
            followers.retain(|it| !it.is_closed());
            !followers.is_empty()
        });
        self.0.keys().cloned().collect()
    }

    /// Notifies the followers of the result of a version query. None if the result has no version.
    pub(super) fn notify(&self, key: &Key, outcome: Result<Blob, CallError>) -> Option<()> {
        let version: Version = encoding::read(call::read_outcome(&outcome.ok()?).ok()?).ok()?;
        for follower in self.0.get(key).into_iter().flatten() {
            if *follower.borrow() < version {
                follower.send_replace(version);
            }
        }
        Some(())
    }
}
