//! Prepares the sends of a handler for the commit, if its actor's outbox has capacity for them.

use std::ops::Range;
use std::sync::LazyLock;

use crate::error::CallError;
use crate::log::{one_line, warn};
use crate::protocol::sends::{
    Committed, Delivery, NUMBERS_PER_MS, QueuedSend, SendChange, SendOutcome, SendState,
};
use crate::protocol::shard::Backup;
use crate::protocol::types::Key;

use crate::runtime::actor::activation::Instance;
use crate::runtime::this_node::ThisNode;

/// For how long a high-water mark is left to the courier that has delivered its send.
const RECENT_MS: u64 = 10_000;

/// The change of the send state for a handler that has succeeded.
///
/// # Errors
/// The outbox is full.
pub(crate) fn of_handler(
    backup: &Backup,
    instance: &Instance,
    this_node: &ThisNode,
    mut sends: Vec<QueuedSend>,
    delivery: Option<&Delivery>,
) -> Result<SendChange, CallError> {
    let (transport, send_state) = (&this_node.transport, send_state_of(backup));
    let epoch = transport.conditions().epoch_of(instance.gen_);
    let me = delivery
        .map(|it| &it.from)
        .filter(|it| **it == instance.key);
    let failed = backup.dead_letters().sends();
    if !sends.is_empty() && !send_state.has_capacity_beside(failed, &sends, delivery.is_some(), me)
    {
        check_that_waiting_helps(send_state, &sends, delivery.is_some(), me)?;
        // The courier may have receipts that free capacity.
        transport.wake_courier(&instance.key, false);
        if let Some(suppressed) = this_node.throttles.sends.pass() {
            let (node, key) = (&this_node.name, one_line(&instance.logged_key()));
            warn!(%node, %key, suppressed, "a call that sends is not carried out: its outbox is full; 'send list' shows the sends that wait, and 'dead-letter list' those that have failed");
        }
        return Err(CallError::Overloaded);
    }
    // Otherwise time would stand still along a chain of sends.
    let stream = stamp(
        &mut sends,
        delivery.is_some(),
        (instance, this_node),
        send_state,
    );
    let arrival = delivery.map(|it| Committed::of(it, SendOutcome::Accepted, epoch));
    Ok(SendChange::Commit(Box::new(Committed {
        sends,
        stream,
        ..arrival.unwrap_or_default()
    })))
}

/// Gives new sends their number and epoch, and with `sets_time` the current time. Returns the id of
/// their stream.
pub(crate) fn stamp(
    sends: &mut [QueuedSend],
    sets_time: bool,
    (instance, this_node): (&Instance, &ThisNode),
    send_state: &SendState,
) -> u64 {
    if sends.is_empty() {
        return send_state.stream;
    }
    let transport = &this_node.transport;
    let (now_ms, epoch) = (
        transport.now_ms(),
        transport.conditions().epoch_of(instance.gen_),
    );
    for send in sends {
        (send.number, send.epoch) = (number_at(now_ms), epoch);
        if sets_time {
            send.made_ms = now_ms;
        }
    }
    match send_state.stream {
        0 => u64::from(transport.random() as u32) + 1,
        stream => stream,
    }
}

/// Fails a handler for good if waiting would never free capacity for its sends. `me` is its actor,
/// if it handles a send from itself.
fn check_that_waiting_helps(
    send_state: &SendState,
    sends: &[QueuedSend],
    handles_send: bool,
    me: Option<&Key>,
) -> Result<(), CallError> {
    let fits = |outbox| {
        let remaining = SendState {
            outbox,
            ..SendState::default()
        };
        // Dead letters do not count here, since an operator can free their places.
        remaining.has_capacity_beside(std::iter::empty(), sends, handles_send, me)
    };
    // The sends to itself wait for this handler, and so cannot leave.
    let own = send_state.outbox.iter().filter(|it| Some(&it.to) == me);
    if !fits(Vec::new()) {
        let reason = "the handler sends more than an outbox holds; send the rest in a later call";
        return Err(CallError::TooLarge(reason.to_owned()));
    }
    if !fits(own.cloned().collect()) {
        let reason =
            "the actor has filled its outbox with sends to itself; keep its work in its state";
        return Err(CallError::Invalid(reason.to_owned()));
    }
    Ok(())
}

/// The send state of an actor. It is empty if the actor has none.
pub(crate) fn send_state_of(backup: &Backup) -> &SendState {
    static EMPTY: LazyLock<SendState> = LazyLock::new(SendState::default);
    backup.send_state().unwrap_or_else(|| &EMPTY)
}

/// The number of a send that is made at that time.
pub(crate) fn number_at(now_ms: u64) -> u64 {
    now_ms.saturating_mul(NUMBERS_PER_MS)
}

/// The numbers of the recent sends. The clock of their sender may be a little ahead.
pub(crate) fn recent_numbers(now_ms: u64) -> Range<u64> {
    number_at(now_ms.saturating_sub(RECENT_MS))..number_at(now_ms.saturating_add(RECENT_MS))
}
