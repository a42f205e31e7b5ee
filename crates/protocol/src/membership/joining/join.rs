//! The joiner's side of a join: a node follows a member, or a leader that bootstraps a cluster, and
//! starts over if that fails. Evicted nodes rejoin with exponential backoff.
//!
//! ```text
//!   start
//!     │   Join to a member, or to
//!     ▼   a leader that invites              ViewIs
//!  looking ─────────────────────▶ following ────────▶ member ──▶ next view, by majority
//!   │ ▲ ▲                             │                │  │
//!   │ │ └─ leader lost: ──────────────┘                │  │ no majority, all
//!   │ │    new incarnation                             │  │ others known dead
//!   │ └─── eviction confirmed: new incarnation ────────┘  ▼
//!   │ all known nodes follow                  all known nodes follow:
//!   └─────▶ member of a new cluster           continues, and reports the loss
//! ```
//!
//! Each incarnation asks only one node to admit it. That node may admit it and die before
//! announcing the view. Nobody can then mistake the next incarnation for the admitted one.
//!
//! Rule: **Join** (bootstrap).
//!
//! [`JoinState`] owns the timeouts of a joining node. It reads what [`Clusters`] reads, and returns
//! decisions: the machine changes the role, and begins the next incarnation.

use std::cmp::Reverse;

use super::discovery::Contacts;
use super::foreign::Clusters;
use super::hello::Hellos;
use crate::defect::Defect;
use crate::membership::facts::{Facts, TIMEOUT_HEARTBEATS};
use crate::membership::interface::{Effect, send};
use crate::membership::messages::{Msg, Role};
use crate::membership::rng::Rng;
use crate::membership::validate::ACCEPTED_INCARNATION_MAX;
use crate::types::{Member, Millis, NodeId, ViewId};
use crate::view::View;

/// The interval, in heartbeats, at which a follower retransmits its join request.
pub(crate) const JOIN_HEARTBEATS: u64 = 2;
/// The timeout, in heartbeats, for a lost leader to reconnect, and for links to a cluster's members
/// before a node asks to join.
const LINK_TIMEOUT_HEARTBEATS: u64 = 5;

/// The rejoin backoff resets once a node has been a member for this many heartbeats.
const STREAK_HEARTBEATS: u64 = 300;
/// The most times that the rejoin backoff doubles.
const STREAK_MAX: u32 = 6;

/// The timeouts of a node that is not a member.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct JoinState {
    rejoin: RejoinBackoff,
    /// When this incarnation first learnt of a member.
    found_member: Option<Millis>,
    /// Since when the link to this node's leader has been down.
    leader_lost: Option<Millis>,
}

/// The exponential backoff before an evicted node rejoins. A link that stays broken must not move
/// all data back and forth every few seconds (flapping), so each eviction soon after the last one
/// doubles the wait.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct RejoinBackoff {
    /// The number of consecutive evictions.
    streak: u32,
    /// When the node may ask to join even if not all members are linked.
    at: Millis,
    /// When the node may retry after a refusal.
    refused_until: Millis,
}

impl JoinState {
    /// Chooses the node to follow: a member of a cluster or, if there is none, the leader that
    /// invites this node. No cluster is bootstrapped while any linked node is a member.
    #[must_use]
    pub(crate) fn choose_leader(&mut self, clusters: Clusters) -> Option<NodeId> {
        let facts = clusters.facts;
        if facts.role != Role::Looking || facts.now < self.rejoin.refused_until {
            return None;
        }
        let leader = match best_member(clusters) {
            Some((member, view)) => self.has_waited_for(view, clusters).then_some(member)?,
            None => inviter(clusters)?,
        };
        self.leader_lost = None;
        Some(leader.clone())
    }

