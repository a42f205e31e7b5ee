//! The handle through which clients and handlers call an actor, with its options: retries,
//! idempotency, timeout and durability.

use std::fmt;
use std::hash::Hash;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use serde::de::DeserializeOwned;
use siphasher::sip128::{Hasher128, SipHasher13};
use smol_str::SmolStr;

use crate::call::meter::Meter;
use crate::call::mode::{CallMode, READ_ONLY_REFUSAL};
use crate::call::{self, CallId, CallTransport, Handler, ListedTimer};
use crate::encoding;
use crate::error::CallError;
use crate::info::TimerInfo;
use crate::protocol::blob::Blob;
use crate::protocol::engine::{Request, RequestKind};
use crate::protocol::jobs::{AttemptId, JobRequest};
use crate::protocol::shard::Cast;
use crate::protocol::types::{ActorKind, Key, KeyRef, RequestId};
use crate::round_trip;
use crate::trace::Trace;
use crate::util::clock;

use super::retry::{self, InFlightTry, RETRIES_MAX, Tries};
use super::{GenServer, ReplyTo, state_for_client};

/// A handle to one actor, wherever it runs. Creating a handle costs nothing, since no node is
/// contacted. A handle does not keep its node running.
#[doc(alias = "actor", alias = "ActorRef", alias = "grain")]
pub struct Server<G> {
    pub(super) transport: Arc<dyn CallTransport>,
    pub(super) name: SmolStr,
    /// The client's call id, if it gave one.
    once: Option<Arc<Tries>>,
    /// For how long a call is retried.
    pub(super) retries: Option<Duration>,
    pub(super) call_timeout: Option<Duration>,
    /// Whether calls are durable: an answer waits for the disks.
    pub(super) is_durable: bool,
    /// The name that handlers see as their caller.
    pub(super) caller: Option<Arc<str>>,
    pub(crate) mode: CallMode,
    /// How a mailbox treats the calls.
    pub(crate) kind: RequestKind,
    /// The handler that created this handle.
    pub(super) handler: Option<Arc<Handler>>,
    /// The attempt of the actor's job that created this handle. It fences the calls.
    pub(super) attempt: Option<Arc<AttemptId>>,
    of: PhantomData<fn(G)>,
}

impl<G: GenServer> Server<G> {
    pub(crate) fn new(transport: &Arc<dyn CallTransport>, name: &str) -> Self {
        Self {
            transport: Arc::clone(transport),
            name: name.into(),
            once: None,
            retries: None,
            call_timeout: None,
            is_durable: G::DURABLE,
            caller: None,
            mode: CallMode::empty(),
            kind: RequestKind::Call,
            handler: None,
            attempt: None,
            of: PhantomData,
        }
    }

    /// Calls the actor, and waits for its answer. If the actor does not exist, the first node that
    /// is asked creates it.
    ///
    /// ```no_run
    /// # use serde::{Deserialize, Serialize};
    /// # use statekeeper::{Answer, BoxError, CallError, Context, GenServer, Node, ReplyTo};
    /// # struct Player;
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Call { Reward(i64, ReplyTo<i64>), Points(ReplyTo<i64>) }
    /// # impl GenServer for Player {
    /// #     const NAME: &'static str = "player";
    /// #     type State = i64;
    /// #     type Call = Call;
    /// #     async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> { Ok(0) }
    /// #     async fn handle_call(&self, _: &Context<Self>, _: Call, _: &mut i64)
    /// #         -> Result<Answer, BoxError> { Ok(Answer::NONE) }
    /// # }
    /// # async fn run(node: Node) -> Result<(), CallError> {
    /// let alice = node.actor::<Player>("alice");
    /// let points = alice.call(|to| Call::Reward(5, to)).await?;
    /// assert_eq!(alice.call(Call::Points).await?, points);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Dropping the future does not cancel the call. Await it on the runtime in which the node was
    /// started: the handler may run in the caller's task, and the tasks that it spawns end with
    /// that runtime.
    ///
    /// # Errors
    /// See [`CallError`].
    #[doc(alias = "ask")]
    pub async fn call<T: DeserializeOwned>(
        &self,
        ask: impl FnOnce(ReplyTo<T>) -> G::Call,
    ) -> Result<T, CallError> {
        let request = self.prepare(|id, waiting| self.encode(id, waiting, &ask(ReplyTo::NOBODY)));
        decode_reply(&self.encoded_reply(request).await?)
    }

