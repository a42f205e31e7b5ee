//! The entry point for calls from local clients and handlers. It checks that the node is serving,
//! routes the call to the key's shard, and maps the result to a `CallError`.
//!
//! | file | job |
//! | --- | --- |
//! | `pending_replies.rs` | the waiting clients, and their timeouts |
//! | `durable.rs` | the checks and the sync rounds of calls that must be durable |
//! | `deadlock.rs` | detects cycles of calls between handlers |
//! | `subscriptions.rs` | subscriptions to the changes of actors |
//! | `large_calls.rs` | limits concurrent calls to large states |
//! | `scan.rs` | requests all pages of a key scan |
//! | `limits.rs` | limits concurrent key scans and listings |

pub(crate) mod deadlock;
pub(crate) mod durable;
pub(crate) mod large_calls;
pub(crate) mod limits;
pub(crate) mod pending_replies;
pub(crate) mod scan;
pub(crate) mod subscriptions;

use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either};
use futures_util::stream::{self, BoxStream};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

use crate::call::feeds::Feeds;
use crate::call::meter::Meter;
use crate::call::method_meter::UnansweredCall;
use crate::call::reads::PendingPermit;
use crate::call::tables::TableCache;
use crate::call::unreadable::UnreadableItems;
use crate::call::{
    self, Calls, Changes, Commits, Confirmation, Executor, ExistenceProbe, ScannedActor,
    StartedCall, Version,
};
use crate::encoding;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::conditions::ClusterConditions;
use crate::protocol::dedup::IdStamp;
use crate::protocol::engine::{CallAnswer, Located, Page, Request, Selection};
use crate::protocol::later_replies::LATER_QUERY;
use crate::protocol::membership::Status;
use crate::protocol::shard::requests;
use crate::protocol::types::{ActorKind, DurabilityMode, DurableSince, Key, KeyRef};
use crate::util::clock;

use self::pending_replies::{CallRejection, CallReply, ClientInfo, ReplyReceiver};
use self::subscriptions::{POLL_INTERVAL, Subscription};
use super::inbox::messages::ToShard;
use super::shard::handle::{ShardHandle, shard_of};
use super::shared::Shared;

/// A listing fails once a repair of offloaded records has lasted so long, as it can take minutes.
const LISTING_WAIT_MS: u64 = 1_000;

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

    /// Offers an actor for passivation, if it is active here.
    pub(crate) fn passivate(&self, actor: Key) {
        let shard = &self.shards[shard_of(actor.borrowed())];
        shard.inbox.push(ToShard::Passivate(actor));
    }

    /// Locates an actor. Returns None if the actor does not exist.
    pub(crate) async fn locate(&self, key: KeyRef<'_>) -> Result<Option<Located>, CallError> {
        let shard = self.shard_that_serves(shard_of(key))?;
        self.found(shard, shard.locate(key)).await
    }

    /// The outcome of a probe whose home had no capacity to create the actor. That refusal does not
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
        // A scan that reads the states, such as an export, waits for the repair instead.
        let fails_fast = !selection.backups;
        let is_futile = |conditions: &ClusterConditions| {
            let age_ms = clock::now_ms().abs_diff(conditions.installed_ms);
            // The repair after a join or a leave often ends within the timeout.
            let wait_ms = match conditions.last_loss.0 == conditions.epoch {
                true => LISTING_WAIT_MS,
                false => clock::ms_of(self.config.call_timeout),
            };
            fails_fast
                && conditions.is_repairing
                && age_ms >= wait_ms
                && (conditions.are_residents_repaired || self.offload_counts().records > 0)
        };
        let page = async {
            self.found(shard, shard.keys(kind, from, Box::new(selection)))
                .await
        };
        let page = self.this_node.transport.unless(is_futile, page).await;
        page.unwrap_or(Err(CallError::Repairing))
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
            CallAnswer::Overloaded | CallAnswer::Refused => CallError::Overloaded,
            CallAnswer::Full => {
                self.this_node.report_refusal();
                CallError::Full
            }
            CallAnswer::Unavailable => self.unavailable(),
            CallAnswer::DiskFailed => CallError::DiskFailed(self.disk.failed()),
            CallAnswer::Leaving => CallError::Leaving,
            CallAnswer::NotHosted => CallError::NotHosted,
            CallAnswer::NotServing => self.not_serving(),
            CallAnswer::Unknown
            | CallAnswer::Reply(_)
            | CallAnswer::Elsewhere(_)
            | CallAnswer::Quarantined(_) => CallError::Lost,
        }
    }

    /// The error for a key that is unavailable. Only an outage and damage cause that.
    fn unavailable(&self) -> CallError {
        let view = self.members.info();
        if view.serves_all() && !self.members.was_in_outage.load(Relaxed) {
            CallError::Damaged
        } else {
            CallError::PossibleLoss(view.missing_nodes())
        }
    }

    fn not_serving(&self) -> CallError {
        let info = self.members.info();
        if info.has_stepped_out {
            return CallError::DiskFailed(vec![self.name.clone()]);
        }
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
        if info.status.answers() && self.members.conditions().is_restoring() {
            return CallError::Restoring;
        }
        CallError::Suspended(info.waiting_for.clone())
    }
}