    /// Whether this node's leader can no longer be expected to admit it.
    pub(crate) fn is_hopeless(&self, facts: &Facts, hellos: &Hellos, leader: &NodeId) -> bool {
        let lost = self
            .leader_lost
            .is_some_and(|since| facts.now - since >= facts.heartbeats(LINK_TIMEOUT_HEARTBEATS));
        let has_resigned = hellos
            .of(leader)
            .is_some_and(|hello| hello.role != Role::Member && !hello.leads);
        // The leader may have been voted out, and not know it yet.
        let its = hellos.of(leader);
        let its = its.and_then(|hello| hello.view.as_ref());
        let mut views = hellos.iter().filter_map(|(_, g)| g.view.as_ref());
        let left_out = views.any(|view| {
            let later = |its: &View| its.cluster == view.cluster && its.epoch < view.epoch;
            its.is_some_and(later) && !view.contains(leader)
        });
        lost || has_resigned || left_out
    }

    pub(crate) fn on_link_up(&mut self, facts: &Facts, peer: &NodeId) {
        if facts.follows(peer) {
            self.leader_lost = None;
        }
    }

    pub(crate) fn on_link_down(&mut self, facts: &Facts, peer: &NodeId, refused: bool) {
        if facts.follows(peer) {
            // A refused connection means that the leader's process is gone, so the timeout expires
            // at once.
            self.leader_lost = Some(if refused { Millis(0) } else { facts.now });
        }
    }

    /// Cancels the backoff after an eviction or a refusal, because an operator has run `connect`.
    pub(crate) fn on_connect(&mut self, now: Millis) {
        (self.rejoin.at, self.rejoin.refused_until) = (now, now);
    }

    /// Backs off before the next join request. The name stays in use until an operator restarts one
    /// of the two nodes.
    pub(crate) fn on_name_in_use(&mut self, facts: &Facts) {
        self.rejoin.refused_until = facts.now + facts.heartbeats(TIMEOUT_HEARTBEATS);
    }

    /// Sets the rejoin backoff for the next incarnation, after this one was evicted.
    pub(crate) fn on_evicted(&mut self, facts: &Facts) {
        let streak = match facts.now - facts.joined < facts.heartbeats(STREAK_HEARTBEATS) {
            true => (self.rejoin.streak + 1).min(STREAK_MAX),
            false => 0,
        };
        let at = facts.now + Millis(facts.config.started().suspicion.0 << streak);
        self.rejoin = RejoinBackoff {
            streak,
            at,
            ..RejoinBackoff::default()
        };
    }

    /// Carries the backoff after an eviction or a refusal over to the next incarnation.
    pub(crate) fn next_incarnation(&self) -> Self {
        Self {
            rejoin: self.rejoin,
            ..Self::default()
        }
    }

    /// Whether this node has waited long enough to ask a member of `view` for admission. The first
    /// call starts the wait.
    fn has_waited_for(&mut self, view: &View, clusters: Clusters) -> bool {
        let facts = clusters.facts;
        let waited = facts.now - *self.found_member.get_or_insert(facts.now);
        let names = || view.ids().map(|id| &id.name);
        let others = || names().filter(|name| **name != facts.me.id.name);
        // If all members are linked, no broken link can get this node evicted again.
        let may_return =
            facts.now >= self.rejoin.at || others().all(|name| facts.links.has_name(name));
        let is_best = waited >= facts.heartbeats(TIMEOUT_HEARTBEATS)
            || clusters.is_best_score(clusters.score_of(view));
        // Members can reach a newcomer only through links.
        let has_met = waited >= facts.heartbeats(LINK_TIMEOUT_HEARTBEATS)
            || others().all(|name| clusters.contacts.was_called(name, clusters.hellos));
        may_return && is_best && has_met
    }
}

/// Asks `leader` to admit this node.
pub(crate) fn join(facts: &Facts, leader: &NodeId) -> Effect {
    let join = Msg::Join {
        member: facts.me.clone(),
        met: facts.links.ids().cloned().collect(),
    };
    send(leader, join)
}

