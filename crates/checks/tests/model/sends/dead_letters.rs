//! An operator retries the dead letter of a send that has no `or_else` call.

use statekeeper_protocol::dead_letters::{DeadLetters, FailedWork, StoredDeadLetter};
use statekeeper_protocol::shard::{Backup, BackupChange, failed_work, requests};

use super::*;

impl Sends {
    /// An operator retries the oldest dead letter.
    pub(super) fn retry(&self, s: &mut State) {
        let sender = &mut s.actors[SENDER];
        let send = sender.failed.remove(0);
        sender.retried.push(send.call[0]);
        let stamp = |sends: &mut [QueuedSend]| {
            (sends[0].number, sends[0].epoch) = (0, s.epoch);
            sender.send_state.stream
        };
        let change = failed_work::retry(&backup_with(send), |_| true, stamp);
        sender.send_state.apply(change.send_change);
        s.retries += 1;
        self.wake(s, SENDER, false);
    }
}

/// A backup with the dead letter of this send.
fn backup_with(send: QueuedSend) -> Backup {
    let letter = StoredDeadLetter::new(FailedWork::Send(send), "", 0);
    let change = BackupChange {
        dead_letters: Some(Box::new(DeadLetters(vec![letter]))),
        ..BackupChange::default()
    };
    let mut backup = Backup::read(&[], 0).expect("it is new");
    let written = backup.write_with(&requests::plain(Blob::EMPTY), b"", change, || 0);
    written.expect("the backup is small");
    backup
}
