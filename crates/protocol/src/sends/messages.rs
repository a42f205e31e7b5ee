//! The requests that a courier makes to actors, and their replies. They travel like calls, so a
//! reply arrives only when the version behind it is backed up.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::blob::Blob;
use crate::codec::{self, is_default};
use crate::types::{Key, RequestId};

/// The first byte of a reply. A failure begins with another.
const REPLIED: u8 = 0;

/// A request about sends.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum SendRequest {
    /// Tell the actor's node about its sends, high-water marks and jobs.
    Wake,
    /// Settle the sends whose outcome is stable, and list what is left to do.
    Collect(Collect),
    /// Handle a send.
    Deliver(Delivery),
    /// Report whether the outbox still has the send of a receiver's high-water mark.
    Query {
        /// The receiver.
        receiver: Key,
        /// The stream of the mark.
        stream: u64,
        /// The number of the mark.
        number: u64,
    },
    /// End the pause of an imported actor, unless it is held.
    Resume,
    /// Forget these marks, since their sends are settled. The reply is empty.
    Forget(Vec<HighWaterMarkId>),
    /// End the import of an actor, but hold its work. Needs protocol level 3.
    Hold,
    /// End the pause of a held actor. Needs protocol level 3.
    EndHold,
}

/// See [`SendRequest::Collect`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Collect {
    /// The stable outcomes of sends.
    pub receipts: Vec<Receipt>,
    /// The receivers for which the courier has a batch already, sorted by the hash of their key.
    /// Each comes with the number of the last send in that batch.
    pub busy: Vec<(u64, u64)>,
    /// Whether the courier wants the high-water marks.
    pub wants_marks: bool,
    /// The most batches that the courier takes. None if it takes all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub batches_max: Option<u32>,
    /// If there are more, the receivers come first whose hashes follow this one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub after: u64,
}

impl Collect {
    /// The number of the last send in the batch that the courier has for this receiver.
    pub(super) fn busy_number(&self, hash: u64) -> Option<u64> {
        let at = self.busy.binary_search_by_key(&hash, |busy| busy.0).ok()?;
        Some(self.busy[at].1)
    }
}

/// The outcome of one send. All earlier sends to that receiver were accepted.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Receipt {
    /// The receiver.
    pub to: Key,
    /// The stream of the send.
    pub stream: u64,
    /// Its number.
    pub number: u64,
    /// Its outcome.
    pub outcome: ReceiptOutcome,
}

/// What a receiver has decided about a send.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum ReceiptOutcome {
    /// The handler has succeeded.
    Accepted,
    /// The handler has refused or failed, for this reason.
    Refused(String),
    /// The send was not handled. It needs a number above this floor.
    BelowFloor(u64),
    /// The send wants its result, and has been handled.
    Returned {
        /// Whether the handler has refused or failed.
        is_refused: bool,
        /// The result, as the layer above serializes it.
        result: Blob,
    },
}

/// Identifies a high-water mark.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct HighWaterMarkId {
    /// The sender.
    pub from: Key,
    /// Its stream.
    pub stream: u64,
    /// The number of its latest send.
    pub number: u64,
    /// Whether the sender may have lost state since the mark was written.
    pub predates_loss: bool,
}

/// A send on its way to the receiver.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Delivery {
    /// The sender.
    pub from: Key,
    /// Its stream.
    pub stream: u64,
    /// The number of the send.
    pub number: u64,
    /// The number of the previous send to this receiver. None if all earlier ones are settled.
    pub after: Option<u64>,
    /// The time that the handler sees.
    pub made_ms: u64,
    /// The call, as the layer above serializes it.
    pub call: Blob,
    /// Whether the sender gets a call if this one is refused.
    pub has_or_else: bool,
    /// Whether the sender has had another owner since, whom this send may have crashed.
    pub is_on_probation: bool,
    /// Marks that the receiver may forget in the same version.
    pub forgotten: Vec<HighWaterMarkId>,
    /// Whether the sender gets the result.
    #[serde(default, skip_serializing_if = "is_default")]
    pub wants_result: bool,
    /// The options of the send.
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: Option<Box<SendOptions>>,
}

/// The options that a send has from its request.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct SendOptions {
    /// The receiver runs one request with this id, whether that is a send or a call.
    pub id: Option<RequestId>,
    /// The name that its handler sees as the caller.
    pub caller: Option<SmolStr>,
    /// Whether the receiver is deleted, in place of handling the call.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deletes: bool,
}

impl SendOptions {
    /// The options as a send stores them. None if there are none.
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }

    /// How many bytes they take in a backup, at most.
    pub(super) fn weight(&self) -> usize {
        2 * size_of::<RequestId>() + self.caller.as_ref().map_or(0, SmolStr::len)
    }
}

/// The reply to a [`SendRequest`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum SendReply {
    /// What is left to do for the actor.
    Collected(Collected),
    /// The outcome of a delivery.
    Decided(ReceiptOutcome),
    /// The send was not handled: the previous one has not been accepted, or the receiver has no
    /// capacity for its mark yet. The courier retries it.
    OutOfOrder,
    /// No node sends this. It keeps the positions of the later variants on the wire.
    Announced,
    /// The outbox still has the send.
    Unsettled,
    /// The outbox no longer has the send.
    Settled,
    /// The actor knows nothing of the send.
    NeverSent,
    /// The send is accepted, and should be settled at once, since the receiver has many marks.
    AcceptedUrgently,
}

/// See [`SendReply::Collected`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Collected {
    /// The next sends to each receiver that is not busy.
    pub batches: Vec<SendBatch>,
    /// The old high-water marks, if they are wanted.
    pub marks: Vec<HighWaterMarkId>,
    /// Whether receipts should not wait: sends queue behind a batch, or the outbox is large.
    pub is_urgent: bool,
    /// How many sends were left out, since the courier takes no more batches.
    #[serde(default, skip_serializing_if = "is_default")]
    pub omitted: u64,
    /// The [`Collect::after`] with which those come next.
    #[serde(default, skip_serializing_if = "is_default")]
    pub next_after: u64,
}

/// The oldest sends of an actor to one receiver.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct SendBatch {
    /// The receiver.
    pub to: Key,
    /// In their order. Empty while the send state is paused.
    pub deliveries: Vec<Delivery>,
    /// How many sends the outbox has for this receiver.
    pub count: u64,
    /// When the oldest was made.
    pub since_ms: u64,
    /// The number of the last send that was under way when either actor may have lost state, or 0.
    pub in_doubt: u64,
}

impl SendRequest {
    /// The serialized request, after this first byte.
    pub fn tagged(&self, tag: u8) -> Blob {
        tagged(tag, self)
    }
}

impl ReceiptOutcome {
    /// Whether the handler has refused or failed.
    pub fn is_refused(&self) -> bool {
        matches!(
            self,
            Self::Refused(_)
                | Self::Returned {
                    is_refused: true,
                    ..
                }
        )
    }
}

impl SendReply {
    /// The outcome that carries this reply.
    pub fn outcome(&self) -> Blob {
        tagged(REPLIED, self)
    }

    /// Parses an outcome. None if the request has failed.
    pub fn read(outcome: &[u8]) -> Option<Self> {
        codec::read(outcome.strip_prefix(&[REPLIED])?).ok()
    }
}

fn tagged(tag: u8, message: &impl Serialize) -> Blob {
    let mut bytes = Vec::with_capacity(128);
    bytes.push(tag);
    codec::write(message, &mut bytes).expect("our own messages can be serialized");
    bytes.into()
}