/// Whether this incarnation must end because a peer knows the incarnation `known` of its name. Only
/// a non-member gives way, since it has no data to lose.
pub(crate) fn is_stale(facts: &Facts, known: u64) -> bool {
    facts.role != Role::Member
        && (facts.me.id.incarnation..ACCEPTED_INCARNATION_MAX).contains(&known)
}

/// This node's next incarnation, which is also greater than `known`.
pub(crate) fn next_identity(facts: &Facts, known: u64) -> Member {
    let mut me = facts.me.clone();
    let since = me.responsive_since.unwrap_or(me.id.incarnation);
    // A higher incarnation that a peer knows was that of another process.
    let has_lived = !facts.has_hung() && known <= me.id.incarnation;
    me.responsive_since = has_lived.then_some(since);
    if !facts.planted.has(Defect::Readmit) {
        me.id.incarnation = me.id.incarnation.max(known) + 1;
    }
    me
}

/// The last view of the cluster that a bootstrapping leader continues: its own, or else the latest
/// that a follower remembers.
pub(crate) fn former_cluster(
    facts: &Facts,
    contacts: &Contacts,
    hellos: &Hellos,
) -> Option<ViewId> {
    let follows_me = Role::Following(facts.me.id.clone());
    let followers = hellos.iter().filter(|(_, it)| it.role == follows_me);
    let theirs = followers.filter_map(|(_, hello)| hello.latest);
    contacts.latest().or_else(|| theirs.max())
}

/// The initial view, with only the leader in it. It continues the epochs of the `former` cluster,
/// so that nodes with an older view give way.
pub(crate) fn bootstrap_view(facts: &Facts, former: Option<ViewId>, rng: &mut Rng) -> View {
    let mut view = facts.view.clone();
    if let Some(former) = former.filter(|_| !facts.planted.has(Defect::AnotherCluster)) {
        view.cluster = former.cluster;
        view.epoch = former.epoch.after_loss(rng.next_u64());
    }
    view
}

/// The linked member whose cluster is the best match for this node, and its view.
fn best_member(clusters: Clusters<'_>) -> Option<(&NodeId, &View)> {
    let members = clusters.hellos.iter().filter_map(|(id, hello)| {
        let view = hello.view.as_ref()?;
        clusters.may_join(id, hello, view).then_some((id, view))
    });
    members.max_by_key(|(id, view)| (clusters.score_of(view), view.id(), Reverse(*id)))
}

/// The first leader that invites this node to bootstrap a cluster.
fn inviter(clusters: Clusters<'_>) -> Option<&NodeId> {
    let inviting = clusters.hellos.iter().find(|(id, hello)| {
        hello.invites > 0
            && hello.role == Role::Looking
            && id.name < clusters.facts.me.id.name
            && clusters.may_bootstrap_with(id, hello)
    });
    inviting.map(|(id, _)| id)
}

#[cfg(test)]
mod tests {
    //! Tests whom a node follows, and when it begins its next incarnation.

    use crate::membership::tests::*;

    #[test]
    fn two_evicted_at_once_come_back_to_the_cluster_and_bootstrap_none_of_their_own() {
        let mut net = Net::cluster(5);
        net.isolate(&[3, 4], &[0, 1, 2]);
        net.until(5_000, "an eviction", |net| net.serving(&[0, 1, 2]));
        net.partitions.clear();
        net.until(6_000, "five again", |net| net.serving(&[0, 1, 2, 3, 4]));
        assert_eq!(
            net.sims[3].node.view().cluster,
            net.sims[0].installed[0].cluster
        );
    }

