//! T1: a periodic timer that is set again loses no tick, and repeats none.
//!
//! The search visits every order of firings and of calls that set one timer, on the shipped backup.
//! A call has any first tick, and any time from the start until just ahead of the owner's clock.
//! The handler of a tick may set the timer too.

use std::collections::HashSet;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::shard::{Backup, StateChange, TimerChange, requests};
use statekeeper_protocol::timer::StoredTimer;

const END_MS: u64 = 6;
const PERIODS_MS: [u64; 2] = [2, 3];

const DUE_STAYS: &str = "a due tick stays";
const FIRST_COMES: &str = "the first tick from the time of a call comes";
const ASCENDING: &str = "handled ticks ascend";
const AS_REQUESTED: &str = "a tick is in phase, and neither early nor a period late";

type TickResult<T> = Result<T, &'static str>;

#[derive(Clone)]
struct TickingActor {
    backup: Backup,
    now: u64,
    handled: Option<u64>,
    /// The time of the latest commit. Nothing has overtaken a call that was made after it.
    committed: Option<u64>,
}

impl TickingActor {
    fn commit(mut self, timers: Vec<TimerChange>) -> Self {
        let request = requests::plain(Blob::EMPTY);
        let state = StateChange::State(Blob::EMPTY);
        let written = self.backup.write(&request, b"", state, timers, || self.now);
        written.expect("the backup is small");
        self.committed = Some(self.now);
        self
    }

    fn set(&self, first: u64, every: u64, made_ms: u64) -> TickResult<Self> {
        let timer = StoredTimer {
            name: "a".into(),
            every,
            ..StoredTimer::new(first, u64::MAX, Blob::EMPTY)
        };
        let next = self
            .clone()
            .commit(vec![TimerChange::SetInPhase { timer, made_ms }]);
        let time = next.backup.timers()[0].time();
        let is_in_phase = |tick| tick % every == first % every;
        let present = self.now.max(made_ms);
        let is_call = !self.backup.is_timer_firing();
        if let [before] = self.backup.timers()
            && is_call
            && before.every == every
            && is_in_phase(before.time())
            && before.time() <= present
            && first <= present + every
        {
            return require(time == before.time(), DUE_STAYS).map(|()| next);
        }
        if is_call && self.committed < Some(made_ms) && made_ms <= self.now {
            let expected = (first.max(made_ms)..).find(|tick| is_in_phase(*tick));
            require(Some(time) == expected, FIRST_COMES)?;
        }
        let allowed = first..=first.max(self.now + every);
        require(is_in_phase(time) && allowed.contains(&time), AS_REQUESTED).map(|()| next)
    }

    fn successors(&self) -> TickResult<Vec<Self>> {
        let mut later = self.clone();
        later.now = END_MS.min(self.now + 1);
        let mut all = vec![later];
        let mut handlers = Vec::from_iter((0..=self.now + 1).map(|made| (self.clone(), made)));
        if let [timer] = self.backup.timers()
            && timer.due <= self.now
        {
            require(self.handled < Some(timer.time()), ASCENDING)?;
            let mut firing = self.clone();
            firing.handled = Some(timer.time());
            firing
                .backup
                .due_timer(&requests::timer(timer.due, self.now));
            firing.backup.end_timer();
            all.push(firing.clone().commit(Vec::new()));
            handlers.push((firing, timer.time()));
        }
        for (actor, made_ms) in handlers {
            for first in 0..=END_MS {
                for every in PERIODS_MS {
                    all.push(actor.set(first, every, made_ms)?);
                }
            }
        }
        Ok(all)
    }
}

fn require(holds: bool, property: &'static str) -> TickResult<()> {
    holds.then_some(()).ok_or(property)
}

fn search(planted: Planted) -> TickResult<()> {
    let backup = Backup::read(&[], 0).expect("it is new");
    let mut open = vec![TickingActor {
        backup: backup.for_checks(1, planted),
        now: 0,
        handled: None,
        committed: None,
    }];
    let mut seen = HashSet::new();
    while let Some(actor) = open.pop() {
        open.extend(actor.successors()?.into_iter().filter(|next| {
            let timers = next.backup.timers().to_vec();
            seen.insert((timers, next.now, next.handled, next.committed))
        }));
    }
    println!("{} states", seen.len());
    Ok(())
}

#[test]
fn a_periodic_timer_that_is_set_again_loses_no_tick_and_repeats_none() {
    assert_eq!(search(Planted::NONE), Ok(()));
}

#[cfg(debug_assertions)]
#[test]
fn each_planted_defect_loses_or_repeats_a_tick() {
    use statekeeper_protocol::defect::Defect;

    assert_eq!(search(Defect::DueTickDropped.into()), Err(DUE_STAYS));
    assert_eq!(search(Defect::CallTimeIsPast.into()), Err(FIRST_COMES));
    assert_eq!(search(Defect::TickRepeated.into()), Err(ASCENDING));
}
