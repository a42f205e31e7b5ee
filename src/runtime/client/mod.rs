//! The entry point for calls from local clients and handlers. It checks that the node is serving,
//! routes the call to the key's shard, and maps the result to a `CallError`.
//!
//! | file | job |
//! | --- | --- |
//! | `pending_replies.rs` | the waiting clients, and their timeouts |
//! | `durable.rs` | adds the wait for fsync |
//! | `deadlock.rs` | detects cycles of calls between handlers |
//! | `subscriptions.rs` | subscriptions to the changes of actors |
//! | `limits.rs` | limits concurrent key scans and listings |

pub(crate) mod deadlock;
pub(crate) mod durable;
pub(crate) mod limits;
pub(crate) mod pending_replies;
pub(crate) mod subscriptions;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

use crate::call::feeds::Feeds;
use crate::call::meter::Meter;
use crate::call::{self, CallTransport, ExistenceProbe, StartedCall, Version};
use crate::encoding;
use crate::error::{CallError, Crash};
use crate::protocol::blob::Blob;
use crate::protocol::conditions::ClusterConditions;
use crate::protocol::engine::{CallAnswer, Located, Page, Request, Selection};
use crate::protocol::membership::Status;
use crate::protocol::shard::requests;
use crate::protocol::types::{ActorKind, Epoch, Key, KeyRef};

use self::pending_replies::{CallRejection, CallReply, ClientInfo, ReplyReceiver};
use self::subscriptions::{POLL_INTERVAL, Subscription};
use super::actor::poison::crash_report;
use super::inbox::messages::ToShard;
use super::shard::handle::{ShardHandle, shard_of};
use super::shared::Shared;

/// The pause before a failed version poll is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Shared {
    /// The shard with that index, if this node is serving.
    pub(crate) fn shard_that_serves(&self, shard: usize) -> Result<&ShardHandle, CallError> {
        if self.lifecycle.is_leaving() {
            return Err(CallError::Leaving);
        }
        if self.lifecycle.refuses() {
            return Err(self.not_serving());
        }
        Ok(&self.shards[shard])
    }

    /// Locates an actor. Returns None if the actor does not exist.
    pub(crate) async fn locate(&self, key: KeyRef<'_>) -> Result<Option<Located>, CallError> {
        let shard = self.shard_that_serves(shard_of(key))?;
        self.found(shard, shard.locate(key)).await
    }

    /// The outcome of a probe whose home had no room to create the actor. That refusal does not
    /// prove that the actor is absent: it needs no lease, and may be older than the probe. A locate
    /// request does prove it.
    async fn refused_probe(
        &self,
        probe: ExistenceProbe,
        key: KeyRef<'_>,
        time_left: Duration,
    ) -> Result<Blob, CallError> {
        // The probe was already admitted, so it continues while this node is leaving.
        let shard = &self.shards[shard_of(key)];
        match timeout(time_left, self.found(shard, shard.locate(key))).await {
            Ok(Ok(None)) => probe.outcome_if_absent(),
            // The actor was created meanwhile, or its home did not answer. The probe has had no
            // effect.
            _ => Err(CallError::Overloaded),
        }
    }

    /// One page of the selected keys of an actor type in one shard, starting at the hash `from`.
    pub(crate) async fn keys(
        &self,
        shard: usize,
        kind: ActorKind,
        from: u64,
        selection: Selection,
    ) -> Result<Page, CallError> {
        let turn = timeout(self.config.call_timeout, self.queries.scan_turn()).await;
        let _turn = turn.map_err(|_| CallError::Overloaded)?;
        let shard = self.shard_that_serves(shard)?;
        self.found(shard, shard.keys(kind, from, Box::new(selection)))
            .await
    }

    /// Waits for the result of a locate or list request.
    async fn found<T>(
        &self,
        shard: &ShardHandle,
        asked: Result<ReplyReceiver<Result<T, CallAnswer>>, CallRejection>,
    ) -> Result<T, CallError> {
        match asked.map_err(refused)?.answer().await {
            Some(found) => found.map_err(|answer| self.refusal(&answer)),
            None => Err(unanswered(shard, self.config.call_timeout)),
        }
    }

    fn refusal(&self, answer: &CallAnswer) -> CallError {
        match answer {
            CallAnswer::Overloaded => CallError::Overloaded,
            CallAnswer::Full => {
                self.this_node.report_refusal();
                CallError::Full
            }
            CallAnswer::Unavailable => self.unavailable(),
            CallAnswer::Leaving => CallError::Leaving,
            CallAnswer::NotHosted => CallError::NotHosted,
            CallAnswer::NotServing => self.not_serving(),
            CallAnswer::Quarantined(request) => CallError::Crashed(self.crash_of(request)),
            CallAnswer::Unknown | CallAnswer::Reply(_) | CallAnswer::Elsewhere(_) => {
                CallError::Lost
            }
        }
    }

    /// The error for a key or a list that is unavailable until missing members return.
    pub(crate) fn unavailable(&self) -> CallError {
        CallError::PossibleLoss(self.members.info().missing_nodes())
    }

    /// The crash report for a quarantined poison message, if no other node is left to produce it.
    fn crash_of(&self, (key, request): &(Key, Request)) -> Crash {
        let kind = self.types.get(&key.kind()).map_or("actor", |it| it.name());
        let quarantined = request.quarantined().unwrap_or_default();
        crash_report::report(&self.name, kind, key.name(), quarantined)
    }

    fn not_serving(&self) -> CallError {
        let info = self.members.info();
        if info.status == Status::Refusing {
            let lost = info.possible_loss.last().map(|(_, nodes)| nodes.clone());
            return CallError::PossibleLoss(lost.unwrap_or_else(|| info.waiting_for.clone()));
        }
        if info.status == Status::Alone {
            return CallError::Alone;
        }
        if !info.other_cookie.is_empty() {
            return CallError::OtherCookie(info.other_cookie.clone());
        }
        CallError::Suspended(info.waiting_for.clone())
    }
}