    #[test]
    fn an_evicted_node_reports_that_it_has_lived_unless_it_has_hung() {
        let mut net = Net::new(3);
        for place in 1..3 {
            net.connect(place, 0, place as u64);
            net.until(4_000, "it joins", |net| net.serving(&[0, 1, 2][..=place]));
        }
        let mut after_eviction = |fault: fn(&mut Net)| {
            net.run(20_000);
            fault(&mut net);
            net.isolate(&[2], &[0, 1]);
            net.until(5_000, "an eviction", |net| net.serving(&[0, 1]));
            net.partitions.clear();
            net.sims[2].stopped = false;
            net.until(20_000, "three again", |net| net.serving(&[0, 1, 2]));
            net.sims[0].node.view().members[2].responsive_since
        };
        assert_eq!(after_eviction(|_| ()), Some(1));
        assert_eq!(after_eviction(|_| ()), Some(1));
        assert_eq!(after_eviction(|net| net.sims[2].stopped = true), None);
        assert!(after_eviction(|_| ()) > Some(3));
        assert_eq!(after_eviction(|net| net.input(2, Input::Hung)), None);
    }

    #[test]
    fn a_node_reports_no_incarnation_of_another_process_as_its_own() {
        let facts = Alone::listed(2, Planted::NONE).node.facts().clone();
        let since = |known| super::next_identity(&facts, known).responsive_since;
        assert_eq!((since(1), since(2)), (Some(1), None));
    }

    #[test]
    fn a_lower_incarnation_is_told_the_known_one_and_takes_the_next() {
        let mut net = Net::cluster(2);
        net.kill(1);
        net.restart(1, 77);
        net.until(2_500, "both again", |net| net.serving(&[0, 1]));
        net.kill(1);
        net.run(200);
        net.restart(1, 3);
        net.connect(1, 0, 6);
        net.until(5_000, "both again", |net| net.serving(&[0, 1]));
        assert_eq!(net.sims[1].node.me().id.incarnation, 78);
        assert_eq!(net.answer(6), Some(Ok(())));
    }

    #[test]
    fn a_member_keeps_its_incarnation_whatever_others_know() {
        let node = Net::cluster(3).sims[0].node.clone();
        let from = member(1, 1).id;
        let msg = Msg::Refused(JoinRefusal::Evicted { known: 5 });
        for input in [Input::Stale { known: 5 }, Input::Message { from, msg }] {
            let out = step(&mut node.clone(), input);
            assert!(
                !out.iter().any(|e| matches!(e, Effect::Rejoin(_))),
                "{out:?}"
            );
        }
    }

    #[test]
    fn a_node_that_abandons_its_leader_begins_a_new_incarnation() {
        breaks(Defect::OldIncarnationLooks, |planted| {
            let mut a = Alone::listed(2, planted);
            let b = member(1, 1);
            a.step(Input::LinkUp(b.clone()));
            let view = View::alone(ClusterId(7), b.clone());
            a.hear(
                &b,
                Msg::Hello(Box::new(Hello {
                    view: Some(view),
                    ..empty_hello(Role::Member)
                })),
            );
            a.now = a.now + Millis(5_000);
            a.step(Input::Tick);
            assert_eq!(a.node.facts().role, Role::Following(b.id.clone()));
            a.step(Input::LinkDown {
                peer: b.id,
                refused: true,
            });
            a.node.me().id.incarnation == 2 && a.node.facts().role == Role::Looking
        });
    }

    #[test]
    fn a_cluster_that_is_bootstrapped_after_another_continues_its_epochs() {
        breaks(Defect::AnotherCluster, |planted| {
            let mut a = Alone::listed(2, planted);
            let b = member(1, 1);
            let former = ViewId {
                epoch: Epoch(17),
                cluster: ClusterId(7),
            };
            a.step(Input::LinkUp(b.clone()));
            a.hear(
                &b,
                Msg::Hello(Box::new(Hello {
                    latest: Some(former),
                    ..empty_hello(Role::Looking)
                })),
            );
            (a.serials, a.latest) = (1, Some(former));
            a.follow(&b);
            assert!(a.has_bootstrapped());
            let view = a.node.view();
            view.cluster == former.cluster && view.epoch.is_after_loss(former.epoch)
        });
    }

