//! Starts and restarts actors. An owner passes requests to its actor in order, and keeps each
//! request until the actor has handled it. If the actor exits, its successor starts from the latest
//! state, and gets the remaining requests.
//!
//! Rule: **Restart** (owner).
//!
//! The rule touches only the slot that it is given: the status of the actor, and its request queue.

use super::books::PendingRequest;
use super::effect::{Effect, Effects};
use super::slots::{OwnedSlot, ServerStatus};
use crate::protocol::blob::Blob;
use crate::protocol::defect::{Defect, Planted};

/// Starts the actor from the state that its keepers have or are being sent.
pub(super) fn start(own: &mut OwnedSlot<'_>, out: &mut dyn Effects) {
    own.set_server(ServerStatus::Up);
    out.push(Effect::Start {
        key: own.key().clone(),
        gen_: own.gen_,
        data: own.data.clone(),
    });
}

/// Queues a request for the actor, and starts the actor if it is down.
pub(super) fn run(
    own: &mut OwnedSlot<'_>,
    pending: PendingRequest,
    planted: Planted,
    out: &mut dyn Effects,
) {
    if own.server == ServerStatus::Down {
        start(own, out);
    }
    if own.server == ServerStatus::Up {
        pass(own, &pending, planted, out);
    }
    own.running_mut().push_back(pending);
}

/// Records that the actor has exited. With `again`, its supervisor restarts it later.
pub(super) fn exited(
    own: &mut OwnedSlot<'_>,
    again: bool,
    planted: Planted,
    out: &mut dyn Effects,
) {
    if again {
        return own.set_server(ServerStatus::Restarting);
    }
    own.set_server(ServerStatus::Down);
    if !own.running.is_empty() {
        restart(own, planted, out);
    }
}

/// Starts the successor of an actor that has exited, and passes it the unhandled requests.
pub(super) fn restart(own: &mut OwnedSlot<'_>, planted: Planted, out: &mut dyn Effects) {
    if own.server == ServerStatus::Up {
        return;
    }
    start(own, out);
    for pending in own.running.iter() {
        pass(own, pending, planted, out);
    }
}

/// Removes a request that its client has cancelled, unless the actor is up and may be working on
/// it.
pub(super) fn withdraw(own: &mut OwnedSlot<'_>, token: u64) -> Option<PendingRequest> {
    if own.server == ServerStatus::Up {
        return None;
    }
    let at = own.running.iter().position(|p| p.token() == Some(token))?;
    own.running_mut().remove(at)
}

/// Passes a request to the actor, with the id by which the actor deduplicates retries.
fn pass(own: &OwnedSlot<'_>, pending: &PendingRequest, planted: Planted, out: &mut dyn Effects) {
    let mut request = pending.request().clone();
    if planted.has(Defect::NoDedup) {
        request.payload = Blob::from(request.call());
        (request.id, request.once, request.again) = (None, false, false);
    }
    let (key, gen_) = (own.key().clone(), own.gen_);
    out.push(Effect::Run { key, gen_, request });
}

#[cfg(test)]
mod tests;
