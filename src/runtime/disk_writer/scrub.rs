//! Paces the scrub of the log, which finds damage while the memory still has the records.

use std::time::{Duration, Instant};

use crate::storage::{Damage, Error, ScrubPass, Scrubbed, Store};

/// The least time between two steps.
const STEP_INTERVAL: Duration = Duration::from_millis(200);

/// After a pass, the scrub rests for this long, and for so many times the length of the pass.
const REST_MIN: Duration = Duration::from_secs(10);
const REST_FACTOR: u32 = 9;

/// The progress of the scrub.
#[derive(Debug)]
pub(super) struct Scrub {
    /// The pass in progress, and when it began.
    pass: Option<(ScrubPass, Instant)>,
    next_step: Instant,
}

impl Default for Scrub {
    fn default() -> Self {
        Self {
            pass: None,
            next_step: Instant::now() + REST_MIN,
        }
    }
}

impl Scrub {
    /// Takes the next step, if it is due.
    pub(super) fn step_if_due(&mut self, store: &Store) -> Option<Damage> {
        let now = Instant::now();
        if now < self.next_step {
            return None;
        }
        let began = self.pass.as_ref().map_or(now, |(_, began)| *began);
        // An error is no sign of damage, and the next pass reads the file again.
        let found = self.step(store).unwrap_or_default();
        self.next_step = match self.pass {
            Some(_) => now + STEP_INTERVAL,
            None => now + REST_MIN + REST_FACTOR * (now - began),
        };
        found
    }

    /// Makes a whole new pass at once.
    pub(super) fn whole_pass(&mut self, store: &Store) -> Option<Damage> {
        self.pass = None;
        loop {
            let found = self.step(store).unwrap_or_default();
            if self.pass.is_none() {
                return found;
            }
        }
    }

    fn step(&mut self, store: &Store) -> Result<Option<Damage>, Error> {
        let (mut pass, began) = match self.pass.take() {
            Some(in_progress) => in_progress,
            None => (store.begin_scrub()?, Instant::now()),
        };
        match store.scrub(&mut pass)? {
            Scrubbed::More => self.pass = Some((pass, began)),
            Scrubbed::Done => {}
            Scrubbed::Damaged(damage) => return Ok(Some(damage)),
        }
        Ok(None)
    }
}
