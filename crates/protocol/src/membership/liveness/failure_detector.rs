//! The failure detector: suspects members that are silent or refuse connections, and chooses whom
//! to evict in a partial partition, where members cannot hear each other.
//!
//! Rule: **Failure detection** (views).
//!
//! [`FailureDetector`] owns the liveness state of every other member. It reads the facts,
//! reconnects to members, and closes silent links.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::membership::facts::Facts;
use crate::membership::interface::Effect;
use crate::types::{Epoch, Millis, NodeId, NodeName};

/// The failure detector's state for the other members of the view.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct FailureDetector {
    peers: BTreeMap<NodeId, PeerHealth>,
    /// The epoch that admitted this node; see [`PeerHealth::admitted`].
    admitted: Epoch,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PeerHealth {
    addr: Arc<str>,
    /// When its last message arrived, its link came up, or it became a member.
    heard: Millis,
    /// Whether its address refuses connections.
    refused: bool,
    /// The members that it does not hear, as of its last ping, by their positions in the view.
    unheard: Vec<usize>,
    /// The epoch that admitted it. As a tie-breaker, the newer end of a broken link is evicted.
    admitted: Epoch,
    unlinked_since: Option<Millis>,
    /// When this node last closed the link to it.
    hung_up: Millis,
}

impl FailureDetector {
    pub(crate) fn new(facts: &Facts) -> Self {
        Self {
            peers: BTreeMap::new(),
            admitted: facts.view.epoch,
        }
    }

    /// Starts monitoring the members of the newly installed view. A new member gets the full
    /// suspicion timeout.
    pub(crate) fn install(&mut self, facts: &Facts, was_member: bool) {
        let (now, epoch) = (facts.now, facts.view.epoch);
        let mut before = std::mem::take(&mut self.peers);
        if !was_member {
            self.admitted = epoch;
        }
        for member in facts.view.members.iter().filter(|m| m.id != facts.me.id) {
            let mut peer = before.remove(&member.id).unwrap_or_else(|| PeerHealth {
                addr: member.addr.clone(),
                heard: now,
                refused: false,
                unheard: Vec::new(),
                admitted: if was_member { epoch } else { Epoch(0) },
                unlinked_since: None,
                hung_up: Millis(0),
            });
            peer.unheard.clear();
            peer.unlinked_since = match facts.links.contains(&member.id) {
                true => None,
                false => peer.unlinked_since.or(Some(now)),
            };
            self.peers.insert(member.id.clone(), peer);
        }
    }

    /// Records that a member was heard.
    pub(crate) fn hear(&mut self, now: Millis, from: &NodeId) {
        if let Some(peer) = self.peers.get_mut(from) {
            peer.heard = now;
            peer.refused = false;
        }
    }

    /// Discounts a pause of this process from each member's silence, since nothing could be heard
    /// during it.
    pub(crate) fn on_pause(&mut self, now: Millis, pause: Millis) {
        for peer in self.peers.values_mut() {
            peer.heard = (peer.heard + pause).min(now);
        }
    }

    /// Records which members `from` does not hear.
    pub(crate) fn on_report(&mut self, facts: &Facts, from: &NodeId, unheard: &[NodeId]) {
        if let Some(peer) = self.peers.get_mut(from) {
            let members = facts.view.ids().enumerate();
            let listed = members.filter(|(_, id)| unheard.contains(id) && *id != from);
            peer.unheard = listed.map(|(at, _)| at).collect();
        }
    }

    pub(crate) fn on_link_up(&mut self, id: &NodeId) {
        if let Some(peer) = self.peers.get_mut(id) {
            peer.unlinked_since = None;
        }
    }

    pub(crate) fn on_link_down(
        &mut self,
        facts: &Facts,
        id: &NodeId,
        refused: bool,
        out: &mut Vec<Effect>,
    ) {
        let Some(peer) = self.peers.get_mut(id) else {
            return;
        };
        peer.refused |= refused;
        peer.unlinked_since.get_or_insert(facts.now);
        if !refused {
            self.dial_missing(facts, out);
        }
    }

    /// Records a refused connection at the address of `name`. If that is a member without a link,
    /// its process is gone.
    pub(crate) fn on_refused_dial(&mut self, facts: &Facts, name: &NodeName, addr: &str) {
        let member = facts.view.named(name);
        let peer = member.and_then(|member| self.peers.get_mut(&member.id));
        if let Some(peer) = peer.filter(|it| *it.addr == *addr && it.unlinked_since.is_some()) {
            peer.refused = true;
        }
    }

    /// Reconnects to members that are not linked. The lower name dials at once, the higher one only
    /// after two heartbeats, so that normally only one side dials.
    pub(crate) fn dial_missing(&self, facts: &Facts, out: &mut Vec<Effect>) {
        let delay = facts.heartbeats(2);
        for (id, peer) in &self.peers {
            let Some(since) = peer.unlinked_since else {
                continue;
            };
            if facts.me.id.name < id.name || facts.now - since >= delay {
                out.push(Effect::Dial {
                    name: id.name.clone(),
                    addr: peer.addr.clone(),
                });
            }
        }
    }

