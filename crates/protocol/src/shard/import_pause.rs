//! The pause of an imported actor: none of its timers, sends and jobs runs until the whole import
//! has succeeded. Otherwise it could reach an actor whose line has not arrived yet. That actor
//! would start from `init`, and its line would be skipped, or would overwrite the change.
//!
//! ```text
//!   each line: state and pause, in one version ─▶ all lines durable? ─▶ resume each actor
//!                                                              └─▶ or hold it for an operator
//! ```
//!
//! Rule: **Import pause** (casts, timers, sends and jobs).
//!
//! - *The pause is in the backup*, as the flag of the send state. So it holds across passivations,
//!   failovers and cold starts, and it outlives the importing node. Each imported job has the flag
//!   too.
//! - *Nothing runs.* No home fires the timers of a paused actor, and the actor ignores a firing
//!   that was under way. Its courier gets no delivery, and its imported jobs begin no attempt.
//! - *No send arrives.* Its sender may be an actor that the import is about to replace. Calls and
//!   casts are handled, since nobody would repeat them.
//! - *No line can be lost once an actor runs.* The first actor is resumed when all lines are
//!   durable, and only if the cluster has lost nothing since the import began.
//! - *A copy repeats no work.* A restore into another cluster *holds* each actor with timers, jobs
//!   or sends, in place of resuming it. That work stays paused until an operator ends the hold, and
//!   so does new work. All lines have arrived by then, so sends may reach the actor, and its pages
//!   are archived. A page runs no code of the application. Release 0.2.19 takes a held actor for a
//!   paused one.
//!
//! This file only reads a backup.

use super::super::sends::SendChange;
use super::backup::{Backup, BackupChange};
use crate::history::EXPIRY_TIMER;
use crate::types::is_page;

/// The change that ends the pause of an actor. None if nothing is paused.
pub fn resumption(backup: &Backup) -> Option<BackupChange> {
    let mut change = BackupChange {
        jobs: backup.jobs().resumed(),
        ..BackupChange::default()
    };
    if backup.is_paused() {
        change.send_change = SendChange::Resume;
    }
    (backup.is_paused() || !change.jobs.is_empty()).then_some(change)
}

/// The change that holds the work of a paused actor. None if it has no work, and may resume.
pub fn hold(backup: &Backup) -> Option<BackupChange> {
    let send_state = backup.send_state().filter(|state| state.is_paused)?;
    let has_work = !backup.jobs().0.is_empty()
        || backup
            .timers()
            .iter()
            .any(|timer| timer.name != EXPIRY_TIMER)
        || send_state
            .outbox
            .iter()
            .any(|send| !is_page(send.to.kind()));
    has_work.then(|| BackupChange {
        send_change: SendChange::Hold,
        ..BackupChange::default()
    })
}

#[cfg(test)]
mod tests {
    use super::super::super::blob::Blob;
    use super::super::super::defect::Planted;
    use super::super::super::sends::SendState;
    use super::super::super::snapshot;
    use super::super::super::timer::StoredTimer;
    use super::super::tests::Pair;
    use super::super::{Cast, Effect, Input, StateChange, TimerChange, requests};
    use super::*;

    fn commit(backup: &mut Backup, change: BackupChange, now_ms: u64) -> Blob {
        let written = backup.write_with(&requests::plain(Blob::EMPTY), b"", change, || now_ms);
        written.expect("it has room").expect("a version")
    }

    /// The backup of an imported actor with timers that are due at these times.
    fn imported(dues: &[u64]) -> (Backup, Blob) {
        let timer = |due: &u64| {
            TimerChange::Set(StoredTimer {
                name: due.to_string().into(),
                ..StoredTimer::new(*due, u64::MAX, Blob::EMPTY)
            })
        };
        let change = BackupChange {
            state: StateChange::State(Blob::EMPTY),
            timers: dues.iter().map(timer).collect(),
            send_change: SendChange::Import(Box::new(SendState {
                is_paused: true,
                ..SendState::default()
            })),
            ..BackupChange::default()
        };
        let mut backup = Backup::read(&[], 1).expect("it is new");
        let data = commit(&mut backup, change, 0);
        (backup, data)
    }

    fn resume(backup: &mut Backup, now_ms: u64) -> Blob {
        commit(backup, resumption(backup).expect("it is paused"), now_ms)
    }

    #[test]
    fn the_home_counts_a_paused_actor_and_fires_its_timer_only_after_the_pause() {
        let (mut pair, (mut backup, data)) = (Pair::new(), imported(&[500]));
        pair.call(requests::plain(Blob::EMPTY), Some(data));
        pair.settle();
        assert_eq!(pair.step(Input::Tick { now_ms: 900 }), []);
        assert_eq!(pair.owner.engine().paused_actors().len(), 1);

        pair.call(requests::plain(Blob::EMPTY), Some(resume(&mut backup, 900)));
        pair.settle();
        let (key, request) = (pair.key.clone(), requests::timer(500, 900));
        let effects = pair.step(Input::Tick { now_ms: 900 });
        assert_eq!(effects, [Effect::Cast(Cast { key, request })]);
        assert_eq!(pair.owner.engine().paused_actors().len(), 0);
    }

    #[test]
    fn a_paused_actor_ignores_a_firing_that_was_under_way() {
        let fires = |planted| {
            let backup = Backup::read(&imported(&[500]).1, 2).expect("it is whole");
            let mut backup = backup.for_checks(1, planted);
            backup.due_timer(&requests::timer(500, 500)).is_some()
        };
        assert!(!fires(Planted::NONE));
        #[cfg(debug_assertions)]
        assert!(fires(crate::defect::Defect::PausedTimerFires.into()));
    }

    #[test]
    fn only_an_actor_with_work_is_held_and_its_timer_waits_until_it_resumes() {
        assert!(hold(&imported(&[]).0).is_none());
        let (mut backup, _) = imported(&[500]);
        let change = hold(&backup).expect("it has a timer");
        assert!(snapshot::is_paused(&commit(&mut backup, change, 900)));
        assert!(backup.is_held());
        assert!(backup.due_timer(&requests::timer(500, 900)).is_none());

        resume(&mut backup, 900);
        assert!(backup.send_state().is_none() && hold(&backup).is_none());
        assert!(backup.due_timer(&requests::timer(500, 900)).is_some());
    }

    #[test]
    fn the_end_of_a_pause_and_a_deletion_leave_nothing_of_it() {
        let (mut backup, data) = imported(&[]);
        assert!(snapshot::is_paused(&data));
        let stub = crate::stub::Stub::new(&data, 1, 0).expect("it is whole");
        assert!(crate::stub::is_paused(&stub.to_blob()));
        assert!(snapshot::has_only_state(&resume(&mut backup, 0)));
        assert!(resumption(&backup).is_none());

        let deletion = BackupChange {
            state: StateChange::Deleted,
            ..BackupChange::default()
        };
        let data = commit(&mut imported(&[500]).0, deletion, 0);
        assert!(snapshot::is_tombstone(&data) && !snapshot::is_paused(&data));
    }
}
