//! Spreads decided views, and decides what a view of another node means for this one.
//!
//! Rule: **News of views** (views).
//!
//! A node that sees an earlier epoch shows its view, and a node that sees a later one asks for it. A member that hears that it was
//! voted out asks for a confirmation before it gives up its data.
//!
//! [`Outvoted`] owns the one view that this node has to repeat. The rule reads the facts, and returns a [`Verdict`].

use super::facts::Facts;
use super::interface::{Effect, send};
use super::messages::{Msg, Role};
use super::sound;
use crate::protocol::defect::Defect;
use crate::protocol::types::{Epoch, NodeId};
use crate::protocol::view::View;

/// What this node does about a view that another node shows.
#[must_use]
pub(super) enum Verdict {
    Ignore,
    /// Show this node's own view, which is later.
    Correct,
    /// Ask the sender to confirm the view.
    AskBack,
    Install,
    /// End this life, which was voted out.
    Evicted,
}

/// Judges a view that another node shows. `asked` is the epoch in which this node asked for it, or 0. The error says why no correct
/// node shows that view.
pub(super) fn judge(facts: &Facts, view: &View, asked: Epoch) -> Result<Verdict, String> {
    sound::check_view(view)?;
    let (me, own) = (&facts.me.id, &facts.view);
    let admitted = view.contains(me);
    // The members of a view without this node may have died since, and this node may have the only data that is left. So it gives
    // up its data only when a running member confirms the view.
    let confirmed = asked == own.epoch || facts.planted.has(Defect::NotAskedBack);
    Ok(match facts.role {
        Role::Looks if admitted => {
            return Err(format!(
                "a view of epoch {} admits {me}, which has not asked to join; expected a view without it",
                view.epoch
            ));
        }
        Role::Follows(_) if admitted => Verdict::Install,
        Role::Looks | Role::Follows(_) => Verdict::Ignore,
        Role::Member if view.cluster != own.cluster || view.epoch == own.epoch => Verdict::Ignore,
        Role::Member if view.epoch < own.epoch => Verdict::Correct,
        Role::Member if admitted => Verdict::Install,
        Role::Member if confirmed => Verdict::Evicted,
        Role::Member => Verdict::AskBack,
    })
}

/// Whether a ping of `epoch` comes from a member with the same view. If not, this asks for the sender's view, or shows this node's.
pub(super) fn is_current_ping(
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

/// The same for a step of the agreement. An outsider has no vote, and is not shown the view: the answer to its pings does that.
pub(super) fn is_current_step(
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

/// Shows this node's view to a peer that asks for it in the epoch `asked`, if this node is a member.
pub(super) fn on_view_wanted(facts: &Facts, from: &NodeId, asked: Epoch, out: &mut Vec<Effect>) {
    if facts.role == Role::Member {
        out.push(facts.view_is(from, asked));
    }
}

/// Tells the members of the installed view, and the newcomers, that `next` is decided.
pub(super) fn announce(facts: &Facts, next: &View, out: &mut Vec<Effect>) {
    let joined = next.ids().filter(|id| !facts.view.contains(id));
    let all = facts.view.ids().chain(joined);
    show(next, all.filter(|id| **id != facts.me.id), out);
}

/// A view that this node has decided, and that leaves it out. The members that stay may hear of the decision only from this node,
/// whose links end with its life. So this life goes on, and repeats the view, until one of them shows that view as well.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Outvoted(View);

impl Outvoted {
    pub(super) fn by(view: View) -> Self {
        Self(view)
    }

    pub(super) fn repeat(&self, facts: &Facts, out: &mut Vec<Effect>) {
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
mod tests;
