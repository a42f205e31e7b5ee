//! The quorum lease, which fences off evicted nodes and prevents split brain. It decides when this
//! node may answer clients (pongs received), and when it may vote a member out (promises given).
//!
//! ```text
//! pinger   ping sent ├───────── L ─────────┤ the pong counts
//! ponger      pong sent ├──────────── G > L ────────────┤ no vote that evicts the pinger
//! ```
//!
//! A node serves while pongs from a strict majority of its view count. A decision needs the votes
//! of a quorum, and no voter's pong still counts for a member that the decided view evicts. So *a
//! serving node is in every decided view* (L1). Only clock rates matter, not clock synchronization:
//! each node measures its own time spans.
//!
//! A pong may be sent late: the promise begins when the pong is sent, and the pong still counts
//! from when the ping was sent. So a node piggybacks the pong on its next heartbeat, which halves
//! the number of messages, unless the pinger needs the pong earlier.
//!
//! Rule: **Lease** (lease).
//!
//! [`Lease`] owns the pongs and the promises of each member. It touches nothing else.

use std::collections::BTreeMap;

use super::defect::{Defect, Planted};
use super::types::{Millis, NodeId};
use super::view::View;

/// The lease of one node in the view that it has installed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Lease {
    me: NodeId,
    /// L, from the view's cluster config.
    lease: Millis,
    /// G, from the view's cluster config.
    promise: Millis,
    voted: bool,
    /// The other members of the view.
    peers: BTreeMap<NodeId, PeerLease>,
    planted: Planted,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct PeerLease {
    /// Until when the last pong of this member counts.
    held_until: Millis,
    /// Until when this node must not vote the member out.
    granted_until: Millis,
    /// Until when this node sends the member no pongs.
    withheld_until: Millis,
    /// The send time, by the member's clock, of its last ping whose pong may be delayed.
    owed: Option<Millis>,
}

