//! The handle through which clients and handlers call an actor, with its options: retries,
//! idempotency, timeout and durability.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::call::{self, CallId, CallTransport, ListedTimer};
use crate::error::CallError;
use crate::info::TimerInfo;
use crate::protocol::blob::Blob;
use crate::protocol::engine::RequestKind;
use crate::protocol::types::DurabilityMode;

use super::deletion::Deletion;
use super::raw_handle::{RawHandle, decode_reply};
use super::retry::{RETRIES_MAX, Tries};
use super::{GenServer, ReplyTo, state_for_client};

/// A handle to one actor, wherever it runs. Creating a handle costs nothing, since no node is
/// contacted. A handle does not keep its node running.
///
/// The client of a type with methods has these methods too. If a method of yours has the same name,
/// reach this one with `client.as_ref()`.
#[doc(alias = "actor", alias = "ActorRef", alias = "grain")]
pub struct Server<G> {
    pub(crate) raw: RawHandle,
    of: PhantomData<fn(G)>,
}

impl<G: GenServer> Server<G> {
    pub(crate) fn new(transport: &Arc<dyn CallTransport>, name: &str) -> Self {
        Self {
            raw: RawHandle::new::<G>(transport, name),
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
    /// A node retransmits a forwarded call by itself. That needs no id, and never applies it twice.
    ///
    /// # Errors
    /// See [`CallError`].
    #[doc(alias = "ask")]
    pub async fn call<T: DeserializeOwned>(
        &self,
        ask: impl FnOnce(ReplyTo<T>) -> G::Call,
    ) -> Result<T, CallError> {
        let raw = &self.raw;
        let encode = |id, waiting: &_| {
            let call = ask(ReplyTo::NOBODY);
            let mut request = raw.encode(id, waiting, &call)?;
            if G::is_read(&call) {
                request.kind = RequestKind::Read;
            }
            Ok(request)
        };
        let reply = raw.encoded_reply(raw.prepare(encode));
        decode_reply(&reply.await?)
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
    /// A handler can [send](Deletion::send) the deletion instead, in order with its other sends.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn delete(&self) -> Deletion<'_> {
        Deletion::new(&self.raw)
    }

    /// Sends a fire-and-forget call, with at-most-once delivery. It may be lost if this node or the
    /// actor's node is lost, if too many calls are waiting on one of them, or if the casting actor
    /// loses its node before its change is replicated. It is also dropped while its actor is
    /// unavailable, as after the loss of several nodes.
    ///
    /// # Errors
    /// See [`CallError`]. The call was not sent.
    #[doc(alias = "tell")]
    pub fn cast(&self, call: G::Call) -> Result<(), CallError> {
        self.raw
            .cast_request(self.raw.encode(self.raw.id(), &[], &call))
    }

    /// The actor's timers, the next one first. An actor that does not exist has none, and is not
    /// created.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn timers(&self) -> Result<Vec<TimerInfo>, CallError> {
        let timers: Vec<ListedTimer> = self.raw.read_without_handler(call::timers()).await?;
        Ok(timers.into_iter().map(ListedTimer::info).collect())
    }

    /// The actor's state, as a call at this moment would find it. An actor that does not exist has
    /// none, and is not created. The read waits for a running handler and for the queued calls;
    /// [`committed_state`](Self::committed_state) does not.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn state(&self) -> Result<Option<G::State>, CallError> {
        let written = self.raw.read_without_handler(call::state()).await?;
        self.decode_state(written).await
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
        self.decode_state(self.raw.committed_state().await?).await
    }

