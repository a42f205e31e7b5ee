//! The candidates of one shard for `actor top`.
//!
//! ```text
//!   scan of the active actors, every 5 s ──┐
//!   end of an activation ──────────────────┼──▶ candidates ──▶ ranking
//!   scan of all records, for the sizes ────┘
//! ```
//!
//! A full table keeps only the leaders of each order. A dropped actor returns with its next
//! sample, and its figures begin anew. Lock this table before that of the active actors.
//!
//! A large actor without recent calls can take five minutes to appear. An actor that has moved has
//! a row for each node.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::call::method_meter::{PERIOD, PERIODS, micros};
use crate::inspect::{TopActor, TopOrder};
use crate::protocol::engine::Engine;
use crate::protocol::types::{Key, is_page};
use crate::protocol::{snapshot, stub};

use super::residents::Residents;
use crate::runtime::actor::activation::Instance;
use crate::runtime::actor::usage::{UsageSample, WINDOW, vote};

/// The size beyond which the table is trimmed. The figures of `actor top` are then estimates.
const CANDIDATES_MAX: usize = 800;
const _: () = assert!(CANDIDATES_MAX >= 2 * TopOrder::ALL.len() * TopOrder::LIMIT_MAX);

/// A table of active actors is small up to this many buckets. A ranking samples all of it first.
pub(super) const SMALL_BUCKETS: usize = 2_048;

/// In a larger table, an actor is sampled only when it has reached one of these figures. Otherwise
/// calls that are spread over many actors would each cost a candidate.
const SAMPLE_MIN: UsageSample = UsageSample {
    calls: 32,
    handler_us: 1_000,
};

#[derive(Default)]
pub(crate) struct TopCandidates(HashMap<Key, TopCandidate>);

struct TopCandidate {
    /// The current period comes first.
    periods: [UsageSample; PERIODS],
    /// The busiest method, and its lead in the [`vote`].
    method: Option<&'static str>,
    lead_us: u32,
    /// Since when one handler has been seen running.
    running_since: Option<Instant>,
    /// The size of the record, for an actor that is not active.
    bytes: usize,
    added: Instant,
}

impl TopCandidates {
    /// Like [`sample`](Self::sample), for an actor in a large table.
    pub(super) fn sample_if_busy(&mut self, instance: &Instance) {
        let usage = instance.usage.unsampled();
        if usage.calls >= SAMPLE_MIN.calls
            || usage.handler_us >= SAMPLE_MIN.handler_us
            || instance.usage.running().is_some()
        {
            self.sample(instance);
        }
    }

    /// Takes the counters of an actor.
    pub(super) fn sample(&mut self, instance: &Instance) {
        let method = instance.usage.busiest_method();
        if method.is_none() || is_page(instance.key.kind()) {
            return;
        }
        let sample = instance.usage.take_sample();
        let candidate = self.entry(&instance.key);
        if sample.calls == 0 && !instance.has_ended() {
            candidate.running_since.get_or_insert_with(Instant::now);
        } else {
            candidate.add(sample, method);
        }
    }

    /// Records the size of a record that the scan has found.
    pub(super) fn record_size(&mut self, engine: &Engine, key: &Key) {
        if let Some(bytes) = listed_bytes(engine, key) {
            self.entry(key).bytes = bytes;
        } else if let Some(candidate) = self.0.get_mut(key) {
            candidate.bytes = 0;
        }
    }

    /// Ends a [`PERIOD`], and checks the sizes again.
    pub(super) fn end_period(&mut self, engine: &Engine) {
        self.0.retain(|key, candidate| {
            candidate.periods.rotate_right(1);
            candidate.periods[0] = UsageSample::default();
            candidate.lead_us /= 2;
            candidate.bytes = listed_bytes(engine, key).unwrap_or(0);
            let has_calls = candidate.periods.iter().any(|period| period.calls > 0);
            has_calls || candidate.bytes > 0 || engine.owns(key).is_some()
        });
    }

