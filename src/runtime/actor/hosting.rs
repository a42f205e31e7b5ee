//! What all actors of a type share on one node: the handlers, and the checks of their states.
//!
//! The actor type is erased here, because an application compiles generic code again for each of
//! its types. Only the future of a plain call stays generic, so that it takes one allocation.

use std::any::Any;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;

use crate::call::CallChain;
use crate::call::mode::CallMode;
use crate::encoding;
use crate::error::CallError;
use crate::gen_server::job_type::{AttemptFuture, AttemptStart, JobSpec, JobType};
use crate::gen_server::signatures::{self, VariantForm};
use crate::gen_server::table::table_type::TableList;
use crate::gen_server::value_types::EventType;
use crate::gen_server::{GenServer, convert_call, durability, read_call, states, tables};
use crate::protocol::blob::Blob;
use crate::protocol::dedup::REMEMBERED_MS;
use crate::protocol::jobs::JobChange;
use crate::protocol::sends::Delivery;
use crate::protocol::types::DurabilityMode;
use crate::round_trip;
use crate::stored::decoder::{Decoded, ReadPurpose, Rewritten, StoredValue};
use crate::trace::variants::{self, VariantOf};
use crate::util::discard::discard;

use super::activation::Instance;
use super::costs::MethodCosts;
use super::done::Done;
use super::failures::report_error;
use super::live::{AnyState, DecodedState, Live};
use crate::runtime::this_node::ThisNode;

/// Why the downcast of a state or of the handlers succeeds.
pub(super) const OF_ITS_TYPE: &str = "an actor is served as the type that hosts it";

/// The constants, handlers and counters that all actors of a type share.
pub(crate) struct Hosting<G: ?Sized = dyn AnyHandlers> {
    pub(crate) name: &'static str,
    pub(super) version: u32,
    pub(super) is_on_disk: bool,
    pub(super) durability: DurabilityMode,
    pub(super) id_window_ms: u64,
    pub(super) variant_of: VariantOf,
    pub(super) form_of: fn(&str) -> VariantForm,
    pub(super) handle: BoxedHandler,
    pub(super) costs: MethodCosts,
    /// Counts the changed states, to sample the round-trip check.
    states: AtomicU64,
    /// Counts the answers marked as unchanged, to sample the check of that claim.
    reads: AtomicU64,
    pub(crate) handlers: G,
}

/// The functions of a [`GenServer`] that need its state, call or job types.
pub(crate) trait AnyHandlers: Any + Send + Sync {
    /// The names of the variants of its calls.
    fn variants(&self) -> &'static [&'static str];
    /// Checks that a call can be deserialized.
    fn check_call(&self, call: &[u8]) -> Result<(), String>;
    /// See [`Decoder::convert_import`](crate::stored::decoder::Decoder::convert_import).
    fn convert_call(&self, call: &Blob, is_edited: bool) -> Result<Blob, String>;
    /// Like [`convert_call`](Self::convert_call), for a state.
    fn convert_state(&self, state: &Blob, is_edited: bool) -> Result<Blob, String>;
    /// Deserializes the state of a backup.
    fn read_state(&self, backup: &[u8]) -> Result<Box<DecodedState>, String>;
    fn check_round_trip(&self, state: &dyn Any, written: &[u8]) -> Result<(), String>;
    /// The state and the call for a crash file, redacted by the actor type.
    fn redacted(&self, state: Option<&Blob>, call: &[u8]) -> Result<(Option<Blob>, Blob), String>;
    fn tables(&self) -> TableList;
    fn events(&self) -> Option<EventType>;
    fn job_spec(&self, kind: &str) -> Option<&'static JobSpec>;
    /// Starts an attempt of a job that has a [`job_spec`](Self::job_spec).
    fn run_job(&self, start: AttemptStart) -> AttemptFuture<'_>;
}

type BoxedHandler = for<'a> fn(
    &'a mut Live,
    &'a Hosting,
    &'a Instance,
    &'a ThisNode,
    HandlerInput<'a>,
) -> HandlerFuture<'a>;

pub(super) type HandlerFuture<'a> = BoxFuture<'a, Result<Done, CallError>>;

/// A call, as its handler receives it.
pub(super) struct HandlerInput<'a> {
    pub(super) encoded: &'a [u8],
    /// The chain of actors that wait for the answer.
    pub(super) waiting: CallChain,
    pub(super) caller: Option<&'a str>,
    pub(super) mode: CallMode,
    pub(super) now_ms: u64,
    /// Whether anybody gets the reply.
    pub(super) is_awaited: bool,
    /// Whether the call comes from another node, which may run another release.
    pub(super) is_forwarded: bool,
    /// The send that brings the call, if one does.
    pub(super) delivery: Option<&'a Delivery>,
    /// The removal of the job whose last call this is. It precedes the changes of the handler.
    pub(super) job_end: Option<JobChange>,
}

impl<'a> HandlerInput<'a> {
    /// A call that no other actor waits for.
    #[inline]
    pub(super) fn new(encoded: &'a [u8], now_ms: u64) -> Self {
        Self {
            encoded,
            waiting: CallChain::new(),
            caller: None,
            mode: CallMode::empty(),
            now_ms,
            is_awaited: false,
            is_forwarded: false,
            delivery: None,
            job_end: None,
        }
    }
}