    /// Deletes the actor with its state and all its backups. Returns false if it does not exist.
    /// Queued calls and later ones create a new actor.
    ///
    /// If the outcome may be unknown, delete with an id, as you would [call](Self::with_id): a
    /// first try that arrives late could delete what was written since.
    ///
    /// ```no_run
    /// # use statekeeper::{CallError, GenServer, Node};
    /// # async fn end<Session: GenServer>(node: Node, number: u64) -> Result<(), CallError> {
    /// let session = node.actor::<Session>("ann").with_id(("logout", number));
    /// let existed = session.delete().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn delete(&self) -> Result<bool, CallError> {
        if self.attempt.is_some() {
            // A deletion is not fenced, so a cancelled job could delete a later actor.
            let advice =
                "a job cannot delete its actor; let it call a method that uses `cx.delete()`";
            return Err(CallError::Failed(advice.to_owned()));
        }
        self.check_may_write()?;
        self.ask(call::delete()).await
    }

    /// Sends a fire-and-forget call, with at-most-once delivery. It may be lost if this node or the
    /// actor's node is lost, if too many calls are waiting on one of them, or if the casting actor
    /// loses its node before its change is replicated.
    ///
    /// # Errors
    /// See [`CallError`]. The call was not sent.
    #[doc(alias = "tell")]
    pub fn cast(&self, call: G::Call) -> Result<(), CallError> {
        self.cast_request(self.encode(self.id(), &[], &call))
    }

    fn cast_request(&self, request: Result<Request, String>) -> Result<(), CallError> {
        self.check_may_write()?;
        let key = self.key()?;
        let request = request.map_err(CallError::Codec)?;
        let cast = Cast {
            key: key.to_key(),
            request: Request {
                kind: RequestKind::Cast,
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

    /// The actor's timers, the next one first. An actor that does not exist has none, and is not
    /// created.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn timers(&self) -> Result<Vec<TimerInfo>, CallError> {
        let timers: Vec<ListedTimer> = self.read_without_handler(call::timers()).await?;
        Ok(timers.into_iter().map(ListedTimer::info).collect())
    }

    /// The actor's state, as a call at this moment would find it. An actor that does not exist has
    /// none, and is not created. The read waits for a running handler and for the queued calls;
    /// [`committed_state`](Self::committed_state) does not.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn state(&self) -> Result<Option<G::State>, CallError> {
        Self::decode_state(self.read_without_handler(call::state()).await?)
    }

    /// The actor's latest committed state, without waiting for a running handler or for the calls
    /// that are queued behind it. An actor that does not exist has none, and is not created.
    ///
    /// The read is linearizable: the state is replicated, and includes every call that was answered
    /// before the read began. Unlike [`state`](Self::state), it may miss an earlier cast, or a call
    /// that has timed out.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn committed_state(&self) -> Result<Option<G::State>, CallError> {
        // The read waits for no handler, so it needs no call chain to detect a deadlock.
        let request = self.key().map(|key| (key, call::committed_state()));
        Self::decode_state(decode_reply(
            &self.for_reads().encoded_reply(request).await?,
        )?)
    }

    pub(super) fn decode_state(written: Option<Blob>) -> Result<Option<G::State>, CallError> {
        written.map(|it| state_for_client::<G>(&it)).transpose()
    }

    /// Sends a request that has no id yet, with the options of this handle.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, asked: Request) -> Result<T, CallError> {
        let request = self.prepare(|id, waiting| Ok(call::asked_by(&asked, id, waiting)));
        decode_reply(&self.encoded_reply(request).await?)
    }

    /// Sends a read-only request that needs no handler.
    async fn read_without_handler<T: DeserializeOwned>(
        &self,
        asked: Request,
    ) -> Result<T, CallError> {
        let actor = self.for_reads();
        let request = actor.prepare(|_, waiting| Ok(call::asked_by(&asked, None, waiting)));
        decode_reply(&actor.encoded_reply(request).await?)
    }

    /// Calls and deletions through the returned handle are retried until the actor answers, for
    /// `time` at most, and are deduplicated so that each is carried out once. The deadline also
    /// ends the wait for a try in progress. With zero there is a single try, which is the default.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use statekeeper::{CallError, GenServer, Node, ReplyTo};
    /// # struct Buy(u32, ReplyTo<u32>);
    /// # async fn run<Shop: GenServer<Call = Buy>>(node: Node) -> Result<(), CallError> {
    /// let shop = node.actor::<Shop>("books").retry_for(Duration::from_secs(10));
    /// shop.call(|to| Buy(3, to)).await?;
    /// shop.call(|to| Buy(3, to)).await?; // three more
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Each call gets a new id, which all its tries share. If your own client may retry, or if you
    /// call from a handler, which may run again, give the id yourself: [`with_id`](Self::with_id).
    /// See [retries](crate::guide::retries).
    ///
    /// Each [temporary](CallError::is_temporary) error is retried, with exponential backoff from 10
    /// ms to a second, or to five after [`CallError::Overloaded`]. Retries end when this node
    /// begins to leave, and after four minutes, since ids are remembered for five. The error's
    /// [outcome](CallError::outcome) then covers all tries together. In a handler,
    /// [`CallError::Loop`] also ends the retries.
    ///
    /// An actor's dedup window holds its latest 15,000 ids, and a try whose id has been evicted is
    /// carried out again. So choose a `time` shorter than the busiest actor needs for that many
    /// calls with ids: 15 seconds at 1,000 a second.
    #[must_use]
    pub fn retry_for(self, time: Duration) -> Self {
        let retries = Some(time.min(RETRIES_MAX)).filter(|time| !time.is_zero());
        Self { retries, ..self }
    }

    /// Makes calls through the returned handle idempotent. They are carried out once, however often
    /// and on whichever node they are tried with the same `id`. A retry gets the answer, or the
    /// failure report, of the first try.
    ///
    /// An id names an attempt, not a thing: a client that wants the same thing again needs a new
    /// id, or it gets the old answer. So create the id when the client decides, from an order
    /// number for example, and keep it until the client has an answer.
    ///
    /// ```no_run
    /// # use statekeeper::{GenServer, Node};
    /// # fn run<Hall: GenServer>(node: Node, order: u64) {
    /// let hall = node.actor::<Hall>("opera").with_id(("order", order));
    /// # }
    /// ```
    ///
    /// An id is remembered for five minutes, even if the actor is deleted meanwhile. An actor's
    /// dedup window holds its latest 15,000 ids: fifty calls a second. A try that arrives later is
    /// carried out again. The actor keeps its latest 32 answers, and of those above 64 KiB only the
    /// latest. It also keeps 6 KiB of older small answers: about a hundred numbers or more. A retry
    /// whose answer has been evicted fails with [`CallError::Answer`], which means that the call
    /// was carried out.
    ///
    /// After a try with an unknown outcome, a retry through the same handle, or a clone of it,
    /// fails with [`CallError::Lost`] if it does not reach the actor, since the first try may have
    /// taken effect.
    #[doc(alias = "idempotency key", alias = "dedup")]
    #[must_use]
    pub fn with_id(self, id: impl Into<CallId>) -> Self {
        self.under(id.into().into())
    }

    /// Like [`with_id`](Self::with_id), for any hashable value. Use this only for retries on the
    /// same node: the hash of a value can differ between nodes built by different compilers, and
    /// between integer types.
    #[doc(alias = "idempotency key", alias = "dedup")]
    #[must_use]
    pub fn once(self, id: impl Hash) -> Self {
        let mut hasher = SipHasher13::new();
        id.hash(&mut hasher);
        self.under(RequestId(hasher.finish128().as_u128()))
    }

    fn under(self, id: RequestId) -> Self {
        let once = Some(Arc::new(Tries::new(id)));
        Self { once, ..self }
    }

    /// Names the user for whom the calls and casts through the returned handle are made. Their
    /// handlers read the name with [`Context::caller`](crate::Context::caller). The calls of a job
    /// to its own actor have no caller.
    ///
    /// The name is not a part of a call's [id](Self::with_id), so put it there too.
    #[must_use]
    pub fn with_caller(self, name: &str) -> Self {
        let caller = Some(name.into());
        Self { caller, ..self }
    }

    /// Sets the timeout of calls through the returned handle, overriding
    /// [`Config::call_timeout`](crate::config::Config::call_timeout).
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        let call_timeout = Some(timeout);
        Self {
            call_timeout,
            ..self
        }
    }

    /// Makes calls and deletions through the returned handle durable. They are answered only when
    /// their outcome is on [disk](crate::guide::disks) at the owner and at all keepers, so it
    /// survives a power loss. Concurrent calls share their fsyncs (group commit).
    ///
    /// Each member needs a [disk](crate::NodeBuilder::disk) for this. Otherwise the call fails with
    /// [`CallError::Failed`]. While the disk of the owner or a keeper is marked failed, the call
    /// fails with [`CallError::Suspended`]. Both errors name the member, and the call is not
    /// carried out. If a disk fails while the answer is waiting, the outcome is unknown. Right
    /// after a change of the membership, the call waits for all disks, with a separate
    /// [`timeout`](Self::timeout).
    #[doc(alias = "fsync")]
    #[must_use]
    pub fn durable(self) -> Self {
        let is_durable = true;
        Self { is_durable, ..self }
    }

    /// The former name of [`durable`](Self::durable).
    #[deprecated(since = "0.2.18", note = "it is called `durable` now")]
    #[must_use]
    pub fn sure(self) -> Self {
        self.durable()
    }

    fn id(&self) -> Option<RequestId> {
        self.once.as_ref().map(|once| once.id)
    }

    /// A handle to the same actor, without ids: a read with an id would create a new version, or
    /// get an old answer.
    pub(super) fn for_reads(&self) -> Self {
        Self {
            once: None,
            is_durable: false,
            ..self.clone()
        }
    }

    pub(crate) fn key(&self) -> Result<KeyRef<'_>, CallError> {
        Key::check(&self.name).map_err(CallError::Key)?;
        Ok(KeyRef::new(ActorKind::of(G::NAME), &self.name))
    }

    /// The mode of this handle, with the options that the running handler passes on.
    fn full_mode(&self) -> CallMode {
        self.mode | CallMode::current().inherited()
    }

    /// The mode that a request carries.
    fn sent_mode(&self) -> CallMode {
        let mode = self.full_mode();
        match mode.is_empty() || self.can_send_modes() {
            true => mode,
            false => CallMode::empty(),
        }
    }

    /// Release 0.2.18 knows no modes.
    pub(crate) fn can_send_modes(&self) -> bool {
        self.transport.conditions().has_level(2)
    }

    pub(crate) fn check_may_write(&self) -> Result<(), CallError> {
        match self.full_mode().contains(CallMode::READ_ONLY) {
            false => Ok(()),
            true => Err(CallError::Failed(READ_ONLY_REFUSAL.to_owned())),
        }
    }

    /// Serializes a call with its id and its call chain.
    pub(super) fn encode(
        &self,
        id: Option<RequestId>,
        waiting: &[u64],
        call: &G::Call,
    ) -> Result<Request, String> {
        let Some(attempt) = self.attempt.as_deref() else {
            let caller = self.caller.as_deref();
            let append = |to: &mut Vec<u8>| encoding::append(call, to);
            let request = call::request(id, waiting, caller, self.sent_mode(), &append)?;
            round_trip::check_call(call, request.call())?;
            return Ok(request);
        };
        let fenced = JobRequest::Call(attempt.clone(), round_trip::write_checked(call)?);
        Ok(call::asked_by(&call::of_job(&fenced), id, waiting))
    }

    /// Like [`encode`](Self::encode), for a call that is serialized already. A job has none.
    #[cfg(any(feature = "erlang", feature = "http-parts"))]
    pub(super) fn request_of(
        &self,
        id: Option<RequestId>,
        waiting: &[u64],
        call: &[u8],
    ) -> Result<Request, String> {
        call::request(
            id,
            waiting,
            self.caller.as_deref(),
            self.sent_mode(),
            &|to| {
                to.extend(call);
                Ok(())
            },
        )
    }

    /// Builds a request. `request` gets the id and the call chain.
    pub(super) fn prepare(
        &self,
        request: impl FnOnce(Option<RequestId>, &[u64]) -> Result<Request, String>,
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
        let id = id.filter(|_| !is_nested || !self.sent_mode().contains(CallMode::READ_ONLY));
        let request = request(id, waiting).map_err(CallError::Codec)?;
        Ok((key, request))
    }

    /// Sends a request, and waits for its reply: see [`decode_reply`].
    pub(super) async fn encoded_reply(
        &self,
        request: Result<(KeyRef<'_>, Request), CallError>,
    ) -> Result<Blob, CallError> {
        let tries = self.once.as_deref();
        let meter = self.transport.meter(ActorKind::of(G::NAME), G::NAME);
        let reading = meter.map(Meter::begin);
        let answer = match (request, self.retries) {
            (Ok((key, request)), None) => {
                self.try_once(key, self.stamped(request, tries), tries)
                    .await
            }
            (Ok((key, request)), Some(time)) => Box::pin(self.try_for(key, request, time)).await,
            (Err(error), _) => Err(match tries {
                Some(tries) => tries.failed(error, false, 0),
                None => error,
            }),
        };
        if let Some(reading) = reading {
            reading.end(answer.as_ref().err());
        }
        if let (Err(error), Some(handler)) = (&answer, &self.handler) {
            handler.record_failure(error);
        }
        answer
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
        let end_ms = self.transport.now_ms() + clock::ms_of(time);
        loop {
            let mut request = self.stamped(request.clone(), Some(tries));
            let time_left = Duration::from_millis(end_ms.saturating_sub(self.transport.now_ms()));
            request.timeout_ms = clock::timeout_ms(time_left);
            let made_ms = request.made_ms;
            let tried = pin!(self.try_once(key, request, Some(tries)));
            let error = match select(tried, &mut over).await {
                Either::Left((Err(error), _)) if self.should_retry(&error) => error,
                Either::Left((known, _)) => return known,
                Either::Right(_) => {
                    let timeout_ms = clock::ms_of(time);
                    return Err(tries.failed(CallError::Unknown { timeout_ms }, false, made_ms));
                }
            };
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
            pauses += 1;
        }
    }

    /// Stamps a request with the time and the spans that its handler will see.
    fn stamped(&self, request: Request, tries: Option<&Tries>) -> Request {
        let now_ms = self.transport.now_ms();
        let made_ms = tries.map_or(now_ms, |tries| tries.time(now_ms));
        let fingerprint = self.once.as_ref().map(|once| once.fingerprint);
        Request {
            made_ms,
            fingerprint: fingerprint.unwrap_or_default(),
            kind: self.kind,
            trace: request.trace.or_else(Trace::of_caller),
            ..request
        }
    }

    /// Makes one try. An `Ok` outcome always has an answer.
    async fn try_once(
        &self,
        key: KeyRef<'_>,
        request: Request,
        tries: Option<&Tries>,
    ) -> Result<Blob, CallError> {
        let made_ms = request.made_ms;
        let under_way = tries.map(|tries| tries.begin(made_ms));
        let mut outcome = self.send(key, request).await;
        if let Some(tries) = tries {
            outcome = outcome.map(|outcome| tries.unmarked(outcome));
        }
        under_way.into_iter().for_each(InFlightTry::end);
        let by_actor = outcome.is_ok();
        let answered =
            outcome.and_then(|outcome| call::read_outcome(&outcome).map(drop).map(|()| outcome));
        let Some(tries) = tries else { return answered };
        answered
            .inspect(|_| tries.answered())
            .map_err(|error| tries.failed(error, by_actor, made_ms))
    }

    async fn send(&self, key: KeyRef<'_>, request: Request) -> Result<Blob, CallError> {
        if let Some(handler) = &self.handler {
            let backed_up = handler.backed_up(&*self.transport, self.call_timeout);
            Box::pin(backed_up).await?;
        }
        let _memory = match self.transport.admit(key.kind()) {
            Some(admission) => Some(admission.await?),
            None => None,
        };
        if self.is_durable {
            return Box::pin(self.send_durable(key, request)).await;
        }
        let asked = self.transport.ask(key, request, self.call_timeout)?;
        asked.outcome().await
    }

    async fn send_durable(&self, key: KeyRef<'_>, request: Request) -> Result<Blob, CallError> {
        if !G::ON_DISK {
            return Err(CallError::Failed(format!(
                "its answer must be on disk, and the type '{}' stays off the disk (ON_DISK); ask for one of the two",
                G::NAME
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
        false => CallError::Answer(reason),
    })
}

/// The functions that `untyped` uses to retry a call, and to notice a reused id.
#[cfg(any(feature = "erlang", feature = "http-parts"))]
impl<G: GenServer> Server<G> {
    /// Like [`call`](Self::call), with the call and the reply serialized. A call whose reply is
    /// lost with a node is sent up to `resends` more times.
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

    /// Like [`cast`](Self::cast), for a serialized call.
    pub(crate) fn cast_encoded(&self, call: &[u8]) -> Result<(), CallError> {
        self.cast_request(self.request_of(self.id(), &[], call))
    }

    /// Whether the members have different releases of this actor type.
    pub(crate) fn is_mixed(&self) -> bool {
        let kind = ActorKind::of(G::NAME);
        self.transport.conditions().mixed.contains(&kind)
    }

    /// Whether a call can be retried safely.
    pub(crate) fn has_id(&self) -> bool {
        self.once.is_some()
    }

    /// Lets the actor compare the next call with an earlier one of the same id.
    pub(crate) fn set_fingerprint(&mut self, fingerprint: crate::protocol::dedup::Fingerprint) {
        if let Some(once) = &mut self.once {
            let mut tries = Tries::new(once.id);
            tries.fingerprint = fingerprint;
            *once = Arc::new(tries);
        }
    }

    /// Whether the latest outcome was that of another call with the same id.
    pub(crate) fn is_id_reused(&self) -> bool {
        let is_reused = |once: &Tries| once.is_reused.load(std::sync::atomic::Ordering::Relaxed);
        self.once.as_deref().is_some_and(is_reused)
    }
}

impl<G> Clone for Server<G> {
    fn clone(&self) -> Self {
        Self {
            transport: Arc::clone(&self.transport),
            name: self.name.clone(),
            once: self.once.clone(),
            retries: self.retries,
            call_timeout: self.call_timeout,
            is_durable: self.is_durable,
            caller: self.caller.clone(),
            mode: self.mode,
            kind: self.kind,
            handler: self.handler.clone(),
            attempt: self.attempt.clone(),
            of: PhantomData,
        }
    }
}

impl<G> fmt::Debug for Server<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
