//! The requests of a shard in [restore mode](crate::restore_mode).

use super::Engine;
use crate::codec;
use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::epoch::readers::{IMPORT, SENDS};
use crate::engine::queues::pending::PendingRequest;
use crate::engine::request::{CallAnswer, Request};
use crate::sends::SendRequest;

impl Engine {
    /// The answer to a new request in restore mode, unless it belongs to an import.
    #[cold]
    pub(super) fn refusal_in_restore_mode(&self, request: &Request) -> Option<CallAnswer> {
        match request.call() {
            [IMPORT, ..] => None,
            [SENDS, tail @ ..]
                if matches!(
                    codec::read(tail),
                    Ok(SendRequest::Resume | SendRequest::Hold | SendRequest::EndHold)
                ) =>
            {
                None
            }
            _ if self.cx.planted.has(Defect::CallInRestoreMode) => None,
            _ if request.again => Some(CallAnswer::Unknown),
            _ => Some(CallAnswer::NotServing),
        }
    }

    /// Ends the pending requests, since the latest restore has changed. All actors are released.
    pub(super) fn end_requests_for_restore(&mut self, out: &mut dyn Effects) {
        if self.cx.planted.has(Defect::RequestOutlivesRestore) {
            return;
        }
        self.router().drop_requests_of_peers();
        let forwarded = self.forwards.recall(self.cx.layout.view());
        let sent = forwarded.map(|forwarded| forwarded.outbound);
        for outbound in sent.chain(self.probation.take_waiting()) {
            self.pending_requests
                .finish(outbound.pending, CallAnswer::Unknown, out);
        }
        // A node that joins after the restore keeps the calls of its clients.
        let ends =
            |pending: &PendingRequest| self.is_restoring || pending.request().class.is_background();
        for key in self.unrouted.keys() {
            self.unrouted.take_if(&key, ends, |pending| {
                self.pending_requests
                    .finish(pending, CallAnswer::NotServing, out);
            });
        }
    }
}
