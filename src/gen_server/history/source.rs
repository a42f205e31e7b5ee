//! Sends the queries of a history's readers to its actor and its pages.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};

use crate::call::{self, CallTransport};
use crate::error::CallError;
use crate::protocol::engine::Request;
use crate::protocol::history::{HistoryQuery, HistorySlice};
use crate::protocol::types::Key;
use crate::util::clock;

use super::super::retry;

/// How often a query is repeated after it was taken for a poison message. It runs no code of the
/// application, so only a cluster with a node of release 0.2.17 does that.
const CRASH_RETRIES_MAX: u32 = 3;

/// For how long a query holds its permit. An actor that is unavailable must not hold up the readers
/// of all others.
const PERMIT_TIME_MAX: Duration = Duration::from_millis(100);

/// The history of one actor, with the options of a reader.
#[derive(Clone)]
pub(super) struct HistorySource {
    pub(super) transport: Arc<dyn CallTransport>,
    pub(super) actor: Key,
    /// Whether the reader sees only durable events.
    pub(super) is_durable: bool,
    /// The timeout of one try.
    pub(super) timeout: Option<Duration>,
    /// For how long a query is retried after a temporary error.
    pub(super) retries: Duration,
}

impl HistorySource {
    /// Sends a query to this page, or else to the actor.
    pub(super) async fn ask(
        &self,
        (page, query): (Option<Key>, HistoryQuery),
    ) -> Result<HistorySlice, CallError> {
        let (transport, mut pauses, mut crashes) = (&self.transport, 0_u32, 0);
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
                Err(CallError::Crashed(_)) if crashes < CRASH_RETRIES_MAX => crashes += 1,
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
        // A page is durable before it is archived.
        let waits_for_disks = self.is_durable && page.is_none();
        let since = waits_for_disks
            .then(|| transport.begin_durable())
            .transpose()?;
        let feeds = transport.feeds();
        let permit = feeds.admit_query(transport.memory_for_feeds()).await;
        let asked = transport.ask(key.borrowed(), Request::of_history(query), self.timeout)?;
        let mut outcome = pin!(asked.outcome());
        let early = match permit {
            Some(_permit) => match select(&mut outcome, transport.sleep(PERMIT_TIME_MAX)).await {
                Either::Left((outcome, _)) => Some(outcome),
                Either::Right(_) => None,
            },
            None => None,
        };
        let outcome = match early {
            Some(outcome) => outcome?,
            None => outcome.await?,
        };
        if let Some(since) = since {
            transport.on_disk(since, self.timeout).await?;
        }
        call::read_history_slice(&outcome)
    }
}
