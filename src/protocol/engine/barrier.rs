//! The barrier of a new view. Records forget owners that left, copies go where the view wants them, and each member says when
//! its copies are in place. When all members have said so, the barrier is complete.

use std::sync::Arc;

use super::super::defect::Defect;
use super::super::placement::Placement;
use super::super::types::{Key, NodeId};
use super::super::view::View;
use super::effect::{Effect, Effects, Progress};
use super::messages::Msg;
use super::prefetch::PREFETCHED;
use super::slots::Slot;
use super::state::{Engine, Healing};

/// While no barrier completes, we remember the homes of at most this many views. After more views, authority waits for the
/// barrier.
const LINEAGE_MAX: usize = 32;

impl Engine {
    /// Installs a view of a later epoch, or of another cluster; views in between may be skipped.
    pub(super) fn install(&mut self, leased: bool, view: View, out: &mut dyn Effects) {
        if view.cluster == self.view.cluster && view.epoch <= self.view.epoch
            || !view.contains(&self.me)
        {
            return;
        }
        if view.cluster != self.view.cluster || self.lineage.len() >= LINEAGE_MAX {
            // The homes of another cluster's views say nothing about the owners in this cluster.
            self.lineage.clear();
        }
        if view.cluster != self.view.cluster {
            // Epochs of the old cluster mean nothing in the new one.
            self.unpark();
        }
        if self.planted.has(Defect::CarryWithoutComplete) && view.cluster == self.view.cluster {
            self.lineage = vec![self.placement.clone()];
        }
        self.age_blanks(&view);
        let placement = Placement::of(&view).plant(self.planted);
        let backups = view.terms.backups as usize;
        // With another number of backups, all slots have other keepers.
        let growth = self
            .growth_to(view.cluster, &placement)
            .filter(|_| backups == self.backups);
        self.backups = backups;
        self.ids = view.ids().cloned().map(Arc::new).collect();
        self.view = view;
        self.placement = placement;
        if !self.lineage.is_empty() && self.lineage.last() != Some(&self.placement) {
            self.lineage.push(self.placement.clone());
        }
        self.done_sent = false;
        self.done_from.clear();
        self.complete = false;
        self.inquiries.clear();
        self.books.forget_refused();

        self.begin_sweep(growth, out);
        self.healing = Healing::default();
        if !self.placement.is_active(&self.me) {
            // Other nodes may own our keys by now, so we give up all of them at once. No client waits for this node.
            self.end_sweep(out);
        }
        for names in self.lagging.names().chunks(PREFETCHED) {
            self.prefetch(names.iter().map(Key::borrowed));
            // Clients wait for some of these keys. For the others, the Puts of the old view are void.
            names.iter().for_each(|key| self.look_closely(key, out));
        }
        self.heal(out);

        self.ask_again(leased, out);
        for (from, epoch, msg) in self.unpark() {
            if epoch >= self.view.epoch {
                self.message(leased, &from, epoch, msg, out);
            }
        }
    }

    /// Sends our `Done` to all members once all copies that this node answers for are in place.
    pub(super) fn try_done(&mut self, out: &mut dyn Effects) {
        let settled = self.healing.unsettled == 0 || self.planted.has(Defect::DoneWithoutAcks);
        if self.done_sent || self.is_sweeping() || !settled {
            return;
        }
        self.done_sent = true;
        if self.healing.unsettled == 0 {
            self.healing = Healing::default();
        }
        self.done_from.insert(self.me.clone());
        self.send_done(out);
        out.push(Effect::Progress(self.view.epoch, Progress::Sent));
        self.try_complete(out);
    }

    /// Sends our `Done` to all other members, and tells each of them whether we have its `Done`. If not, that member sends its
    /// `Done` again.
    pub(super) fn send_done(&self, out: &mut dyn Effects) {
        for to in self.view.ids().filter(|id| **id != self.me) {
            let (heard, clean) = (self.done_from.contains(to), self.blanks.clean_here);
            out.push(Effect::Send {
                to: to.clone(),
                msg: Msg::Done { heard, clean },
            });
        }
    }

    /// Takes the `Done` of a member, whose copies are in place. If that member lacks ours, sends it again.
    pub(super) fn done(&mut self, from: NodeId, heard: bool, clean: bool, out: &mut dyn Effects) {
        if !heard && self.done_sent {
            let (heard, clean) = (true, self.blanks.clean_here);
            out.push(Effect::Send {
                to: from.clone(),
                msg: Msg::Done { heard, clean },
            });
        }
        self.blanks.clean_everywhere &= clean;
        self.done_from.insert(from);
        self.try_complete(out);
    }

    fn try_complete(&mut self, out: &mut dyn Effects) {
        if self.complete || !self.view.ids().all(|id| self.done_from.contains(id)) {
            return;
        }
        self.complete = true;
        self.lineage = vec![self.placement.clone()];
        for key in std::mem::take(&mut self.sweep.surplus) {
            if matches!(self.slots.get(&key), Some(Slot::Rec(_))) {
                self.take_slot(&key);
            }
        }
        self.drop_blanks(out);
        out.push(Effect::Progress(self.view.epoch, Progress::Complete));
        self.end_inquiries(out);
        let keys: Vec<_> = self.wanted.keys().cloned().collect();
        for key in keys {
            self.kick(&key, out);
        }
    }
}