impl<G: GenServer> Hosting<G> {
    pub(crate) fn new(handlers: G) -> Self {
        Self {
            name: G::NAME,
            version: G::VERSION,
            is_on_disk: G::ON_DISK,
            durability: durability::<G>(),
            id_window_ms: const { id_window_ms(G::ID_WINDOW) },
            variant_of: variants::of::<G::Call>,
            form_of: signatures::form_of::<G::Call>,
            handle: |live, hosting, instance, this_node, input| {
                let handler = live.handle::<G>(hosting, instance, this_node, input);
                Box::pin(handler.inspect_err(|failure| report_error(instance, this_node, failure)))
            },
            costs: MethodCosts::default(),
            states: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            handlers,
        }
    }
}

impl Hosting {
    /// Checks that a state is readable.
    pub(super) fn check_state(&self, state: &[u8]) -> Result<(), String> {
        self.handlers.read_state(state).map(discard)
    }

    /// Checks that a serialized state survives a round trip. Release builds check a sample of the
    /// changed states, and each that has a `Some` of null. Debug builds check all states.
    #[inline]
    pub(super) fn check(
        &self,
        state: &dyn AnyState,
        written: &[u8],
        is_changed: bool,
    ) -> Result<(), String> {
        if cfg!(debug_assertions)
            || is_changed && (is_sampled(&self.states) || state.has_hidden_null(written))
        {
            self.handlers.check_round_trip(state, written)?;
        }
        Ok(())
    }

    /// Whether to verify that the next answer marked as unchanged has left the state unchanged.
    #[inline]
    pub(super) fn checks_read(&self) -> bool {
        is_sampled(&self.reads)
    }
}

impl<G: GenServer> AnyHandlers for G {
    fn variants(&self) -> &'static [&'static str] {
        variants::all::<G::Call>()
    }

    fn check_call(&self, call: &[u8]) -> Result<(), String> {
        read_call::<G>(call).map(drop)
    }

    fn convert_call(&self, call: &Blob, is_edited: bool) -> Result<Blob, String> {
        convert_call::<G>(call, is_edited)
    }

    fn convert_state(&self, state: &Blob, is_edited: bool) -> Result<Blob, String> {
        states::<G>().convert_import(state, ReadPurpose::Edit, is_edited)
    }

    fn read_state(&self, backup: &[u8]) -> Result<Box<DecodedState>, String> {
        let stored = StoredValue::parse(backup)?;
        let Decoded { value, rewritten } = states::<G>().decode(stored, ReadPurpose::Edit)?;
        let rewritten = rewritten.map(|rewritten| with_version(G::VERSION, rewritten));
        // The advice at the end keeps a node of 0.2.19 from taking this for a call that is too
        // large.
        let rewritten = (rewritten.transpose())
            .map_err(|error| error.reason() + "; fix its type or its migration")?;
        Ok(Box::new(DecodedState { rewritten, value }))
    }

    fn check_round_trip(&self, state: &dyn Any, written: &[u8]) -> Result<(), String> {
        let state: &G::State = state.downcast_ref().expect(OF_ITS_TYPE);
        round_trip::check_state(
            state,
            written,
            states::<G>().read_unchecked(written)?,
            discard,
        )
    }

    fn redacted(&self, state: Option<&Blob>, call: &[u8]) -> Result<(Option<Blob>, Blob), String> {
        let mut call = read_call::<G>(call)?;
        let state = state.map(|state| states::<G>().read_unchecked(state));
        let mut state = state.transpose()?;
        self.redact(state.as_mut(), &mut call);
        let redacted = state
            .as_ref()
            .map(|state| encoding::write_state(G::VERSION, state));
        discard(state);
        let written = || Ok((redacted.transpose()?, encoding::write(&call)?));
        written().map_err(|error: CallError| error.reason())
    }

    fn tables(&self) -> TableList {
        tables::<G>()
    }

    fn events(&self) -> Option<EventType> {
        G::EVENTS
    }

    fn job_spec(&self, kind: &str) -> Option<&'static JobSpec> {
        Some(&job_type::<G>(kind)?.spec)
    }

    fn run_job(&self, start: AttemptStart) -> AttemptFuture<'_> {
        let job = job_type::<G>(&start.job.kind).expect("the caller has found its type");
        (job.run)(self, start)
    }
}

/// Fails the build of a program whose type has an impossible window.
const fn id_window_ms(window: Duration) -> u64 {
    let is_valid = window.as_secs() >= 1 && window.as_millis() <= REMEMBERED_MS as u128;
    assert!(is_valid, "ID_WINDOW must be from a second to five minutes");
    window.as_millis() as u64
}

fn with_version(version: u32, state: Rewritten) -> Result<Box<Rewritten<Blob>>, CallError> {
    let join = |bytes: Vec<u8>| encoding::join_state(version, &bytes);
    Ok(Box::new(Rewritten {
        known: join(state.known)?,
        complete: state.complete.map(join).transpose()?,
        is_outdated: state.is_outdated,
        second_read: state.second_read,
    }))
}

fn job_type<G: GenServer>(kind: &str) -> Option<&'static JobType<G>> {
    G::JOBS.iter().find(|job| job.spec.name == kind)
}

/// Increments the counter, and returns whether it has reached a power of two (exponential
/// sampling).
fn is_sampled(count: &AtomicU64) -> bool {
    (count.fetch_add(1, Relaxed) + 1).is_power_of_two()
}
