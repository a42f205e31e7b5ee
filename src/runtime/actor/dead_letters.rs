//! Logs and describes the dead letters of an actor, and lets an operator retry or discard them. The
//! rule is in `protocol/src/dead_letters.rs`.

use std::collections::BTreeSet;

use crate::encoding;
use crate::error::CallError;
use crate::inspect::work::{DeadLetter, DeadLetterKind};
use crate::log::throttle::Throttle;
use crate::log::{one_line, warn};
use crate::protocol::dead_letters::{DeadLetterMode, FailedWork, StoredDeadLetter};
use crate::protocol::shard::{BackupChange, failed_work};
use crate::protocol::types::Key;
use crate::util::clock;

use super::activation::Instance;
use super::done::Done;
use super::live::Live;
use crate::runtime::sends::outbox::{self, send_state_of};
use crate::runtime::this_node::ThisNode;

impl Live {
    /// Tells the backup what to do with the work that the current request may fail.
    pub(super) fn prepare_for_failures(&mut self, this_node: &ThisNode) {
        let conditions = this_node.transport.conditions();
        let mode = DeadLetterMode::new(&conditions, this_node.memory.is_any_member_short());
        self.backup.set_dead_letter_mode(mode);
    }

    /// Retries the dead letters with these ids, and answers how many the actor had.
    pub(super) fn retry_dead_letters(
        &self,
        at @ (instance, this_node): (&Instance, &ThisNode),
        ids: &[u64],
    ) -> Result<Done, CallError> {
        // Work that failed again would be dropped.
        if !this_node.transport.conditions().keeps_failed_work() {
            return Err(CallError::OtherRelease);
        }
        if self.backup.is_paused() {
            let reason = "the import of its actor has not ended; see 'alarm list'";
            return Err(CallError::Invalid(reason.to_owned()));
        }
        let stamp = |sends: &mut [_]| outbox::stamp(sends, false, at, send_state_of(&self.backup));
        self.answer_with_count(failed_work::retry(
            &self.backup,
            has_id(instance, ids),
            stamp,
        ))
    }

    /// Discards the dead letters with these ids, and answers how many the actor had.
    pub(super) fn discard_dead_letters(
        &self,
        actor_type: &str,
        at @ (instance, _): (&Instance, &ThisNode),
        ids: &[u64],
    ) -> Result<Done, CallError> {
        let is_chosen = has_id(instance, ids);
        let letters = self.backup.dead_letters().0.iter();
        for letter in letters.filter(|letter| is_chosen(letter)) {
            report_discard(actor_type, at, letter, "an operator");
        }
        self.answer_with_count(failed_work::discard(&self.backup, is_chosen))
    }

    /// Logs the dead letters that the latest request has discarded, and those that it has added.
    pub(super) fn report_dead_letters(&mut self, actor_type: &str, at: (&Instance, &ThisNode)) {
        for letter in self.backup.take_superseded() {
            report_discard(
                actor_type,
                at,
                &letter,
                "a later use of its name, or a deletion",
            );
        }
        for letter in self.backup.take_failures() {
            report_failure(actor_type, at, &letter);
        }
    }

    /// The outcome that answers how many dead letters a change removes.
    fn answer_with_count(&self, change: BackupChange) -> Result<Done, CallError> {
        let before = self.backup.dead_letters().0.len();
        let after = change
            .dead_letters
            .as_ref()
            .map_or(before, |next| next.0.len());
        Ok(Done {
            change,
            ..Done::answering(&(before - after))?
        })
    }
}

/// Describes a dead letter of the actor `holder`. `type_name` names the type of an actor.
pub(crate) fn describe(
    holder: &Key,
    letter: &StoredDeadLetter,
    type_name: impl Fn(&Key) -> String,
) -> DeadLetter {
    let (kind, actor, name, method) = match &letter.work {
        FailedWork::Timer(timer) => {
            let method = encoding::variant_name(&timer.call);
            (DeadLetterKind::Timer, holder, &*timer.name, method)
        }
        FailedWork::Send(send) => {
            let method = encoding::variant_name(&send.call);
            (DeadLetterKind::Send, &send.to, "", method)
        }
        FailedWork::Job(job, _) => (DeadLetterKind::Job, holder, &*job.name, Some(&*job.kind)),
    };
    let sender = (kind == DeadLetterKind::Send).then_some(holder);
    DeadLetter {
        id: id_text(holder, letter),
        kind,
        actor_type: type_name(actor),
        key: actor.name().to_owned(),
        method: method.unwrap_or_default().to_owned(),
        name: name.to_owned(),
        sender_type: sender.map(type_name),
        sender: sender.map(|key| key.name().to_owned()),
        since: clock::from_ms(letter.failed_ms),
        error: letter.error.clone(),
    }
}

/// Logs work of an actor of this type that has just failed.
#[cold]
fn report_failure(actor_type: &str, at: (&Instance, &ThisNode), letter: &StoredDeadLetter) {
    let fate = if at.1.transport.conditions().keeps_failed_work() {
        "is kept as a dead letter"
    } else {
        "is dropped, since a member runs an earlier release"
    };
    report(&at.1.throttles.dead_letters, (actor_type, at), letter, fate);
}

/// Logs a dead letter that is discarded for this reason.
#[cold]
fn report_discard(
    actor_type: &str,
    at: (&Instance, &ThisNode),
    letter: &StoredDeadLetter,
    reason: &str,
) {
    let fate = format!("its dead letter is discarded by {reason}");
    report(&at.1.throttles.discards, (actor_type, at), letter, &fate);
}

fn report(
    throttle: &Throttle,
    (actor_type, (instance, this_node)): (&str, (&Instance, &ThisNode)),
    letter: &StoredDeadLetter,
    fate: &str,
) {
    let Some(suppressed) = throttle.pass() else {
        return;
    };
    let work = match &letter.work {
        FailedWork::Timer(timer) => format!("the timer '{}'", instance.logged_text(&timer.name)),
        FailedWork::Send(send) => {
            format!("a send to '{}'", this_node.key_policy.logged_key(&send.to))
        }
        FailedWork::Job(job, _) => format!(
            "the last call of the job '{}'",
            instance.logged_text(&job.name)
        ),
    };
    let (key, id) = (
        one_line(&instance.logged_key()),
        id_text(&instance.key, letter),
    );
    let mut error = instance.logged_text(&letter.error);
    if let FailedWork::Send(send) = &letter.work {
        error = this_node.key_policy.logged_text(&error, &send.to);
    }
    let text = one_line(&format!("{work} has failed, and {fate}: {error}"));
    warn!(node = %this_node.name, %actor_type, %key, %id, suppressed, "{actor_type} '{key}': {text}");
}

fn id_text(holder: &Key, letter: &StoredDeadLetter) -> String {
    format!("{:016x}", letter.id(holder))
}

fn has_id(instance: &Instance, ids: &[u64]) -> impl Fn(&StoredDeadLetter) -> bool {
    let ids: BTreeSet<u64> = ids.iter().copied().collect();
    move |letter| ids.contains(&letter.id(&instance.key))
}
