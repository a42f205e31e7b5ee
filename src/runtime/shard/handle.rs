//! The handle of a shard, shared by its clients and actors. Calls enter here.
//!
//! ```text
//!   client ──▶ actor, if local and idle ──▶ inbox ──▶ driver ──▶ keepers ──▶ driver ──▶ client
//!      │          └─ a read of a replicated state ────────────────────────────────────────┘
//!      └─────▶ inbox, otherwise
//! ```

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task;

use crate::protocol::engine::{
    CallAnswer, Engine, Holdings, Located, OffloadCounts, Page, REQUEST_BYTES, Request, SENDS,
    Selection, WorkLag,
};
use crate::protocol::shard::requests;
use crate::protocol::shard_of_hash;
use crate::protocol::types::{ActorKind, Key, KeyRef};
use crate::protocol::view::View;

use super::backpressure::ShardLoad;
use super::idle::WheelTime;
use super::residents::Residents;
use super::top::TopCandidates;
use crate::runtime::actor::contain;
use crate::runtime::client::pending_replies::{
    CallRejection, CallReply, ClientInfo, ReplyReceiver, ReplySender,
};
use crate::runtime::inbox::Inbox;
use crate::runtime::inbox::messages::ToShard;
use crate::runtime::membership::lease::SharedLease;
use crate::runtime::this_node::ThisNode;

/// The index of the shard that a key belongs to.
pub(crate) fn shard_of(key: KeyRef<'_>) -> usize {
    shard_of_hash(key.hash()) as usize
}

/// The statistics of the actors of one shard.
#[derive(Default)]
pub(crate) struct ActorCounts {
    /// How many of each type are busy.
    pub(crate) busy: Vec<(ActorKind, u64)>,
    /// The largest state of each type, in bytes.
    pub(crate) largest: Vec<(ActorKind, usize)>,
    /// The size of the largest record.
    pub(crate) largest_record: usize,
    /// See [`Mover`](super::mover::Mover).
    pub(crate) moves: u64,
    pub(crate) aborts: u64,
    pub(crate) scans: u64,
    /// How many actors of the shard, whose home is this node, are paused by an import.
    pub(crate) paused: u64,
    /// How many dead letters the actors with that home have.
    pub(crate) dead_letters: u64,
    pub(crate) offload: OffloadCounts,
    pub(crate) lag: WorkLag,
    /// The actors whose mailboxes have lately refused a call.
    pub(crate) overloaded: Vec<Key>,
}

/// The state that the clients, actors and driver of one shard share.
pub(crate) struct ShardHandle {
    /// The index of the shard, below [`SHARDS`](crate::protocol::SHARDS).
    pub(crate) index: usize,
    pub(crate) this_node: Arc<ThisNode>,
    pub(crate) inbox: Inbox<ToShard>,
    pub(crate) load: Arc<ShardLoad>,
    pub(crate) residents: Residents,
    pub(crate) lease: Arc<SharedLease>,
    /// The time of the idle timing wheel, as of the last tick.
    pub(crate) wheel_time: AtomicU64,
    /// The shard's record counts, as of the last tick.
    pub(crate) holdings: Mutex<Holdings>,
    pub(crate) actors: Mutex<ActorCounts>,
    pub(crate) top: Mutex<TopCandidates>,
    /// The memory of its slots and of its active actors, as of the last round. These counts must
    /// not lag behind the resident size.
    pub(crate) stored_bytes: AtomicUsize,
    pub(crate) active_bytes: AtomicUsize,
    /// Whether the disk of any member is marked failed.
    pub(crate) has_failed_disks: AtomicBool,
    /// See [`call_timeout_ms`](Self::call_timeout_ms). 0 stands for None.
    call_timeout_ms: AtomicU32,
    /// The runtime on which suspended handlers resume.
    pub(crate) runtime: Handle,
}

impl ShardHandle {
    /// Creates the handle of a shard that runs on the current runtime.
    pub(crate) fn new(
        index: usize,
        this_node: Arc<ThisNode>,
        load: ShardLoad,
        lease: Arc<SharedLease>,
    ) -> Self {
        Self {
            index,
            this_node,
            inbox: Inbox::new(),
            load: Arc::new(load),
            residents: Residents::default(),
            lease,
            wheel_time: AtomicU64::new(0),
            holdings: Mutex::default(),
            actors: Mutex::default(),
            top: Mutex::default(),
            stored_bytes: AtomicUsize::new(0),
            active_bytes: AtomicUsize::new(0),
            has_failed_disks: AtomicBool::new(false),
            call_timeout_ms: AtomicU32::new(0),
            runtime: Handle::current(),
        }
    }

