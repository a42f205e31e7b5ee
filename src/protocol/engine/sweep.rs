//! A sweep adapts the slots to a new view, a few at a time: there may be millions of keys, and most of them do not change. If a
//! step touches a key that the sweep has not reached, we look at this key first. To all other nodes it seems that we looked at
//! every key at the install: what becomes of a key depends on the view and the key alone, nothing else happens to the key
//! before we look at it, and the barrier waits for the end of the sweep.
//!
//! If the last barrier completed and nobody has left since, most slots already fit the new view, and the hash and the role in
//! the table prove it: an owned key whose keepers are all old members, or a record with a confirmed owner that still belongs
//! here. We skip these without touching their memory; the cache miss is the cost.
//!
//! A node that leaves gives up all its keys, and sends only those whose latest version no keeper has. A keeper that has it treats
//! its copy as after a crash of the owner: it passes the copy on, and is not done before that is acknowledged. The barrier waits
//! for this keeper, and the leaver for the barrier. If the keeper is lost before, another view comes, and the leaver looks at its
//! records again. So the leaver need not send them, which is most of the work of a leave.

use smallvec::SmallVec;

use super::super::defect::Defect;
use super::super::placement::{First, Placement};
use super::super::types::{ClusterId, Key, KeyRef, NodeId};
use super::effect::Effects;
use super::prefetch::{PREFETCHED, prefetch};
use super::slots::{Own, Rec, Slot, Stamp};
use super::state::{Engine, Growth, Sweep};
use super::store::table::{Role, Table};

/// How a key fits a view that was just installed.
enum Fit {
    /// Its copies are in place.
    Settled,
    /// Copies of it are missing, but no client waits for them.
    Open,
    /// Clients wait for its copies, or this node must give it up.
    Urgent,
    /// The record is dropped at the install: only with a planted defect.
    Surplus,
}

impl Engine {
    /// The members that `after` adds, if all slots fit the current placement and none of its members has left.
    pub(super) fn growth_to(&self, cluster: ClusterId, after: &Placement) -> Option<Growth> {
        // If so, copies are missing only for keys in `lagging` and records without an owner. We look at these anyway.
        let fits = self.complete && !self.planted.has(Defect::DoneWithoutAcks);
        // The stamps wrap around after the next one, so that the sweep must replace the stamps of all slots.
        let is_last = self.sweep.stamp == Stamp::MAX - 1;
        if !fits || is_last || cluster != self.view.cluster {
            return None;
        }
        let before = &self.placement;
        let has_grown = before.is_active(&self.me) && before.active().all(|id| after.is_active(id));
        if !has_grown || !before.has_rule_of(after) {
            return None;
        }
        Some(Growth {
            me: after.position(&self.me)?,
            new: {
                let active = after.active().enumerate();
                let new = active.filter(|(_, id)| !before.is_active(id));
                new.map(|(position, _)| position).collect()
            },
        })
    }

    /// Begins the sweep for a view that was just installed. It skips the slots that fit the view because of `growth`.
    pub(super) fn begin_sweep(&mut self, growth: Option<Growth>, out: &mut dyn Effects) {
        if self.is_sweeping() && self.sweep.stamp == Stamp::MAX {
            // The stamps wrap around now: no slot may keep an old one, which will be used again.
            self.end_sweep(out);
        }
        self.sweep = Sweep {
            stamp: self.sweep.stamp.wrapping_add(1),
            next: (!self.slots.is_empty()).then_some(0),
            moves: self.slots.moves(),
            growth,
            at_once: self.sweep.at_once,
            ..Sweep::default()
        };
    }

    /// Whether there may be slots that were not looked at after the latest install.
    pub(super) fn is_sweeping(&self) -> bool {
        self.sweep.next.is_some()
    }

    /// Looks at all slots that are left.
    pub(super) fn end_sweep(&mut self, out: &mut dyn Effects) {
        while self.is_sweeping() {
            self.sweep(out);
        }
    }

