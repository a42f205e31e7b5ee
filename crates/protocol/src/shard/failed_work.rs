//! The changes with which an operator retries or discards dead letters. The rule is in
//! `dead_letters.rs`. This file only reads a backup.

use super::backup::{Backup, BackupChange};
use super::schedule::TimerChange;
use crate::dead_letters::{DeadLetters, FailedWork, StoredDeadLetter};
use crate::jobs::JobChange;
use crate::sends::{Committed, QueuedSend, SendChange};

/// The change that makes the chosen dead letters into work again. `stamp` gives the sends their
/// number and their epoch, and returns the id of their stream. They go behind all other sends.
pub fn retry(
    backup: &Backup,
    is_chosen: impl Fn(&StoredDeadLetter) -> bool,
    stamp: impl FnOnce(&mut [QueuedSend]) -> u64,
) -> BackupChange {
    let (chosen, mut change) = take(backup, is_chosen);
    let mut sends = Vec::new();
    for letter in chosen {
        match letter.work {
            FailedWork::Timer(timer) => change.timers.push(TimerChange::Retry(timer)),
            FailedWork::Send(send) => sends.push(send),
            FailedWork::Job(job, next) => {
                change.jobs.push(JobChange::Put(job));
                change.jobs.extend(next.map(JobChange::Put));
            }
        }
    }
    if !sends.is_empty() {
        change.send_change = SendChange::Commit(Box::new(Committed {
            stream: stamp(&mut sends),
            sends,
            ..Committed::default()
        }));
    }
    change
}

/// The change that discards the chosen dead letters. A job that waits for one of them can begin.
pub fn discard(backup: &Backup, is_chosen: impl Fn(&StoredDeadLetter) -> bool) -> BackupChange {
    let (chosen, mut change) = take(backup, is_chosen);
    for letter in chosen {
        if let FailedWork::Job(_, Some(next)) = letter.work {
            change.jobs.push(JobChange::Put(next));
        }
    }
    change
}

/// The chosen dead letters, and the change that removes them.
fn take(
    backup: &Backup,
    is_chosen: impl Fn(&StoredDeadLetter) -> bool,
) -> (Vec<StoredDeadLetter>, BackupChange) {
    let letters = backup.dead_letters().0.iter().cloned();
    let (chosen, others): (Vec<_>, Vec<_>) = letters.partition(is_chosen);
    let change = BackupChange {
        dead_letters: (!chosen.is_empty()).then(|| Box::new(DeadLetters(others))),
        ..BackupChange::default()
    };
    (chosen, change)
}