/// The transport from a node to local and remote actors.
pub(crate) enum NodeTransport {
    /// For the application's clients.
    Client(Arc<Shared>),
    /// For handlers and the node's own tasks. It does not keep the node alive, and its calls run
    /// even while the node is leaving.
    Internal(Weak<Shared>),
}

impl NodeTransport {
    /// The node, unless it is gone. A client only borrows it, and so touches no reference count.
    #[inline]
    fn node(&self) -> Result<Cow<'_, Arc<Shared>>, CallError> {
        match self {
            Self::Client(shared) => Ok(Cow::Borrowed(shared)),
            Self::Internal(shared) => shared.upgrade().map(Cow::Owned).ok_or(CallError::Leaving),
        }
    }
}

impl Calls for NodeTransport {
    fn ask(
        &self,
        key: KeyRef<'_>,
        mut request: Request,
        time_limit: Option<Duration>,
    ) -> Result<StartedCall, CallError> {
        let (shared, is_handler) = (&*self.node()?, matches!(self, Self::Internal(_)));
        // A query for later replies belongs to calls that have begun.
        let has_begun = || is_handler || request.call().first() == Some(&LATER_QUERY);
        let shard = match shared.lifecycle.is_leaving() && has_begun() {
            true => &shared.shards[shard_of(key)],
            false => shared.shard_that_serves(shard_of(key))?,
        };
        let call_timeout = time_limit.unwrap_or(shared.config.call_timeout);
        let client = ClientInfo::new(call_timeout, is_handler);
        let (of_handler, probe) = match call::is_plain(&request) {
            true => (None, None),
            false => (call::of_handler(&request), ExistenceProbe::of(&request)),
        };
        request.class = call::class_of(&request, is_handler);
        request.kind = call::request_kind(&request);
        if !is_handler && shared.disk.is_write_behind() {
            request.set_durability(request.durability().or_write_behind());
        }
        let timeout_ms = clock::timeout_ms(call_timeout);
        // A retry period may end before the timeout.
        request.timeout_ms = request.timeout_ms_or(timeout_ms).min(timeout_ms);
        // The usual timeout takes no bytes on the wire.
        if shard
            .call_timeout_ms()
            .is_none_or(|usual| usual == request.timeout_ms)
        {
            request.timeout_ms = 0;
        }
        let is_durable_probe = request.is_durable && probe.is_some();
        let durable_since = is_durable_probe.then(|| shared.members.conditions().epoch);
        let of_handler = of_handler.map(|call| (call, key.to_key(), Arc::clone(&shard.this_node)));
        let answer = match shard.call(key, request, client).map_err(refused)? {
            CallReply::Now(CallAnswer::Reply(outcome)) => return Ok(StartedCall::Now(outcome)),
            CallReply::Now(other) => return Err(shared.refusal(&other)),
            CallReply::Later(wait) => Either::Left(wait.answer()),
            // A timer is large, so the future of the usual call leaves no space for one.
            CallReply::FromHandler(wait) => Either::Right(Box::pin(async move {
                timeout(call_timeout, wait.answer()).await.ok().flatten()
            })),
        };
        let (shard, node, is_probe) = (shard_of(key), Arc::clone(shared), probe.is_some());
        let outcome = answer.map(move |answer| match answer {
            Some(CallAnswer::Reply(outcome)) => Ok(outcome),
            // This does not count as a refused write.
            Some(CallAnswer::Full) if is_probe => Err(CallError::Full),
            Some(other) => Err(node.refusal(&other)),
            None => Err(unanswered(&node.shards[shard], call_timeout)),
        });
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
        let (shared, key, began) = (Arc::clone(shared), key.to_key(), Instant::now());
        Ok(StartedCall::Later(Box::pin(async move {
            match outcome.await {
                Err(CallError::Full) => {
                    let time_left = call_timeout.saturating_sub(began.elapsed());
                    let outcome = shared
                        .refused_probe(probe, key.borrowed(), time_left)
                        .await?;
                    // No owner has held this answer, and the actor's tombstone may be on no disk.
                    if let Some(since) = durable_since {
                        durable::sync_round(&shared, since, call_timeout).await?;
                    }
                    Ok(outcome)
                }
                outcome => outcome,
            }
        })))
    }

    fn admit(&self, kind: ActorKind) -> Option<PendingPermit> {
        match self {
            Self::Client(shared) => shared.large_calls.admit(kind),
            // A handler may run for a call that has the only permit.
            Self::Internal(_) => None,
        }
    }

    fn call_timeout(&self) -> Duration {
        self.node()
            .map_or(Duration::ZERO, |node| node.config.call_timeout)
    }

