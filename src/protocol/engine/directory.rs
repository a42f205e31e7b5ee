//! The directory: the home of a key knows its owner, because it is the owner or its first keeper. To say 'nobody owns it' or to
//! grant the key, the home needs authority: from a complete barrier, or from an inquiry about this key.

use super::super::blob::Blob;
use super::super::defect::Defect;
use super::super::types::{Epoch, Key, NodeId};
use super::effect::{Effect, Effects};
use super::messages::{Answer, Located, Msg, REQUEST_BYTES};
use super::owner::finish;
use super::slots::{Rec, Slot, State};
use super::state::Engine;
use super::store::table::{Role, Tagged};

impl Engine {
    /// Whether we may answer claims for `key`. We must be its home, and either have been so since the last barrier we
    /// completed, or have a report from every member in this epoch. The first way makes failover immediate for keys whose home
    /// did not change.
    pub fn has_authority(&self, key: &Key) -> bool {
        let authority = || self.was_home_before(key) || self.has_inquired(key);
        self.is_home(key) && (authority() || self.presumes_authority(key))
    }

    /// Whether this node is the home of `key` in this view.
    pub(super) fn is_home(&self, key: &Key) -> bool {
        self.placement.home(key) == Some(&self.me)
    }

    pub(super) fn was_home_throughout(&self, key: &Key) -> bool {
        self.is_home(key) && self.was_home_before(key)
    }

    /// Whether this node was the home of `key` from the last barrier that it completed up to the view before this one.
    fn was_home_before(&self, key: &Key) -> bool {
        let before = self.lineage.split_last().map(|(_, before)| before);
        before.is_some_and(|before| before.iter().all(|p| p.home(key) == Some(&self.me)))
    }

    /// Whether a planted defect lets this node answer without authority.
    fn presumes_authority(&self, key: &Key) -> bool {
        let known = || matches!(self.slots.get(key), Some(Slot::Rec(_)));
        self.planted.has(Defect::NoBarrier)
            || self.planted.has(Defect::KnownRecordsAtOnce) && known()
    }

    /// Finds the owner of `key` for the requests that wait for it, or makes this node the owner.
    pub(super) fn kick(&mut self, key: &Key, out: &mut dyn Effects) {
        self.touch(key, out);
        let tick = self.tick;
        let me = self.me.clone();
        // A leaving node may own the key and still have requests of peers that wait for it. It must not claim the key: the home
        // may not know its owner yet, and would grant the key again, with a later generation than that of the owner's copies.
        if !self.can_serve(&me) || self.own(key).is_some() {
            return;
        }
        let Some(wanted) = self.wanted.get_mut(key) else {
            return;
        };
        wanted.claimed_at = tick;
        let rests = wanted.rests;
        let Some(next_owner) = self.owner_for(key, &me) else {
            return self.turn_away(key, &Answer::NotHosted, out);
        };
        let Some(home) = self.placement.home(key).cloned() else {
            return;
        };
        if home != me {
            return out.push(Effect::Send {
                to: home,
                msg: Msg::Claim {
                    key: key.clone(),
                    rests,
                },
            });
        }
        if !self.has_authority(key) {
            return self.inquire(key, None, out);
        }
        match self.live_owner(key) {
            Some(owner) if owner != me => self.forward(key, &owner, out),
            None if self.is_full_for(key) => self.turn_away(key, &Answer::Full, out),
            None if next_owner != me => self.forward(key, &next_owner, out),
            Some(_) | None => {
                let (ver, data) = self.state_to_grant(key);
                self.own_it(key, self.view.epoch, ver, data, out);
            }
        }
    }

