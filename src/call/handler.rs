//! What a running handler needs to call other actors.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::payload::CallChain;
use super::transport::CallTransport;
use super::version::Version;
use crate::error::CallError;
use crate::protocol::shard::Cast;
use crate::protocol::types::Key;
use crate::util::sync::lock;

/// The state that a handler shares with the handles through which it calls other actors. It
/// outlives the handler if the application keeps such a handle.
pub(crate) struct Handler {
    /// The handler's actor, and the version that the handler began with.
    actor: (Key, Version),
    /// Whether that version is replicated.
    is_backed_up: AtomicBool,
    /// Whether that version must be durable too, since the actor's type is.
    is_durable: bool,
    /// The call chain for the handler's calls. Its own actor comes last.
    waiting: CallChain,
    /// The casts to send once the state is replicated. None after the handler has ended.
    casts: Mutex<Option<Vec<Cast>>>,
    /// The error of the handler's last failed call.
    failure: Mutex<Option<CallError>>,
}

impl Handler {
    pub(crate) fn new(actor: (Key, Version), is_durable: bool, waiting: CallChain) -> Arc<Self> {
        let casts = Mutex::new(Some(Vec::new()));
        Arc::new(Self {
            is_backed_up: AtomicBool::new(actor.1.number == 0),
            actor,
            is_durable,
            waiting,
            casts,
            failure: Mutex::default(),
        })
    }

    /// The call chain for the handler's calls. Empty once the handler has ended.
    pub(crate) fn waiting(&self) -> &[u64] {
        match lock(&self.casts).is_some() {
            true => &self.waiting,
            false => &[],
        }
    }

    /// Waits until the version that the handler began with is replicated. Other actors must not
    /// observe changes that can still be lost.
    pub(crate) async fn backed_up(
        &self,
        transport: &dyn CallTransport,
        timeout: Option<Duration>,
    ) -> Result<(), CallError> {
        let (key, version) = &self.actor;
        if !self.is_backed_up.load(Relaxed) && !self.waiting().is_empty() {
            match self.is_durable {
                true => transport.durable(key.borrowed(), *version, timeout).await?,
                false => {
                    transport
                        .backed_up(key.borrowed(), *version, timeout)
                        .await?
                }
            }
            self.is_backed_up.store(true, Relaxed);
        }
        Ok(())
    }

    /// Holds a cast until the state is replicated. If the handler has ended, returns the cast,
    /// which can be sent at once.
    pub(crate) fn keep(&self, cast: Cast) -> Option<Cast> {
        match &mut *lock(&self.casts) {
            Some(casts) => {
                casts.push(cast);
                None
            }
            None => Some(cast),
        }
    }

    /// How many casts are held.
    pub(crate) fn cast_count(&self) -> usize {
        lock(&self.casts).as_ref().map_or(0, Vec::len)
    }

    /// Records that one of the handler's calls failed.
    pub(crate) fn record_failure(&self, error: &CallError) {
        *lock(&self.failure) = Some(error.clone());
    }

    /// The error of the last failed call.
    pub(crate) fn last_failure(&self) -> Option<CallError> {
        lock(&self.failure).clone()
    }

    /// Ends the handler, and returns its casts.
    pub(crate) fn end(&self) -> Vec<Cast> {
        lock(&self.casts).take().unwrap_or_default()
    }
}

impl fmt::Debug for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handler").finish_non_exhaustive()
    }
}