    /// Drops all but the leaders, if the table is full.
    pub(super) fn trim(&mut self, residents: &Residents) {
        if self.0.len() <= CANDIDATES_MAX {
            return;
        }
        let now = Instant::now();
        let mut rows = Vec::with_capacity(self.0.len());
        for (key, candidate) in std::mem::take(&mut self.0) {
            // The figures are scaled to a whole window, or no new candidate could beat an old one.
            let covered = (now - candidate.added + PERIOD / 2).min(WINDOW);
            let mut row = candidate.figures(&key, residents).0;
            row.calls = row.calls * WINDOW.as_secs() / covered.as_secs();
            row.handler_us = row.handler_us * WINDOW.as_secs() / covered.as_secs();
            rows.push((row, key, candidate));
        }
        for order in TopOrder::ALL {
            let first_leader = rows.len() - TopOrder::LIMIT_MAX;
            rows.select_nth_unstable_by_key(first_leader, |(row, ..)| order.figure(row));
            let leaders = rows.drain(first_leader..);
            self.0
                .extend(leaders.map(|(_, key, candidate)| (key, candidate)));
        }
    }

    /// The candidates for this order, unsorted. The rows have no type, key or node yet.
    pub(crate) fn rows(&mut self, residents: &Residents, order: TopOrder) -> Vec<(Key, TopActor)> {
        if residents.buckets() <= SMALL_BUCKETS {
            residents.visit(0..SMALL_BUCKETS, |instance| self.sample(instance));
            self.trim(residents);
        }
        let mut rows = Vec::new();
        for (key, candidate) in &self.0 {
            let (mut row, method) = candidate.figures(key, residents);
            if method.is_some() || order.figure(&row) > 0 {
                row.method = method.map(str::to_owned);
                rows.push((key.clone(), row));
            }
        }
        rows
    }

    /// The busiest method of an actor.
    pub(crate) fn method_of(&mut self, key: &Key, residents: &Residents) -> Option<&'static str> {
        if let Some(actor) = residents.get(key.borrowed()) {
            self.sample(actor.instance());
        }
        self.0.get(key)?.figures(key, residents).1
    }

    fn entry(&mut self, key: &Key) -> &mut TopCandidate {
        self.0.entry(key.clone()).or_insert_with(|| TopCandidate {
            periods: Default::default(),
            method: None,
            lead_us: 0,
            running_since: None,
            bytes: 0,
            added: Instant::now(),
        })
    }
}

impl TopCandidate {
    fn add(&mut self, sample: UsageSample, method: Option<&'static str>) {
        let current = &mut self.periods[0];
        current.calls = current.calls.saturating_add(sample.calls);
        current.handler_us = current.handler_us.saturating_add(sample.handler_us);
        self.running_since = None;
        (self.method, self.lead_us) = vote(self.method, self.lead_us, method, sample.handler_us);
    }

    /// A row without texts, and the busiest method.
    fn figures(&self, key: &Key, residents: &Residents) -> (TopActor, Option<&'static str>) {
        let mut row = TopActor {
            size_bytes: self.bytes as u64,
            ..TopActor::default()
        };
        for period in self.periods {
            row.calls += u64::from(period.calls);
            row.handler_us += u64::from(period.handler_us);
        }
        let mut method = self.method.filter(|_| row.calls > 0);
        if let Some(actor) = residents.get(key.borrowed()) {
            row.queue = actor.queue_len() as u64;
            row.size_bytes = actor.instance().bytes() as u64;
            let running = actor.instance().usage.running_since_sample();
            if let Some((running, since)) = running.zip(self.running_since) {
                let time = since.elapsed().min(WINDOW);
                row.handler_us += micros(time);
                if method.is_none() || time >= Duration::from_micros(self.lead_us.into()) {
                    method = Some(running);
                }
            }
        }
        (row, method)
    }
}

/// The size of a record, if this node lists it: as its owner, or as the home of a passivated actor.
fn listed_bytes(engine: &Engine, key: &Key) -> Option<usize> {
    let data = match (engine.owned_state(key), engine.record(key)) {
        (Some((_, _, data)), _) => data,
        (_, Some((_, _, data, None, _))) if engine.is_home(key) => data,
        _ => return None,
    };
    let is_actor = !is_page(key.kind()) && !snapshot::is_stateless(data);
    is_actor.then(|| stub::snapshot_len(data))
}
