//! The barrier that follows a view change. Records forget the owners that have left, copies move to
//! where the new view places them, and each member sends `Done` when its copies are in place. The
//! barrier is complete when all members have sent `Done`. `resident.rs` has an earlier stage of it.
//!
//! Rule: **Barrier** (views).
//!
//! [`Barrier`] tracks which members have sent `Done` in this view. It reads the layout.

use std::collections::BTreeSet;

use super::layout::Layout;
use super::resident::ResidentBarrier;
use crate::engine::effect::{BarrierProgress, Effect, Effects};
use crate::engine::messages::Msg;
use crate::types::NodeId;

/// The barrier of the installed view.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Barrier {
    done_sent: bool,
    done_from: BTreeSet<NodeId>,
    complete: bool,
    /// Whether this node is *clean*: it holds neither older copies nor requests from earlier views.
    /// See `slots/tombstones.rs`.
    clean_here: bool,
    /// Whether this node and all members in `done_from` are clean.
    clean_everywhere: bool,
    pub(crate) resident: ResidentBarrier,
}

impl Barrier {
    /// The barrier of a view that was just installed. `is_clean`: whether this node holds nothing
    /// from earlier views.
    pub(crate) fn open(is_clean: bool, resident: ResidentBarrier) -> Self {
        Self {
            done_sent: false,
            done_from: BTreeSet::new(),
            complete: false,
            clean_here: is_clean,
            clean_everywhere: is_clean,
            resident,
        }
    }

    /// The barrier of a node's first view, which has no copies to wait for.
    pub(crate) fn completed() -> Self {
        Self {
            done_sent: true,
            complete: true,
            ..Self::open(false, ResidentBarrier::default())
        }
    }

    pub(crate) fn is_done_sent(&self) -> bool {
        self.done_sent
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.complete
    }

    /// Whether this node and all members that have sent `Done` are clean.
    pub(crate) fn is_clean(&self) -> bool {
        self.clean_everywhere
    }

    /// Sends `Done` to all members: the copies of this node are in place.
    pub(crate) fn send_done(&mut self, layout: &Layout, out: &mut dyn Effects) {
        debug_assert!(!self.done_sent, "a shard is done once in each view");
        self.done_sent = true;
        self.done_from.insert(layout.me().clone());
        self.send_to_all(layout, out);
        out.push(Effect::Progress(layout.epoch(), BarrierProgress::Sent));
    }

    /// Retransmits our `Done` while the `Done` of another member is missing. Before our `Done`,
    /// retransmits our `ResidentDone`.
    pub(crate) fn resend(&self, layout: &Layout, out: &mut dyn Effects) {
        if !self.done_sent {
            self.resident.resend(layout, out);
        } else if !self.complete {
            self.send_to_all(layout, out);
        }
    }

    /// Records the `Done` of a member. Retransmits our own if that member has not received it.
    pub(crate) fn done(&mut self, from: &NodeId, heard: bool, clean: bool, out: &mut dyn Effects) {
        self.clean_everywhere &= clean;
        self.done_from.insert(from.clone());
        if !heard && self.done_sent {
            self.send(from, out);
        }
    }

    /// Completes the barrier if all members are done. Returns true only once per view.
    #[must_use]
    pub(crate) fn try_complete(&mut self, layout: &Layout) -> bool {
        let completes = !self.complete && layout.view().ids().all(|id| self.done_from.contains(id));
        self.complete |= completes;
        completes
    }

    /// Completes the resident barrier, if the whole one is still open.
    pub(crate) fn try_complete_resident(&mut self, layout: &Layout, out: &mut dyn Effects) {
        if !self.complete && self.resident.try_complete(layout, &self.done_from) {
            out.push(Effect::Progress(layout.epoch(), BarrierProgress::Resident));
        }
    }

    /// Clears the state that no later step depends on, for the model checker.
    pub(crate) fn forget_history(&mut self, has_tombstones: bool) {
        if self.complete {
            self.done_from.clear();
            self.resident = ResidentBarrier::default();
        }
        if !has_tombstones {
            (self.clean_here, self.clean_everywhere) = (false, false);
        }
    }

    fn send_to_all(&self, layout: &Layout, out: &mut dyn Effects) {
        layout.peers().for_each(|to| self.send(to, out));
    }

    /// Sends our `Done`, which reports whether we have received the `Done` of `to`. If not, `to`
    /// retransmits it.
    fn send(&self, to: &NodeId, out: &mut dyn Effects) {
        let (heard, clean) = (self.done_from.contains(to), self.clean_here);
        out.send(to, Msg::Done { heard, clean });
    }
}

#[cfg(test)]
mod tests {
    //! Tests when the barrier completes, and which actions wait for it.

    use crate::engine::tests::*;
    use crate::engine::{BarrierProgress, Effect, Input};

    #[test]
    fn a_node_without_peers_answers_nobody_and_its_barrier_completes() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        let effects = shard.step(Input::Install(view(2, &["a@h"])));
        assert!(has_progress(&effects, BarrierProgress::Complete));
        assert_eq!(answers(&shard.step(Input::Tick)), []);
        // A new node must get a copy before the client gets the answer.
        assert_eq!(
            puts(&shard.step(Input::Install(view(3, &["a@h", "c@h"])))),
            ["c@h"]
        );
        assert_eq!(answers(&shard.acked("c@h", 1)), [reply(1, "one")]);
    }

    #[test]
    fn records_are_dropped_only_when_the_barrier_completes() {
        let names = ["d@h", "a@h", "b@h", "c@h"];
        let key = ranked(&names);
        let mut shard = Fixture::in_view("b@h", view(1, &["a@h", "b@h", "c@h"]), key.clone());
        shard.put("a@h", 1, 1, "1");
        shard.step(Input::Install(view(2, &names)));
        assert!(shard.engine.record(&key).is_some());
        shard.done_by(&["a@h", "c@h"]);
        assert!(shard.engine.record(&key).is_some());
        shard.done_by(&["d@h"]);
        assert_eq!(shard.engine.record(&key), None);
    }

    #[test]
    fn a_sync_waits_for_the_version_at_install_and_no_later_one() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.step(Input::Install(view(2, &["a@h", "c@h"])));
        shard.ask(2, request(2));
        shard.ran("two", Some("2"));
        assert!(!shard.engine.done_sent());
        let effects = shard.acked("c@h", 1);
        assert!(has_progress(&effects, BarrierProgress::Sent));
        assert_eq!(answers(&effects), [reply(1, "one")]);
    }

    #[test]
    fn a_done_is_said_again_until_it_is_heard() {
        let mut shard = Fixture::of("b@h");
        let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        assert_eq!(sent_to("a@h", &effects), [&done(false, true)]);
        shard.done_by(&["a@h", "c@h"]);
        assert!(shard.engine.is_complete());
        // A member that has not received this node's `Done` reports that, and gets a
        // retransmission.
        let effects = shard.hear("a@h", done(false, true));
        assert_eq!(
            effects,
            [Effect::Send {
                to: id("a@h"),
                msg: done(true, true)
            }]
        );
        assert_eq!(shard.hear("a@h", done(true, true)), []);
    }

    #[test]
    fn the_barrier_waits_for_what_this_node_owns_since() {
        let mut shard = Fixture::of("a@h");
        shard.put("c@h", 1, 4, "4");
        shard.step(Input::Install(view(2, &["a@h", "b@h"])));
        shard.ask(1, request(1));
        assert!(!shard.engine.done_sent());
        shard.acked("b@h", 4);
        assert!(shard.engine.done_sent());
    }
}