impl Lease {
    /// The lease of `me`, which is not in any view yet.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            lease: Millis(0),
            promise: Millis(0),
            voted: false,
            peers: BTreeMap::new(),
            planted: Planted::NONE,
        }
    }

    /// Plants a defect. Only builds with debug assertions have defects.
    #[doc(hidden)]
    pub fn plant(&mut self, planted: impl Into<Planted>) {
        self.planted = planted.into();
    }

    /// Starts a new view: pongs of the old view no longer count, and every member gets a new
    /// promise. Without this promise, a member that has not installed the view yet, and still
    /// serves under pongs of the old one, could be voted out at once. Such a member may even have a
    /// longer lease than the new view gives. So the promise has the longer duration of the two
    /// views, and an earlier promise is never shortened.
    pub fn install(&mut self, now: Millis, view: &View) {
        self.voted = false;
        let (promise, before) = (view.cluster_config.promise, std::mem::take(&mut self.peers));
        let forgets = self.planted.has(Defect::PromiseForgotten);
        let grace = match self.planted.has(Defect::NoGrace) {
            true => Millis(0),
            false if forgets => promise,
            false => promise.max(self.promise),
        };
        let granted = |id: &NodeId| {
            let earlier = before.get(id).filter(|_| !forgets);
            let earlier = earlier.map_or(Millis(0), |peer| peer.granted_until);
            earlier.max(now + grace)
        };
        let peers = view.ids().filter(|id| **id != self.me).map(|id| {
            let peer = PeerLease {
                granted_until: granted(id),
                ..PeerLease::default()
            };
            (id.clone(), peer)
        });
        self.peers = peers.collect();
        (self.lease, self.promise) = (view.cluster_config.lease, promise);
    }

    /// Records that this node has voted on the next view. Until the next install, it sends no pongs
    /// and does not count itself.
    pub fn vote(&mut self) {
        self.voted = !self.planted.has(Defect::NoWedge);
    }

    /// Whether to pong a ping of the installed epoch. If so, this also records the promise that the
    /// pong gives.
    pub fn ponged(&mut self, now: Millis, from: &NodeId) -> bool {
        match self.peers.get_mut(from) {
            Some(peer) if !self.voted && peer.withheld_until <= now => {
                peer.granted_until = now + self.promise;
                true
            }
            Some(_) | None => false,
        }
    }

    /// Records a ping of the installed epoch whose pong is piggybacked on this node's next
    /// heartbeat.
    pub fn defer_pong(&mut self, from: &NodeId, sent: Millis) {
        if let Some(peer) = self.peers.get_mut(from) {
            peer.owed = Some(sent);
        }
    }

    /// Takes the pong to piggyback on a heartbeat to `to`, and returns the send time of its ping.
    /// This also records the promise that the pong gives.
    pub fn take_deferred_pong(&mut self, now: Millis, to: &NodeId) -> Option<Millis> {
        let owed = self.peers.get_mut(to)?.owed.take()?;
        let may_pong = self.ponged(now, to) || self.planted.has(Defect::OwedWithoutPromise);
        may_pong.then_some(owed)
    }

    /// Whether the last pong from `of` counts for long enough that its next pong may be delayed.
    pub fn can_wait(&self, now: Millis, of: &NodeId) -> bool {
        self.held_until(of) > now + Millis(self.lease.0 / 2)
    }

    /// Records a pong of the installed epoch. `sent` is when this node sent the ping.
    pub fn pong(&mut self, now: Millis, from: &NodeId, sent: Millis) {
        if sent > now {
            return; // not an echo of this node's clock
        }
        let since = match self.planted.has(Defect::PongFromArrival) {
            true => now,
            false => sent,
        };
        if let Some(peer) = self.peers.get_mut(from) {
            peer.held_until = peer.held_until.max(since + self.lease);
        }
    }

    /// Withholds pongs from `out` until `until`. A proposer wants to evict these members, so the
    /// promises to them must expire.
    pub fn withhold(&mut self, out: &[NodeId], until: Millis) {
        for id in out {
            if let Some(peer) = self.peers.get_mut(id) {
                peer.withheld_until = until;
            }
        }
    }

    /// Whether this node may vote for a view without `out`. It may vote itself out: having voted,
    /// it does not count itself.
    pub fn may_evict(&self, now: Millis, out: &[NodeId], known_dead: &[NodeId]) -> bool {
        let short = self.planted.has(Defect::ShortWait);
        let now = now + Millis(if short { self.promise.0 / 2 } else { 0 });
        let over = |id: &NodeId| self.granted_until(id) <= now;
        self.planted.has(Defect::NoWait)
            || out
                .iter()
                .all(|id| *id == self.me || known_dead.contains(id) || over(id))
    }

    /// Until when this node may answer clients: as long as pongs from a strict majority of the view
    /// count. The node counts itself, unless it has voted. A result at or before `now` means that
    /// it has no lease.
    pub fn leased_until(&self, now: Millis) -> Millis {
        let members = self.peers.len() + 1;
        let without_me = self.voted && !self.planted.has(Defect::WedgeButSelf);
        let others_needed = members / 2 + usize::from(without_me);
        if others_needed == 0 {
            return now + self.lease; // alone: nobody can vote it out
        }
        let mut held: Vec<Millis> = self.peers.values().map(|p| p.held_until).collect();
        held.sort_unstable_by(|a, b| b.cmp(a));
        held.get(others_needed - 1).copied().unwrap_or_default()
    }

    /// Until when the last pong of `id` counts.
    pub fn held_until(&self, id: &NodeId) -> Millis {
        self.peers.get(id).map_or(Millis(0), |p| p.held_until)
    }

    /// Until when this node promised not to vote `id` out.
    pub fn granted_until(&self, id: &NodeId) -> Millis {
        self.peers.get(id).map_or(Millis(0), |p| p.granted_until)
    }
}

#[cfg(test)]
mod tests {
    use super::super::types::{ClusterId, Member};
    use super::*;

    fn id(name: &str) -> NodeId {
        NodeId::new(name, 1)
    }

    fn lease(names: &str) -> Lease {
        let member = |c: char| Member::new(id(&c.to_string()), "h:1");
        let view = View {
            members: names.chars().map(member).collect(),
            ..View::alone(ClusterId(1), member('a'))
        };
        let mut lease = Lease::new(id("a"));
        lease.install(Millis(0), &view);
        lease
    }