    /// Answers a member that wants to own `key`. A home without authority first asks all other members what they have.
    pub(super) fn claim(&mut self, from: NodeId, key: Key, rests: u64, out: &mut dyn Effects) {
        if !self.is_home(&key) || !self.can_serve(&from) {
            return;
        }
        if self.own(&key).is_some() {
            let msg = Msg::OwnerIs {
                key,
                owner: self.me.clone(),
            };
            return out.push(Effect::Send { to: from, msg });
        }
        if !self.has_authority(&key) {
            return self.inquire(&key, Some((from, rests)), out);
        }
        match self.slots.get(&key) {
            // An owner that has not confirmed counts as well: it may have received our grant.
            Some(Slot::Rec(Rec {
                owner: Some(owner),
                confirmed,
                ..
            })) if **owner != from && self.placement.is_active(owner) && self.binds(*confirmed) => {
                let msg = Msg::OwnerIs {
                    key,
                    owner: NodeId::clone(owner),
                };
                return out.push(Effect::Send { to: from, msg });
            }
            // `from` owns the key already, or has put the server to rest. In the second case its Hold is on the way, and it
            // claims again. Only a record of an earlier epoch may be wrong: then we ask `from`, see `disbelieve`.
            Some(Slot::Rec(Rec {
                owner: Some(owner),
                confirmed: true,
                gen_,
                ..
            })) if **owner == from => {
                if *gen_ < self.view.epoch {
                    let msg = Msg::Inquire { key };
                    out.push(Effect::Send { to: from, msg });
                }
                return;
            }
            Some(Slot::Rec(_) | Slot::Own(_)) | None => {}
        }
        if self.is_full_for(&key) {
            let msg = Msg::Full { key };
            return out.push(Effect::Send { to: from, msg });
        }
        match self.owner_for(&key, &from) {
            Some(next_owner) if next_owner == from => {}
            Some(owner) => {
                // That node claims the key when the requests of `from` reach it.
                let msg = Msg::OwnerIs { key, owner };
                return out.push(Effect::Send { to: from, msg });
            }
            // `from` has the same view, and knows it.
            None => return,
        }
        let (ver, data) = self.state_to_grant(&key);
        let gen_ = self.view.epoch;
        let rec = Rec {
            gen_,
            ver,
            data: State::from_slice(&data),
            owner: Some(self.shared(&from)),
            confirmed: false,
            acks: None,
            stamp: 0,
        };
        self.store(&key, rec, None, out);
        out.push(Effect::Send {
            to: from,
            msg: Msg::Grant {
                key,
                gen_,
                ver,
                data,
                rests,
            },
        });
    }

    /// How many servers this part has, owned or copied.
    pub fn servers(&self) -> usize {
        self.slots.len() - self.slots.blanks()
    }

    /// Whether there is no room for a new server `key`. Only the home with authority asks: it knows whether the server exists.
    fn is_full_for(&self, key: &Key) -> bool {
        // Blanks have a limit of the same size for themselves. Only those beyond it take room from servers.
        let blanks = self.slots.blanks().saturating_sub(self.slots_max);
        let servers = self.servers() + blanks;
        let is_left_over = |slot: &Slot| slot.role() == Role::Blank;
        servers >= self.slots_max && self.slots.get(key).is_none_or(is_left_over)
    }

    /// Rejects the requests that wait for `key`, since nobody can own it.
    pub(super) fn turn_away(&mut self, key: &Key, why: &Answer, out: &mut dyn Effects) {
        let wanted = self.wanted.remove(key);
        for pending in wanted.into_iter().flat_map(|wanted| wanted.pending) {
            self.books.release(&pending);
            let answer = pending.outcome(why.clone());
            finish(pending.origin, answer, out);
        }
    }

    /// Forwards the waiting requests to `owner`, which the home has named.
    pub(super) fn owner_is(&mut self, key: &Key, owner: &NodeId, out: &mut dyn Effects) {
        if self.own(key).is_none() && *owner != self.me && self.placement.is_active(owner) {
            self.forward(key, owner, out);
        }
    }

