//! The bookkeeping after every step, and state space reduction: drops what can never have an effect
//! again.

use super::content::{Content, Packet};
use super::net::*;
use super::node::Node;
use super::world::*;

impl Cfg {
    /// The set of lost nodes if `m` is lost too. None if that is more than the protocol must
    /// survive.
    pub(super) fn may_lose(&self, w: &World, m: u8) -> Option<Set> {
        let lost = w.lost | bit(m) & w.views[usize::from(w.last)].members;
        let are_few = lost.count_ones() <= u32::from(w.limit);
        let is_machine = lost & !self.together == 0;
        let stands = !self.constrained || lost == w.lost || are_few || is_machine;
        stands.then_some(lost)
    }

    /// Runs after every action: updates the flags and the losses, and drops irrelevant state.
    pub fn finish(&self, w: &mut World) {
        w.seal(self.lacks_memory());
        for epoch in 1..=w.last {
            let owners = w
                .living()
                .filter(|(_, n)| n.epoch() == epoch && n.own().is_some())
                .count();
            if owners > 1 {
                w.flags |= flags::TWO_OWNERS;
            }
        }
        let owns = |n: u8| w.node(n).is_some_and(|node| node.own().is_some());
        if iter(self.frontends).any(owns) {
            w.flags |= flags::NOT_A_HOST;
        }
        let view = w.views[usize::from(w.last)];
        let synced = iter(view.members).all(|n| {
            w.node(n)
                .is_some_and(|node| node.epoch() == w.last && node.engine().done_sent())
        });
        if w.lost & view.members == 0 && synced {
            w.lost = 0;
            w.limit = self.backups.min(view.active().count_ones() - 1) as u8;
        }
        self.tidy(w);
    }

    pub(super) fn tidy(&self, w: &mut World) {
        let packets = std::mem::take(&mut w.net);
        w.net = packets
            .into_iter()
            .filter(|p| self.may_matter(w, p))
            .collect();
        for epoch in 1..=w.last {
            let members = w.views[usize::from(epoch)].members;
            let of_use = iter(members).filter_map(|n| w.node(n)).any(|node| {
                node.epoch() < epoch || node.epoch() == epoch && !node.engine().is_complete()
            });
            if !of_use {
                w.done[usize::from(epoch)] = 0;
            }
            let has_tombstones = w.living().any(|(_, node)| node.engine().has_tombstones());
            if !of_use || !has_tombstones {
                w.clean[usize::from(epoch)] = 0;
            }
        }
    }

    /// Whether the packet can still change anything.
    pub(super) fn may_matter(&self, w: &World, p: &Packet) -> bool {
        let Some(to) = w.node(p.to) else { return false };
        if let Content::Frame(_) = p.content {
            // Its sender waits for an acknowledgement, even one that voids all copies.
            return true;
        }
        let now = to.epoch() == p.epoch;
        // With passivation, an owner of this epoch can become the owner again.
        let passivates = self.passivations > 0;
        let may_passivate = w.passivations > 0;
        if to.epoch() > p.epoch && !self.takes_stale(&p.content) {
            return false;
        }
        let from = w.node(p.from);
        // A home that is short of memory may passivate the actor before it has authority.
        let knows = |home| knows(home) && !(may_passivate && self.short != 0);
        match p.content {
            Content::PutAck { at } => {
                to.own().is_some_and(|(own, _)| own.gen_ == at.gen_)
                    && acked(to, p.from) < Some(at.ver)
                    || passivates && (may_passivate || to.own().is_none())
            }
            Content::Grant { .. } => may_passivate || to.own().is_none(),
            Content::Claim { .. } => may_passivate || from.is_none_or(|from| from.own().is_none()),
            Content::Put { at, .. } => {
                let Some((rec, _, owner, confirmed)) = to.rec() else {
                    return true;
                };
                let stale =
                    (rec.gen_ == at.gen_ || passivates && rec.gen_ > at.gen_) && rec.ver > at.ver;
                let kept = rec == at && owner == Some(p.from) && confirmed;
                let counted = from.is_some_and(|from| {
                    from.own().is_some_and(|(own, _)| own.gen_ == at.gen_)
                        && acked(from, p.to) >= Some(at.ver)
                });
                !(now && (stale || kept && counted && !may_passivate))
            }
            Content::Hold { at, .. } | Content::Offer { at } => {
                let merged = to.own().is_some_and(|(own, _)| own >= at)
                    || to.rec().is_some_and(|(rec, ..)| rec >= at);
                let counts = from.is_some_and(|from| {
                    from.epoch() <= p.epoch
                        && from.rec().is_some_and(|(rec, ..)| rec == at)
                        && !from.engine().is_held_by(&KEY, &id(p.to))
                });
                !(now && merged && !counts) || self.deletes
            }
            // The acknowledged version is unique: no later Hold has it again.
            Content::HoldAck { at } if passivates && now => {
                to.rec().is_some_and(|(rec, ..)| rec == at)
                    && !to.engine().is_held_by(&KEY, &id(p.from))
            }
            // A home with authority neither requests nor reads reports, and keeps its authority
            // until the next view.
            Content::RecoverKey => from.is_some_and(|from| from.epoch() == p.epoch && !knows(from)),
            Content::Report { .. } => !knows(to),
            Content::Erase { .. } => now,
            Content::OwnerIs { .. }
            | Content::HoldAck { .. }
            | Content::Forward { .. }
            | Content::Reply { .. }
            | Content::CachedReply { .. }
            | Content::Want
            | Content::Delegate { .. }
            | Content::KeeperReply { .. }
            | Content::Elsewhere { .. }
            | Content::Reserve { .. }
            | Content::Full
            | Content::Frame(_) => true,
        }
    }
}

/// Whether a home knows the owner of the key without a key recovery.
fn knows(home: &Node) -> bool {
    home.own().is_some() || home.engine().has_authority(&KEY)
}

/// The version that `keeper` acknowledged to the owner `node`.
fn acked(node: &Node, keeper: u8) -> Option<u8> {
    let keeper = id(keeper);
    let found = node
        .engine()
        .acked_by(&KEY)
        .iter()
        .find(|(id, _)| *id == keeper);
    match found {
        Some((_, ver)) => ver.map(|ver| ver as u8),
        // The acknowledgement of a node that is not a keeper has no effect.
        None => Some(u8::MAX),
    }
}