    #[test]
    fn the_lease_lasts_as_long_as_a_strict_majority_counts() {
        let mut a = lease("abcd");
        a.pong(Millis(300), &id("b"), Millis(200));
        assert_eq!(
            a.leased_until(Millis(300)),
            Millis(0),
            "two of four are no majority"
        );
        a.pong(Millis(300), &id("c"), Millis(100));
        assert_eq!(a.leased_until(Millis(300)), Millis(1_100));
        a.pong(Millis(300), &id("d"), Millis(300));
        assert_eq!(a.leased_until(Millis(300)), Millis(1_200));
    }

    #[test]
    fn a_pong_counts_from_when_its_ping_was_sent_and_never_shortens() {
        let mut a = lease("ab");
        a.pong(Millis(900), &id("b"), Millis(500));
        a.pong(Millis(901), &id("b"), Millis(100));
        a.pong(Millis(902), &id("b"), Millis(7_000));
        assert_eq!(a.leased_until(Millis(902)), Millis(1_500));
    }

    #[test]
    fn who_voted_neither_counts_itself_nor_pongs() {
        let mut a = lease("abc");
        a.pong(Millis(0), &id("b"), Millis(0));
        assert_eq!(a.leased_until(Millis(0)), Millis(1_000));
        assert!(a.ponged(Millis(0), &id("b")));
        a.vote();
        assert_eq!(a.leased_until(Millis(0)), Millis(0));
        assert!(!a.ponged(Millis(0), &id("b")));
    }

    #[test]
    fn nobody_is_voted_out_while_a_promise_to_it_runs() {
        let mut a = lease("abc");
        assert!(a.ponged(Millis(100), &id("b")));
        assert!(!a.may_evict(Millis(1_349), &[id("b")], &[]));
        assert!(a.may_evict(Millis(1_350), &[id("b")], &[]));
        assert!(
            a.may_evict(Millis(100), &[id("b")], &[id("b")]),
            "the dead answer nobody"
        );
        assert!(
            a.may_evict(Millis(100), &[id("a")], &[]),
            "a voter counts itself no more"
        );
    }

    #[test]
    fn an_install_gives_every_member_a_fresh_promise() {
        let a = lease("ab");
        assert!(!a.may_evict(Millis(1_249), &[id("b")], &[]));
        assert!(a.may_evict(Millis(1_250), &[id("b")], &[]));
    }

    #[test]
    fn who_is_to_be_evicted_gets_no_pongs_so_that_its_promise_runs_out() {
        let mut a = lease("abc");
        a.withhold(&[id("b")], Millis(500));
        assert!(!a.ponged(Millis(499), &id("b")));
        assert!(a.ponged(Millis(499), &id("c")));
        assert!(
            a.ponged(Millis(500), &id("b")),
            "the proposal came to nothing"
        );
    }

    #[test]
    fn a_pong_that_waited_promises_from_when_it_leaves() {
        let mut a = lease("abc");
        a.defer_pong(&id("b"), Millis(700));
        assert_eq!(
            a.take_deferred_pong(Millis(900), &id("b")),
            Some(Millis(700))
        );
        assert_eq!(a.granted_until(&id("b")), Millis(2_150));
        assert_eq!(
            a.take_deferred_pong(Millis(901), &id("b")),
            None,
            "one pong for a ping"
        );
        a.defer_pong(&id("b"), Millis(950));
        a.vote();
        assert_eq!(
            a.take_deferred_pong(Millis(960), &id("b")),
            None,
            "a voter pongs nobody"
        );
    }

    #[test]
    fn a_pong_can_wait_while_the_last_one_counts_for_half_a_lease() {
        let mut a = lease("ab");
        assert!(!a.can_wait(Millis(0), &id("b")));
        a.pong(Millis(100), &id("b"), Millis(100));
        assert!(a.can_wait(Millis(599), &id("b")));
        assert!(!a.can_wait(Millis(600), &id("b")));
    }

    #[test]
    fn strangers_get_no_pong_and_count_nothing() {
        let mut a = lease("ab");
        assert!(!a.ponged(Millis(0), &id("x")));
        a.pong(Millis(0), &id("x"), Millis(0));
        assert_eq!(a.leased_until(Millis(0)), Millis(0));
    }

    #[test]
    fn a_node_alone_is_leased_until_it_votes() {
        let mut a = lease("a");
        assert_eq!(a.leased_until(Millis(5)), Millis(1_005));
        a.vote();
        assert_eq!(a.leased_until(Millis(5)), Millis(0));
    }
}