/// The transport from a node's clients to local and remote actors.
pub(crate) struct NodeTransport {
    shared: Arc<Shared>,
    /// Whether the callers are handlers.
    is_handler: bool,
}

impl NodeTransport {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        Self {
            shared: Arc::clone(shared),
            is_handler: false,
        }
    }
}

/// The same transport for use inside the node. It does not keep the node alive.
pub(crate) struct WeakNodeTransport(pub(crate) Weak<Shared>);

impl CallTransport for NodeTransport {
    fn meter(&self, kind: ActorKind, name: &'static str) -> Option<&Meter> {
        self.shared.stats.meters.get()?.of(kind, name)
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        // Spawn on the node's runtime, because the client's runtime may shut down sooner.
        drop(self.shared.shards[0].runtime.spawn(task));
    }

    fn conditions(&self) -> Arc<ClusterConditions> {
        self.shared.members.conditions()
    }

    fn feeds(&self) -> Arc<Feeds> {
        Arc::clone(&self.shared.subscriptions.feeds)
    }

    fn is_leaving(&self) -> bool {
        self.shared.lifecycle.is_leaving()
    }

    fn begin_durable(&self) -> Result<Epoch, CallError> {
        if !self.is_handler {
            self.shared.shard_that_serves(0)?;
        }
        durable::begin(&self.shared)
    }

