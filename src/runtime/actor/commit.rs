//! Commits the result of a request to its actor's backup, which the shard then replicates.

use serde::Serialize;

use crate::call::{self, CallFailure};
use crate::protocol::blob::Blob;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::shard::{Cast, FailureKind};

use super::activation::Instance;
use super::admission::WriteAdmission;
use super::contain::discard;
use super::done::Done;
use super::live::{Live, state_failed};
use crate::runtime::this_node::ThisNode;

impl<S: Serialize + Send + 'static> Live<S> {
    /// Commits the result of a request, if there is memory for it.
    #[inline]
    pub(super) fn commit(
        &mut self,
        instance: &Instance,
        this_node: &ThisNode,
        request: &Request,
        done: Result<Done, CallFailure>,
    ) -> (Ran, Vec<Cast>) {
        let (name, now_ms) = (instance.key.name(), || this_node.transport.now_ms());
        let admission = WriteAdmission {
            instance,
            this_node,
            request,
        };
        if let Err(why) = admission.admit(&self.backup, done.as_ref().ok()) {
            // The handler may have changed the state. The next call reloads it from the backup.
            discard(self.state.take());
            return (
                admission.refuse(&mut self.backup, done.ok(), why),
                Vec::new(),
            );
        }
        if instance.drops_state() {
            discard(self.state.take());
        }
        let is_read = request.once && done.as_ref().is_ok_and(|it| it.is_read(&self.backup));
        let is_handled = done.is_ok();
        let written = done.and_then(|done| {
            let (sends, changes) = (done.has_sends(), done.change);
            let data = self
                .backup
                .write_with(request, &done.reply, changes, now_ms);
            if sends {
                this_node.transport.wake_courier(&instance.key, false);
            }
            let data = data.map_err(|reason| state_failed(name, &reason))?;
            Ok((done.reply, data, done.casts))
        });
        let (reply, data, mut casts) = match written {
            Ok((reply, data, casts)) if is_read => return (Ran::Unchanged { reply, data }, casts),
            Ok(written) => written,
            Err(failure) => {
                // The backup has refused the change, and would refuse it at each retry of a send.
                if let (true, CallFailure::Codec(reason)) = (is_handled, &failure)
                    && let Some(ran) = self.refuse_send(instance, this_node, request, reason)
                {
                    return (ran, Vec::new());
                }
                let (reply, data) = self.failed(request, &failure, now_ms);
                (reply, data, Vec::new())
            }
        };
        if data.is_some()
            && let Some(request) = self.backup.next_timer_request(request)
        {
            let key = instance.key.clone();
            casts.push(Cast { key, request });
        }
        (Ran::Done { reply, data }, casts)
    }

    /// Records in the dedup window that a request failed.
    fn failed(
        &mut self,
        request: &Request,
        failure: &CallFailure,
        now_ms: impl Fn() -> u64,
    ) -> (Blob, Option<Blob>) {
        // The handler may have changed the state before it failed. The next call reloads it from
        // the backup.
        discard(self.state.take());
        let reply = call::failed(failure);
        let failure = match failure {
            CallFailure::Transient(_) => FailureKind::Transient,
            _ => FailureKind::Final,
        };
        let data = self.backup.fail(request, &reply, failure, now_ms);
        (reply, data)
    }
}
