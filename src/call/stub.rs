//! A stub transport for an actor that is tested in isolation.

use std::future::{pending, ready};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use tokio::sync::watch;

use super::feeds::Feeds;
use super::meter::Meter;
use super::method_meter::UnansweredCall;
use super::tables::TableCache;
use super::transport::{
    Calls, Changes, Commits, Confirmation, Executor, ScannedActor, StartedCall,
};
use super::unreadable::UnreadableItems;
use super::version::Version;
use crate::error::CallError;
use crate::protocol::conditions::ClusterConditions;
use crate::protocol::dedup::IdStamp;
use crate::protocol::engine::Request;
use crate::protocol::types::{ActorKind, DurabilityMode, DurableSince, Key, KeyRef};
use crate::util::sync::lock;

/// A node whose clock stands still, and whose changes are replicated and durable at once.
pub(crate) struct StubTransport {
    pub(crate) now_ms: u64,
    pub(crate) on_ask: Box<dyn Fn(Request) -> Result<StartedCall, CallError> + Send + Sync>,
    pub(crate) on_spawn: fn(BoxFuture<'static, ()>),
    /// A sleep of this length ends at once. No other sleep ends.
    pub(crate) skipped_sleep: Option<Duration>,
    /// The latest version whose replication was awaited.
    pub(crate) awaited: Mutex<Option<Version>>,
    pub(crate) conditions: Arc<ClusterConditions>,
    /// The result of each wait for the disks.
    pub(crate) on_disk: Result<(), CallError>,
}

impl StubTransport {
    /// A stub on which calls to other actors fail, and tasks are dropped.
    pub(crate) fn at(now_ms: u64) -> Self {
        Self {
            now_ms,
            on_ask: Box::new(|_| Err(CallError::NotHosted)),
            on_spawn: drop,
            skipped_sleep: None,
            awaited: Mutex::default(),
            conditions: Arc::default(),
            on_disk: Ok(()),
        }
    }
}

impl Calls for StubTransport {
    fn ask(
        &self,
        _: KeyRef<'_>,
        request: Request,
        _: Option<Duration>,
    ) -> Result<StartedCall, CallError> {
        (self.on_ask)(request)
    }

    fn call_timeout(&self) -> Duration {
        Duration::ZERO
    }

    fn scan(&self, _: &str) -> BoxStream<'static, Result<Vec<ScannedActor>, CallError>> {
        Box::pin(stream::iter([Err(CallError::NotHosted)]))
    }

    fn passivate(&self, _: &Key) {}

    /// True, so that callers do not retry.
    fn is_leaving(&self) -> bool {
        true
    }

    fn record_unanswered(&self, _: UnansweredCall<'_>) {}

    fn meter(&self, _: ActorKind, _: &'static str) -> Option<&Meter> {
        None
    }
}

impl Commits for StubTransport {
    fn backed_up(
        &self,
        _: KeyRef<'_>,
        version: Version,
        mode: DurabilityMode,
        _: Option<Duration>,
    ) -> Confirmation {
        *lock(&self.awaited) = Some(version);
        Box::pin(ready(match mode {
            DurabilityMode::Durable => self.on_disk.clone(),
            DurabilityMode::Default | DurabilityMode::WriteBehind => Ok(()),
        }))
    }

    fn begin_durable(&self) -> Result<DurableSince, CallError> {
        self.on_disk.clone().map(|()| DurableSince::default())
    }

    fn on_disk(&self, _: DurableSince, _: Option<Duration>) -> Confirmation {
        Box::pin(ready(Ok(())))
    }

    fn conditions(&self) -> Arc<ClusterConditions> {
        Arc::clone(&self.conditions)
    }

    fn wake_courier(&self, _: &Key, _: bool) {}
}

impl Changes for StubTransport {
    fn versions(&self, _: KeyRef<'_>) -> Result<watch::Receiver<Version>, CallError> {
        Err(CallError::NotHosted)
    }

    fn feeds(&self) -> Arc<Feeds> {
        Arc::default()
    }

    fn unreadable(&self) -> Arc<UnreadableItems> {
        Arc::default()
    }

    fn tables(&self) -> Arc<TableCache> {
        Arc::default()
    }
}

impl Executor for StubTransport {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        (self.on_spawn)(task);
    }

    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        match self.skipped_sleep == Some(time) {
            true => Box::pin(ready(())),
            false => Box::pin(pending()),
        }
    }

    fn id_stamp(&self) -> IdStamp {
        IdStamp::new(1, self.now_ms)
    }

    fn random(&self) -> u128 {
        rand::random()
    }
}
