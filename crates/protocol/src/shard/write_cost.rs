//! The memory that a change of an actor adds and frees. `memory.rs` admits the write by this cost.

use super::backup::{Backup, BackupChange, HistoryChange, StateChange, TablesChange};
use crate::defect::{Defect, Planted};
use crate::engine::SLOT_BYTES;
use crate::history::StoredHistory;
use crate::memory::WriteCost;
use crate::sends::{SendChange, SendState};
use crate::tables::StoredTable;
use crate::types::{Key, is_page};

/// A change that its actor has not committed yet.
#[derive(Clone, Copy, Debug)]
pub struct PendingWrite<'a> {
    /// The key of the actor.
    pub key: &'a Key,
    /// Its backup before the change.
    pub backup: &'a Backup,
    /// The change.
    pub change: &'a BackupChange,
    /// If the request delivers a send: the size of its entry in the sender's outbox. Otherwise 0.
    pub entry_bytes: usize,
    /// The defect that a check has planted.
    pub planted: Planted,
}

impl PendingWrite<'_> {
    /// Whether the change is a deletion that needs no credit, not even for its reply.
    #[inline]
    pub fn is_free(&self) -> bool {
        match self.change.state {
            StateChange::State(_) => false,
            // The deletion of a page has sends, but frees far more than they take.
            _ if is_page(self.key.kind()) => true,
            StateChange::Deleted => !self.change.send_change.has_sends(),
            StateChange::None => false,
        }
    }

    /// Whether the change stores anything.
    #[inline]
    pub fn is_write(&self) -> bool {
        matches!(self.change.state, StateChange::State(_))
            || !self.change.timers.is_empty()
            || self.change.dead_letters.is_some()
            || self.entry_bytes > 0
            || self.beside_state() > 0
    }

    /// The cost of the change, if it adds `further` bytes too. None if it adds nothing.
    #[inline]
    pub fn cost(&self, further: usize) -> Option<WriteCost> {
        let (backup, change) = (self.backup, self.change);
        let is_new = backup.state().is_none() && self.is_write();
        let of_state = backup.growth(&change.state, &change.timers);
        let adds = further + usize::from(is_new) * SLOT_BYTES + of_state + self.beside_state();
        let frees = match self.entry_bytes {
            _ if adds == 0 => return None,
            _ if self.planted.has(Defect::NoReserve) => 0,
            // The record of a page is a little larger than its entry, which must leave the outbox.
            1.. if is_page(self.key.kind()) => adds,
            entry_bytes => entry_bytes + backup.freed_by(change),
        };
        let (adds, frees) = (adds as u64, frees as u64);
        Some(WriteCost { adds, frees })
    }

    /// As [`cost`](Self::cost), on a member that has only a stub of these `record_bytes`. What the
    /// change leaves of them is new to its memory, and the rest frees nothing there.
    pub fn cost_over_stub(&self, further: usize, record_bytes: usize) -> Option<WriteCost> {
        let left = record_bytes.saturating_sub(self.backup.freed_by(self.change));
        // Deletions and retention must go on, since they free the disk.
        if left == 0 || matches!(self.change.state, StateChange::Deleted) {
            return self.cost(further);
        }
        let (adds, frees) = (self.cost(further + left)?.adds, self.entry_bytes as u64);
        Some(WriteCost { adds, frees })
    }

    /// The bytes that the change adds to the history, the tables, the outbox, the jobs, the dead
    /// letters and the later replies.
    #[inline]
    fn beside_state(&self) -> usize {
        let change = self.change;
        let of_history = change.history.as_ref().map_or(0, |it| it.growth);
        let of_tables = change.tables.as_ref().map_or(0, |it| it.growth);
        let of_sends = match &change.send_change {
            // An import replaces the send state. Its pause takes a few bytes without credit, or a
            // full cluster could not be restored.
            SendChange::Import(next) => {
                let empty = SendState::default();
                let before = self.backup.send_state().unwrap_or(&empty);
                next.weight().saturating_sub(before.weight())
            }
            // A high-water mark needs no credit. It is no larger than the credit of its outbox
            // entry, and is forgotten soon after that is freed.
            other => other.growth() - other.mark_bytes(),
        };
        let of_dead_letters = change.dead_letters.as_ref().map_or(0, |next| {
            next.weight()
                .saturating_sub(self.backup.dead_letters().weight())
        });
        let of_jobs = self.backup.jobs().growth(&change.jobs);
        let of_later = change
            .later_replies
            .as_ref()
            .map_or(0, |later| later.growth());
        of_history + of_tables + of_sends + of_jobs + of_dead_letters + of_later
    }
}

