//! The export pause: all couriers stand still while any member exports, so that an export under
//! load never has the effect of a send without its cause.
//!
//! ```text
//!   the exporting node                              every other member
//!     │ pauses, and makes its counter odd             │
//!     │── ping: the counter ─────────────────────────▶│ pauses
//!     │◀─ ping: an echo of that counter ──────────────┤
//!     │ all have echoed: it scans, page by page       │
//!     │── ping: the next counter, which is even ─────▶│ resumes
//! ```
//! A courier takes a step only if it is not paused *after* it has observed the acknowledged fact
//! that causes the step. So each step that is under way during the scan has a cause that was
//! acknowledged before the pause. The scan contains all that was acknowledged before it began. So
//! it contains the cause of each effect that it contains, and nothing has to be drained.
//!
//! A node that has not heard from every member of its view is paused too. That covers a newcomer,
//! which the export did not wait for. The exporting node pings only its members, so each ping to
//! the newcomer was sent after the export began.
//!
//! An export *lapses* if its client stays away, or if acknowledged changes may have been lost. The
//! couriers then resume, and its later pages no longer match the earlier ones.
//!
//! Rule: **Export pause** (casts, timers, sends and jobs).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::{ClusterId, Epoch, Millis, NodeId, NodeName};
use crate::view::View;

/// The time without a page request after which an export lapses.
pub const PAUSE_TIMEOUT: Millis = Millis(30_000);

/// One node's knowledge of the running exports.
#[derive(Clone, Debug, Default)]
pub struct ExportPause {
    /// None before the first view.
    history: Option<ExportHistory>,
    /// It is odd while this node exports, and never decreases.
    counter: u64,
    /// The ids of this node's exports, each with the time when it lapses.
    exports: BTreeMap<u64, Millis>,
    /// The other members of the view.
    peers: BTreeMap<NodeId, PausePeer>,
}

/// What a member reports about exports in each ping.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct PauseReport {
    /// It is odd while the member exports, and never decreases.
    pub counter: u64,
    /// The other members whose exports it pauses for, each with its counter.
    pub echoes: Vec<(NodeId, u64)>,
}

/// What must stay the same throughout an export.
#[derive(Clone, PartialEq, Eq, Debug)]
struct ExportHistory {
    me: NodeId,
    cluster: ClusterId,
    lost_at: Epoch,
    restored_at: Option<Epoch>,
}

#[derive(Clone, Copy, Debug, Default)]
struct PausePeer {
    /// Its highest counter. None until it has reported one.
    counter: Option<u64>,
    /// The highest counter of this node that it has echoed.
    echoed: u64,
}

impl ExportPause {
    /// Takes a new view. What is known of the members that stay is kept.
    pub fn install(&mut self, me: &NodeId, view: &View) {
        let history = ExportHistory {
            me: me.clone(),
            cluster: view.cluster,
            lost_at: view.lost_at(),
            restored_at: view.restored().map(|it| it.epoch),
        };
        if self.history.as_ref() != Some(&history) {
            self.exports.clear();
            self.update_counter();
        }
        // The members did not wait for the echo of a new incarnation, so it is a newcomer.
        let is_same_member = |old: ExportHistory| old.me == *me && old.cluster == view.cluster;
        if !self.history.replace(history).is_some_and(is_same_member) {
            self.peers.clear();
        }
        self.peers.retain(|id, _| view.contains(id));
        for member in view.members.iter().filter(|it| it.id != *me) {
            self.peers.entry(member.id.clone()).or_default();
        }
    }

    /// Takes the report of a member. Reports may be lost, duplicated and reordered.
    pub fn record(&mut self, from: &NodeId, report: &PauseReport) {
        let (Some(history), Some(peer)) = (&self.history, self.peers.get_mut(from)) else {
            return;
        };
        peer.counter = peer.counter.max(Some(report.counter));
        if let Some((_, echoed)) = report.echoes.iter().find(|(id, _)| *id == history.me) {
            peer.echoed = peer.echoed.max(*echoed);
        }
    }

    /// This node's report. The courier must have the result of [`Self::is_paused`] before it is
    /// sent.
    pub fn report(&self) -> PauseReport {
        let echo = |(id, peer): (&NodeId, &PausePeer)| {
            let counter = peer.counter.filter(|it| is_exporting(*it))?;
            Some((id.clone(), counter))
        };
        PauseReport {
            counter: self.counter,
            echoes: self.peers.iter().filter_map(echo).collect(),
        }
    }

    /// Whether this node's courier must stand still.
    pub fn is_paused(&self) -> bool {
        let may_export = |peer: &PausePeer| peer.counter.is_none_or(is_exporting);
        is_exporting(self.counter) || self.peers.values().any(may_export)
    }

    /// Begins an export with a new id. Its scan must wait until nobody is [`Self::awaited`].
    pub fn begin(&mut self, id: u64, until: Millis) {
        self.exports.insert(id, until);
        self.update_counter();
    }

    /// Sets the time when an export lapses, unless it has lapsed or ended.
    pub fn renew(&mut self, id: u64, until: Millis) {
        self.exports.entry(id).and_modify(|it| *it = until);
    }

    /// Whether the pause has held since this export began.
    pub fn holds(&self, id: u64) -> bool {
        self.exports.contains_key(&id)
    }

    /// Ends an export. The pause ends with the last one.
    pub fn end(&mut self, id: u64) {
        self.exports.remove(&id);
        self.update_counter();
    }

