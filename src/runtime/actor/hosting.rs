//! What all actors of a type share on one node: the handlers, and the checks of their states.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::encoding;
use crate::gen_server::{GenServer, read_call, states};
use crate::protocol::blob::Blob;
use crate::round_trip;

use super::contain::discard;
use super::costs::MethodCosts;

/// The handlers and counters that all actors of a type share.
pub(crate) struct Hosting<G> {
    pub(crate) handlers: G,
    pub(super) costs: MethodCosts,
    /// Counts the changed states, to sample the round-trip check.
    states: AtomicU64,
    /// Counts the answers marked as unchanged, to sample the check of that claim.
    reads: AtomicU64,
}

/// A deserialized state.
pub(super) struct DecodedState<S> {
    pub(super) value: S,
    /// The serialized state, if it differs from the backup: another release wrote the backup, or a
    /// `HashMap` has another order.
    pub(super) written: Option<Box<Blob>>,
}

impl<G: GenServer> Hosting<G> {
    pub(crate) fn new(handlers: G) -> Self {
        Self {
            handlers,
            costs: MethodCosts::default(),
            states: AtomicU64::new(0),
            reads: AtomicU64::new(0),
        }
    }

    /// Checks that a serialized state survives a round trip. Release builds check a sample of the
    /// changed states; debug builds check all states.
    pub(super) fn check(
        &self,
        state: &G::State,
        written: &[u8],
        is_changed: bool,
    ) -> Result<(), String> {
        if cfg!(debug_assertions) || is_changed && is_sampled(&self.states) {
            round_trip::check_state(state, states::<G>().read(written)?, discard)?;
        }
        Ok(())
    }

    /// Whether to verify that the next answer marked as unchanged has left the state unchanged.
    pub(super) fn checks_read(&self) -> bool {
        is_sampled(&self.reads)
    }

    /// The state and the call for a crash file, redacted by the actor type.
    pub(super) fn redacted(
        &self,
        state: Option<&Blob>,
        call: &[u8],
    ) -> Result<(Option<Blob>, Blob), String> {
        let mut call = read_call::<G>(call)?;
        let state = state.map(|state| states::<G>().read(state));
        let mut state = state.transpose()?;
        self.handlers.redact(state.as_mut(), &mut call);
        let redacted = state
            .as_ref()
            .map(|state| encoding::write_state(G::VERSION, state));
        discard(state);
        Ok((
            redacted.transpose()?,
            encoding::collect(|to| encoding::append(&call, to))?,
        ))
    }

    /// Deserializes the state of a backup.
    pub(super) fn read(backup: &Blob) -> Result<DecodedState<G::State>, String> {
        let value = states::<G>().read(backup)?;
        // The advice at the end keeps this from counting as a call that is too large.
        let written = encoding::write_state(G::VERSION, &value)
            .map_err(|reason| reason + "; fix its type or its migration")?;
        let written = (written != *backup).then(|| Box::new(written));
        Ok(DecodedState { value, written })
    }
}

/// Increments the counter, and returns whether it has reached a power of two (exponential
/// sampling).
fn is_sampled(count: &AtomicU64) -> bool {
    (count.fetch_add(1, Relaxed) + 1).is_power_of_two()
}
