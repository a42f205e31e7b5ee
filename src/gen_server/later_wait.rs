//! How a caller waits for a later reply, and the task that asks the actor for all such callers of
//! a node. `protocol/src/later_replies.rs` has the rule.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use tokio::sync::watch;

use crate::call::later_waits::{LEAVE_GRACE, LEAVE_PAUSE, LaterPoller, WaitKey};
use crate::call::{self, Version};
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::engine::RequestKind;
use crate::protocol::later_replies::{LaterQuery, LaterReport, ReplyTicket};
use crate::protocol::types::{DurabilityMode, RequestId};
use crate::util::clock;

use super::raw_handle::{RawHandle, decode_reply};
use super::timeout::within;
use super::{follow, retry};

/// The longest pause between two queries.
const PAUSE_MAX: Duration = Duration::from_secs(60);

impl RawHandle {
    /// The ticket in the outcome of a try, if its caller must wait. A handler gets one only if it
    /// has repeated the id of a client, and never waits.
    #[inline]
    pub(super) fn ticket_in(&self, outcome: &Result<Blob, CallError>) -> Option<ReplyTicket> {
        let (ticket, _) = call::deferral_in(outcome.as_ref().ok()?)?;
        (self.handler.is_none() && call::running().is_none()).then_some(ticket)
    }

    /// Waits for the later reply to a try that began at this Unix time. The method has run, so
    /// every error has an unknown outcome.
    #[cold]
    pub(super) fn await_later(
        &self,
        ticket: ReplyTicket,
        id: Option<RequestId>,
        began_ms: u64,
    ) -> BoxFuture<'_, Result<Blob, CallError>> {
        Box::pin(async move {
            // An Erlang process has cast, and gets no reply.
            if self.kind == RequestKind::Cast {
                return call::answered(&());
            }
            let transport = &*self.transport;
            let key = WaitKey {
                actor: self.key()?.to_key(),
                durability: self.durability,
                is_of_job: self.is_of_job,
            };
            let (wait, poller) = transport.feeds().later_waits.join(key, ticket, id);
            if let Some(poller) = poller {
                let mut actor = self.clone();
                actor.call_timeout = None;
                transport.spawn(actor.poll_later(poller).boxed());
            }
            let timeout = self
                .call_timeout
                .unwrap_or_else(|| transport.call_timeout());
            let elapsed = Duration::from_millis(transport.now_ms().saturating_sub(began_ms));
            let outcome = within(transport, timeout.saturating_sub(elapsed), wait.outcome()).await;
            let timeout_ms = clock::ms_of(timeout);
            outcome.unwrap_or(Err(CallError::Unknown { timeout_ms }))
        })
    }

    /// Asks the actor after each change, until no caller waits, or this node has left.
    async fn poll_later(self, poller: LaterPoller) {
        let transport = Arc::clone(&self.transport);
        let versions = self.key().and_then(|key| transport.versions(key));
        // Without its sender, the channel says that the node leaves.
        let mut versions = versions.unwrap_or_else(|_| watch::channel(Version::default()).1);
        let mut end_ms = None;
        let mut query = LaterQuery::default();
        let mut seen = Version::default();
        let mut pause = PAUSE_MAX;
        let mut failures = 0;
        loop {
            let is_leaving = {
                let changed = pin!(follow::later(&mut versions, seen));
                let due = pin!(within(&*transport, pause, poller.woken()));
                matches!(select(changed, due).await, Either::Left((Err(_), _)))
            };
            if is_leaving {
                let now_ms = transport.now_ms();
                if now_ms >= *end_ms.get_or_insert(now_ms + clock::ms_of(LEAVE_GRACE)) {
                    return;
                }
                transport.sleep(LEAVE_PAUSE).await;
            }
            // The next query shows this version, and all callers that have joined so far.
            seen = *versions.borrow();
            poller.woken().now_or_never();
            query.awaited = poller.awaited();
            if query.awaited.is_empty() {
                break;
            }
            let Ok(report) = self.ask_later(&query).await else {
                pause = retry::backoff(failures, transport.random());
                failures += 1;
                continue;
            };
            failures = 0;
            pause = Duration::from_millis(report.ask_in_ms).min(PAUSE_MAX);
            query.acknowledged.clear();
            for (ticket, outcome) in report.ended {
                let given = outcome.filter(|outcome| call::deferral_in(outcome).is_none());
                if poller.deliver(ticket, &given.ok_or(CallError::Abandoned)) {
                    query.acknowledged.push(ticket);
                }
            }
        }
        if !query.acknowledged.is_empty() {
            // If this fails, the replies stay until their deadlines.
            let _ = self.ask_later(&query).await;
        }
    }

    async fn ask_later(&self, query: &LaterQuery) -> Result<LaterReport, CallError> {
        let mut request = call::later_query(query);
        request.is_write_behind = self.durability == DurabilityMode::WriteBehind;
        decode_reply(&self.send(self.key()?, &request).await?)
    }
}
