//! Decides what the disks must have before an output leaves its actor. `durable.rs` does the
//! waiting.
//!
//! Rule: **Durable outputs** (durability).
//!
//! | mode | the reply to a write | a read, a cast, a timer, a handler's call |
//! | --- | --- | --- |
//! | write-behind | nothing | nothing |
//! | default, in a durable view | the version | the value |
//! | durable | the version | the version |
//!
//! - *A write needs its version on the disks of the owner and of all keepers.* The version has the
//!   dedup window, so a retry after a power loss finds its reply. The reply to a duplicate counts
//!   as that of a write, unless its caller has declared it a read. So does a later reply.
//! - *Any other output needs only the value,* which is the snapshot without its dedup window. A
//!   grant, a passivation and a read with an id make versions of the same value, so they cost no
//!   fsync. A cold start takes the latest version of any disk, and that has this value or a later
//!   one.
//! - *The value does without a failed disk.* An acknowledged write is on all disks already. Any
//!   other one may be lost with a machine, but not in a power loss, since one disk always has it. A
//!   keeper that has no memory for the copy is left out in the same way.
//! - *What the disks had once, they keep* until a later view has become the base: see
//!   `durability/gc.rs`. So the owner's [`DiskMarks`] hold in later views too.

use crate::defect::Defect;
use crate::engine::epoch::context::StepContext;
use crate::engine::queues::pending::{HeldReply, ReplyCause};
use crate::engine::slots::DiskNeed;
use crate::later_replies::LATER_QUERY;
use crate::types::{DurabilityMode, Key};

/// The need of a request in this mode. Its caller has applied the mode of a durable type.
#[inline]
pub(crate) fn of_request(
    cx: &StepContext,
    key: &Key,
    mode: DurabilityMode,
    is_read: bool,
) -> Option<DiskNeed> {
    match mode {
        DurabilityMode::WriteBehind => None,
        // The request may be from an earlier view, and a member of this one may have no disk.
        DurabilityMode::Durable => cx.layout.view().has_stores().then_some(DiskNeed::Version),
        DurabilityMode::Default if !cx.layout.is_durable() => None,
        DurabilityMode::Default if cx.type_modes.get(key.kind()) == DurabilityMode::WriteBehind => {
            None
        }
        DurabilityMode::Default if !is_read => Some(DiskNeed::Version),
        DurabilityMode::Default if cx.planted.has(Defect::ReadBeforeDisks) => None,
        DurabilityMode::Default => Some(DiskNeed::Value),
    }
}

/// The need of a reply.
#[inline]
pub(crate) fn of_reply(cx: &StepContext, key: &Key, handled: &HeldReply) -> Option<DiskNeed> {
    let request = handled.pending().request();
    let is_read = handled.cause() == ReplyCause::Read || request.is_read();
    let may_have_later_reply = request.call().first() == Some(&LATER_QUERY);
    of_request(
        cx,
        key,
        request.durability(),
        is_read && !may_have_later_reply,
    )
}

/// The need of a cast, a timer or a handler's call. The default is the mode of the actor's type.
pub(crate) fn of_output(cx: &StepContext, key: &Key, mode: DurabilityMode) -> Option<DiskNeed> {
    let mode = match mode {
        DurabilityMode::Default if cx.planted.has(Defect::CastBeforeDisks) => return None,
        DurabilityMode::Default => cx.type_modes.get(key.kind()),
        DurabilityMode::WriteBehind | DurabilityMode::Durable => mode,
    };
    of_request(cx, key, mode, true)
}