    /// A node that follows b, a member of a cluster.
    fn follower(n: usize) -> (Alone, Member) {
        let (mut a, b) = (Alone::listed(n, Planted::NONE), member(1, 1));
        meet_member(&mut a, &b, 7, 1);
        a.now = a.now + Millis(5_000);
        a.step(Input::Tick);
        assert_eq!(a.node.facts().role, Role::Following(b.id.clone()));
        (a, b)
    }

    #[test]
    fn a_node_that_is_refused_begins_a_new_incarnation_and_backs_off() {
        let (mut a, b) = follower(2);
        a.hear(&b, Msg::Refused(JoinRefusal::NameInUse));
        assert_eq!(
            (a.node.me().id.incarnation, &a.node.facts().role),
            (2, &Role::Looking)
        );
        meet_member(&mut a, &b, 7, 1);
        a.now = a.now + Millis(4_900);
        a.step(Input::Tick);
        assert_eq!(a.node.facts().role, Role::Looking);
        a.now = a.now + Millis(2_000);
        a.step(Input::Tick);
        a.now = a.now + Millis(2_000);
        a.step(Input::Tick);
        assert_eq!(a.node.facts().role, Role::Following(b.id));
    }

    #[test]
    fn a_later_view_of_another_cluster_says_nothing_of_the_leader() {
        let (mut a, b) = follower(2);
        meet_member(&mut a, &member(2, 1), 8, 9);
        assert_eq!(
            (a.node.me().id.incarnation, &a.node.facts().role),
            (1, &Role::Following(b.id))
        );
    }

    #[test]
    fn an_evicted_node_comes_back_early_only_if_it_reaches_all_members() {
        let view = |members: &[usize]| View {
            epoch: Epoch(3),
            members: members.iter().map(|place| member(*place, 1)).collect(),
            ..View::alone(ClusterId(7), member(1, 1))
        };
        // The list has a fourth node, which has left long ago.
        for (members, waits) in [(&[1, 2][..], true), (&[1], false)] {
            let (mut a, b) = (Alone::listed(4, Planted::NONE), member(1, 1));
            a.node.entry_mut().rejoin.at = a.now + Millis(10_000);
            meet_member_of(&mut a, &b, view(members));
            a.now = a.now + Millis(5_000);
            a.step(Input::Tick);
            assert_eq!(a.node.facts().role == Role::Looking, waits);
            a.now = a.now + Millis(5_000);
            a.step(Input::Tick);
            assert_eq!(a.node.facts().role, Role::Following(b.id));
        }
    }

    #[test]
    fn a_leader_that_was_voted_out_is_abandoned() {
        let (mut a, _) = follower(2);
        meet_member(&mut a, &member(2, 1), 7, 2);
        assert_eq!(a.node.me().id.incarnation, 2);
    }

    #[test]
    fn the_wait_after_an_eviction_outlasts_a_leader() {
        let (mut a, b) = follower(2);
        a.node.entry_mut().rejoin.at = a.now + Millis(10_000);
        let before = a.node.entry_mut().rejoin;
        let (peer, refused) = (b.id, true);
        a.step(Input::LinkDown { peer, refused });
        assert_eq!(
            (a.node.me().id.incarnation, a.node.entry_mut().rejoin),
            (2, before)
        );
    }

    #[test]
    fn the_wait_doubles_with_each_eviction_in_a_row_up_to_a_limit() {
        let (a, _) = follower(2);
        let (mut facts, mut entry) = (a.node.facts().clone(), super::JoinState::default());
        facts.joined = facts.now;
        for times in [2, 4, 8, 16, 32, 64, 64] {
            entry.on_evicted(&facts);
            let wait = entry.rejoin.at - facts.now;
            assert_eq!(wait.0, times * facts.timings().suspicion.0);
        }
    }
}
