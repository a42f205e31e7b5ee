//! Prepares the sends of a handler for the commit, if its actor's outbox has room for them.

use std::sync::LazyLock;

use crate::call::{CallFailure, Transient};
use crate::log::{one_line, warn};
use crate::protocol::sends::{
    Committed, Delivery, MailChange, Mailbox, MarkOutcome, QueuedSend, SenderMark,
};
use crate::protocol::shard::Backup;

use super::super::handle::ThisNode;
use super::super::handle::activation::Instance;

/// How many numbers of sends fit into a millisecond.
const NUMBERS_PER_MS: u64 = 1_000;

/// The change of the mailbox for a handler that has succeeded.
///
/// # Errors
/// The outbox is full, or a member has no sends.
pub(super) fn of_handler(
    backup: &Backup,
    instance: &Instance,
    this_node: &ThisNode,
    mut sends: Vec<QueuedSend>,
    delivery: Option<&Delivery>,
) -> Result<MailChange, CallFailure> {
    let (transport, mailbox) = (&this_node.transport, mailbox_of(backup));
    let conditions = transport.send_conditions();
    let (epoch, mut stream) = (conditions.epoch.max(instance.gen_), mailbox.stream);
    if !sends.is_empty() {
        let refusal = if !conditions.older.is_empty() {
            let why = "a member's release has no sends; upgrade all nodes";
            Some((Transient::Suspended(conditions.older.clone()), why))
        } else if !mailbox.has_room(&sends, delivery.is_some()) {
            let why = "its outbox is full; 'sends' shows what it waits for";
            Some((Transient::Overloaded, why))
        } else {
            None
        };
        if let Some((failure, why)) = refusal {
            if let Some(suppressed) = this_node.throttles.sends.pass() {
                let (node, key) = (&this_node.name, one_line(instance.key.name()));
                warn!(%node, %key, suppressed, "a call that sends is not carried out: {why}");
            }
            return Err(CallFailure::Transient(failure));
        }
        let number = number_now(this_node);
        for send in &mut sends {
            (send.number, send.epoch) = (number, epoch);
        }
        if stream == 0 {
            stream = u64::from(transport.random() as u32) + 1;
        }
    }
    Ok(MailChange::Commit(Box::new(Committed {
        mark: delivery.map(|it| SenderMark::of(it, MarkOutcome::Accepted, epoch)),
        sends,
        stream,
    })))
}

/// The mailbox of an actor. It is empty if the actor has none.
pub(super) fn mailbox_of(backup: &Backup) -> &Mailbox {
    static EMPTY: LazyLock<Mailbox> = LazyLock::new(Mailbox::default);
    backup.mailbox().unwrap_or_else(|| &EMPTY)
}

/// The number of a send that is made now.
pub(super) fn number_now(this_node: &ThisNode) -> u64 {
    this_node.transport.now_ms().saturating_mul(NUMBERS_PER_MS)
}
