//! The API with which a handler makes reliable sends. `protocol/src/sends/` has their rules.

use std::fmt;
use std::sync::PoisonError;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::sends::{QueuedSend, RECEIVER_BYTES_MAX};
use crate::protocol::types::{ActorKind, Epoch, Key};
use crate::util::sync::lock;

use super::{Context, GenServer};

/// A send that the running handler has made: see [`Context::send`].
pub struct Sent<'a, G> {
    cx: &'a Context<G>,
    index: usize,
}

impl<G: GenServer> Context<G> {
    /// Sends `call` to the actor of type `H` with that key, reliably. The send is stored with this
    /// handler's change, and nothing is sent if the handler fails or refuses. It then takes effect
    /// exactly once, after this actor's earlier sends to that receiver. Its answer is discarded.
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
    /// [calling other actors](crate::guide::other_servers).
    ///
    /// # Errors
    /// The key is invalid, or the call cannot be serialized, or has more than 512 KiB.
    #[doc(alias = "outbox", alias = "exactly once")]
    pub fn send<H: GenServer>(&self, key: &str, call: H::Call) -> Result<Sent<'_, G>, CallError> {
        Key::check(key).map_err(CallError::Key)?;
        let send = QueuedSend {
            to: Key::new(ActorKind::of(H::NAME), key),
            number: 0,
            made_ms: self.time.now_ms,
            epoch: Epoch(self.version.generation),
            call: serialized(&call, 0)?,
            or_else: None,
        };
        let mut sends = lock(&self.sends);
        let index = sends.len();
        sends.push(send);
        Ok(Sent { cx: self, index })
    }

    /// Takes the sends that the handler has made.
    pub(crate) fn take_sends(&mut self) -> Vec<QueuedSend> {
        std::mem::take(self.sends.get_mut().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<G: GenServer> Sent<'_, G> {
    /// Gives this actor `call`, exactly once, if the receiver refuses the send, returns an error or
    /// panics. Without it, such a send is dropped and logged. A temporary error is retried instead.
    ///
    /// # Errors
    /// The call cannot be serialized, or both calls together have more than 512 KiB. The send then
    /// has no `or_else` call, so let the handler fail.
    #[doc(alias = "compensation")]
    pub fn or_else(self, call: G::Call) -> Result<(), CallError> {
        let taken = lock(&self.cx.sends)[self.index].call.len();
        let call = serialized(&call, taken)?;
        lock(&self.cx.sends)[self.index].or_else = Some(call);
        Ok(())
    }
}

impl<G> fmt::Debug for Sent<'_, G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sent").finish_non_exhaustive()
    }
}

/// Serializes a call of a send that has `taken` bytes already.
fn serialized<C: Serialize + DeserializeOwned>(call: &C, taken: usize) -> Result<Blob, CallError> {
    let bytes = encoding::write_checked(call).map_err(CallError::Codec)?;
    match taken + bytes.len() {
        len if len > RECEIVER_BYTES_MAX => Err(CallError::Codec(format!(
            "a send has {len} bytes, and the limit is {RECEIVER_BYTES_MAX}; send a key in place of the data"
        ))),
        _ => Ok(bytes),
    }
}