    pub(super) async fn decode_state(
        &self,
        mut written: Option<Blob>,
    ) -> Result<Option<G::State>, CallError> {
        let mut is_stored = false;
        while let Some(bytes) = written {
            match state_for_client::<G>(&bytes)? {
                Some(state) => return Ok(Some(state)),
                None if is_stored => return Err(CallError::OtherRelease),
                None => is_stored = true,
            }
            written = self.raw.migrated_state(G::VERSION).await?;
        }
        Ok(None)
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
    /// An actor keeps at least 8,192 such ids for its [window](GenServer::ID_WINDOW). A try that
    /// comes after its id may have left is not carried out, and its outcome is unknown. With
    /// an id of your own, retries end once an unknown try is older than four fifths of the window.
    #[must_use]
    pub fn retry_for(mut self, time: Duration) -> Self {
        self.raw.retries = Some(time.min(RETRIES_MAX)).filter(|time| !time.is_zero());
        self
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
    /// A call with another method, or another value for an argument, fails with
    /// [`CallError::IdReused`]. The [caller](Self::with_caller) counts as an argument. The order in
    /// maps and lists does not count, nor does an argument that only one try has, nor an empty
    /// field inside an argument. The calls and sends of handlers and jobs, which may run again with
    /// other values, are compared by their method only. A call is compared while the first answer
    /// is stored.
    ///
    /// An id is remembered for the actor's [window](GenServer::ID_WINDOW) of five minutes, even if
    /// the actor is deleted meanwhile. The latest 256 ids whose calls were applied stay for at
    /// least a day, while the actor exists. A try that arrives later may run again.
    ///
    /// The actor keeps its latest 32 answers, and of those above 64 KiB only the latest. It also
    /// keeps 6 KiB of older small answers: about a hundred numbers. A retry whose answer has been
    /// evicted fails with [`CallError::Answer`], which means that the call was carried out. If that
    /// call had failed or was refused, such a retry fails without the reason.
    ///
    /// Each id adds 8 bytes to the actor's replicas, and a read with an id is replicated like a
    /// write. An erasure of deleted data evicts the answers that are five minutes old.
    ///
    /// After a try with an unknown outcome, a retry through the same handle, or a clone of it,
    /// fails with [`CallError::Lost`] if it does not reach the actor, since the first try may have
    /// taken effect.
    #[doc(alias = "idempotency key", alias = "dedup")]
    #[must_use]
    pub fn with_id(mut self, id: impl Into<CallId>) -> Self {
        self.raw.once = Some(Arc::new(Tries::with_id(id.into())));
        self
    }

    /// Names the user for whom the calls, casts and sends through the returned handle are made.
    /// Their handlers read the name with [`Context::caller`](crate::Context::caller). The calls of
    /// a job to its own actor have no caller.
    ///
    /// The name is not a part of a call's [id](Self::with_id), so put it there too.
    #[must_use]
    pub fn with_caller(mut self, name: &str) -> Self {
        self.raw.caller = Some(name.into());
        self
    }

    /// Sets the timeout of calls through the returned handle, overriding
    /// [`Config::call_timeout`](crate::config::Config::call_timeout).
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.raw.call_timeout = Some(timeout);
        self
    }

    /// Demands that calls and deletions through the returned handle are durable: they are answered
    /// only when their outcome is on [disk](crate::guide::disks) at the owner and at all keepers.
    /// Where all nodes have disks, that is the default. This also holds if the type or the node has
    /// chosen write-behind, and during an upgrade. It never does without a disk.
    ///
    /// If a member has no [disk](crate::NodeBuilder::disk), the call fails with
    /// [`CallError::Invalid`]. While the disk of the owner or a keeper is marked failed, the call
    /// fails with [`CallError::DiskFailed`]. Both errors name the member, and the call is not
    /// carried out. If a disk fails while the answer is waiting, the outcome is unknown.
    #[doc(alias = "fsync")]
    #[must_use]
    pub fn durable(mut self) -> Self {
        self.raw.durability = DurabilityMode::Durable;
        self
    }

    /// Lets the answers through the returned handle wait for no disk. They come sooner, but the end
    /// of all nodes [can take them back](crate::guide::disks#write-behind).
    /// [`durable`](Self::durable) and [`GenServer::DURABLE`] win over this.
    #[must_use]
    pub fn write_behind(mut self) -> Self {
        self.raw.durability = self.raw.durability.or_write_behind();
        self
    }
}

impl<G> Clone for Server<G> {
    fn clone(&self) -> Self {
        Self {
            raw: self.raw.clone(),
            of: PhantomData,
        }
    }
}

impl<G> fmt::Debug for Server<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("name", &self.raw.name)
            .finish_non_exhaustive()
    }
}
