//! The dead letters of a sender whose sends have no `or_else` call, and their retries.

use statekeeper_protocol::dead_letters::{DeadLetters, FailedWork, StoredDeadLetter};
use statekeeper_protocol::shard::{Backup, BackupChange, failed_work, requests};

use super::*;

impl Actor {
    /// How often a send may have reached the handler of its receiver.
    pub(super) fn tries(&self, id: u8) -> usize {
        1 + self.retried.iter().filter(|other| **other == id).count()
    }
}

impl State {
    /// Whether a send is accepted at most once, and handled at most once for each try.
    pub(super) fn has_each_effect_once(&self) -> bool {
        self.actors.iter().all(|Actor { handled, .. }| {
            handled.iter().all(|(id, _)| {
                let outcomes = handled.iter().filter(|(other, _)| other == id);
                outcomes.clone().count() <= self.actors[SENDER].tries(*id)
                    && outcomes.filter(|(_, is_accepted)| *is_accepted).count() <= 1
            })
        })
    }

    /// Whether each dead letter is the only copy of its send, and each try of that was refused.
    pub(super) fn has_true_dead_letters(&self) -> bool {
        let [sender, receiver] = &self.actors;
        sender.failed.iter().all(|send| {
            let id = send.call[0];
            let copies = sender.send_state.outbox.iter().chain(&sender.failed);
            let refusals = receiver.handled.iter().filter(|call| **call == (id, false));
            copies.filter(|other| other.call == send.call).count() == 1
                && refusals.count() == sender.tries(id)
        })
    }
}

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
