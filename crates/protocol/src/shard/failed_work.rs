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

#[cfg(test)]
mod tests {
    use super::super::{StateChange, requests};
    use super::*;
    use crate::blob::Blob;
    use crate::defect::{Defect, breaks};
    use crate::sends::{Receipt, ReceiptOutcome, Settlement};
    use crate::timer::StoredTimer;
    use crate::types::{ActorKind, Epoch, Key};

    const STREAM: u64 = 7;

    fn commit(backup: &mut Backup, send_change: SendChange) {
        let change = BackupChange {
            send_change,
            ..BackupChange::default()
        };
        let written = backup.write_with(&requests::plain(Blob::EMPTY), b"", change, || 0);
        written.expect("the backup is small");
    }

    fn outbox(backup: &Backup) -> &[QueuedSend] {
        &backup.send_state().expect("it has sent").outbox
    }

    #[test]
    fn a_cancellation_hands_the_dead_letter_of_its_name_to_the_log() {
        let letters = ["first", "second", "third"].map(|name| {
            let timer = StoredTimer {
                name: name.into(),
                ..StoredTimer::new(1, 0, Blob::EMPTY)
            };
            StoredDeadLetter::new(FailedWork::Timer(timer), "closed", 0)
        });
        let mut backup = Backup::read(&[], 0).expect("it is new");
        let request = requests::plain(Blob::EMPTY);
        let import = BackupChange {
            state: StateChange::State(Blob::EMPTY),
            dead_letters: Some(Box::new(DeadLetters(letters.to_vec()))),
            ..BackupChange::default()
        };
        assert!(backup.write_with(&request, b"", import, || 0).is_ok());
        let cancel = vec![TimerChange::Cancel("second".into())];
        assert!(
            backup
                .write(&request, b"", StateChange::None, cancel, || 0)
                .is_ok()
        );
        let [first, second, third] = letters;
        assert_eq!(backup.take_superseded(), [second]);
        assert_eq!(backup.dead_letters().0, [first, third]);
    }

    #[test]
    fn a_refused_send_is_a_dead_letter_from_which_a_retry_makes_the_same_send() {
        breaks(Defect::FailedSendDropped, |planted| {
            let backup = Backup::read(&[], 0).expect("it is new");
            let mut backup = backup.for_checks(1, planted);
            let [actor, to] = ["ann", "bob"].map(|name| Key::new(ActorKind(1), name));
            let send = QueuedSend {
                to: to.clone(),
                number: 1,
                made_ms: 0,
                epoch: Epoch(1),
                call: Blob::from(b"credit"),
                or_else: None,
                result_at: None,
                ignores_failure: false,
                options: None,
            };
            let sent = Committed {
                sends: vec![send],
                stream: STREAM,
                ..Committed::default()
            };
            commit(&mut backup, SendChange::Commit(Box::new(sent)));
            let queued = outbox(&backup).to_vec();
            let refusal = Receipt {
                to,
                stream: STREAM,
                number: queued[0].number,
                outcome: ReceiptOutcome::Refused("closed".to_owned()),
            };
            let settlement = Settlement {
                actor,
                receipts: vec![refusal],
                epoch: Epoch(1),
                now_ms: 0,
            };
            commit(&mut backup, SendChange::Settle(Box::new(settlement)));
            assert_eq!(outbox(&backup), []);
            let change = retry(&backup, |letter| letter.error == "closed", |_| STREAM);
            matches!(change.send_change, SendChange::Commit(retried) if retried.sends == queued)
        });
    }
}
