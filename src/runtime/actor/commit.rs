//! Commits the result of a request to its actor's backup, which the shard then replicates.

use crate::call;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::shard::{Cast, FailureKind};
use crate::util::discard::discard;

use super::activation::Instance;
use super::admission::WriteAdmission;
use super::done::Done;
use super::failures::report_error;
use super::live::{Live, state_error};
use crate::runtime::this_node::ThisNode;

impl Live {
    /// Commits the result of a request. If the backup refuses the change, the request has failed.
    #[inline]
    pub(super) fn commit(
        &mut self,
        at: (&Instance, &ThisNode),
        request: &Request,
        done: Result<Done, CallError>,
    ) -> (Ran, Vec<Cast>) {
        let committed = self.try_commit(at, request, done);
        committed.unwrap_or_else(|error| self.fail(at, request, error))
    }

    /// Commits the result of a request, if there is memory for it.
    ///
    /// # Errors
    /// The backup has refused the change, and would refuse it at each retry. The caller must record
    /// a failure.
    #[inline]
    pub(super) fn try_commit(
        &mut self,
        at @ (instance, this_node): (&Instance, &ThisNode),
        request: &Request,
        done: Result<Done, CallError>,
    ) -> Result<(Ran, Vec<Cast>), CallError> {
        let admission = WriteAdmission {
            instance,
            this_node,
            request,
        };
        if let Err(why) = admission.admit(&self.backup, done.as_ref().ok()) {
            // The handler may have changed the state. The next call reloads it from the backup.
            discard(self.state.take());
            let refusal = admission.refuse(&mut self.backup, done.ok(), why);
            return Ok((refusal, Vec::new()));
        }
        if instance.drops_state() {
            discard(self.state.take());
        }
        let done = match done {
            Ok(done) => done,
            Err(failure) => return Ok(self.fail(at, request, failure)),
        };
        let (is_read, has_sends) = (request.once && done.is_read(&self.backup), done.has_sends());
        let (reply, now_ms) = (done.reply, || this_node.transport.now_ms());
        let data = self.backup.write_with(request, &reply, done.change, now_ms);
        if has_sends {
            this_node.transport.wake_courier(&instance.key, false);
        }
        let data = data.map_err(|error| state_error(instance, error.into()));
        let data = data.inspect_err(|error| report_error(instance, this_node, error))?;
        if let Some(session) = done.tables {
            session.end(self.backup.tables());
        }
        Ok(match is_read {
            true => (Ran::Unchanged { reply, data }, done.casts),
            false => self.with_next_timer(instance, request, (reply, data), done.casts),
        })
    }

    /// Records in the dedup window that a request failed.
    pub(super) fn fail(
        &mut self,
        (instance, this_node): (&Instance, &ThisNode),
        request: &Request,
        error: CallError,
    ) -> (Ran, Vec<Cast>) {
        // The handler may have changed the state before it failed. The next call reloads it from
        // the backup.
        discard(self.state.take());
        let failure = if error.is_back_pressure() {
            FailureKind::BackPressure
        } else if error.is_temporary() {
            FailureKind::Transient
        } else {
            FailureKind::Final
        };
        // Only the dead letter of a timer needs the text.
        let reason = self.backup.is_timer_firing().then(|| error.reason());
        let reason = reason.unwrap_or_default();
        let (reply, now_ms) = (call::failed(error), || this_node.transport.now_ms());
        let data = self.backup.fail(request, &reply, failure, &reason, now_ms);
        self.with_next_timer(instance, request, (reply, data), Vec::new())
    }

    /// The outcome of a request and its casts. A timer that has fired fires the next due one.
    #[inline]
    fn with_next_timer(
        &self,
        instance: &Instance,
        request: &Request,
        (reply, data): (Blob, Option<Blob>),
        mut casts: Vec<Cast>,
    ) -> (Ran, Vec<Cast>) {
        if data.is_some()
            && let Some(request) = self.backup.next_timer_request(request)
        {
            let key = instance.key.clone();
            casts.push(Cast { key, request });
        }
        (Ran::Done { reply, data }, casts)
    }
}
