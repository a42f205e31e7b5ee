//! Gossips decided views, and decides how this node reacts to another node's view.
//!
//! Rule: **Gossip** (views).
//!
//! A node that sees an earlier epoch sends its view, and a node that sees a later epoch requests
//! that view. A member that learns of its eviction asks for confirmation before it drops its data.
//!
//! [`Outvoted`] owns the one view that this node has to retransmit. The rule reads the facts, and
//! returns a [`GossipAction`].

use crate::defect::Defect;
use crate::membership::facts::Facts;
use crate::membership::interface::{Effect, send};
use crate::membership::messages::{Msg, Role};
use crate::membership::validate;
use crate::types::{Epoch, NodeId};
use crate::view::View;

/// How this node reacts to a view received from another node.
#[must_use]
pub(crate) enum GossipAction {
    Ignore,
    /// Reply with this node's own view, which is later.
    Correct,
    /// Ask the sender to confirm the view.
    AskBack,
    Install,
    /// End this incarnation, which was evicted.
    Evicted,
}

/// Judges a view received from another node. `asked` is the epoch in which this node requested it,
/// or 0. The error explains why the view is invalid.
pub(crate) fn judge(facts: &Facts, view: &View, asked: Epoch) -> Result<GossipAction, String> {
    validate::check_view(view)?;
    let (me, own) = (&facts.me.id, &facts.view);
    let admitted = view.contains(me);
    // The members of a view without this node may have died since, and this node may hold the only
    // remaining data. So it drops its data only when a running member confirms the view.
    let confirmed = asked == own.epoch || facts.planted.has(Defect::NotAskedBack);
    let install = || validate::check_releases(&view.members).map(|()| GossipAction::Install);
    Ok(match facts.role {
        Role::Looking if admitted => {
            return Err(format!(
                "a view of epoch {} admits {me}, which has not asked to join; expected a view without it",
                view.epoch
            ));
        }
        Role::Following(_) if admitted => install()?,
        Role::Looking | Role::Following(_) => GossipAction::Ignore,
        Role::Member if view.cluster != own.cluster || view.epoch == own.epoch => {
            GossipAction::Ignore
        }
        Role::Member if view.epoch < own.epoch => GossipAction::Correct,
        Role::Member if admitted => install()?,
        Role::Member if confirmed => GossipAction::Evicted,
        Role::Member => GossipAction::AskBack,
    })
}

/// Whether a ping of `epoch` comes from a member with the same view. If not, requests the sender's
/// view or sends this node's.
pub(crate) fn is_current_ping(
    facts: &Facts,
    from: &NodeId,
    epoch: Epoch,
    out: &mut Vec<Effect>,
) -> bool {
    if epoch > facts.view.epoch || facts.role != Role::Member {
        out.push(facts.view_wanted(from));
        return false;
    }
    if epoch < facts.view.epoch || !facts.view.contains(from) {
        // The sender is behind, was evicted, or has this node in a view of another cluster.
        out.push(facts.view_is(from, Epoch(0)));
        return false;
    }
    true
}

/// Like [`is_current_ping`], for a Paxos message. A non-member has no vote, and is not sent the
/// view here: it gets the view in reply to its pings.
pub(crate) fn is_current_step(
    facts: &Facts,
    from: &NodeId,
    epoch: Epoch,
    out: &mut Vec<Effect>,
) -> bool {
    let is_member = facts.view.contains(from);
    if epoch > facts.view.epoch {
        out.push(facts.view_wanted(from));
    } else if epoch < facts.view.epoch && is_member {
        out.push(facts.view_is(from, Epoch(0)));
    }
    epoch == facts.view.epoch && is_member
}

/// Sends this node's view to a peer that requested it in the epoch `asked`, if this node is a
/// member.
pub(crate) fn on_view_wanted(facts: &Facts, from: &NodeId, asked: Epoch, out: &mut Vec<Effect>) {
    if facts.role == Role::Member {
        out.push(facts.view_is(from, asked));
    }
}

/// Announces the decided view `next` to the members of the installed view and to the newcomers.
pub(crate) fn announce(facts: &Facts, next: &View, out: &mut Vec<Effect>) {
    let joined = next.ids().filter(|id| !facts.view.contains(id));
    let all = facts.view.ids().chain(joined);
    show(next, all.filter(|id| **id != facts.me.id), out);
}

/// A view that this node has decided, and that evicts this node. The remaining members may be able
/// to learn of the decision only from this node, whose links end with its incarnation. So the
/// incarnation stays up and retransmits the view, until one of them shows the same view.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Outvoted(View);

impl Outvoted {
    pub(crate) fn by(view: View) -> Self {
        Self(view)
    }

    pub(crate) fn repeat(&self, facts: &Facts, out: &mut Vec<Effect>) {
        let linked = self.0.ids().filter(|id| facts.links.contains(id));
        show(&self.0, linked, out);
    }
}

fn show<'a>(view: &View, to: impl Iterator<Item = &'a NodeId>, out: &mut Vec<Effect>) {
    out.extend(to.map(|id| {
        let (view, asked) = (view.clone(), Epoch(0));
        send(id, Msg::ViewIs { view, asked })
    }));
}

#[cfg(test)]
mod tests {
    //! Tests how a node learns that it was voted out.

    use crate::membership::tests::*;

    #[test]
    fn a_node_evicted_while_alive_comes_back_as_a_new_incarnation() {
        let mut net = Net::cluster(3);
        net.isolate(&[2], &[0, 1]);
        net.until(4_000, "an eviction", |net| net.serving(&[0, 1]));
        assert_eq!(net.status(2), Status::Suspended);
        assert_eq!(
            net.seen_by(2),
            [0, 1, 2],
            "it keeps its state until it learns of its eviction"
        );
        net.partitions.clear();
        net.until(3_000, "three again", |net| net.serving(&[0, 1, 2]));
        assert_eq!(net.sims[2].node.me().id.incarnation, 2);
    }

    #[test]
    fn a_stopped_process_that_resumes_comes_back_as_a_new_incarnation() {
        let mut net = Net::cluster(3);
        net.sims[0].stopped = true;
        net.until(4_000, "an eviction", |net| net.serving(&[1, 2]));
        net.sims[0].stopped = false;
        net.until(3_000, "three again", |net| net.serving(&[0, 1, 2]));
        assert_eq!(net.sims[0].node.me().id.incarnation, 2);
    }

    #[test]
    fn a_node_gives_its_data_up_only_when_a_living_member_says_so() {
        breaks(Defect::NotAskedBack, |planted| {
            let net = Net::cluster(3);
            let mut node = net.sims[2].node.clone();
            node.plant(planted);
            let (from, epoch) = (member(1, 1).id, node.view().epoch);
            let view = node.view().next(&[member(2, 1).id], None, &[]);
            let mut hear = |asked| {
                let (from, view, mut out) = (from.clone(), view.clone(), Vec::new());
                let msg = Msg::ViewIs { view, asked };
                node.handle(Millis(net.now), Input::Message { from, msg }, &mut out);
                out
            };
            let asks = hear(Epoch(0)) == [send(&from, Msg::ViewWanted { epoch })];
            assert!(!asks || hear(epoch).contains(&Effect::Rejoin(member(2, 2))));
            asks
        });
    }
}