    fn on_disk(
        &self,
        since: Epoch,
        time_limit: Option<Duration>,
    ) -> BoxFuture<'static, Result<(), CallError>> {
        let time_limit = time_limit.unwrap_or(self.shared.config.call_timeout);
        durable::wait(&self.shared, since, time_limit)
    }

    fn versions(&self, key: KeyRef<'_>) -> Result<watch::Receiver<Version>, CallError> {
        if self.is_leaving() {
            return Err(CallError::Leaving);
        }
        let key = key.to_key();
        let begin = |subscription| {
            let task = follow(Arc::downgrade(&self.shared), key.clone(), subscription);
            self.spawn(Box::pin(task));
        };
        Ok(self.shared.subscriptions.follow(&key, begin))
    }

    fn backed_up(
        &self,
        key: KeyRef<'_>,
        version: Version,
        time_limit: Option<Duration>,
    ) -> BoxFuture<'static, Result<(), CallError>> {
        let shard = &self.shared.shards[shard_of(key)];
        let (reply_tx, backed_up) = oneshot::channel();
        let server = shard.residents.get(key);
        let server = server.map(|server| Arc::clone(server.instance()));
        if let Some(server) = server.filter(|it| it.gen_.0 == version.generation) {
            let ver = version.number;
            shard.inbox.push(ToShard::AwaitBackup {
                server,
                ver,
                reply_tx,
            });
        }
        let time_limit = time_limit.unwrap_or(self.shared.config.call_timeout);
        Box::pin(async move {
            match timeout(time_limit, backed_up).await {
                Ok(backed_up) => backed_up.map_err(|_| CallError::Lost),
                Err(_) => Err(timed_out(time_limit)),
            }
        })
    }

    fn ask(
        &self,
        key: KeyRef<'_>,
        request: Request,
        time_limit: Option<Duration>,
    ) -> Result<StartedCall, CallError> {
        let shared = &self.shared;
        let is_handler = self.is_handler;
        let shard = match is_handler && shared.lifecycle.is_leaving() {
            true => &shared.shards[shard_of(key)],
            false => shared.shard_that_serves(shard_of(key))?,
        };
        let call_timeout = time_limit.unwrap_or(shared.config.call_timeout);
        let client = ClientInfo::new(call_timeout, is_handler);
        let (of_handler, probe) = (call::of_handler(&request), ExistenceProbe::of(&request));
        let of_handler = of_handler.map(|call| (call, key.to_key(), Arc::clone(&shard.this_node)));
        let (wait, is_limited) = match shard.call(key, request, client).map_err(refused)? {
            CallReply::Now(CallAnswer::Reply(outcome)) => return Ok(StartedCall::Now(outcome)),
            CallReply::Now(other) => return Err(shared.refusal(&other)),
            CallReply::Later(wait) => (wait, true),
            CallReply::FromHandler(wait) => (wait, false),
        };
        let (shard, shared) = (shard_of(key), Arc::clone(shared));
        let outcome = async move {
            let answer = match is_limited {
                true => wait.answer().await,
                false => timeout(call_timeout, wait.answer()).await.ok().flatten(),
            };
            match answer {
                Some(CallAnswer::Reply(outcome)) => Ok(outcome),
                // This does not count as a refused write.
                Some(CallAnswer::Full) if probe.is_some() => Err(CallError::Full),
                Some(other) => Err(shared.refusal(&other)),
                None => Err(unanswered(&shared.shards[shard], call_timeout)),
            }
        };
        let outcome: BoxFuture<'static, _> = match of_handler {
            None => Box::pin(outcome),
            Some((call, at, this_node)) => Box::pin(async move {
                let ways = (Arc::clone(&this_node.transport), &this_node.open_calls);
                deadlock::answer(ways, call, at, outcome).await
            }),
        };
        let Some(probe) = probe else {
            return Ok(StartedCall::Later(outcome));
        };
        let (shared, key, began) = (Arc::clone(&self.shared), key.to_key(), Instant::now());
        Ok(StartedCall::Later(Box::pin(async move {
            match outcome.await {
                Err(CallError::Full) => {
                    let time_left = call_timeout.saturating_sub(began.elapsed());
                    shared.refused_probe(probe, key.borrowed(), time_left).await
                }
                outcome => outcome,
            }
        })))
    }
}

impl WeakNodeTransport {
    fn upgrade(&self) -> Result<NodeTransport, CallError> {
        let shared = self.0.upgrade().ok_or(CallError::Leaving)?;
        let is_handler = true;
        Ok(NodeTransport { shared, is_handler })
    }
}

impl CallTransport for WeakNodeTransport {
    fn conditions(&self) -> Arc<ClusterConditions> {
        let node = self.0.upgrade();
        node.map_or_else(Arc::default, |node| node.members.conditions())
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        if let Ok(transport) = self.upgrade() {
            transport.spawn(task);
        }
    }

