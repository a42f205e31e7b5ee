//! The traits through which clients, handlers and jobs reach their node. A real node, the
//! simulation and `stub.rs` implement them. No method has a default, so none can be forgotten.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::BoxStream;
use tokio::sync::watch;

use super::feeds::Feeds;
use super::meter::Meter;
use super::method_meter::UnansweredCall;
use super::reads::PendingPermit;
use super::tables::TableCache;
use super::unreadable::UnreadableItems;
use super::version::Version;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::conditions::ClusterConditions;
use crate::protocol::dedup::IdStamp;
use crate::protocol::engine::Request;
use crate::protocol::types::{ActorKind, DurabilityMode, DurableSince, Epoch, Key, KeyRef};

/// The interval at which a long wait checks the conditions of the cluster.
const CONDITIONS_INTERVAL: Duration = Duration::from_millis(100);

/// All four traits behind one pointer.
pub(crate) trait CallTransport: Calls + Commits + Changes + Executor {}

impl<T: Calls + Commits + Changes + Executor> CallTransport for T {}

/// A wait for replication or for the disks.
pub(crate) type Confirmation = BoxFuture<'static, Result<(), CallError>>;

/// Carries calls to their actors.
pub(crate) trait Calls {
    /// Begins a call. The outcome may be available at once. If the client stops waiting, the call
    /// continues.
    ///
    /// # Errors
    /// The call was not carried out.
    fn ask(
        &self,
        key: KeyRef<'_>,
        request: Request,
        timeout: Option<Duration>,
    ) -> Result<StartedCall, CallError>;

    /// The wait for the memory of a call to that actor type. None if the call need not wait.
    fn admit(&self, _kind: ActorKind) -> Option<PendingPermit> {
        None
    }

    /// The timeout of a call that has none of its own.
    fn call_timeout(&self) -> Duration;

    /// Scans the records of all types whose keys begin with `prefix`, except tombstones. The stream
    /// ends after an error.
    fn scan(&self, prefix: &str) -> BoxStream<'static, Result<Vec<ScannedActor>, CallError>>;

    /// Offers an actor for passivation, if it is active on this node.
    fn passivate(&self, actor: &Key);

    /// Whether the node has begun to leave, or has left. Retrying is then useless.
    fn is_leaving(&self) -> bool;

    /// The call metrics of that actor type. None if calls are not counted.
    fn meter(&self, kind: ActorKind, name: &'static str) -> Option<&Meter>;

    /// Counts and logs a call that has timed out, or was refused for overload.
    fn record_unanswered(&self, call: UnansweredCall<'_>);
}

/// Follows a committed change until it is replicated and durable, and has its sends delivered.
pub(crate) trait Commits {
    /// Waits until all keepers have this version of a local actor, and the disks have what `mode`
    /// needs. The default is the mode of the actor's type.
    ///
    /// # Errors
    /// The actor has moved, a disk has failed, or the keepers did not answer in time.
    fn backed_up(
        &self,
        key: KeyRef<'_>,
        version: Version,
        mode: DurabilityMode,
        timeout: Option<Duration>,
    ) -> Confirmation;

    /// Begins a durable call, before its request is made.
    ///
    /// # Errors
    /// The call must not be made.
    fn begin_durable(&self) -> Result<DurableSince, CallError>;

    /// Waits until the answer to a request that `since` has marked is durable.
    ///
    /// # Errors
    /// The answer may or may not survive a power loss.
    fn on_disk(&self, since: DurableSince, timeout: Option<Duration>) -> Confirmation;

    /// The facts about the cluster that the rules for sends and jobs depend on.
    fn conditions(&self) -> Arc<ClusterConditions>;

    /// Tells the courier that a local actor has new sends, or high-water marks to check.
    fn wake_courier(&self, actor: &Key, has_marks: bool);
}

/// Lets clients follow the changes of actors.
pub(crate) trait Changes {
    /// Subscribes to the latest version of an actor that this node has seen.
    ///
    /// # Errors
    /// The node has stopped.
    fn versions(&self, key: KeyRef<'_>) -> Result<watch::Receiver<Version>, CallError>;

    /// The feeds that the readers of this node share.
    fn feeds(&self) -> Arc<Feeds>;

    /// Where readers record the events and the tables that they cannot read.
    fn unreadable(&self) -> Arc<UnreadableItems>;

    /// The tables that the handlers of this node have loaded.
    fn tables(&self) -> Arc<TableCache>;
}

/// Tasks, time and randomness, which a simulation makes deterministic.
pub(crate) trait Executor: Send + Sync {
    /// Runs a task beside the handlers, such as that of a job or a feed.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// The Unix time in milliseconds.
    fn now_ms(&self) -> u64;

    /// Sleeps for that time.
    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()>;

    /// A number that no other call of this function returns.
    fn random(&self) -> u128;

    /// The stamp of an id that is generated now.
    fn id_stamp(&self) -> IdStamp;
}

impl dyn CallTransport + '_ {
    /// Waits for the disks on behalf of work that can begin again. A wait from before a view change
    /// needs the whole repair, and a new one does not. `since` is the epoch in which it has begun.
    ///
    /// # Errors
    /// The wait has failed, or would last until the offloaded records are repaired.
    pub(crate) async fn unless_behind_repair(
        &self,
        since: Epoch,
        wait: impl Future<Output = Result<(), CallError>>,
    ) -> Result<(), CallError> {
        let is_behind = |now: &ClusterConditions| now.epoch != since && now.is_repairing_stubs();
        self.unless(is_behind, wait).await.ok_or(CallError::Lost)?
    }

    /// Runs `work`. Drops it and returns none as soon as `is_futile` holds.
    pub(crate) async fn unless<T>(
        &self,
        is_futile: impl Fn(&ClusterConditions) -> bool,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = pin!(work);
        while !is_futile(&self.conditions()) {
            let pause = self.sleep(CONDITIONS_INTERVAL);
            if let Either::Left((output, _)) = select(work.as_mut(), pause).await {
                return Some(output);
            }
        }
        None
    }

    /// Makes a request, and returns its outcome once that is durable.
    ///
    /// # Errors
    /// The request has failed, or its outcome may not survive a power loss.
    pub(crate) async fn ask_durably(
        &self,
        since: DurableSince,
        key: KeyRef<'_>,
        request: Request,
        timeout: Option<Duration>,
    ) -> Result<Blob, CallError> {
        let asked = self.ask(key, since.mark(request), timeout)?;
        let outcome = asked.outcome().await?;
        self.on_disk(since, timeout).await.map(|()| outcome)
    }
}

/// A record that a scan has found.
pub(crate) struct ScannedActor {
    pub(crate) key: Key,
    pub(crate) actor_type: String,
    pub(crate) backup: Blob,
}

/// A call that was begun.
pub(crate) enum StartedCall {
    /// The outcome is already available.
    Now(Blob),
    /// The outcome is pending.
    Later(BoxFuture<'static, Result<Blob, CallError>>),
}

impl StartedCall {
    /// Waits for the outcome.
    pub(crate) async fn outcome(self) -> Result<Blob, CallError> {
        match self {
            Self::Now(outcome) => {
                // A client that calls in a loop and never suspends must still yield the thread.
                tokio::task::coop::consume_budget().await;
                Ok(outcome)
            }
            Self::Later(outcome) => outcome.await,
        }
    }
}
