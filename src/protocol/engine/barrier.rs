//! The barrier of a new view. Records forget owners that left, copies go where the view wants them, and each member says when
//! its copies are in place. When all members have said so, the barrier is complete.
//!
//! Rule: **Barrier** (views).
//!
//! [`Barrier`] owns who has said `Done` in this view. It reads the layout.

use std::collections::BTreeSet;

use super::effect::{Effect, Effects, Progress};
use super::layout::Layout;
use super::messages::Msg;
use crate::protocol::types::NodeId;

/// The barrier of the installed view.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Barrier {
    done_sent: bool,
    done_from: BTreeSet<NodeId>,
    complete: bool,
    /// Whether this node has nothing left of earlier views: neither older copies nor requests. See `slots/blanks.rs`.
    clean_here: bool,
    /// Whether this node and all members in `done_from` have nothing left of earlier views.
    clean_everywhere: bool,
}

impl Barrier {
    /// The barrier of a view that was just installed. `is_clean`: whether this node has nothing left of earlier views.
    pub(super) fn open(is_clean: bool) -> Self {
        Self {
            done_sent: false,
            done_from: BTreeSet::new(),
            complete: false,
            clean_here: is_clean,
            clean_everywhere: is_clean,
        }
    }

    /// The barrier of a node's first view, which has no copies to wait for.
    pub(super) fn completed() -> Self {
        Self {
            done_sent: true,
            complete: true,
            ..Self::open(false)
        }
    }

    pub(super) fn is_done_sent(&self) -> bool {
        self.done_sent
    }

    pub(super) fn is_complete(&self) -> bool {
        self.complete
    }

    /// Whether no member that is done has anything left of earlier views.
    pub(super) fn is_clean(&self) -> bool {
        self.clean_everywhere
    }

    /// Tells all members that the copies of this node are in place.
    pub(super) fn say_done(&mut self, layout: &Layout, out: &mut dyn Effects) {
        self.done_sent = true;
        self.done_from.insert(layout.me().clone());
        self.send_to_all(layout, out);
        out.push(Effect::Progress(layout.epoch(), Progress::Sent));
    }

    /// Sends our `Done` again while that of another member is missing.
    pub(super) fn resend(&self, layout: &Layout, out: &mut dyn Effects) {
        if self.done_sent && !self.complete {
            self.send_to_all(layout, out);
        }
    }

    /// Takes the `Done` of a member, whose copies are in place. If that member lacks ours, sends it again.
    pub(super) fn done(&mut self, from: &NodeId, heard: bool, clean: bool, out: &mut dyn Effects) {
        self.clean_everywhere &= clean;
        self.done_from.insert(from.clone());
        if !heard && self.done_sent {
            self.send(from, out);
        }
    }

    /// Completes the barrier if all members are done. Returns true once in a view.
    #[must_use]
    pub(super) fn try_complete(&mut self, layout: &Layout) -> bool {
        let completes = !self.complete && layout.view().ids().all(|id| self.done_from.contains(id));
        self.complete |= completes;
        completes
    }

    /// Wipes what no later step depends on.
    pub(super) fn forget_history(&mut self, has_blanks: bool) {
        if self.complete {
            self.done_from.clear();
        }
        if !has_blanks {
            (self.clean_here, self.clean_everywhere) = (false, false);
        }
    }

    fn send_to_all(&self, layout: &Layout, out: &mut dyn Effects) {
        layout.peers().for_each(|to| self.send(to, out));
    }

    /// Sends our `Done`, which says whether we have that of `to`. If not, `to` sends its `Done` again.
    fn send(&self, to: &NodeId, out: &mut dyn Effects) {
        let (heard, clean) = (self.done_from.contains(to), self.clean_here);
        out.send(to, Msg::Done { heard, clean });
    }
}

#[cfg(test)]
mod tests;