    /// Looks at the next slots.
    pub(super) fn sweep(&mut self, out: &mut dyn Effects) {
        let Some(mut next) = self.sweep.next else {
            return;
        };
        // Until the table is back, `self.slots` is empty: `look_at` and what it calls must read `slots`.
        let mut slots = std::mem::take(&mut self.slots);
        if self.sweep.moves != slots.moves() {
            // The table has moved slots, perhaps to places that we have passed: we begin again.
            (next, self.sweep.moves) = (0, slots.moves());
        }
        let end = slots.places().min(next + self.sweep.at_once);
        let mut urgent = Vec::new();
        while next < end {
            let to = end.min(next + PREFETCHED);
            let concerned = (next..to).filter(|place| self.is_concerned(&slots, *place));
            let concerned: SmallVec<[usize; PREFETCHED]> = concerned.collect();
            prefetch(&slots, &concerned);
            let looks = concerned.into_iter();
            urgent.extend(looks.filter_map(|place| self.look_at(&mut slots, place)));
            next = to;
        }
        self.sweep.next = (next < slots.places()).then_some(next);
        self.slots = slots;
        for (key, fit) in urgent {
            self.attend_to(key, fit, out);
        }
    }

    /// Looks at the slot of `key` before a step uses it, if the sweep has not done so.
    pub(super) fn touch(&mut self, key: &Key, out: &mut dyn Effects) {
        if self.is_sweeping() {
            self.touch_ref(key.borrowed(), out);
        }
    }

    /// As [`touch`](Self::touch), for a borrowed key.
    pub(super) fn touch_ref(&mut self, key: KeyRef<'_>, out: &mut dyn Effects) {
        if self.is_sweeping()
            && let Some(place) = self.slots.place_of(key)
            && self.is_concerned(&self.slots, place)
        {
            self.look_now(place, out);
        }
    }

    /// Looks at the slot of `key` even if the sweep would skip it.
    pub(super) fn look_closely(&mut self, key: &Key, out: &mut dyn Effects) {
        if let Some(place) = self.slots.place_of(key.borrowed()) {
            self.look_now(place, out);
        }
    }

    fn look_now(&mut self, place: usize, out: &mut dyn Effects) {
        // Until the table is back, `self.slots` is empty: `look_at` and what it calls must read `slots`.
        let mut slots = std::mem::take(&mut self.slots);
        let urgent = self.look_at(&mut slots, place);
        self.slots = slots;
        if let Some((key, fit)) = urgent {
            self.attend_to(key, fit, out);
        }
    }

    /// Whether the slot in this place may not fit the view, as far as its hash and its role tell.
    fn is_concerned(&self, slots: &Table<Slot>, place: usize) -> bool {
        let Some((hash, role)) = slots.role_at(place) else {
            return false;
        };
        let Some(Growth { me, new }) = &self.sweep.growth else {
            return true;
        };
        let (placement, backups) = (&self.placement, self.backups);
        let keeps = |new: &usize| placement.is_keeper(hash, *me, backups, *new);
        match role {
            Role::Owned => new.iter().any(keeps),
            Role::Kept => !placement.is_among_first(hash, backups + 1, *me),
            Role::Loose | Role::Blank => true,
        }
    }

    /// Whether the sweep still has to look at the slot in this place.
    pub(super) fn is_stale(&self, place: usize) -> bool {
        let stamp = self.slots.at(place).map(Slot::stamp);
        self.is_sweeping()
            && stamp.is_some_and(|stamp| stamp != self.sweep.stamp)
            && self.is_concerned(&self.slots, place)
    }

    /// Adapts the slot in this place to the view, if that was not done yet. Returns the key if it needs more at once.
    fn look_at(&mut self, slots: &mut Table<Slot>, place: usize) -> Option<(Key, Fit)> {
        let (hash, _) = slots.role_at(place)?;
        let stamp = self.sweep.stamp;
        let (key, fit, is_unsettled, is_surplus) = slots.change(place, |key, slot| {
            if slot.stamp() == stamp {
                return None;
            }
            let first = self.placement.first(hash, self.backups + 1);
            let fit = self.adapt(&first, key, slot);
            slot.set_stamp(stamp);
            let is_surplus = matches!(slot, Slot::Rec(_)) && !first.contains(&&self.me);
            Some((key.clone(), fit, slot.is_unsettled(), is_surplus))
        })??;
        self.note_blank(&key, slots.at(place)?);
        self.healing.unsettled += usize::from(is_unsettled);
        if is_surplus {
            self.sweep.surplus.push(key.clone());
        }
        match fit {
            Fit::Settled => None,
            Fit::Open => {
                self.healing.open.push(key);
                None
            }
            Fit::Urgent | Fit::Surplus => Some((key, fit)),
        }
    }