    /// Lets the exports lapse whose time is up.
    pub fn tick(&mut self, now: Millis) {
        self.exports.retain(|_, until| now < *until);
        self.update_counter();
    }

    /// The members that have not echoed this node's running exports.
    pub fn awaited(&self) -> Vec<NodeName> {
        let is_running = is_exporting(self.counter);
        let is_awaited = |it: &PausePeer| is_running && it.echoed != self.counter;
        let peers = self.peers.iter().filter(|(_, peer)| is_awaited(peer));
        peers.map(|(id, _)| id.name.clone()).collect()
    }

    fn update_counter(&mut self) {
        let has_exports = !self.exports.is_empty();
        if is_exporting(self.counter) != has_exports {
            self.counter += 1;
        }
    }
}

fn is_exporting(counter: u64) -> bool {
    !counter.is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Member;
    use crate::view::Restored;

    const UNTIL: Millis = Millis(100);

    fn id(name: &str) -> NodeId {
        NodeId {
            name: NodeName::new(name),
            incarnation: 1,
        }
    }

    fn view(names: &[&str]) -> View {
        let member = |name: &&str| Member::new(id(name), "");
        View {
            members: names.iter().map(member).collect(),
            ..View::alone(ClusterId(1), member(&names[0]))
        }
    }

    /// A node that has heard from all members, none of which exports.
    fn node(me: &str, names: &[&str]) -> ExportPause {
        let mut pause = ExportPause::default();
        pause.install(&id(me), &view(names));
        for name in names {
            pause.record(&id(name), &PauseReport::default());
        }
        assert!(!pause.is_paused());
        pause
    }

    #[test]
    fn an_export_waits_for_each_echo_and_the_pause_ends_with_the_last_export() {
        let names = ["a", "b"];
        let (mut a, mut b) = (node("a", &names), node("b", &names));
        a.begin(1, UNTIL);
        a.record(&id("b"), &b.report());
        assert!(a.is_paused());
        assert_eq!(a.awaited(), [NodeName::new("b")]);
        b.record(&id("a"), &a.report());
        a.record(&id("b"), &b.report());
        a.begin(2, UNTIL);
        assert!(b.is_paused() && a.awaited().is_empty());
        for (export, is_paused) in [(1, true), (2, false)] {
            a.end(export);
            b.record(&id("a"), &a.report());
            assert_eq!((a.is_paused(), b.is_paused()), (is_paused, is_paused));
        }
    }

    #[test]
    fn a_late_report_neither_ends_a_pause_nor_confirms_the_next() {
        let (mut a, mut b) = (node("a", &["a", "b"]), node("b", &["a", "b"]));
        a.begin(1, UNTIL);
        b.record(&id("a"), &a.report());
        let old_echo = b.report();
        a.end(1);
        let old_end = a.report();
        a.begin(2, UNTIL);
        a.record(&id("b"), &old_echo);
        assert_eq!(a.awaited(), [NodeName::new("b")]);
        b.record(&id("a"), &a.report());
        b.record(&id("a"), &old_end);
        assert!(b.is_paused());
    }

    #[test]
    fn a_node_is_paused_until_it_has_heard_from_each_member() {
        let mut b = node("b", &["a", "b"]);
        b.record(&id("c"), &PauseReport::default());
        b.install(&id("b"), &view(&["a", "b", "c"]));
        assert!(b.is_paused());
        b.record(&id("c"), &PauseReport::default());
        assert!(!b.is_paused());
        let next = NodeId {
            incarnation: 2,
            ..id("b")
        };
        b.install(&next, &view(&["a"]));
        assert!(b.is_paused());
    }

    #[test]
    fn a_pause_survives_a_view_change_unless_the_exporting_node_is_gone() {
        let (mut a, mut b) = (node("a", &["a", "b", "c"]), node("b", &["a", "b", "c"]));
        a.begin(1, UNTIL);
        b.record(&id("a"), &a.report());
        a.install(&id("a"), &view(&["a", "b"]));
        b.install(&id("b"), &view(&["a", "b"]));
        assert!(a.holds(1) && b.is_paused());
        b.install(&id("b"), &view(&["b"]));
        assert!(!b.is_paused());
    }

    #[test]
    fn an_export_lapses_for_good_unless_it_is_renewed() {
        let mut solo = ExportPause::default();
        solo.begin(1, UNTIL);
        assert!(solo.awaited().is_empty());
        solo.renew(1, UNTIL + UNTIL);
        solo.tick(UNTIL);
        assert!(solo.holds(1) && solo.is_paused());
        solo.tick(UNTIL + UNTIL);
        solo.renew(1, PAUSE_TIMEOUT);
        assert!(!solo.holds(1) && !solo.is_paused());
    }

    #[test]
    fn an_export_lapses_with_a_loss_a_cold_start_or_its_incarnation() {
        let restored = Restored {
            epoch: Epoch(9),
            ..Restored::default()
        };
        let next = NodeId {
            incarnation: 2,
            ..id("a")
        };
        for (me, later) in [
            (id("a"), view(&["a"]).after_loss()),
            (id("a"), view(&["a"]).with_restored(restored)),
            (next, view(&["a"])),
        ] {
            let mut a = node("a", &["a"]);
            a.begin(1, UNTIL);
            a.install(&me, &later);
            assert!(!a.holds(1));
            assert_eq!(a.report().counter, 2);
        }
    }
}
