//! Checks the reply that a handler defers, and answers the nodes whose callers wait. The rule is in
//! `protocol/src/later_replies.rs`.

use std::collections::BTreeMap;

use crate::call;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::later_replies::{LaterChange, ReplyTicket, StoredLater};
use crate::protocol::shard::Backup;

use super::done::Done;
use super::live::Live;
use crate::runtime::this_node::ThisNode;

/// Who waits for the reply of a handler.
#[derive(Clone, Copy)]
pub(super) enum ReplyWaiter {
    Nobody,
    /// A client or a job waits.
    Client,
    Handler,
    /// The sender of a send wants its result.
    Sender,
}

/// The change of the later replies by a handler of this method. If the handler has both deferred
/// and given its own reply, that becomes its `reply`.
///
/// # Errors
/// The handler may not defer its reply.
#[cold]
pub(super) fn change_of(
    backup: &Backup,
    this_node: &ThisNode,
    (method, waiter): (&str, ReplyWaiter),
    reply: &mut Blob,
    mut given: BTreeMap<ReplyTicket, Blob>,
) -> Result<LaterChange, CallError> {
    let mut deferred = None;
    if let Some((ticket, deadline_ms)) = call::deferral_in(reply) {
        let transport = &this_node.transport;
        let deadlock = |caller: &str| {
            Err(CallError::Invalid(format!(
                "its method replies later, and {caller} cannot wait for that, since it could deadlock; use a plain send, and let the method answer with one, or await it in a job"
            )))
        };
        match (waiter, given.remove(&ticket)) {
            (ReplyWaiter::Handler, _) => return deadlock("a handler"),
            (ReplyWaiter::Sender, _) => return deadlock("`send_with_result`"),
            (_, Some(outcome)) => *reply = outcome,
            (ReplyWaiter::Nobody, None) => {}
            _ if !transport.conditions().knows_later_replies() => {
                return Err(CallError::OtherRelease);
            }
            _ if backup.later_replies().is_full(transport.now_ms()) => {
                return Err(CallError::Overloaded);
            }
            _ => deferred = Some(StoredLater::new(ticket, deadline_ms, method, reply.clone())),
        }
    }
    Ok(LaterChange { deferred, given })
}

impl Live {
    /// Answers a serialized query for later replies.
    pub(super) fn report_later(
        &mut self,
        this_node: &ThisNode,
        query: &[u8],
    ) -> Result<Done, CallError> {
        let query = codec::read(query).map_err(|_| CallError::OtherRelease)?;
        let now_ms = this_node.transport.now_ms();
        Done::answering(&self.backup.report_later(&query, now_ms))
    }
}
