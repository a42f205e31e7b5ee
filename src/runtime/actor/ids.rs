//! Screens the requests and the sends of an actor by their ids. The rules are in
//! `protocol/src/dedup/`.

use crate::call;
use crate::error::{AnswerError, CallError};
use crate::log::{one_line, warn};
use crate::protocol::blob::Blob;
use crate::protocol::dedup::IdWindow;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::later_replies::ReplyTicket;
use crate::protocol::sends::Delivery;
use crate::protocol::shard::{FailureKind, IdVerdict, Retry};

use super::activation::Instance;
use super::fingerprints;
use super::hosting::Hosting;
use super::live::Live;
use crate::runtime::this_node::ThisNode;

impl Live {
    /// Lets the dedup window apply all rules for ids, once all members know them.
    #[inline]
    pub(super) fn start_id_window(&mut self, hosting: &Hosting, this_node: &ThisNode) {
        self.backup.start_id_window(|| {
            let is_known = this_node.transport.conditions().checks_requests();
            is_known.then(|| IdWindow::new(hosting.id_window_ms))
        });
    }

    /// The outcome of a request that must not run, because of its ids. None if it may run.
    #[inline]
    pub(super) fn screen(
        &mut self,
        hosting: &Hosting,
        at @ (_, this_node): (&Instance, &ThisNode),
        request: &Request,
    ) -> Option<Ran> {
        if request.once {
            self.start_id_window(hosting, this_node);
        }
        let now_ms = || this_node.transport.now_ms();
        let fingerprint = || fingerprints::of_request(hosting, request);
        let (reply, data) = match self.backup.screen(request, fingerprint, now_ms) {
            IdVerdict::New => return None,
            IdVerdict::Duplicate(retry) => match reply_to_retry(retry) {
                Some(reply) => (reply, self.backup.renew_id(request)),
                None => return Some(Ran::Unknown),
            },
            IdVerdict::Reused(first) => (refuse_reused_id(hosting, at, &first), None),
            IdVerdict::Full => {
                let reply = call::failed(refuse_new_id(hosting, at));
                let data = self
                    .backup
                    .fail(request, &reply, FailureKind::BackPressure, "", now_ms);
                (reply, data)
            }
        };
        Some(Ran::Done { reply, data })
    }

    /// The reply or the refusal of an earlier request with the id of a send. It is empty if the
    /// actor has evicted the reply. None if the handler must run.
    ///
    /// # Errors
    /// The earlier request has failed or had another method, or the dedup window is full.
    pub(super) fn screen_send(
        &mut self,
        hosting: &Hosting,
        at @ (_, this_node): (&Instance, &ThisNode),
        delivery: &Delivery,
    ) -> Result<Option<Blob>, CallError> {
        let Some(id) = delivery.options.as_ref().and_then(|options| options.id) else {
            return Ok(None);
        };
        self.start_id_window(hosting, this_node);
        let fingerprint = || fingerprints::of_method(hosting, &delivery.call);
        let now_ms = || this_node.transport.now_ms();
        let reply = match self
            .backup
            .screen(&call::of_encoded(id, &[]), fingerprint, now_ms)
        {
            IdVerdict::New => return Ok(None),
            IdVerdict::Duplicate(retry) => reply_to_retry(retry).ok_or(CallError::Lost)?,
            IdVerdict::Reused(first) => refuse_reused_id(hosting, at, &first),
            IdVerdict::Full => return Err(refuse_new_id(hosting, at)),
        };
        match call::read_outcome(&reply) {
            Ok(_) => Ok(Some(reply)),
            Err(CallError::Answer(_)) => Ok(Some(Blob::EMPTY)),
            Err(failure) => Err(CallError::Failed(failure.reason())),
        }
    }
}

/// The reply to a duplicate request. None if its outcome is unknown. Even if the first reply has
/// been evicted from the dedup window, the client need not retry.
pub(super) fn reply_to_retry(retry: Retry) -> Option<Blob> {
    match retry {
        Retry::Replied(reply) => Some(reply),
        Retry::Executed => Some(call::failed(CallError::Answer(AnswerError::Forgotten))),
        Retry::Failed => Some(call::failed(CallError::FailureForgotten)),
        // The caller finds no reply with this ticket.
        Retry::Abandoned => Some(call::deferred(ReplyTicket(0), 0)),
        Retry::Unknown => None,
    }
}

/// Logs that a client has reused an id for another call, and marks the `first` reply as such.
#[cold]
fn refuse_reused_id(
    hosting: &Hosting,
    (instance, this_node): (&Instance, &ThisNode),
    first: &[u8],
) -> Blob {
    if let Some(suppressed) = this_node.throttles.reused_ids.pass() {
        let actor_type = hosting.name;
        let key = one_line(&instance.logged_key());
        warn!(node = %this_node.name, %key, suppressed, "a call to {actor_type} '{key}' was not executed: another call had its id; give each call its own");
    }
    call::reused(first)
}

/// Logs that an actor has all the ids that it can hold, and returns the refusal.
#[cold]
fn refuse_new_id(hosting: &Hosting, (instance, this_node): (&Instance, &ThisNode)) -> CallError {
    if let Some(suppressed) = this_node.throttles.full_id_windows.pass() {
        let actor_type = hosting.name;
        let key = one_line(&instance.logged_key());
        warn!(node = %this_node.name, %key, suppressed, "a call to {actor_type} '{key}' was not executed: the actor has too many ids; give its type a shorter ID_WINDOW, or split the actor");
    }
    CallError::Overloaded
}