    /// Adapts what this node has of a key to the view just installed. `first`: the nodes where a record without an owner lives.
    fn adapt(&self, first: &First<'_>, key: &Key, slot: &mut Slot) -> Fit {
        match slot {
            Slot::Own(own) if !self.placement.is_active(&self.me) => {
                own.unsettled = false;
                Fit::Urgent
            }
            Slot::Own(own) => {
                let keepers = self
                    .placement
                    .keepers_among(first.clone(), &self.me, self.backups);
                let keepers = || keepers.iter().copied();
                let same = keepers().eq(own.keepers.iter().map(|(id, _)| id));
                if self.planted.has(Defect::PushByDiff) {
                    let unseen = same.then_some(own.ver);
                    own.keepers = keepers().map(|id| (id.clone(), unseen)).collect();
                } else if !same {
                    let acked = std::mem::take(&mut own.keepers);
                    let ver = |id| {
                        acked
                            .iter()
                            .find(|(a, _)| a == id)
                            .and_then(|(_, ver)| *ver)
                    };
                    own.keepers = keepers().map(|id| (id.clone(), ver(id))).collect();
                }
                own.sync_ver = own.ver;
                own.put_at = self.tick;
                own.unsettled = !own.is_synced();
                if !own.waiting.is_empty() {
                    Fit::Urgent
                } else if own.unsettled {
                    Fit::Open
                } else {
                    Fit::Settled
                }
            }
            Slot::Rec(rec) => {
                let owner = rec.owner.as_deref();
                let live = owner.is_some_and(|owner| self.placement.is_active(owner));
                let only_dead = self.planted.has(Defect::OnlyDeadOwnersPushed);
                if !live || !(rec.confirmed || only_dead || self.was_home_throughout(key)) {
                    rec.owner = None;
                }
                if rec.owner.is_none() && rec.acks.is_none() && self.has_same_members() {
                    return Fit::Settled;
                }
                if self.planted.has(Defect::DropAtInstall) && !first.contains(&&self.me) {
                    return Fit::Surplus;
                }
                rec.acks = (!self.is_settled(rec)).then_some(0);
                if rec.acks.is_some() {
                    Fit::Open
                } else {
                    Fit::Settled
                }
            }
        }
    }

    /// Whether the members are those of the view before, whose barrier was complete. Then the copies of a server at rest are in place, or
    /// the member that has put it to rest still sends them.
    fn has_same_members(&self) -> bool {
        let growth = self.sweep.growth.as_ref();
        growth.is_some_and(|growth| growth.new.is_empty() || self.planted.has(Defect::RestedKept))
    }

    /// Whether a member that stays has the latest version of a key that this node gives up, and so passes it on.
    fn is_handed_over(&self, own: &Own) -> bool {
        let has_it = |(id, acked): &(NodeId, Option<u64>)| {
            *acked == Some(own.ver) && self.placement.is_active(id)
        };
        own.keepers.iter().any(has_it) || self.planted.has(Defect::KeepersPresumed)
    }

    /// Does what cannot wait: sends copies that clients wait for, or gives up the key if this node is leaving.
    fn attend_to(&mut self, key: Key, fit: Fit, out: &mut dyn Effects) {
        if matches!(fit, Fit::Surplus) {
            self.take_slot(&key);
            return;
        }
        if self.placement.is_active(&self.me) {
            return self.send_puts(&key, out);
        }
        let Some(own) = self.own(&key) else {
            return;
        };
        let mut rec = Rec::without_owner(own.gen_, own.ver, &own.data);
        if self.is_handed_over(own) {
            rec.acks = None;
        } else {
            self.healing.open.push(key.clone());
        }
        self.sweep.surplus.push(key.clone());
        if let Some(Slot::Own(own)) = self.put_slot(key.clone(), Slot::Rec(rec)) {
            self.disown(&key, *own, out);
        }
    }
}
