//! The API with which a handler makes reliable sends. `protocol/src/sends/` has their rules.

use std::fmt;
use std::sync::{OnceLock, PoisonError};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::sends::{QueuedSend, RECEIVER_BYTES_MAX, RESULT_BYTES_MAX, SendOptions};
use crate::protocol::types::{ActorKind, Epoch, Key};
use crate::round_trip;
use crate::util::sync::lock;

use super::send_result::{SendResult, placeholder_in};
use super::{Accepts, Context, GenServer, ReplyTo};

/// The names of the types to which this process has sent. A send stores only a hash, and no member
/// may host the type. Any further type stays unnamed.
static RECEIVER_TYPES: [OnceLock<&str>; 256] = [const { OnceLock::new() }; 256];

/// A send that the running handler has made: see [`Context::send`].
pub struct Sent<'a, G> {
    cx: &'a Context<G>,
    index: usize,
}

impl<G: GenServer> Context<G> {
    /// Sends `call` to the actor of type `H` with that key, reliably. The send is stored with this
    /// handler's change, and nothing is sent if the handler fails or refuses. It then takes effect
    /// exactly once, after this actor's earlier sends to that receiver, except for retried dead
    /// letters. Its answer is discarded; [`send_with_result`](Self::send_with_result) returns it.
    /// For a receiver with methods, write [`request.send(cx)`](crate::ActorRequest::send).
    ///
    /// ```
    /// # use statekeeper::{BoxError, Context, GenServer};
    /// # enum Call { Receive(u64), Refund(u64) }
    /// # fn pay<Account: GenServer<Call = Call>>(
    /// #     cx: &Context<Account>, balance: &mut u64, to: &str, amount: u64,
    /// # ) -> Result<(), BoxError> {
    /// *balance -= amount;
    /// cx.send::<Account>(to, Call::Receive(amount))?.or_else(Call::Refund(amount))?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A send survives the loss of either node, the deletion of its sender and, with disks, a power
    /// loss. If the outbox is full when the handler ends, its caller gets
    /// [`CallError::Overloaded`], and nothing has changed. See
    /// [calling other actors](crate::guide::sends).
    ///
    /// A send can be lost or repeated only if one of the two actors loses its state. That takes
    /// more failures than the [guarantees](crate::guide::guarantees) allow, a partial restore, or a
    /// cold start with a type that stays off the disks. The restore of a whole backup keeps it
    /// exactly once.
    ///
    /// A handler that sends more than an empty outbox holds fails for good. The handler of a send
    /// may fill the outbox to twice its limits, and then waits for capacity. If the actor has
    /// filled it with sends to itself, that handler fails.
    ///
    /// Do not let sends multiply in a cycle. Actors that answer each send with several sends to
    /// each other fill their outboxes, and then wait for each other forever. Only a release whose
    /// handlers send less ends that.
    ///
    /// An `or_else` call or a result creates a deleted sender anew, unless its type has the option
    /// `missing`. A deleted receiver gets no earlier send again.
    ///
    /// A send that cannot be delivered is retried about every second. After either actor has lost
    /// its node, the backlog arrives one send at a time, so that a poison message can be found. If
    /// either actor loses its state, the sends under way are logged and counted as *in doubt*,
    /// except those that have vanished with their sender.
    ///
    /// # Errors
    /// The key is invalid, or the call cannot be serialized and read back, or exceeds 512 KiB.
    #[doc(alias = "outbox", alias = "exactly once")]
    pub fn send<H: GenServer>(&self, key: &str, call: H::Call) -> Result<Sent<'_, G>, CallError> {
        Ok(self.push_send(self.queued(H::NAME, key, &call)?))
    }

    /// Like [`send`](Self::send), and gives this actor the outcome, exactly once: the receiver's
    /// reply, its refusal, or why the send has failed. `ask` builds the receiver's call, as for
    /// [`Server::call`](crate::Server::call). `on_result` builds the call that this actor gets.
    ///
    /// ```
    /// # use statekeeper::{BoxError, Context, GenServer, ReplyTo, SendResult};
    /// enum Call {
    ///     Bid { gold: u64, to: ReplyTo<Result<(), String>> },
    ///     Decided { gold: u64, result: SendResult<Result<(), String>> },
    /// }
    /// # fn bid<Trader: GenServer<Call = Call>>(cx: &Context<Trader>, gold: u64)
    /// # -> Result<(), BoxError> {
    /// cx.send_with_result::<Trader, _>(
    ///     "bob",
    ///     |to| Call::Bid { gold, to },
    ///     |result| Call::Decided { gold, result },
    /// )?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Both closures run at once. So `on_result` gets a placeholder, which it must only move into
    /// its call. If the handler of that call refuses or fails, the result is a
    /// [dead letter](crate::guide::errors#dead-letters).
    ///
    /// A send from the receiver to this actor usually overtakes the result, even if a later call
    /// has made it. If their order matters, let the receiver answer with a send too.
    ///
    /// A serialized result may have 4 KiB. If the receiver's handler gives a larger answer or none,
    /// its change is rolled back, and the send has failed. See
    /// [results](crate::guide::sends#the-result-of-a-send).
    ///
    /// The outbox reserves those 4 KiB, so it holds about 500 such sends, and 120 for one receiver.
    /// The next send to that receiver waits until the result is stored, whereas plain sends go 64
    /// at a time.
    ///
    /// The reply is stored, so its type must stay [compatible](crate::guide::migrations). An
    /// unreadable result waits for another release, and so do the actor's later results. If an
    /// operator discards it, it is a dead letter.
    ///
    /// # Errors
    /// As for [`send`](Self::send) and [`Sent::or_else`], or the placeholder is not in the call.
    #[doc(alias = "ask", alias = "request", alias = "on_result")]
    pub fn send_with_result<H: GenServer, T>(
        &self,
        key: &str,
        ask: impl FnOnce(ReplyTo<T>) -> H::Call,
        on_result: impl FnOnce(SendResult<T>) -> G::Call,
    ) -> Result<(), CallError> {
        let call = ask(ReplyTo::NOBODY);
        let sent = self.send_for_result::<H>(key, &call, &on_result(SendResult::PLACEHOLDER));
        sent.map(drop)
    }

    /// Makes a send whose result replaces the placeholder in `on_result`.
    pub(super) fn send_for_result<H: GenServer>(
        &self,
        key: &str,
        call: &H::Call,
        on_result: &G::Call,
    ) -> Result<Sent<'_, G>, CallError> {
        let mut send = self.queued(H::NAME, key, call)?;
        let on_result = self.serialized(on_result, send.call.len() + RESULT_BYTES_MAX)?;
        send.result_at = Some(placeholder_in(&on_result).map_err(CallError::Codec)?);
        send.or_else = Some(on_result);
        Ok(self.push_send(send))
    }

    pub(super) fn push_send(&self, send: QueuedSend) -> Sent<'_, G> {
        let mut sends = lock(&self.sends);
        let index = sends.len();
        sends.push(send);
        Sent { cx: self, index }
    }

    pub(super) fn queued<C: Serialize + DeserializeOwned>(
        &self,
        actor_type: &'static str,
        key: &str,
        call: &C,
    ) -> Result<QueuedSend, CallError> {
        Key::check(key).map_err(CallError::Key)?;
        record_receiver_type(actor_type);
        Ok(QueuedSend {
            to: Key::new(ActorKind::of(actor_type), key),
            number: 0,
            made_ms: self.time.now_ms,
            epoch: Epoch(self.version.generation),
            call: self.serialized(call, 0)?,
            or_else: None,
            result_at: None,
            ignores_failure: false,
            options: None,
        })
    }

    /// Serializes a call of a send that has `taken` bytes already.
    fn serialized<C: Serialize + DeserializeOwned>(
        &self,
        call: &C,
        taken: usize,
    ) -> Result<Blob, CallError> {
        let bytes = round_trip::write_checked(call).map_err(|error| self.given(error))?;
        let len = taken + bytes.len();
        if len > RECEIVER_BYTES_MAX {
            return Err(self.given(CallError::TooLarge(format!(
                "a send has {len} bytes, and the limit is {RECEIVER_BYTES_MAX}; send a key in place of the data"
            ))));
        }
        Ok(bytes)
    }

    /// Takes the sends that the handler has made.
    pub(crate) fn take_sends(&mut self) -> Vec<QueuedSend> {
        std::mem::take(self.sends.get_mut().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<G: GenServer> Sent<'_, G> {
    /// Gives this actor `call`, exactly once, if the receiver refuses the send, returns an error or
    /// panics. Without it, such a send is a [dead letter](crate::guide::errors#dead-letters). A
    /// temporary error is retried instead.
    ///
    /// # Errors
    /// The call cannot be serialized and read back, or both calls together have more than 512 KiB.
    /// The send then has no `or_else` call, so let the handler fail.
    #[doc(alias = "compensation")]
    pub fn or_else<C>(self, call: C) -> Result<(), CallError>
    where
        G: Accepts<C>,
    {
        let call = G::own_call(call, self.cx.key())?;
        let taken = lock(&self.cx.sends)[self.index].call.len();
        let call = self.cx.serialized(&call, taken)?;
        lock(&self.cx.sends)[self.index].or_else = Some(call);
        Ok(())
    }

    /// Says that a failure of this send does not matter, so that it leaves no
    /// [dead letter](crate::guide::errors#dead-letters). A temporary error is still retried.
    #[doc(alias = "fire and forget")]
    pub fn ignore_failure(self) {
        lock(&self.cx.sends)[self.index].ignores_failure = true;
    }

    /// Gives the send the options of its request, once all members would keep them.
    pub(super) fn with_options(self, options: SendOptions) -> Self {
        let options = options
            .boxed()
            .filter(|_| self.cx.transport().conditions().checks_requests());
        lock(&self.cx.sends)[self.index].options = options;
        self
    }
}

impl<G> fmt::Debug for Sent<'_, G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sent").finish_non_exhaustive()
    }
}

/// The names of the types to which this process has sent.
pub(crate) fn receiver_types() -> impl Iterator<Item = &'static str> {
    RECEIVER_TYPES.iter().map_while(OnceLock::get).copied()
}

fn record_receiver_type(name: &'static str) {
    for slot in &RECEIVER_TYPES {
        if *slot.get_or_init(|| name) == name {
            return;
        }
    }
}
