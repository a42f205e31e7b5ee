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
use crate::protocol::types::{DurabilityMode, Key};
use crate::util::sync::lock;

/// The state that a handler shares with the handles through which it calls other actors. It
/// outlives the handler if the application keeps such a handle.
pub(crate) struct Handler {
    /// The handler's actor, and the version that the handler began with.
    actor: (Key, Version),
    /// Whether that version is replicated, and on the disks that it needs.
    is_backed_up: AtomicBool,
    /// The call chain for the handler's calls. Its own actor comes last.
    waiting: CallChain,
    /// The casts to send once the state is replicated. None after the handler has ended.
    casts: Mutex<Option<Vec<Cast>>>,
    /// The latest temporary error that the handler has got from a call or its context, and the
    /// latest other one.
    failures: Mutex<Vec<CallError>>,
}

impl Handler {
    pub(crate) fn new(actor: (Key, Version), waiting: CallChain) -> Arc<Self> {
        let casts = Mutex::new(Some(Vec::new()));
        Arc::new(Self {
            is_backed_up: AtomicBool::new(actor.1.number == 0),
            actor,
            waiting,
            casts,
            failures: Mutex::default(),
        })
    }

    /// The call chain for the handler's calls. Empty once the handler has ended.
    pub(crate) fn waiting(&self) -> &[u64] {
        match lock(&self.casts).is_some() {
            true => &self.waiting,
            false => &[],
        }
    }

    /// Waits until the version that the handler began with is replicated and on disk. Other actors
    /// must not observe changes that can still be lost.
    pub(crate) async fn backed_up(
        &self,
        transport: &dyn CallTransport,
        timeout: Option<Duration>,
    ) -> Result<(), CallError> {
        let (key, version) = &self.actor;
        if !self.is_backed_up.load(Relaxed) && !self.waiting().is_empty() {
            transport
                .backed_up(key.borrowed(), *version, DurabilityMode::Default, timeout)
                .await?;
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

    /// Records an error that the handler has got.
    pub(crate) fn record_failure(&self, error: &CallError) {
        let mut failures = lock(&self.failures);
        failures.retain(|earlier| earlier.is_temporary() != error.is_temporary());
        failures.push(error.clone());
    }

    /// The errors that were recorded.
    pub(crate) fn failures(&self) -> Vec<CallError> {
        lock(&self.failures).clone()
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
