//! Chain replication for one keeper: the reply to a forwarded write travels with the copy, and the
//! keeper passes it on. The caller then does not wait for the acknowledgement.
//!
//! ```text
//!   caller ── Forward ──▶ owner ── Put, Delegate ──▶ keeper ── KeeperReply ──▶ caller
//! ```
//!
//! A forwarded write takes three hops instead of four, and two if the caller is the keeper.
//!
//! Rule: **Delegated reply** (owner).
//!
//! - *No acknowledged write is lost.* The keeper passes a reply on only if it has that version, in
//!   the owner's epoch. That is the very condition under which it acknowledges the copy.
//! - *Only the owner needs a lease*, when it has handled the request. The write takes effect at
//!   that moment, and the detour only delays the reply, as the network may. A later view that keeps
//!   either node has the write: the owner has it already, and the keeper stores it before it
//!   installs that view. A view without both is a reported loss, as for any earlier write.
//! - *The owner is the fallback.* It holds the reply as usual, and caches it at the
//!   acknowledgement. It sends the reply itself if the keeper has refused a copy, or if the copy or
//!   the request is retransmitted. If the keeper's message is late or lost, a retransmission finds
//!   the reply in the owner's reply cache.
//! - *A durable reply waits for both disks.* The owner delegates it when its own disk has the
//!   version, unless the keeper has acknowledged the copy by then. The keeper passes it on after a
//!   group commit. The owner replies too, and the caller takes the first answer. To a near keeper,
//!   the send queue usually drops such a delegation.
//!
//! The rule's state is a flag in [`HeldReply`], which `revoke_delegations` clears. The shard's
//! send queue sends each delegated reply after its copy.

use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::epoch::context::StepContext;
use crate::engine::messages::{DelegatedReply, Msg};
use crate::engine::queues::pending::{HeldReply, Origin};
use crate::engine::slots::{Own, Rec};
use crate::types::{Key, NodeId};

/// The longest reply that is delegated. A longer one costs more to copy twice than the hop saves.
const REPLY_BYTES_MAX: usize = 1_024;

/// Sends a reply after the copy of `own`, if the rule applies, and returns whether it does. The
/// caller ensures that this node has a lease. With `is_durable`, its disk has the version.
pub(crate) fn send(
    cx: &StepContext,
    (key, own): (&Key, &Own),
    held: &HeldReply,
    is_durable: bool,
    out: &mut dyn Effects,
) -> bool {
    let (layout, pending) = (&cx.layout, held.pending());
    let (Origin::Peer(caller, token), [(keeper, _)]) = (pending.origin(), &own.keepers[..]) else {
        return false;
    };
    // A keeper without memory may refuse the copy. A retry may follow a reply that was lost.
    let is_delivery_likely = cx.headroom.refusing.is_empty() && !pending.request().again;
    if !is_delivery_likely || held.reply().len() > REPLY_BYTES_MAX || !layout.serves() {
        return false;
    }
    let Some(caller) = layout.placement().position(caller) else {
        return false;
    };
    let delegated = DelegatedReply {
        token: *token,
        caller: caller as u32,
        key: key.clone(),
        gen_: own.gen_,
        ver: held.ver(),
        reply: held.reply().clone(),
        is_durable,
    };
    out.send(keeper, Msg::Delegate(delegated));
    true
}

/// The node to which a keeper passes the reply on. None if the keeper's record lacks the version.
pub(crate) fn caller_of<'a>(
    cx: &'a StepContext,
    delegated: &DelegatedReply,
    rec: Option<&Rec>,
) -> Option<&'a NodeId> {
    let is_kept = rec.is_some_and(|rec| rec.has(delegated.gen_, delegated.ver));
    let caller = cx.layout.placement().at(delegated.caller);
    caller.filter(|_| is_kept || cx.planted.has(Defect::DelegatedUnkept))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Effect, Input, Request};
    use crate::types::Epoch;

    /// The owner handles a write from c. Returns its message to the keeper, if any.
    fn write(owner: &mut Fixture, request: Request) -> Option<Msg> {
        owner.hear("c@h", owner.forward(7, request));
        let effects = owner.ran("one", Some("1"));
        assert_eq!(sent_to("c@h", &effects), [] as [&Msg; 0]);
        sent_to("b@h", &effects).pop().cloned()
    }

    fn direct_reply() -> Msg {
        let answer = CallAnswer::Reply(data("one"));
        Msg::Reply { token: 7, answer }
    }

    #[test]
    fn the_keeper_passes_a_reply_on_only_with_its_version() {
        let mut owner = Fixture::of("a@h");
        let delegated = write(&mut owner, request(1)).expect("it delegates");
        let mut keeper = Fixture::of("b@h");
        assert_eq!(keeper.hear("a@h", delegated.clone()), []);
        keeper.put("a@h", 1, 0, "0");
        assert_eq!(keeper.hear("a@h", delegated.clone()), []);
        keeper.put("a@h", 1, 1, "1");
        let passed_on = Msg::KeeperReply {
            token: 7,
            owner: 0,
            reply: data("one"),
        };
        assert_eq!(sent_to("c@h", &keeper.hear("a@h", delegated)), [&passed_on]);
        assert_eq!(sent_to("c@h", &owner.acked("b@h", 1)), [] as [&Msg; 0]);
    }

    #[test]
    fn a_keeper_that_is_the_caller_answers_its_client_at_once() {
        let mut keeper = Fixture::of("b@h");
        keeper.ask_with(Some("a@h"), 11, request(1));
        keeper.put("a@h", 1, 1, "1");
        let delegated = DelegatedReply {
            token: 1,
            caller: 1,
            key: keeper.key.clone(),
            gen_: Epoch(1),
            ver: 1,
            reply: data("one"),
            is_durable: false,
        };
        let effects = keeper.hear("a@h", Msg::Delegate(delegated));
        assert_eq!(answers(&effects), [reply(11, "one")]);
    }

    #[test]
    fn the_owner_replies_itself_after_it_had_no_lease() {
        let mut owner = Fixture::of("a@h");
        owner.leased = false;
        assert_eq!(write(&mut owner, request(1)), None);
        owner.leased = true;
        assert_eq!(sent_to("c@h", &owner.acked("b@h", 1)), [&direct_reply()]);
    }

    #[test]
    fn the_owner_replies_itself_after_a_retransmission_or_a_refused_copy() {
        let retransmit_copy = |owner: &mut Fixture| {
            let is_copy = |effect: &Effect| matches!(effect, Effect::Copy { .. });
            assert!((0..20).any(|_| owner.step(Input::Tick).iter().any(is_copy)));
        };
        let retry = |owner: &mut Fixture| {
            owner.hear("c@h", owner.forward(7, retried(1)));
        };
        let refuse = |owner: &mut Fixture| {
            owner
                .engine
                .not_kept(&id("b@h"), &owner.key, &mut Vec::new())
        };
        for fail in [retransmit_copy as fn(&mut Fixture), retry, refuse] {
            let mut owner = Fixture::of("a@h");
            write(&mut owner, request(1)).expect("it delegates");
            fail(&mut owner);
            assert_eq!(sent_to("c@h", &owner.acked("b@h", 1)), [&direct_reply()]);
        }
    }
}