    /// Has the shard read its engine, after the messages that it has got so far. None if it stops.
    pub(crate) async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply_tx, answer) = oneshot::channel();
        let query = move |engine: &Engine| _ = reply_tx.send(read(engine));
        self.inbox.push(ToShard::Query(Box::new(query)));
        answer.await.ok()
    }

    /// Calls an actor. Fast path: if the actor is local and idle, it handles the call now, in the
    /// client's task, so no other task has to be woken. Otherwise the call goes into the shard's
    /// inbox.
    pub(crate) fn call(
        &self,
        key: KeyRef<'_>,
        request: Request,
        client: ClientInfo,
    ) -> Result<CallReply, CallRejection> {
        let bytes = request.weight();
        if !self.load.admits(bytes) {
            return Err(CallRejection::Overloaded);
        }
        // Count the call before looking up the actor. When the node leaves, the shard first closes
        // the actors to direct calls, and then waits for all counted calls.
        let queued = self.load.queue(bytes);
        // A handler that calls another actor must not grow the stack.
        let may_run = self.load.has_capacity() && !contain::is_inside();
        // One task delivers all sends of the node, so it must not run their handlers.
        let may_run = may_run && request.call().first() != Some(&SENDS);
        // Only the shard can register a watcher.
        let may_run = may_run && requests::watcher(&request).is_none();
        // Only the shard knows whether a keeper lacks its copy.
        let may_run = may_run && !self.this_node.memory.is_degraded();
        // Only the shard knows whether a failed disk holds a copy.
        let may_run = may_run && (request.is_write_behind || !self.has_failed_disks.load(Relaxed));
        // A client can cast from a thread without a runtime, but a handler needs one. Every task
        // has a runtime, and checking for a task is faster.
        let may_run = may_run && (task::try_id().is_some() || Handle::try_current().is_ok());
        let actor = may_run.then(|| self.residents.get_open(key)).flatten();
        let (request, queued) = match actor {
            Some(actor) => match actor.call(request, queued, client) {
                Ok(reply) => return Ok(reply),
                Err(call) => call,
            },
            None => (request, queued),
        };
        let (reply_tx, wait) = ReplyReceiver::begin(&self.load);
        self.enqueue(ToShard::Call {
            reply_tx: ReplySender::Call(reply_tx, client),
            key: key.to_key(),
            request,
            queued,
        })?;
        Ok(CallReply::Later(wait))
    }

    /// Locates an actor.
    pub(crate) fn locate(
        &self,
        key: KeyRef<'_>,
    ) -> Result<ReplyReceiver<Result<Option<Located>, CallAnswer>>, CallRejection> {
        if !self.load.admits(REQUEST_BYTES) {
            return Err(CallRejection::Overloaded);
        }
        let (reply_tx, wait) = ReplyReceiver::begin(&self.load);
        self.enqueue(ToShard::Locate {
            reply_tx: ReplySender::Locate(reply_tx),
            key: key.to_key(),
            queued: self.load.queue(REQUEST_BYTES),
        })?;
        Ok(wait)
    }

    /// Lists one page of the keys of an actor type, starting at the hash `from`.
    pub(crate) fn keys(
        &self,
        kind: ActorKind,
        from: u64,
        selection: Box<Selection>,
    ) -> Result<ReplyReceiver<Result<Page, CallAnswer>>, CallRejection> {
        if !self.load.admits(REQUEST_BYTES) {
            return Err(CallRejection::Overloaded);
        }
        let (reply_tx, wait) = ReplyReceiver::begin(&self.load);
        let reply_tx = ReplySender::List(reply_tx);
        self.enqueue(ToShard::List {
            reply_tx,
            kind,
            from,
            selection,
        })?;
        Ok(wait)
    }

    /// The longest call timeout in the shard's view. None while no call may be refused by time.
    pub(crate) fn call_timeout_ms(&self) -> Option<u32> {
        Some(self.call_timeout_ms.load(Relaxed)).filter(|ms| *ms > 0)
    }

    pub(super) fn set_call_timeout(&self, view: &View) {
        self.call_timeout_ms
            .store(view.call_timeout_ms().unwrap_or(0), Relaxed);
    }

    /// The current time of the idle timing wheel.
    pub(crate) fn now(&self) -> WheelTime {
        self.wheel_time.load(Relaxed)
    }

    fn enqueue(&self, item: ToShard) -> Result<(), CallRejection> {
        if !self.inbox.put(item) {
            return Err(CallRejection::Closed);
        }
        self.inbox.wake();
        Ok(())
    }

    /// Ends all actors. Waiting clients learn that no answer will come.
    pub(crate) fn close(&self) {
        self.inbox.close();
        self.residents.set_open(false);
        self.residents.clear();
    }

    /// Batching: if several clients are waiting, yields so that they can send their next calls
    /// first. Tokio runs a woken task at once, so the shard would otherwise handle these calls one
    /// by one.
    pub(super) async fn yield_for_batching(&self) {
        if self.load.clients() > 1 {
            task::yield_now().await;
        }
    }
}

impl fmt::Debug for ShardHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shard").finish_non_exhaustive()
    }
}