    fn scan(&self, prefix: &str) -> BoxStream<'static, Result<Vec<ScannedActor>, CallError>> {
        match self.node() {
            Ok(node) => scan::records_with_prefix(&node, prefix),
            Err(error) => Box::pin(stream::iter([Err(error)])),
        }
    }

    fn passivate(&self, actor: &Key) {
        if let Ok(node) = self.node() {
            node.passivate(actor.clone());
        }
    }

    fn is_leaving(&self) -> bool {
        self.node().ok().is_none_or(|it| it.lifecycle.is_leaving())
    }

    fn record_unanswered(&self, call: UnansweredCall<'_>) {
        if let Ok(node) = self.node() {
            node.this_node
                .meters
                .record_unanswered(&node.name, &node.this_node.key_policy, call);
        }
    }

    fn meter(&self, kind: ActorKind, name: &'static str) -> Option<&Meter> {
        match self {
            Self::Client(shared) => shared.stats.meters.get()?.of(kind, name),
            Self::Internal(_) => None,
        }
    }
}

impl Commits for NodeTransport {
    fn backed_up(
        &self,
        key: KeyRef<'_>,
        version: Version,
        mode: DurabilityMode,
        time_limit: Option<Duration>,
    ) -> Confirmation {
        let Ok(shared) = self.node() else {
            return Box::pin(async { Err(CallError::Leaving) });
        };
        let shard = &shared.shards[shard_of(key)];
        let (reply_tx, backed_up) = oneshot::channel();
        let actor = shard.residents.get(key);
        let actor = actor.map(|actor| Arc::clone(actor.instance()));
        if let Some(actor) = actor.filter(|it| it.gen_.0 == version.generation) {
            let ver = version.number;
            shard.inbox.push(ToShard::AwaitBackup {
                actor,
                ver,
                mode,
                reply_tx,
            });
        }
        let time_limit = time_limit.unwrap_or(shared.config.call_timeout);
        let node = Arc::downgrade(&shared);
        let failure = move |_| {
            let failed = node.upgrade().map(|node| node.disk.failed());
            let failed = failed.filter(|nodes| !nodes.is_empty());
            failed.map_or(CallError::Lost, CallError::DiskFailed)
        };
        Box::pin(async move {
            match timeout(time_limit, backed_up).await {
                Ok(backed_up) => backed_up.map_err(failure),
                Err(_) => Err(timed_out(time_limit)),
            }
        })
    }

    fn begin_durable(&self) -> Result<DurableSince, CallError> {
        if let Self::Client(shared) = self {
            shared.shard_that_serves(0)?;
        }
        durable::begin(self.node()?.as_ref())
    }

    fn on_disk(&self, since: DurableSince, time_limit: Option<Duration>) -> Confirmation {
        match self.node() {
            Ok(node) => durable::wait(&node, since, time_limit.unwrap_or(node.config.call_timeout)),
            Err(_) => Box::pin(async { Err(CallError::Lost) }),
        }
    }

    fn conditions(&self) -> Arc<ClusterConditions> {
        let conditions = self.node().map(|it| it.members.conditions());
        conditions.unwrap_or_default()
    }

    fn wake_courier(&self, actor: &Key, has_marks: bool) {
        if let Some(node) = self.node().ok().filter(|it| !it.lifecycle.is_leaving()) {
            node.sends.wake(actor, has_marks);
        }
    }
}

impl Changes for NodeTransport {
    fn versions(&self, key: KeyRef<'_>) -> Result<watch::Receiver<Version>, CallError> {
        let (shared, key) = (self.node()?, key.to_key());
        if shared.lifecycle.is_leaving() {
            return Err(CallError::Leaving);
        }
        let begin = |subscription| {
            let task = follow(Arc::downgrade(&shared), key.clone(), subscription);
            self.spawn(Box::pin(task));
        };
        Ok(shared.subscriptions.follow(&key, begin))
    }

    fn feeds(&self) -> Arc<Feeds> {
        let feeds = self.node().map(|it| Arc::clone(&it.subscriptions.feeds));
        feeds.unwrap_or_default()
    }

    fn unreadable(&self) -> Arc<UnreadableItems> {
        let items = self.node().map(|it| Arc::clone(&it.this_node.unreadable));
        items.unwrap_or_default()
    }

    fn tables(&self) -> Arc<TableCache> {
        let cache = self.node().map(|node| Arc::clone(&node.memory().tables));
        cache.unwrap_or_default()
    }
}

impl Executor for NodeTransport {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        if let Ok(node) = self.node() {
            // Spawn on the node's runtime, because the client's runtime may shut down sooner.
            drop(node.shards[0].runtime.spawn(task));
        }
    }

    fn now_ms(&self) -> u64 {
        clock::now_ms()
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(time))
    }

    fn id_stamp(&self) -> IdStamp {
        crate::call::id_stamp()
    }

    fn random(&self) -> u128 {
        rand::random()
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
    encoding::read(call::read_outcome(&answer)?).map_err(CallError::unreadable_answer)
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
