//! Builds, sends and retries the requests of a handle. This code does not depend on the actor type,
//! so an application does not compile it again for each of its types.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::future::{Either, ready, select};
use serde::Serialize;
use serde::de::DeserializeOwned;
use smol_str::SmolStr;

use crate::call::meter::Meter;
use crate::call::method_meter::{TypeSpec, UnansweredCall, UnansweredCause};
use crate::call::mode::{CallMode, READ_ONLY_REFUSAL};
use crate::call::{self, CallTransport, Handler};
use crate::encoding;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::dedup::{GAPS_MIN, IdOrigin};
use crate::protocol::engine::{Request, RequestKind};
use crate::protocol::jobs::{AttemptId, JobRequest};
use crate::protocol::sends::SendOptions;
use crate::protocol::shard::Cast;
use crate::protocol::types::{ActorKind, DurabilityMode, Key, KeyRef, RequestId};
use crate::round_trip;
use crate::trace::Trace;
use crate::util::clock;

use super::retry::{self, InFlightTry, Tries};
use super::{GenServer, type_spec};

/// A [`Server`](crate::Server) whose actor type is erased.
#[derive(Clone)]
pub(crate) struct RawHandle {
    pub(super) spec: &'static TypeSpec,
    actor_kind: ActorKind,
    is_on_disk: bool,
    pub(super) transport: Arc<dyn CallTransport>,
    pub(super) name: SmolStr,
    /// The client's call id, if it gave one.
    pub(super) once: Option<Arc<Tries>>,
    /// For how long a call is retried.
    pub(super) retries: Option<Duration>,
    pub(super) call_timeout: Option<Duration>,
    /// What an answer waits for. In the default mode, the actor's owner decides that.
    pub(super) durability: DurabilityMode,
    /// The name that handlers see as their caller.
    pub(super) caller: Option<Arc<str>>,
    pub(crate) mode: CallMode,
    /// How a mailbox treats the calls.
    pub(crate) kind: RequestKind,
    /// The handler that created this handle.
    pub(super) handler: Option<Arc<Handler>>,
    /// The attempt of the actor's job that created this handle. It fences the calls.
    pub(super) attempt: Option<Arc<AttemptId>>,
    /// Whether a job has created this handle, for any actor.
    pub(super) is_of_job: bool,
}

impl RawHandle {
    pub(super) fn new<G: GenServer>(transport: &Arc<dyn CallTransport>, name: &str) -> Self {
        Self {
            spec: type_spec::<G>(),
            actor_kind: ActorKind::of(G::NAME),
            is_on_disk: G::ON_DISK,
            transport: Arc::clone(transport),
            name: name.into(),
            once: None,
            retries: None,
            call_timeout: None,
            durability: if G::DURABLE {
                DurabilityMode::Durable
            } else {
                DurabilityMode::Default
            },
            caller: None,
            mode: CallMode::empty(),
            kind: RequestKind::Call,
            handler: None,
            attempt: None,
            is_of_job: false,
        }
    }

    pub(super) async fn delete(&self) -> Result<bool, CallError> {
        if self.attempt.is_some() {
            // A deletion is not fenced, so a cancelled job could delete a later actor.
            let advice =
                "a job cannot delete its actor; let it call a method that uses `cx.delete()`";
            return Err(CallError::Invalid(advice.to_owned()));
        }
        self.check_may_write()?;
        self.ask(call::delete()).await
    }

    pub(super) fn cast_request(
        &self,
        request: Result<Request, CallError>,
    ) -> Result<(), CallError> {
        self.check_may_write()?;
        let key = self.key()?;
        let request = request.inspect_err(|error| self.record_failure(error))?;
        let cast = Cast {
            key: key.to_key(),
            request: Request {
                kind: RequestKind::Cast,
                // Nobody gets the reply.
                is_write_behind: true,
                ..self.stamped(request, None)
            },
        };
        let cast = match &self.handler {
            Some(handler) => handler.keep(cast),
            None => Some(cast),
        };
        match cast {
            Some(Cast { request, .. }) => self.transport.ask(key, request, None).map(drop),
            None => Ok(()),
        }
    }

    pub(super) async fn committed_state(&self) -> Result<Option<Blob>, CallError> {
        // The read waits for no handler, so it needs no call chain to detect a deadlock.
        let request = self.key().map(|key| (key, call::committed_state()));
        decode_reply(&self.for_reads().encoded_reply(request).await?)
    }

