//! The exported form of an actor's send state: its sends under way, and its high-water marks.
//!
//! Epochs are not exported, since they mean nothing to another cluster. Neither is the floor: it
//! guards against late messages, and none follows an actor into an import.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::type_names::{kind_of, name_of};
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::sends::{
    ByteRange, HighWaterMark, QueuedSend, RESULT_BYTES_MAX, SendOptions, SendOutcome, SendState,
};
use crate::protocol::types::{ActorKind, Epoch, Key, KeyRef};

/// The send state of an exported actor that has sends or high-water marks.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SavedSendState {
    /// Whether the actor is deleted, so that it has no state and no timers.
    pub is_deleted: bool,
    /// The id of its stream. 0 if it has never sent.
    pub stream: u64,
    /// The number of its last send, which a receiver may still have a high-water mark of.
    pub last: u64,
    /// In order for each receiver.
    pub sends: Vec<SavedSend>,
    /// One for each stream that may repeat a send.
    pub marks: Vec<SavedHighWaterMark>,
}

/// A send of a [`SavedSendState`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedSend {
    /// The type of the receiver, as in [`Saved::actor_type`](super::Saved::actor_type).
    pub actor_type: String,
    /// The key of the receiver.
    pub key: String,
    /// Its number in the stream.
    pub number: u64,
    /// When it was sent, in milliseconds since 1970.
    pub made_ms: u64,
    /// Its call, in MessagePack.
    pub call: Blob,
    /// The call that the sender gets if the receiver refuses.
    pub or_else: Option<Blob>,
    /// Whether that call takes the result of the send, whatever its outcome.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub wants_result: bool,
    /// Whether a failure leaves no dead letter.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub ignores_failure: bool,
    /// Its id and its caller.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub options: Option<Box<SendOptions>>,
}

/// A high-water mark of a [`SavedSendState`]: the latest send received from one stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedHighWaterMark {
    /// The type of the sender, as in [`Saved::actor_type`](super::Saved::actor_type).
    pub actor_type: String,
    /// The key of the sender.
    pub key: String,
    /// The stream of the sender.
    pub stream: u64,
    /// The number of the send.
    pub number: u64,
    /// `accepted`, `refused` or `announced`.
    pub outcome: String,
    /// The result of the send, in MessagePack. Empty unless the send wants one.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub result: Blob,
}

impl SavedSendState {
    /// The exported form of a send state. `types` has the names of the known types.
    pub(super) fn of(
        send_state: SendState,
        is_deleted: bool,
        types: &BTreeMap<ActorKind, String>,
    ) -> Self {
        let mark = |it: HighWaterMark| SavedHighWaterMark {
            actor_type: name_of(it.from.kind(), types),
            key: it.from.name().to_owned(),
            stream: it.stream,
            number: it.number,
            outcome: word_of(it.outcome).to_owned(),
            result: it.result,
        };
        Self {
            is_deleted,
            stream: send_state.stream,
            last: send_state.last,
            sends: send_state
                .outbox
                .into_iter()
                .map(|send| SavedSend::of(send, types))
                .collect(),
            marks: send_state.marks.into_iter().map(mark).collect(),
        }
    }

