//! W1 for timers: a timer that fails is retried or becomes a dead letter, a name has at most one,
//! and a retry repeats no handled tick.
//!
//! The search visits every order of firings, of handlers that set or cancel one timer, and of an
//! operator's retries and discards, on the shipped backup. A firing has any outcome, and may come
//! at any time after the timer is due.

use std::collections::HashSet;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::shard::{
    Backup, BackupChange, FailureKind, StateChange, TimerChange, failed_work, requests,
};
use statekeeper_protocol::timer::StoredTimer;

const STEP_MS: u64 = 100_000;
const END_MS: u64 = 10 * STEP_MS;

/// A one-shot timer, and periods on both sides of the retry window.
const PERIODS_MS: [u64; 3] = [0, 2 * STEP_MS, 5 * STEP_MS];

/// For how long a timer is retried after its first temporary error.
const RETRY_WINDOW_MS: u64 = 5 * 60_000;

const STAYS: &str = "a timer stays through back pressure, and while it has time for a retry";
const KEPT: &str = "the latest failure is the only dead letter, until something ends it";
const GOES_ON: &str = "only a periodic timer goes on after its outcome, unless it is poison";
const RETRIED: &str = "a retry makes the failed tick due";
const ASCENDING: &str = "handled ticks ascend";

type TimerResult<T> = Result<T, &'static str>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Success,
    Refusal,
    TemporaryError,
    BackPressure,
    Quarantine,
}

/// What the rule says of the actor.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Expected {
    /// The time of the last tick that has succeeded.
    handled: Option<u64>,
    /// The time of the tick in the dead letter.
    failed: Option<u64>,
    /// When the due tick had its first temporary error, since any back pressure.
    first_error: Option<u64>,
}

#[derive(Clone)]
struct FailingActor {
    backup: Backup,
    now: u64,
    expected: Expected,
}

impl FailingActor {
    fn commit(&mut self, mut change: BackupChange) {
        change.state = StateChange::State(Blob::EMPTY);
        let request = requests::plain(Blob::EMPTY);
        let written = self.backup.write_with(&request, b"", change, || self.now);
        written.expect("the backup is small");
    }

    /// A handler sets or cancels the timer.
    fn change(&self, change: TimerChange) -> Self {
        let mut next = self.clone();
        next.commit(BackupChange {
            timers: vec![change],
            ..BackupChange::default()
        });
        (next.expected.failed, next.expected.first_error) = (None, None);
        next
    }

    fn retry(&self) -> TimerResult<Self> {
        let mut next = self.clone();
        next.commit(failed_work::retry(&self.backup, |_| true, |_| 0));
        (next.expected.failed, next.expected.first_error) = (None, None);
        let is_due = matches!(next.backup.timers(), [timer]
            if Some(timer.time()) == self.expected.failed && timer.due <= self.now);
        require(is_due, RETRIED).map(|()| next)
    }

    fn discard(&self) -> TimerResult<Self> {
        let mut next = self.clone();
        next.commit(failed_work::discard(&self.backup, |_| true));
        next.expected.failed = None;
        require(next.backup.timers() == self.backup.timers(), STAYS).map(|()| next)
    }

    fn fire(&self, timer: &StoredTimer, outcome: Outcome) -> TimerResult<Self> {
        let tick = timer.time();
        require(self.expected.handled < Some(tick), ASCENDING)?;
        let mut next = self.clone();
        next.run_handler(timer, outcome);
        let next_tick = next.backup.timers().first().map(StoredTimer::time);
        let stays = match outcome {
            Outcome::BackPressure => {
                next.expected.first_error = None;
                true
            }
            Outcome::TemporaryError => {
                let first_error = *next.expected.first_error.get_or_insert(self.now);
                self.now < end_of_retries(timer, first_error)
            }
            Outcome::Success | Outcome::Refusal | Outcome::Quarantine => false,
        };
        if stays {
            return require(next_tick == Some(tick), STAYS).map(|()| next);
        }
        let goes_on = timer.every > 0 && outcome != Outcome::Quarantine;
        let following = goes_on.then(|| tick_after(timer, self.now));
        require(next_tick == following, GOES_ON)?;
        next.expected.first_error = None;
        next.expected.failed = (outcome != Outcome::Success).then_some(tick);
        if outcome == Outcome::Success {
            next.expected.handled = Some(tick);
        }
        Ok(next)
    }

