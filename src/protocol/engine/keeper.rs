//! The keeper's side: it stores the states that owners put, and passes copies without an owner on to the nodes where they
//! belong.

use super::super::blob::Blob;
use super::super::defect::Defect;
use super::super::types::{Epoch, Key, KeyRef, NodeId};
use super::effect::{Effect, Effects};
use super::messages::Msg;
use super::slots::{Rec, Slot, State};
use super::state::Engine;

impl Rec {
    /// A copy without an owner. We know of no other node that has it.
    pub(super) fn without_owner(gen_: Epoch, ver: u64, data: &[u8]) -> Self {
        Self {
            gen_,
            ver,
            data: State::from_slice(data),
            owner: None,
            confirmed: true,
            acks: Some(0),
            stamp: 0,
        }
    }

    /// Whether two records are equal, wherever their copies are.
    fn is(&self, other: &Self) -> bool {
        (self.gen_, self.ver, &self.owner, self.confirmed)
            == (other.gen_, other.ver, &other.owner, other.confirmed)
            && self.data == other.data
    }
}

impl Engine {
    /// Takes the state that an owner puts. Returns whether we keep it, so that the owner may count on this copy.
    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    pub(super) fn put(
        &mut self,
        from: &NodeId,
        key: KeyRef<'_>,
        gen_: Epoch,
        ver: u64,
        data: &[u8],
        same_epoch: bool,
        out: &mut dyn Effects,
    ) -> bool {
        let mut refuse = |rule| {
            let from = from.clone();
            out.push(Effect::Refused { from, rule });
            false
        };
        let is_active = self.placement.is_active(from);
        match self.slots.find_mut(key) {
            // A late Put of an owner that has put the server to rest since. It does not wait for an acknowledgement.
            Some(Slot::Own(own)) if (gen_, ver) < (own.gen_, own.ver) => return false,
            Some(Slot::Rec(rec)) if rec.gen_ > gen_ && rec.ver > ver => return false,
            Some(Slot::Own(_)) => {
                return refuse("I1': at most one node owns a key at a time");
            }
            Some(Slot::Rec(rec)) if rec.gen_ > gen_ => {
                return refuse("an owner's generation is never behind its keeper's");
            }
            // A newer version of the same owner is here already; its acknowledgement covers this one.
            Some(Slot::Rec(rec)) if rec.gen_ == gen_ && rec.ver > ver => return false,
            // The usual case: the next version from the owner that is known.
            Some(Slot::Rec(rec))
                if rec.gen_ == gen_
                    && rec.confirmed
                    && rec.owner.as_deref() == Some(from)
                    && is_active =>
            {
                rec.ver = ver;
                if rec.data.len() == data.len() {
                    rec.data.copy_from_slice(data);
                } else {
                    rec.data = State::from_slice(data);
                }
                self.timers.note(|| key.to_key(), data);
                return true;
            }
            Some(Slot::Rec(_)) | None => {}
        }
        // Only a planted defect lets messages of other epochs pass, in which other nodes were keepers.
        let is_keeper = || {
            let placement = &self.placement;
            let positions = placement.position(from).zip(placement.position(&self.me));
            positions
                .is_some_and(|(owner, me)| placement.is_keeper(key.hash(), owner, self.backups, me))
        };
        if same_epoch && !is_keeper() {
            return refuse("an owner puts its state to its keepers alone");
        }
        let rec = Rec {
            gen_,
            ver,
            data: State::from_slice(data),
            owner: Some(self.shared(from)),
            confirmed: true,
            acks: None,
            stamp: 0,
        };
        self.store(&key.to_key(), rec, None, out);
        true
    }

    /// Takes a copy without an owner, and acknowledges it.
    pub(super) fn hold(
        &mut self,
        from: NodeId,
        key: Key,
        gen_: Epoch,
        ver: u64,
        data: Blob,
        out: &mut dyn Effects,
    ) {
        if self.merge(&from, &key, gen_, ver, &data, out) {
            out.push(Effect::Send {
                to: from,
                msg: Msg::HoldAck { key, gen_, ver },
            });
        }
    }

    /// Keeps the newer of this state and the one that is here. False if no correct member can have sent this state.
    pub(super) fn merge(
        &mut self,
        from: &NodeId,
        key: &Key,
        gen_: Epoch,
        ver: u64,
        data: &[u8],
        out: &mut dyn Effects,
    ) -> bool {
        let newer = match self.slots.get(key) {
            Some(Slot::Own(own)) => {
                if (gen_, ver) > (own.gen_, own.ver) {
                    let from = from.clone();
                    let rule = "an owner has the newest state there is";
                    out.push(Effect::Refused { from, rule });
                    return false;
                }
                false
            }
            Some(Slot::Rec(rec)) => (gen_, ver) > (rec.gen_, rec.ver),
            None => true,
        };
        if newer {
            let rec = Rec::without_owner(gen_, ver, data);
            self.store(key, rec, Some(from), out);
        } else {
            // `from` has this copy, so that we need not send it back.
            self.hold_ack(from, key, gen_, ver);
        }
        true
    }

    /// Stores a record, and sends it to the nodes where it belongs, unless a live owner does so or our `Done` is sent. `from`
    /// is a node that has the record already.
    pub(super) fn store(
        &mut self,
        key: &Key,
        mut rec: Rec,
        from: Option<&NodeId>,
        out: &mut dyn Effects,
    ) {
        if let Some(Slot::Rec(old)) = self.slots.get(key)
            && old.is(&rec)
        {
            return;
        }
        let (gen_, ver) = (rec.gen_, rec.ver);
        rec.acks = (!self.done_sent && !self.is_settled(&rec)).then_some(0);
        let is_unsettled = rec.acks.is_some();
        self.put_slot(key.clone(), Slot::Rec(rec));
        if is_unsettled {
            if let Some(from) = from {
                self.hold_ack(from, key, gen_, ver);
            }
            if self.send_holds(key, out) {
                self.healing.sent.push_back(key.clone());
            }
        }
    }

    /// Whether the record has a live, confirmed owner, which sends the copies itself.
    pub(super) fn is_settled(&self, rec: &Rec) -> bool {
        (rec.confirmed || self.planted.has(Defect::OnlyDeadOwnersPushed))
            && rec
                .owner
                .as_ref()
                .is_some_and(|owner| self.placement.is_active(owner))
    }
}