    /// The send state for an import in this epoch. `placeholder_in` finds the place of the result
    /// in a call. An error is a text for the user.
    pub(crate) fn into_stored(
        self,
        epoch: Epoch,
        placeholder_in: fn(&[u8]) -> Result<ByteRange, String>,
    ) -> Result<SendState, String> {
        if self.stream == 0 && !self.sends.is_empty() {
            return Err("it has sends, but no stream".to_owned());
        }
        let mut send_state = SendState {
            stream: self.stream,
            last: self.last,
            ..SendState::default()
        };
        let mut latest = BTreeMap::new();
        for send in self.sends {
            let send = send.into_stored(epoch, placeholder_in)?;
            if latest.insert(send.to.clone(), send.number).unwrap_or(0) >= send.number {
                return Err(format!(
                    "the numbers of its sends to '{}' must rise, from at least 1",
                    send.to.name()
                ));
            }
            send_state.outbox.push(send);
        }
        let mut streams = BTreeSet::new();
        for mark in self.marks {
            let from = key_of(&mark.actor_type, &mark.key)?;
            if !streams.insert((from.clone(), mark.stream)) {
                return Err(format!("it has one stream of '{}' twice", mark.key));
            } else if mark.result.len() > 2 * RESULT_BYTES_MAX {
                // JSON may have doubled its size, since it turns each `f32` into an `f64`.
                let key = mark.key;
                return Err(format!("its result for '{key}' is too large"));
            }
            send_state.marks.push(HighWaterMark {
                from,
                stream: mark.stream,
                number: mark.number,
                epoch,
                outcome: outcome_of(&mark.outcome)?,
                result: mark.result,
                error: SmolStr::default(),
            });
        }
        Ok(send_state)
    }

    /// The approximate size in bytes.
    pub(super) fn approx_bytes(&self) -> usize {
        let of_sends = self.sends.iter().map(SavedSend::approx_bytes);
        let marks = self.marks.iter();
        let of_marks =
            marks.map(|it| it.actor_type.len() + it.key.len() + it.outcome.len() + it.result.len());
        of_sends.chain(of_marks.map(|bytes| bytes + 32)).sum()
    }
}

impl SavedSend {
    /// Whether the receiver is deleted, in place of handling the call.
    pub(crate) fn deletes(&self) -> bool {
        self.options.as_ref().is_some_and(|options| options.deletes)
    }

    /// Its call, and its `or_else` call if it has one.
    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Blob> {
        [&mut self.call].into_iter().chain(&mut self.or_else)
    }

    pub(super) fn of(send: QueuedSend, types: &BTreeMap<ActorKind, String>) -> Self {
        Self {
            actor_type: name_of(send.to.kind(), types),
            key: send.to.name().to_owned(),
            number: send.number,
            made_ms: send.made_ms,
            call: send.call,
            or_else: send.or_else,
            wants_result: send.result_at.is_some(),
            ignores_failure: send.ignores_failure,
            options: send.options,
        }
    }

    /// As [`SavedSendState::into_stored`].
    pub(crate) fn into_stored(
        self,
        epoch: Epoch,
        placeholder_in: fn(&[u8]) -> Result<ByteRange, String>,
    ) -> Result<QueuedSend, String> {
        let or_else = self.or_else.as_deref().filter(|_| self.wants_result);
        Ok(QueuedSend {
            result_at: or_else.map(placeholder_in).transpose()?,
            to: key_of(&self.actor_type, &self.key)?,
            number: self.number,
            made_ms: self.made_ms,
            epoch,
            call: self.call,
            or_else: self.or_else,
            ignores_failure: self.ignores_failure,
            options: self.options,
        })
    }

    /// The approximate size in bytes.
    pub(super) fn approx_bytes(&self) -> usize {
        let or_else = self.or_else.as_ref().map_or(0, |call| call.len());
        self.actor_type.len() + self.key.len() + self.call.len() + or_else + 32
    }
}

fn key_of(actor_type: &str, key: &str) -> Result<Key, String> {
    Key::check(key).map_err(|reason| format!("bad key of a sender or a receiver: {reason}"))?;
    Ok(KeyRef::new(kind_of(actor_type), key).to_key())
}

fn word_of(outcome: SendOutcome) -> &'static str {
    match outcome {
        SendOutcome::Accepted => "accepted",
        SendOutcome::Refused => "refused",
        SendOutcome::Announced | SendOutcome::Postponed => "announced",
    }
}

fn outcome_of(word: &str) -> Result<SendOutcome, String> {
    use SendOutcome::{Accepted, Announced, Refused};
    let mut outcomes = [Accepted, Refused, Announced].into_iter();
    let outcome = outcomes.find(|it| word_of(*it) == word);
    outcome.ok_or_else(|| "an outcome must be accepted, refused or announced".to_owned())
}