    /// Lets the actor store its state as this schema version reads it, and returns the result.
    pub(super) fn migrated_state(
        &self,
        version: u32,
    ) -> BoxFuture<'_, Result<Option<Blob>, CallError>> {
        Box::pin(async move {
            let migrate = call::Maintenance::Migrate(version).request();
            self.read_without_handler::<bool>(migrate).await?;
            self.committed_state().await
        })
    }

    /// Sends a request that has no id yet, with the options of this handle.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, asked: Request) -> Result<T, CallError> {
        let request = self.prepare(|id, waiting| Ok(call::asked_by(&asked, id, waiting)));
        decode_reply(&self.encoded_reply(request).await?)
    }

    /// Sends a read-only request that needs no handler.
    pub(super) async fn read_without_handler<T: DeserializeOwned>(
        &self,
        asked: Request,
    ) -> Result<T, CallError> {
        let actor = self.for_reads();
        let request = actor.prepare(|_, waiting| Ok(call::asked_by(&asked, None, waiting)));
        decode_reply(&actor.encoded_reply(request).await?)
    }

    #[inline]
    pub(super) fn id(&self) -> Option<RequestId> {
        self.once.as_ref().map(|once| once.id)
    }

    /// The id and the caller, as a send stores them.
    pub(super) fn send_options(&self) -> SendOptions {
        SendOptions {
            id: self.id(),
            caller: self.caller.as_deref().map(Into::into),
            deletes: false,
        }
    }

    /// A handle to the same actor, without ids: a read with an id would create a new version, or
    /// get an old answer.
    pub(super) fn for_reads(&self) -> Self {
        Self {
            once: None,
            durability: self.durability.min(DurabilityMode::Default),
            kind: RequestKind::Read,
            ..self.clone()
        }
    }

    #[inline]
    pub(crate) fn key(&self) -> Result<KeyRef<'_>, CallError> {
        Key::check(&self.name).map_err(CallError::Key)?;
        Ok(KeyRef::new(self.actor_kind, &self.name))
    }

    /// The mode of this handle, with the options that the running handler passes on.
    #[inline]
    fn full_mode(&self) -> CallMode {
        self.mode | CallMode::current().inherited()
    }

    #[inline]
    pub(crate) fn check_may_write(&self) -> Result<(), CallError> {
        match self.full_mode().contains(CallMode::READ_ONLY) {
            false => Ok(()),
            true => Err(CallError::Invalid(READ_ONLY_REFUSAL.to_owned())),
        }
    }

    /// Serializes a call with its id and its call chain.
    pub(super) fn encode<C: Serialize + DeserializeOwned>(
        &self,
        id: Option<RequestId>,
        waiting: &[u64],
        call: &C,
    ) -> Result<Request, CallError> {
        let Some(attempt) = self.attempt.as_deref() else {
            let caller = self.caller.as_deref();
            let append = |to: &mut Vec<u8>| encoding::append(call, to);
            let request = call::request(id, waiting, caller, self.full_mode(), &append)?;
            round_trip::check_call(call, request.call())?;
            return Ok(request);
        };
        let fenced = JobRequest::Call(attempt.clone(), round_trip::write_checked(call)?);
        Ok(call::asked_by(&call::of_job(&fenced), id, waiting))
    }

    /// Like [`encode`](Self::encode), for a call that is serialized already. A job has none.
    pub(super) fn request_of(
        &self,
        id: Option<RequestId>,
        waiting: &[u64],
        call: &[u8],
    ) -> Result<Request, CallError> {
        call::request(
            id,
            waiting,
            self.caller.as_deref(),
            self.full_mode(),
            &|to| {
                to.extend(call);
                Ok(())
            },
        )
    }

    /// Builds a request. `request` gets the id and the call chain.
    pub(super) fn prepare(
        &self,
        request: impl FnOnce(Option<RequestId>, &[u64]) -> Result<Request, CallError>,
    ) -> Result<(KeyRef<'_>, Request), CallError> {
        let key = self.key()?;
        let running = call::running();
        let waiting = self.handler.as_deref().map(Handler::waiting);
        let waiting = waiting.unwrap_or(running.as_slice());
        if waiting.contains(&key.hash()) {
            return Err(CallError::Loop);
        }
        let id = self
            .id()
            .or_else(|| self.retries.map(|_| RequestId(self.transport.random())));
        // A write that a read has tried must not use up the id of an authorized one.
        let is_nested = self.handler.is_some() || running.is_some();
        let id = id.filter(|_| !is_nested || !self.full_mode().contains(CallMode::READ_ONLY));
        let request = request(id, waiting)?;
        Ok((key, request))
    }

    /// Sends a request, and returns the future of its reply: see [`decode_reply`].
    ///
    /// This is no `async fn`, which would keep several copies of the request. The future of a plain
    /// call is small, since it leaves the CPU cache while its client waits.
    pub(super) fn encoded_reply<'a>(
        &'a self,
        request: Result<(KeyRef<'a>, Request), CallError>,
    ) -> impl Future<Output = Result<Blob, CallError>> {
        let meter = self.transport.meter(self.actor_kind, self.spec.name);
        let reading = meter.map(Meter::begin);
        let answer = match request {
            Ok((key, request)) if self.is_plain() => Either::Left(self.try_plain(key, request)),
            request => Either::Right(Box::pin(self.try_with_options(request))),
        };
        answer.inspect(|answer| {
            if let Some(reading) = reading {
                reading.end(answer.as_ref().err());
            }
        })
    }

    /// Whether a call has no id and no retries, and waits only for its reply. Such a call skips
    /// [`try_once`](Self::try_once), so each option that adds a step there must be listed here.
    fn is_plain(&self) -> bool {
        self.once.is_none()
            && self.retries.is_none()
            && self.handler.is_none()
            && self.durability != DurabilityMode::Durable
            && self.transport.admit(self.actor_kind).is_none()
    }

    /// Makes the only try of a [plain](Self::is_plain) call.
    fn try_plain<'a>(
        &'a self,
        key: KeyRef<'a>,
        request: Request,
    ) -> impl Future<Output = Result<Blob, CallError>> {
        let operation = request.payload.slice(request.call());
        let request = self.stamped(request, None);
        let began_ms = request.made_ms;
        let outcome = match self.transport.ask(key, request, self.call_timeout) {
            Ok(started) => Either::Left(started.outcome()),
            Err(error) => Either::Right(ready(Err(error))),
        };
        let outcome = outcome.then(move |outcome| match self.ticket_in(&outcome) {
            Some(ticket) => Either::Left(self.await_later(ticket, None, began_ms)),
            None => Either::Right(ready(outcome)),
        });
        outcome.map(move |outcome| self.answer_in(outcome, &operation))
    }

    /// Makes the tries of any other call.
    async fn try_with_options(
        &self,
        request: Result<(KeyRef<'_>, Request), CallError>,
    ) -> Result<Blob, CallError> {
        let tries = self.once.as_deref();
        let answer = match (request, self.retries) {
            (Ok((key, request)), None) => {
                self.try_once(key, &self.stamped(request, tries), tries)
                    .await
            }
            (Ok((key, request)), Some(time)) => Box::pin(self.try_for(key, request, time)).await,
            (Err(error), _) => Err(match tries {
                Some(tries) => tries.failed(error, false, 0),
                None => error,
            }),
        };
        answer.inspect_err(|error| self.record_failure(error))
    }

    /// Tells the handler that has this handle of an error, which it may pass on as a text.
    fn record_failure(&self, error: &CallError) {
        if let Some(handler) = &self.handler {
            handler.record_failure(error);
        }
    }

    /// Whether a retry can help. A deadlocked handler must end, so that the others in the cycle can
    /// proceed.
    fn should_retry(&self, error: &CallError) -> bool {
        let is_deadlocked = *error == CallError::Loop && call::running().is_some();
        error.is_temporary() && !is_deadlocked && !self.transport.is_leaving()
    }

    /// Retries with backoff until a retry cannot help, or the deadline has passed.
    async fn try_for(
        &self,
        key: KeyRef<'_>,
        request: Request,
        time: Duration,
    ) -> Result<Blob, CallError> {
        // The request has its id already, if it needs one.
        let own = Tries::new(RequestId(0));
        let tries = self.once.as_deref().unwrap_or(&own);
        let (mut over, mut pauses) = (self.transport.sleep(time), 0);
        let mut refusals = 0;
        let mut end_ms = self.transport.now_ms() + clock::ms_of(time);
        // A job waits without a limit, unless it has chosen its own time.
        let mut waits_for_back_pressure = self.attempt.is_some() && time == retry::RETRIES_MAX;
        let (mut stamp, mut unknown_since_ms) = (None, None);
        loop {
            let began_ms = self.transport.now_ms();
            let mut request = self.stamped(request.clone(), Some(tries));
            if request.once && self.once.is_none() {
                // A new stamp is safe while no try can have run, and keeps the id from getting old.
                stamp = stamp.filter(|_| tries.is_outcome_unknown());
                let stamp = stamp.get_or_insert_with(|| self.transport.id_stamp());
                request.id_origin = IdOrigin::Node(*stamp);
            }
            let time_left = Duration::from_millis(end_ms.saturating_sub(began_ms));
            request.timeout_ms = clock::timeout_ms(time_left);
            let made_ms = request.made_ms;
            let tried = pin!(self.try_once(key, &request, Some(tries)));
            let error = match select(tried, &mut over).await {
                Either::Left((Err(error), _)) if self.should_retry(&error) => error,
                Either::Left((known, _)) => return known,
                Either::Right(_) => {
                    let timeout_ms = clock::ms_of(time);
                    self.record_unanswered(request.call(), UnansweredCause::TimedOut(timeout_ms));
                    return Err(tries.failed(CallError::Unknown { timeout_ms }, false, made_ms));
                }
            };
            // A try that may have been carried out must be repeated before its id expires.
            waits_for_back_pressure &=
                !matches!(error, CallError::Unknown { .. } | CallError::Lost);
            if waits_for_back_pressure && error.is_back_pressure() {
                over = self.transport.sleep(time);
                end_ms = self.transport.now_ms() + clock::ms_of(time);
            }
            let random = self.transport.random();
            let pause = if error == CallError::Overloaded {
                refusals += 1;
                retry::overload_backoff(refusals - 1, random)
            } else {
                retry::backoff(pauses, random)
            };
            if let Either::Left(_) = select(&mut over, self.transport.sleep(pause)).await {
                return Err(error);
            }
            if tries.is_outcome_unknown()
                && self.may_be_forgotten(*unknown_since_ms.get_or_insert(began_ms))
            {
                return Err(error);
            }
            pauses += 1;
        }
    }

    /// Whether the actor may forget a chosen id of that time before a further try arrives. It
    /// recognises a generated id that is too old by itself.
    fn may_be_forgotten(&self, tried_ms: u64) -> bool {
        let is_chosen = self.once.as_ref().is_some_and(|id| id.stamp.is_none());
        let age = Duration::from_millis(self.transport.now_ms().saturating_sub(tried_ms));
        let longest_gap = self.spec.id_window / GAPS_MIN;
        is_chosen && age + longest_gap > self.spec.id_window
    }

    /// Stamps a request with the time and the spans that its handler will see.
    #[inline]
    fn stamped(&self, request: Request, tries: Option<&Tries>) -> Request {
        let now_ms = self.transport.now_ms();
        let made_ms = tries.map_or(now_ms, |tries| tries.time(now_ms));
        let call_hash = self.once.as_ref().map(|once| once.call_hash);
        Request {
            made_ms,
            call_hash: call_hash.unwrap_or_default(),
            id_origin: self
                .once
                .as_deref()
                .map(|once| self.origin_of(once))
                .unwrap_or_default(),
            kind: match self.kind {
                RequestKind::Call => request.kind,
                of_handle => of_handle,
            },
            is_write_behind: self.durability == DurabilityMode::WriteBehind,
            trace: request.trace.or_else(Trace::of_caller),
            ..request
        }
    }

    /// The origin of this handle's call id.
    fn origin_of(&self, id: &Tries) -> IdOrigin {
        let may_run_again = self.is_of_job || self.handler.is_some() || call::running().is_some();
        match id.stamp {
            Some(stamp) => IdOrigin::Node(stamp),
            None if may_run_again => IdOrigin::Handler,
            None => IdOrigin::Caller,
        }
    }

    /// Makes one try. An `Ok` outcome always has an answer.
    async fn try_once(
        &self,
        key: KeyRef<'_>,
        request: &Request,
        tries: Option<&Tries>,
    ) -> Result<Blob, CallError> {
        let made_ms = request.made_ms;
        let under_way = tries.map(|tries| tries.begin(made_ms));
        let began_ms = self.transport.now_ms();
        let mut outcome = self.send(key, request).await;
        if let Some(ticket) = self.ticket_in(&outcome) {
            outcome = self.await_later(ticket, request.ids().once, began_ms).await;
        }
        under_way.into_iter().for_each(InFlightTry::end);
        let by_actor = outcome.is_ok();
        let answered = self.answer_in(outcome, request.call());
        let Some(tries) = tries else { return answered };
        answered
            .inspect(|_| tries.answered())
            .map_err(|error| tries.failed(error, by_actor, made_ms))
    }

    /// The outcome of a try if it has an answer, or else its error. This counts refusals and
    /// timeouts for the method in `operation`.
    fn answer_in(
        &self,
        outcome: Result<Blob, CallError>,
        operation: &[u8],
    ) -> Result<Blob, CallError> {
        let by_actor = outcome.is_ok();
        let answered =
            outcome.and_then(|outcome| call::read_outcome(&outcome).map(drop).map(|()| outcome));
        match answered {
            Err(CallError::Overloaded) => {
                self.record_unanswered(operation, UnansweredCause::Overloaded)
            }
            // A handler that passes on the timeout of its own call has counted as a failure.
            Err(CallError::Unknown { timeout_ms }) if !by_actor => {
                self.record_unanswered(operation, UnansweredCause::TimedOut(timeout_ms));
            }
            _ => {}
        }
        answered
    }

    #[cold]
    fn record_unanswered(&self, operation: &[u8], cause: UnansweredCause) {
        self.transport.record_unanswered(UnansweredCall {
            spec: self.spec,
            key: &self.name,
            operation,
            cause,
        });
    }

    /// The request is borrowed, since each `async fn` would copy it twice.
    pub(super) async fn send(&self, key: KeyRef<'_>, request: &Request) -> Result<Blob, CallError> {
        if let Some(handler) = &self.handler {
            let backed_up = handler.backed_up(&*self.transport, self.call_timeout);
            Box::pin(backed_up).await?;
        }
        let _memory = match self.transport.admit(key.kind()) {
            Some(admission) => Some(admission.await?),
            None => None,
        };
        if self.durability == DurabilityMode::Durable {
            return Box::pin(self.send_durable(key, request.clone())).await;
        }
        let asked = self
            .transport
            .ask(key, request.clone(), self.call_timeout)?;
        asked.outcome().await
    }

    async fn send_durable(&self, key: KeyRef<'_>, request: Request) -> Result<Blob, CallError> {
        if !self.is_on_disk {
            return Err(CallError::Invalid(format!(
                "its answer must be on disk, and the type '{}' stays off the disk (ON_DISK); ask for one of the two",
                self.spec.name
            )));
        }
        let since = self.transport.begin_durable()?;
        let (transport, timeout) = (&self.transport, self.call_timeout);
        transport.ask_durably(since, key, request, timeout).await
    }
}