    fn feeds(&self) -> Arc<Feeds> {
        self.upgrade().map(|it| it.feeds()).unwrap_or_default()
    }

    fn wake_courier(&self, actor: &Key, has_marks: bool) {
        if let Some(node) = self.0.upgrade().filter(|it| !it.lifecycle.is_leaving()) {
            node.sends.wake(actor, has_marks);
        }
    }

    fn is_leaving(&self) -> bool {
        self.upgrade()
            .ok()
            .is_none_or(|transport| transport.is_leaving())
    }

    fn backed_up(
        &self,
        key: KeyRef<'_>,
        version: Version,
        time_limit: Option<Duration>,
    ) -> BoxFuture<'static, Result<(), CallError>> {
        match self.upgrade() {
            Ok(transport) => transport.backed_up(key, version, time_limit),
            Err(error) => Box::pin(async { Err(error) }),
        }
    }

    fn begin_durable(&self) -> Result<Epoch, CallError> {
        self.upgrade()?.begin_durable()
    }

    fn on_disk(
        &self,
        since: Epoch,
        time_limit: Option<Duration>,
    ) -> BoxFuture<'static, Result<(), CallError>> {
        match self.upgrade() {
            Ok(transport) => transport.on_disk(since, time_limit),
            Err(_) => Box::pin(async { Err(CallError::Lost) }),
        }
    }

    fn versions(&self, key: KeyRef<'_>) -> Result<watch::Receiver<Version>, CallError> {
        self.upgrade()?.versions(key)
    }

    fn ask(
        &self,
        key: KeyRef<'_>,
        request: Request,
        time_limit: Option<Duration>,
    ) -> Result<StartedCall, CallError> {
        self.upgrade()?.ask(key, request, time_limit)
    }
}

/// Polls an actor's version until no subscriber is left, or the node begins to leave.
async fn follow(shared: Weak<Shared>, key: Key, subscription: Subscription) {
    let Some(leave) = shared.upgrade().map(|node| node.lifecycle.leave.clone()) else {
        return;
    };
    tokio::select! {
        biased;
        () = leave.wait() => {}
        () = poll_version(&shared, &key, subscription) => return,
    }
    if let Some(node) = shared.upgrade() {
        node.subscriptions.end(&key);
    }
}

async fn poll_version(shared: &Weak<Shared>, key: &Key, subscription: Subscription) {
    while let Some(node) = shared.upgrade() {
        let mut view = node.members.watch();
        let pause = match version(&node, key).await {
            Ok(version) => {
                subscription.set(version);
                POLL_INTERVAL
            }
            Err(_) => RETRY_PAUSE,
        };
        drop(node);
        tokio::select! {
            () = subscription.until_next_poll(pause) => {}
            _ = view.changed() => {}
        }
        if shared
            .upgrade()
            .is_none_or(|node| node.subscriptions.remove_if_unused(key))
        {
            return;
        }
    }
}

/// Requests an actor's version, and a notification of its next change.
async fn version(node: &Shared, key: &Key) -> Result<Version, CallError> {
    let asked = node
        .this_node
        .transport
        .ask(key.borrowed(), requests::watch(&node.name), None)?;
    let answer = asked.outcome().await?;
    encoding::read(call::read_outcome(&answer)?).map_err(CallError::Answer)
}

/// The error for a client that got no answer: the shard has shut down, or the call timed out.
fn unanswered(shard: &ShardHandle, time_limit: Duration) -> CallError {
    if shard.inbox.is_closed() {
        return CallError::Lost;
    }
    timed_out(time_limit)
}

fn timed_out(time_limit: Duration) -> CallError {
    let timeout_ms = u64::try_from(time_limit.as_millis()).unwrap_or(u64::MAX);
    CallError::Unknown { timeout_ms }
}

fn refused(reason: CallRejection) -> CallError {
    match reason {
        CallRejection::Overloaded => CallError::Overloaded,
        CallRejection::Closed => CallError::Leaving,
    }
}