    /// Takes the grant of the home, which makes this node the owner.
    pub(super) fn grant(
        &mut self,
        key: Key,
        gen_: Epoch,
        ver: u64,
        data: Blob,
        rests: u64,
        out: &mut dyn Effects,
    ) {
        let me = self.me.clone();
        let timely = (gen_ == self.view.epoch || self.planted.has(Defect::LateGrant))
            && self.is_since_rest(&key, rests);
        let hosts = self.owner_for(&key, &me).as_ref() == Some(&me);
        if self.own(&key).is_none() && self.can_serve(&me) && timely && hosts {
            self.own_it(&key, gen_, ver, data, out);
        }
    }

    /// The owner of `key`, if it is another node, and this one is the home with authority.
    pub(super) fn other_owner(&self, key: &Key) -> Option<NodeId> {
        let owner = self.live_owner(key)?;
        (owner != self.me && self.has_authority(key)).then_some(owner)
    }

    fn live_owner(&self, key: &Key) -> Option<NodeId> {
        match self.slots.get(key) {
            Some(Slot::Rec(rec)) => rec
                .owner
                .as_deref()
                .cloned()
                .filter(|owner| self.placement.is_active(owner) && self.binds(rec.confirmed)),
            Some(Slot::Own(_)) | None => None,
        }
    }

    /// Whether the home keeps to the owner in a record: even before the owner confirms, unless a defect is planted.
    fn binds(&self, confirmed: bool) -> bool {
        confirmed || !self.planted.has(Defect::RegrantUnconfirmed)
    }

    fn state_to_grant(&self, key: &Key) -> (u64, Blob) {
        match self.slots.get(key) {
            Some(Slot::Rec(rec)) => (rec.ver, Blob::from(&*rec.data)),
            Some(Slot::Own(_)) | None => (self.dropped_at, Blob::EMPTY),
        }
    }

    /// Starts to find out where a server is, for a client.
    pub(super) fn locate(&mut self, leased: bool, token: u64, key: Key, out: &mut dyn Effects) {
        if self.locating.len() >= self.pending_max || !self.has_room(REQUEST_BYTES) {
            let answer = Answer::Overloaded;
            return out.answer(token, answer);
        }
        self.locating.insert(token, key);
        self.books.held += REQUEST_BYTES;
        self.ask_home(leased, token, out);
    }

    /// Asks the home where the server of this question is, or answers the question as the home.
    pub(super) fn ask_home(&mut self, leased: bool, token: u64, out: &mut dyn Effects) {
        let Some(key) = self.locating.get(&token) else {
            return;
        };
        match self.placement.home(key) {
            Some(home) if *home != self.me => {
                out.push(Effect::Send {
                    to: home.clone(),
                    msg: Msg::Locate {
                        key: key.clone(),
                        token,
                    },
                });
            }
            Some(_) | None => {
                let key = &key.clone();
                self.touch(key, out);
                if let Some(found) = self.located(leased, key) {
                    self.stop_locating(token);
                    out.push(Effect::Found { token, found });
                }
            }
        }
    }

    /// What the home knows of `key`: `Some(None)` if there is no such server, none if this node may not answer. Without a lease
    /// it may no longer be the home.
    pub(super) fn located(&self, leased: bool, key: &Key) -> Option<Option<Located>> {
        if !leased || !self.has_authority(key) || !self.can_serve(&self.me) {
            return None;
        }
        let found = self.slots.get(key);
        let found = found.filter(|slot| slot.role() != Role::Blank);
        if found.is_some_and(Slot::has_lost_its_state) {
            // The server lost its state, and its keepers may not know yet. Then it goes to rest, or gets a state again.
            return None;
        }
        Some(found.map(|slot| match slot {
            Slot::Own(own) => Located {
                owner: Some(self.me.clone()),
                keepers: own.keepers.iter().map(|(id, _)| id.clone()).collect(),
                version: own.ver,
            },
            Slot::Rec(rec) => Located {
                keepers: match &rec.owner {
                    Some(owner) => {
                        let keepers = self.placement.keepers(key, owner, self.backups);
                        keepers.cloned().collect()
                    }
                    None => self.placement.top(key, self.backups).cloned().collect(),
                },
                owner: rec.owner.as_deref().cloned(),
                version: rec.ver,
            },
        }))
    }
}
