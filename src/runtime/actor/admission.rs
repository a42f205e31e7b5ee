//! Memory admission control for one request: decides whether the cluster has the memory for what
//! the request wrote. The actor checks before it commits, so a refused write reaches no keeper.

use crate::call;
use crate::error::CallError;
use crate::protocol::dedup::is_long;
use crate::protocol::defect::Planted;
use crate::protocol::engine::{Ran, Request, SLOT_BYTES};
use crate::protocol::memory::NoHeadroom;
use crate::protocol::shard::{Backup, BackupChange, FailureKind, PendingWrite};

use super::activation::Instance;
use super::done::Done;
use crate::runtime::this_node::ThisNode;

/// A reply up to this size may enter the dedup window without credit. A keeper always has headroom
/// for that.
const SMALL_REPLY: usize = 200;

/// The admission check of one request at its actor.
pub(super) struct WriteAdmission<'a> {
    pub(super) instance: &'a Instance,
    pub(super) this_node: &'a ThisNode,
    pub(super) request: &'a Request,
}

impl WriteAdmission<'_> {
    /// Takes the credit for what a handled request would add to the backup. `done` is none if the
    /// request has failed.
    #[inline]
    pub(super) fn admit(&self, backup: &Backup, done: Option<&Done>) -> Result<(), NoHeadroom> {
        let (memory, request) = (&self.this_node.memory, self.request);
        let unchanged = BackupChange::default();
        let write = PendingWrite {
            key: &self.instance.key,
            backup,
            change: done.map_or(&unchanged, |it| &it.change),
            entry_bytes: done.map_or(0, |it| it.entry_bytes),
            planted: Planted::NONE,
        };
        if write.is_free() {
            return Ok(());
        }
        let reply = done.map_or(&[][..], |it| &it.reply);
        let is_write = write.is_write();
        let makes_version = is_write || request.once || backup.is_timer_firing();
        let missing_copy = match backup.state() {
            Some(state) if makes_version && memory.is_degraded() && self.instance.lacks_copy() => {
                SLOT_BYTES + state.len()
            }
            Some(_) | None => 0,
        };
        // A read that creates no version counts too: its reply goes into the record when the actor
        // is passivated.
        let is_remembered = request.has_id() && (makes_version || !is_long(reply.len()));
        let window = match reply.len() {
            // Small replies count only when memory is exhausted, so that writes that do not grow
            // the state can continue.
            len if request.once && memory.is_exhausted() => len + 1,
            len if is_remembered
                && len > SMALL_REPLY
                && (memory.is_any_member_short() || is_long(len)) =>
            {
                backup
                    .growth_by_reply(request, reply)
                    .saturating_sub(SMALL_REPLY)
            }
            _ => 0,
        };
        let outdates_stubs = is_write && self.instance.may_be_offloaded();
        let cost = match outdates_stubs && memory.has_offloading_stopped() {
            true => {
                let uncounted = self.instance.bytes().saturating_sub(missing_copy);
                write.cost_over_stub(missing_copy + window, uncounted)
            }
            false => write.cost(missing_copy + window),
        };
        if let Some(mut cost) = cost {
            // A keeper may refuse a first copy, and the write would then wait for it.
            let is_new = backup.state().is_none() && is_write;
            if missing_copy > 0 || is_new && memory.is_degraded() {
                cost.frees = 0;
            }
            memory.admit(&self.instance.key, cost, request.class)?;
        }
        if outdates_stubs {
            self.instance.set_may_be_offloaded(false);
        }
        Ok(())
    }

    /// The outcome of a request that is not admitted. A read is still answered, although its id is
    /// not replicated, because clients that retry give every call an id.
    #[cold]
    pub(super) fn refuse(&self, backup: &mut Backup, done: Option<Done>, why: NoHeadroom) -> Ran {
        let (memory, now_ms) = (&self.this_node.memory, || self.this_node.transport.now_ms());
        if let Some(Done { reply, .. }) = done.filter(|it| it.is_read(backup)) {
            if reply.len() <= SMALL_REPLY && !memory.is_exhausted() {
                backup.remember_read(self.request, &reply, now_ms);
            }
            return Ran::Unchanged { reply, data: None };
        }
        let failure = match why {
            NoHeadroom::NoCredit => CallError::Overloaded,
            NoHeadroom::Full => {
                self.this_node.report_refusal();
                CallError::Full
            }
        };
        let reply = call::failed(failure);
        let data = backup.fail(self.request, &reply, FailureKind::NoHeadroom, "", now_ms);
        // Like a read, a refusal does not wait for a keeper that refuses copies.
        Ran::Unchanged { reply, data }
    }
}
