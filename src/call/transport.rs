//! The trait through which clients and handlers call actors. A real node and the simulation
//! implement it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::feeds::Feeds;
use super::meter;
use super::version::Version;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::conditions::ClusterConditions;
use crate::protocol::engine::Request;
use crate::protocol::types::{ActorKind, Epoch, Key, KeyRef};
use crate::util::clock;

/// The transport that carries calls to their actors. It also provides the clock and the RNG for
/// calls. A node implements it, and so does the simulation.
pub(crate) trait CallTransport: Send + Sync {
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

    /// Waits until all keepers have this version of a local actor.
    ///
    /// # Errors
    /// The actor has moved, or its keepers did not answer in time.
    fn backed_up(
        &self,
        key: KeyRef<'_>,
        version: Version,
        timeout: Option<Duration>,
    ) -> BoxFuture<'static, Result<(), CallError>>;

    /// Subscribes to the latest version of an actor that this node has seen.
    ///
    /// # Errors
    /// The node has stopped.
    fn versions(&self, key: KeyRef<'_>) -> Result<watch::Receiver<Version>, CallError>;

    /// Checks that all disks can take a durable call, before the call is made. Returns the current
    /// epoch. A simulation has no disks that could lag.
    ///
    /// # Errors
    /// The call must not be made.
    fn begin_durable(&self) -> Result<Epoch, CallError> {
        Ok(Epoch(0))
    }

    /// Waits until the answer to a call that was made in the epoch `since` is on all disks.
    ///
    /// # Errors
    /// The answer may or may not survive a power loss.
    fn on_disk(
        &self,
        _since: Epoch,
        _timeout: Option<Duration>,
    ) -> BoxFuture<'static, Result<(), CallError>> {
        Box::pin(async { Ok(()) })
    }

    /// The facts about the cluster that the rules for sends and jobs depend on.
    fn conditions(&self) -> Arc<ClusterConditions> {
        Arc::default()
    }

    /// Tells the courier that a local actor has new sends, or marks to check.
    fn wake_courier(&self, _actor: &Key, _has_marks: bool) {}

    /// Runs the task of a job or a feed beside the handlers. An actor in isolation has neither.
    fn spawn(&self, _task: BoxFuture<'static, ()>) {}

    /// The feeds that the readers of this node share.
    fn feeds(&self) -> Arc<Feeds> {
        Arc::default()
    }

    /// The call metrics of that actor type. None if calls are not counted.
    fn meter(&self, _kind: ActorKind, _name: &'static str) -> Option<&meter::Meter> {
        None
    }

    /// Whether the node has begun to leave, or has left. Retrying is then useless.
    fn is_leaving(&self) -> bool {
        false
    }

    /// The Unix time in milliseconds.
    fn now_ms(&self) -> u64 {
        clock::now_ms()
    }

    /// Sleeps for that time.
    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(time))
    }

    /// A number that no other call of this function returns.
    fn random(&self) -> u128 {
        rand::random()
    }
}

impl dyn CallTransport + '_ {
    /// Waits until this version of a local actor is backed up, and durable if the members have
    /// disks.
    ///
    /// # Errors
    /// The version may still be lost.
    pub(crate) async fn durable(
        &self,
        key: KeyRef<'_>,
        version: Version,
        timeout: Option<Duration>,
    ) -> Result<(), CallError> {
        if !self.conditions().has_stores {
            return self.backed_up(key, version, timeout).await;
        }
        let since = self.begin_durable()?;
        self.backed_up(key, version, timeout).await?;
        self.on_disk(since, timeout).await
    }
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
