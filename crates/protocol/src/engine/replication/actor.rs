//! Starts and restarts actors. An owner passes requests to its actor in order, and keeps each
//! request until the actor has handled it. If the actor exits, its successor starts from the latest
//! state, and gets the remaining requests.
//!
//! Rule: **Restart** (owner).
//!
//! The rule touches only the slot that it is given: the status of the actor, and its request queue.

use crate::blob::Blob;
use crate::defect::{Defect, Planted};
use crate::engine::effect::{Effect, Effects};
use crate::engine::queues::pending::PendingRequest;
use crate::engine::request::MailboxQueue;
use crate::engine::slots::{ActorStatus, OwnedSlot};

/// Starts the actor from the state that its keepers have or are being sent.
pub(crate) fn start(own: &mut OwnedSlot<'_>, out: &mut dyn Effects) {
    own.set_status(ActorStatus::Up);
    out.push(Effect::Start {
        key: own.key().clone(),
        gen_: own.gen_,
        data: own.data.clone(),
    });
}

/// Queues a request for the actor, and starts the actor if it is down.
pub(crate) fn run(
    own: &mut OwnedSlot<'_>,
    pending: PendingRequest,
    planted: Planted,
    out: &mut dyn Effects,
) {
    if own.status == ActorStatus::Down {
        debug_assert!(
            own.running.is_empty(),
            "an actor with requests does not stay down"
        );
        start(own, out);
    }
    if own.status == ActorStatus::Up {
        pass(own, &pending, planted, out);
    }
    own.running_mut().push_back(pending);
}

/// Records that the actor handles the oldest request of this queue next.
pub(crate) fn overtake(own: &mut OwnedSlot<'_>, queue: MailboxQueue, planted: Planted) {
    let is_next = |pending: &PendingRequest| pending.request().queue() == queue;
    let at = own.running.iter().position(is_next);
    if let Some(at) = at.filter(|_| !planted.has(Defect::OvertakingIgnored)) {
        own.running_mut().promote(at);
    }
}

/// Records that the actor has exited. With `again`, its supervisor restarts it later.
pub(crate) fn exited(
    own: &mut OwnedSlot<'_>,
    again: bool,
    planted: Planted,
    out: &mut dyn Effects,
) {
    if again {
        return own.set_status(ActorStatus::Restarting);
    }
    own.set_status(ActorStatus::Down);
    if !own.running.is_empty() {
        restart(own, planted, out);
    }
}

/// Starts the successor of an actor that has exited, and passes it the unhandled requests.
pub(crate) fn restart(own: &mut OwnedSlot<'_>, planted: Planted, out: &mut dyn Effects) {
    if own.status == ActorStatus::Up {
        return;
    }
    start(own, out);
    for pending in own.running.iter() {
        pass(own, pending, planted, out);
    }
}

/// Removes a request that its client has cancelled, unless the actor is up and may be working on
/// it.
pub(crate) fn withdraw(own: &mut OwnedSlot<'_>, token: u64) -> Option<PendingRequest> {
    if own.status == ActorStatus::Up {
        return None;
    }
    let at = own.running.iter().position(|p| p.token() == Some(token))?;
    own.running_mut().remove(at)
}

/// Passes a request to the actor, with the id by which the actor deduplicates retries.
fn pass(own: &OwnedSlot<'_>, pending: &PendingRequest, planted: Planted, out: &mut dyn Effects) {
    debug_assert!(
        own.status == ActorStatus::Up,
        "only a started actor gets requests"
    );
    let mut request = pending.request().clone();
    if planted.has(Defect::NoDedup) {
        request.payload = Blob::from(request.call());
        (request.id, request.once, request.again) = (None, false, false);
    }
    let (key, gen_) = (own.key().clone(), own.gen_);
    out.push(Effect::Run { key, gen_, request });
}

#[cfg(test)]
mod tests {
    //! Tests what happens to requests when their actor exits.

    use crate::engine::tests::*;
    use crate::engine::{Effect, Input};
    use crate::types::Epoch;

    fn exit(shard: &mut Fixture, again: bool) -> Vec<Effect> {
        let (key, gen_) = (shard.key.clone(), Epoch(1));
        shard.step(Input::Exited { key, gen_, again })
    }

    fn restart(shard: &mut Fixture, gen_: u64) -> Vec<Effect> {
        let (key, gen_) = (shard.key.clone(), Epoch(gen_));
        shard.step(Input::Restart { key, gen_ })
    }

    #[test]
    fn an_actor_that_ends_leaves_its_requests_to_its_successor() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.ask(2, request(2));
        assert_eq!(exit(&mut shard, true), []);
        assert_eq!(runs(&shard.ask(3, request(3))), 0);
        let effects = restart(&mut shard, 1);
        assert_eq!(starts(&effects), [&data("1")]);
        assert_eq!(runs(&effects), 2);
    }

    #[test]
    fn an_actor_that_ended_is_started_by_the_next_request() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        assert_eq!(exit(&mut shard, false), []);
        assert_eq!(starts(&shard.ask(2, request(2))), [&data("1")]);
    }

    #[test]
    fn an_actor_that_ended_is_started_once_and_by_what_waits_for_it() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        exit(&mut shard, false);
        assert_eq!(starts(&shard.ask(2, request(2))).len(), 1);
        assert_eq!(starts(&shard.ask(3, request(3))).len(), 0);
        let effects = exit(&mut shard, false);
        assert_eq!((starts(&effects).len(), runs(&effects)), (1, 2));
        assert_eq!(restart(&mut shard, 1), []);
        exit(&mut shard, true);
        assert_eq!(restart(&mut shard, 0), []);
    }

    #[test]
    fn a_request_is_cancelled_only_while_no_actor_has_it() {
        for is_up in [true, false] {
            let mut shard = Fixture::owner_of_an_unacked_version();
            shard.ask(2, request(2));
            if is_up {
                shard.cancel(2);
                exit(&mut shard, true);
            } else {
                exit(&mut shard, true);
                shard.cancel(2);
            }
            assert_eq!(runs(&restart(&mut shard, 1)), usize::from(is_up));
        }
    }
}