    fn run_handler(&mut self, timer: &StoredTimer, outcome: Outcome) {
        let request = requests::timer(timer.due, self.now);
        self.backup.due_timer(&request);
        if outcome == Outcome::Quarantine {
            self.backup.quarantine_timer();
        } else {
            self.backup.end_timer();
        }
        let failure = match outcome {
            Outcome::Success => return self.commit(BackupChange::default()),
            Outcome::Refusal | Outcome::Quarantine => FailureKind::Final,
            Outcome::TemporaryError => FailureKind::Transient,
            Outcome::BackPressure => FailureKind::BackPressure,
        };
        let before = self.stored();
        let data = self.backup.fail(&request, b"", failure, "", || self.now);
        assert!(
            data.is_some() || self.stored() == before,
            "a change makes a version"
        );
    }

    /// The timers, and those in the dead letters.
    fn stored(&self) -> [Vec<StoredTimer>; 2] {
        let failed = self.backup.dead_letters().timers().cloned();
        [self.backup.timers().to_vec(), failed.collect()]
    }

    fn successors(&self) -> TimerResult<Vec<Self>> {
        let failed = self.backup.dead_letters().timers().map(StoredTimer::time);
        require(failed.eq(self.expected.failed), KEPT)?;
        let mut later = self.clone();
        later.now = END_MS.min(self.now + STEP_MS);
        let mut all = vec![later, self.change(TimerChange::Cancel("a".into()))];
        all.extend(PERIODS_MS.map(|every| {
            self.change(TimerChange::Set(StoredTimer {
                name: "a".into(),
                every,
                ..StoredTimer::new(self.now + STEP_MS, STEP_MS, Blob::EMPTY)
            }))
        }));
        if self.expected.failed.is_some() {
            all.extend([self.retry()?, self.discard()?]);
        }
        if let [timer] = self.backup.timers()
            && timer.due <= self.now
        {
            for outcome in [
                Outcome::Success,
                Outcome::Refusal,
                Outcome::TemporaryError,
                Outcome::BackPressure,
                Outcome::Quarantine,
            ] {
                all.push(self.fire(timer, outcome)?);
            }
        }
        Ok(all)
    }
}

/// The first tick of a periodic timer after that time.
fn tick_after(timer: &StoredTimer, time: u64) -> u64 {
    time + timer.every - (time - timer.time()) % timer.every
}

/// From when on a temporary error fails a tick that had its first one at that time.
fn end_of_retries(timer: &StoredTimer, first_error: u64) -> u64 {
    let end = first_error + RETRY_WINDOW_MS;
    match timer.every {
        0 => end,
        _ => end.min(tick_after(timer, first_error)),
    }
}

fn require(holds: bool, property: &'static str) -> TimerResult<()> {
    holds.then_some(()).ok_or(property)
}

fn search(planted: Planted) -> TimerResult<()> {
    let backup = Backup::read(&[], 0).expect("it is new");
    let mut open = vec![FailingActor {
        backup: backup.for_checks(1, planted),
        now: 0,
        expected: Expected::default(),
    }];
    let mut seen = HashSet::new();
    while let Some(actor) = open.pop() {
        let successors = actor.successors()?.into_iter();
        open.extend(
            successors.filter(|next| seen.insert((next.stored(), next.now, next.expected))),
        );
    }
    println!("{} states", seen.len());
    Ok(())
}

#[test]
fn a_failed_timer_is_retried_or_becomes_one_dead_letter() {
    assert_eq!(search(Planted::NONE), Ok(()));
}

#[cfg(debug_assertions)]
#[test]
fn each_planted_defect_ends_a_timer_wrongly() {
    use statekeeper_protocol::defect::Defect;

    assert_eq!(search(Defect::FailedTimerDropped.into()), Err(KEPT));
    assert_eq!(search(Defect::RetriesFromDueTime.into()), Err(STAYS));
    assert_eq!(search(Defect::BackPressureFails.into()), Err(STAYS));
    assert_eq!(search(Defect::FailureEndsRepeats.into()), Err(GOES_ON));
}