    /// Closes the links to silent members, which forces a reconnect, and the links to dead nodes
    /// outside the view.
    pub(crate) fn hang_up_silent(&mut self, facts: &Facts, out: &mut Vec<Effect>) {
        for (id, peer) in &mut self.peers {
            let last = peer.heard.max(peer.hung_up);
            if facts.links.contains(id) && facts.now - last >= facts.timings().suspicion {
                peer.hung_up = facts.now;
                out.push(Effect::Hangup(id.clone()));
            }
        }
        let dead = facts
            .links
            .ids()
            .filter(|id| facts.dead.contains(id) && !facts.view.contains(id));
        out.extend(dead.cloned().map(Effect::Hangup));
    }

    /// Whether `id` is another member of the view.
    pub(crate) fn watches(&self, id: &NodeId) -> bool {
        self.peers.contains_key(id)
    }

    /// Whether the member `id` has been silent for the suspicion timeout, or refuses connections.
    pub(crate) fn suspects(&self, facts: &Facts, id: &NodeId) -> bool {
        self.peers.get(id).is_some_and(|it| it.is_suspected(facts))
    }

    /// Whether the member `id` is neither known dead nor suspected.
    pub(crate) fn seems_alive(&self, facts: &Facts, id: &NodeId) -> bool {
        !facts.dead.contains(id) && !self.suspects(facts, id)
    }

    /// Whether the member `id` was heard within the last lease duration.
    pub(crate) fn heard_lately(&self, facts: &Facts, id: &NodeId) -> bool {
        let peer = self.peers.get(id);
        peer.is_some_and(|peer| facts.now - peer.heard < facts.timings().lease)
    }

    /// Whether all members are linked, and none has been silent for half the suspicion timeout.
    pub(crate) fn is_all_healthy(&self, facts: &Facts) -> bool {
        let soon = facts.timings().suspicion.0 / 2;
        let mut peers = self.peers.values();
        peers.all(|it| it.unlinked_since.is_none() && (facts.now - it.heard).0 < soon)
    }

    /// The members that this node suspects.
    pub(crate) fn unheard(&self, facts: &Facts) -> Vec<NodeId> {
        let suspected = self.peers.iter().filter(|(_, it)| it.is_suspected(facts));
        suspected.map(|(id, _)| id.clone()).collect()
    }

    /// The members that can form the next view. Starts with all that are not known dead, and
    /// removes the member with the most broken links until the remaining ones all hear each other.
    /// Ties go against the member admitted last, then against one that this node itself suspects,
    /// then against the highest identity. A lost link counts as broken before the suspicion timeout
    /// if another member does not hear that peer either: a node that notices a death late must not
    /// evict one that noticed it early.
    pub(crate) fn survivors(&self, facts: &Facts) -> Vec<NodeId> {
        if self
            .peers
            .values()
            .all(|it| it.unheard.is_empty() && !it.is_suspected(facts))
        {
            return facts.living().cloned().collect();
        }
        let ids = Vec::from_iter(facts.view.ids());
        let mut stays = Vec::from_iter(ids.iter().map(|id| !facts.dead.contains(id)));
        let mut broken = self.broken_links(facts, &stays);
        let tie_breaker = |id| (self.admitted(id), self.suspects(facts, id), id);
        let tie_breakers = Vec::from_iter(ids.iter().copied().map(tie_breaker));
        loop {
            let candidates = (0..ids.len()).filter(|at| stays[*at] && broken.counts[*at] > 0);
            let Some(worst) = candidates.max_by_key(|at| (broken.counts[*at], tie_breakers[*at]))
            else {
                let staying = ids.into_iter().zip(stays).filter(|(_, stays)| *stays);
                return staying.map(|(id, _)| id.clone()).collect();
            };
            stays[worst] = false;
            (0..ids.len()).for_each(|other| broken.set(worst, other, false));
        }
    }

    /// The broken links between the members that are alive.
    fn broken_links(&self, facts: &Facts, is_alive: &[bool]) -> BrokenLinks {
        let mut broken = BrokenLinks::none(is_alive.len());
        let Some(me) = facts.view.ids().position(|id| *id == facts.me.id) else {
            return broken;
        };
        for (at, id) in facts.view.ids().enumerate().filter(|(at, _)| is_alive[*at]) {
            let Some(peer) = self.peers.get(id) else {
                continue;
            };
            let is_reported = || self.peers.values().any(|other| other.unheard.contains(&at));
            if peer.is_suspected(facts) || peer.unlinked_since.is_some() && is_reported() {
                broken.set(me, at, true);
            } else {
                // This node hears the member, so it trusts the member's report about others.
                let others = peer.unheard.iter().filter(|other| is_alive[**other]);
                others.for_each(|other| broken.set(at, *other, true));
            }
        }
        broken
    }

    fn admitted(&self, id: &NodeId) -> Epoch {
        self.peers.get(id).map_or(self.admitted, |it| it.admitted)
    }
}

impl PeerHealth {
    fn is_suspected(&self, facts: &Facts) -> bool {
        self.refused || facts.now - self.heard >= facts.timings().suspicion
    }
}