/// Deserializes the reply in an outcome.
pub(crate) fn decode_reply<T: DeserializeOwned>(outcome: &[u8]) -> Result<T, CallError> {
    encoding::read(call::read_outcome(outcome)?).map_err(|reason| match call::is_refusal(outcome) {
        true => CallError::Codec(format!(
            "the actor has refused, and the refusal is not understood: {reason}"
        )),
        false => CallError::unreadable_answer(reason),
    })
}

/// The functions that `untyped` uses.
impl RawHandle {
    /// Like [`call`](crate::Server::call), with the call and the reply serialized. A call whose
    /// reply is lost with a node is sent up to `resends` more times.
    pub(crate) async fn call_encoded(
        &self,
        call: Vec<u8>,
        mut resends: usize,
    ) -> Result<Blob, CallError> {
        let request = self.prepare(move |id, waiting| self.request_of(id, waiting, &call));
        loop {
            match self.encoded_reply(request.clone()).await {
                Err(CallError::Lost) if resends > 0 => resends -= 1,
                outcome => return outcome,
            }
        }
    }

    /// Like [`cast`](crate::Server::cast), for a serialized call.
    pub(crate) fn cast_encoded(&self, call: &[u8]) -> Result<(), CallError> {
        self.cast_request(self.request_of(self.id(), &[], call))
    }

    /// Whether the members have different releases of this actor type.
    pub(crate) fn is_mixed(&self) -> bool {
        self.transport.conditions().mixed.contains(&self.actor_kind)
    }

    /// Whether a call can be retried safely.
    pub(crate) fn has_id(&self) -> bool {
        self.once.is_some()
    }

    /// Whether all members know the rules for arguments and ids that release 0.2.19 lacks.
    pub(crate) fn checks_requests(&self) -> bool {
        self.transport.conditions().checks_requests()
    }

    /// Lets the actor compare the next call exactly with an earlier one of the same id.
    pub(crate) fn set_call_hash(&mut self, call_hash: crate::protocol::dedup::CallHash) {
        if let Some(once) = &mut self.once {
            let mut tries = Tries::new(once.id);
            tries.call_hash = call_hash;
            *once = Arc::new(tries);
        }
    }
}
