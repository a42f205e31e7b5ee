//! Sends the queries of a history's readers to its actor and its pages.

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::call::reads::ReadPermit;
use crate::call::unreadable::{ReadFailure, UnreadableItem, UnreadableKind};
use crate::call::{self, CallTransport};
use crate::encoding;
use crate::error::CallError;
use crate::protocol::blob::VALUE_BYTES_MAX;
use crate::protocol::engine::Request;
use crate::protocol::history::{EVENT_BYTES_MAX, HistoryQuery, HistorySlice, StoredEvent};
use crate::protocol::types::{DurabilityMode, Key};
use crate::util::clock;

use super::super::retry;
use super::event::{Event, HistoryError};
use crate::stored::decoder::{Decoder, ReadPurpose, StoredValue};

/// The history of one actor, with the options of a reader.
#[derive(Clone)]
pub(super) struct HistorySource {
    pub(super) transport: Arc<dyn CallTransport>,
    pub(super) actor: Key,
    /// What the reader waits for before it sees an event.
    pub(super) durability: DurabilityMode,
    /// The timeout of one try.
    pub(super) timeout: Option<Duration>,
    /// For how long a query is retried after a temporary error.
    pub(super) retries: Duration,
}

impl HistorySource {
    /// Waits until the node has the memory for so many events, and for the rest of one reply.
    pub(super) async fn admit(&self, count: usize) -> Result<ReadPermit, CallError> {
        let bytes = count.saturating_add(1).saturating_mul(EVENT_BYTES_MAX);
        let feeds = self.transport.feeds();
        feeds.reads.admit(bytes.min(VALUE_BYTES_MAX)).await
    }

    /// Deserializes an event. An unreadable one is reported, unless a member with another release
    /// may read it.
    pub(super) fn decode<E: DeserializeOwned>(
        &self,
        decoder: Decoder<E>,
        stored: &StoredEvent,
    ) -> Result<Event<E>, HistoryError> {
        let (position, data, transport) = (stored.position, &stored.data, &self.transport);
        let is_mixed = || transport.conditions().mixed.contains(&self.actor.kind());
        let is_newer = |reason: &str| {
            encoding::is_later(data, decoder.version) || encoding::is_unknown_variant(reason)
        };
        match StoredValue::parse(data)
            .and_then(|data| decoder.decode_entry(data, ReadPurpose::Show))
        {
            Ok(decoded) => Ok(Event {
                position,
                time: clock::from_ms(stored.time_ms),
                value: decoded.value,
            }),
            Err(reason) if is_newer(&reason) && is_mixed() => Err(CallError::OtherRelease.into()),
            Err(reason) => {
                let item = UnreadableItem::new(UnreadableKind::Event, &self.actor, "");
                let error = format!("the event {position}: {reason}");
                let failure =
                    ReadFailure::not_retried(transport.now_ms(), &error).since(stored.time_ms);
                transport.unreadable().record(item, failure);
                Err(HistoryError::Unreadable { position, reason })
            }
        }
    }

    /// Sends a query to this page, or else to the actor.
    pub(super) async fn ask(
        &self,
        (page, query): (Option<Key>, HistoryQuery),
    ) -> Result<HistorySlice, CallError> {
        let (transport, mut pauses) = (&self.transport, 0_u32);
        Key::check(self.actor.name()).map_err(CallError::Key)?;
        let deadline_ms = transport
            .now_ms()
            .saturating_add(clock::ms_of(self.retries));
        loop {
            match self.try_once(page.as_ref(), query).await {
                Err(error) if error.is_temporary() && transport.now_ms() < deadline_ms => {
                    if transport.is_leaving() {
                        return Err(CallError::Leaving);
                    }
                }
                result => return result,
            }
            transport
                .sleep(retry::backoff(pauses, transport.random()))
                .await;
            pauses = pauses.saturating_add(1);
        }
    }

    async fn try_once(
        &self,
        page: Option<&Key>,
        query: HistoryQuery,
    ) -> Result<HistorySlice, CallError> {
        let (transport, key) = (&self.transport, page.unwrap_or(&self.actor));
        let (key, mut request, timeout) =
            (key.borrowed(), Request::of_history(query), self.timeout);
        request.is_write_behind = self.durability == DurabilityMode::WriteBehind;
        // A page is durable before it is archived.
        let outcome = if self.durability == DurabilityMode::Durable && page.is_none() {
            let since = transport.begin_durable()?;
            transport.ask_durably(since, key, request, timeout).await?
        } else {
            transport.ask(key, request, timeout)?.outcome().await?
        };
        call::read_history_slice(&outcome)
    }
}