/// An adjacency matrix, by positions in the view. Under overload most links seem broken, and each
/// input evaluates them, so this must be fast.
struct BrokenLinks {
    matrix: Vec<bool>,
    /// How many broken links each member has.
    counts: Vec<usize>,
}

impl BrokenLinks {
    fn none(members: usize) -> Self {
        Self {
            matrix: vec![false; members * members],
            counts: vec![0; members],
        }
    }

    fn set(&mut self, a: usize, b: usize, is_broken: bool) {
        let cell = &mut self.matrix[a.min(b) * self.counts.len() + a.max(b)];
        if std::mem::replace(cell, is_broken) != is_broken {
            for count in [a, b] {
                match is_broken {
                    true => self.counts[count] += 1,
                    false => self.counts[count] -= 1,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests which members are suspected, and which end of a broken link is evicted.

    use crate::membership::tests::*;

    #[test]
    fn a_silent_member_is_evicted_after_the_suspicion_time() {
        for gone in 0..3 {
            let mut net = Net::cluster(3);
            net.power_off(gone);
            let survivors: Vec<usize> = (0..3).filter(|p| *p != gone).collect();
            let ms = net.until(4_000, "an eviction", |net| net.serving(&survivors));
            assert!((1_700..2_900).contains(&ms), "{ms}");
        }
    }

    #[test]
    fn a_member_whose_address_refuses_is_evicted_when_the_promises_to_it_ran_out() {
        for gone in 0..3 {
            let mut net = Net::cluster(3);
            net.kill(gone);
            let survivors: Vec<usize> = (0..3).filter(|p| *p != gone).collect();
            let ms = net.until(3_000, "an eviction", |net| net.serving(&survivors));
            assert!(ms < 1_500, "{ms}");
        }
    }

    #[test]
    fn a_broken_link_costs_one_of_its_ends() {
        for (a, b) in [(0, 1), (0, 2), (1, 2)] {
            let mut net = Net::cluster(3);
            net.isolate(&[a], &[b]);
            net.until(6_000, &format!("the clique of two, {a}-{b}"), |net| {
                let pairs = [[0, 1], [0, 2], [1, 2]];
                pairs.iter().any(|p| net.serving(p) && *p != [a, b])
            });
            // After the partition has healed, all three form one cluster again.
            net.partitions.clear();
            net.until(6_000, "three again", |net| net.serving(&[0, 1, 2]));
        }
    }

    #[test]
    fn the_worst_connected_node_goes_even_if_it_coordinates() {
        for sick in 0..5 {
            let mut net = Net::cluster(5);
            let others: Vec<usize> = (0..5).filter(|p| *p != sick).collect();
            // The faulty node is partitioned from two of the other four, so a majority still hears
            // it.
            net.isolate(&[sick], &others[2..]);
            let ms = net.until(6_000, "the sick one goes", |net| net.serving(&others));
            assert!(ms < 4_500, "{ms}");
            net.until(500, "it learns of it from those it hears", |net| {
                net.sims[sick].node.me().id.incarnation == 2
            });
        }
    }

    #[test]
    fn of_two_that_cannot_hear_each_other_the_newcomer_goes() {
        let mut net = Net::new(3);
        net.connect(1, 2, 1);
        net.until(1_000, "a pair", |net| net.serving(&[1, 2]));
        net.connect(0, 1, 2);
        net.until(1_000, "three", |net| net.serving(&[0, 1, 2]));
        net.isolate(&[0], &[2]);
        net.until(6_000, "an eviction", |net| net.seen_by(1).len() == 2);
        assert_eq!(net.seen_by(1), [1, 2]);
    }

    /// A member that notices a death late must not evict a member that noticed it early.
    #[test]
    fn a_death_that_one_member_notices_late_costs_the_dead_one() {
        let mut net = Net::new(4);
        net.connect(1, 2, 1);
        net.until(1_000, "a pair", |net| net.serving(&[1, 2]));
        net.connect(3, 1, 2);
        net.until(1_000, "three", |net| net.serving(&[1, 2, 3]));
        // The process of 2 ends. Node 3, the last to join, gets a refused connection at once, while
        // 1 only loses its link.
        net.power_off(2);
        net.unlink(1, 2, false);
        net.unlink(3, 2, true);
        net.until(6_000, "an eviction", |net| net.seen_by(1).len() == 2);
        assert_eq!(net.seen_by(1), [1, 3]);
    }

    #[test]
    fn a_dial_that_is_refused_proves_the_process_gone() {
        let mut net = Net::cluster(3);
        net.power_off(2);
        net.unlink(0, 2, false);
        net.unlink(1, 2, false);
        let gone = member(2, 1);
        for place in [0, 1] {
            net.input(
                place,
                Input::DialRefused {
                    name: gone.id.name.clone(),
                    addr: gone.addr.clone(),
                },
            );
        }
        let took = net.until(6_000, "an eviction", |net| {
            net.serving(&[0, 1]) && net.seen_by(0).len() == 2
        });
        assert!(
            took < 1_800,
            "evicted only after the suspicion time: {took} ms"
        );
    }
}