impl HistoryChange {
    /// The change of the history of `backup` to `next`, with its cost. `is_append` is whether it
    /// has new events.
    pub fn of(
        backup: &Backup,
        next: StoredHistory,
        send_change: SendChange,
        is_append: bool,
    ) -> Self {
        let size_of = |history: &StoredHistory| (history.weight(), history.bytes());
        let sizes = [backup.history().map_or((0, 0), size_of), size_of(&next)];
        Self::with_cost(next, send_change, is_append, sizes)
    }
}

impl TablesChange {
    /// The change of the tables of `backup` to `next`, with its cost. `is_append` is whether it has
    /// new entries.
    pub fn of_tables(
        backup: &Backup,
        next: Vec<StoredTable>,
        send_change: SendChange,
        is_append: bool,
    ) -> Self {
        let sizes = [backup.tables(), &next].map(|tables| {
            (
                StoredTable::weight(tables),
                StoredTable::journal_bytes(tables),
            )
        });
        Self::with_cost(next, send_change, is_append, sizes)
    }
}

impl<T> HistoryChange<T> {
    /// Each of the two sizes is the weight in the backup, and the bytes with the archived pages.
    fn with_cost(
        next: T,
        send_change: SendChange,
        is_append: bool,
        [(weight_before, bytes_before), (weight, bytes)]: [(usize, u64); 2],
    ) -> Self {
        // The sends of a deletion must leave also while memory is short.
        let of_sends = if is_append { send_change.growth() } else { 0 };
        let growth = (weight + of_sends).saturating_sub(weight_before);
        let freed = bytes_before
            .saturating_add(growth as u64)
            .saturating_sub(bytes);
        let freed = usize::try_from(freed);
        Self {
            next,
            send_change,
            growth,
            freed: freed.unwrap_or(usize::MAX / 4),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blob::Blob;
    use crate::defect::breaks;
    use crate::engine::Request;
    use crate::types::ActorKind;

    #[test]
    fn a_write_over_a_stub_adds_its_record_and_a_deletion_does_not() {
        let state = |len| StateChange::State(Blob::from(&vec![1; len][..]));
        let mut backup = Backup::read(&Blob::EMPTY, 0).expect("a new actor");
        let written = backup.write(&Request::default(), b"", state(2_000), Vec::new(), || 0);
        written.expect("it fits");
        let cost = |state| {
            let write = PendingWrite {
                key: &Key::new(ActorKind(1), "a"),
                backup: &backup,
                change: &BackupChange {
                    state,
                    ..BackupChange::default()
                },
                entry_bytes: 0,
                planted: Planted::NONE,
            };
            write.cost_over_stub(0, 2_050).map(|it| (it.adds, it.frees))
        };
        assert_eq!(cost(state(2_000)), Some((2_050, 0)));
        assert_eq!(cost(state(500)), Some((550, 0)));
        assert_eq!(cost(StateChange::Deleted), None);
    }

    #[test]
    fn an_import_that_only_pauses_its_actor_adds_nothing() {
        let state = || StateChange::State(Blob::from(b"state"));
        let mut backup = Backup::read(&Blob::EMPTY, 0).expect("a new actor");
        let written = backup.write(&Request::default(), b"", state(), Vec::new(), || 0);
        written.expect("it fits");
        let paused = SendState {
            is_paused: true,
            ..SendState::default()
        };
        let write = PendingWrite {
            key: &Key::new(ActorKind(1), "a"),
            backup: &backup,
            change: &BackupChange {
                state: state(),
                send_change: SendChange::Import(Box::new(paused)),
                ..BackupChange::default()
            },
            entry_bytes: 0,
            planted: Planted::NONE,
        };
        assert!(write.cost(0).is_none());
    }

    #[test]
    fn a_delivery_frees_its_entry_and_a_new_actor_adds_its_record() {
        breaks(Defect::NoReserve, |planted| {
            let change = BackupChange {
                state: StateChange::State(Blob::from(b"state")),
                ..BackupChange::default()
            };
            let write = PendingWrite {
                key: &Key::new(ActorKind(1), "a"),
                backup: &Backup::read(&Blob::EMPTY, 0).expect("a new actor"),
                change: &change,
                entry_bytes: 1_000,
                planted,
            };
            let cost = write.cost(2).expect("it adds bytes");
            assert_eq!(cost.adds, SLOT_BYTES as u64 + 5 + 2);
            cost.frees == 1_000
        });
    }
}
