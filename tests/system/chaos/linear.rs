//! The linearizability checker: is there one order of all calls to a player that explains every
//! answer and respects real time?
//!
//! This is the search of Wing and Gong ("Testing and verifying concurrent objects", 1993) with the
//! memoization of Lowe ("Testing for linearizability", 2017), for one player at a time (Horn and
//! Kroening's P-compositionality, 2015). Take a call that began before any remaining call returned,
//! check that its answer fits the state, continue, and backtrack where nothing fits. Each pair of a
//! set of calls and its resulting state is tried once.
//!
//! ```text
//!   invoked ──────┬────── returned      takes effect once in between; its total is known
//!   invoked ──────┬──────────────  …    unknown: takes effect at any time after, or never
//! ```
//!
//! A player is a counter and amounts are positive, so the search rarely backtracks. An answer
//! implies the total before its call. If that exceeds the current total, calls with unknown
//! outcomes must fill the gap. They are considered only then, because no observer can tell whether
//! they took effect earlier. The amounts are random 40-bit numbers, so that no two sets of them
//! have the same sum. Finally, the total never passes the smallest total that a remaining answer
//! needs.

use std::collections::HashSet;

/// An answered call. All times are from one clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Answered {
    /// What the call added. Zero for a read.
    pub(crate) amount: i64,
    pub(crate) total: i64,
    pub(crate) invoked: u64,
    pub(crate) returned: u64,
}

/// A call without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unknown {
    pub(crate) amount: i64,
    pub(crate) invoked: u64,
}

/// An interval in which the player may have been lost, once. It then restarts from zero or from an
/// earlier total.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lost {
    pub(crate) from: u64,
    pub(crate) until: u64,
}

/// Why no linearization exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Contradiction {
    /// How many answered calls the best attempt could order.
    pub(crate) ordered: usize,
    /// The total at the end of that attempt.
    pub(crate) total: i64,
    /// The answered call that did not fit there.
    pub(crate) stuck: usize,
    /// The search reached its limit.
    pub(crate) abandoned: bool,
}

/// The limit of the search, in steps.
const TRIES_MAX: u64 = 20_000_000;
/// The limit of the subset-sum search for one gap, in steps.
const SUMS_MAX: u32 = 100_000;

/// Searches for a linearization.
///
/// # Errors
/// There is none. The error says where the best attempt ended.
pub(crate) fn check(
    answered: &[Answered],
    unknown: &[Unknown],
    lost: &[Lost],
) -> Result<(), Contradiction> {
    Search::new(answered, unknown, lost).run()
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Call(usize),
    Return(usize),
}

/// What must have happened before an answered call, so that its answer fits.
#[derive(Clone, Debug, Default)]
struct Before {
    /// The calls with unknown outcomes that took effect.
    applied: Vec<usize>,
    lost: Option<usize>,
}

/// A linearized call, and the state needed to backtrack from it.
struct Step {
    call: usize,
    total: i64,
    latest: u64,
    before: Before,
    /// The untried alternatives to `before`.
    others: Vec<Before>,
}

struct Search<'a> {
    answered: &'a [Answered],
    unknown: &'a [Unknown],
    lost: &'a [Lost],
    events: Vec<Event>,
    /// The remaining events, as a doubly linked list. Index `events.len()` is the sentinel at both
    /// ends.
    next: Vec<usize>,
    prev: Vec<usize>,
    call_at: Vec<usize>,
    return_at: Vec<usize>,
    /// The answered calls, sorted by the total that each needs. `least` is the first remaining one.
    needs: Vec<(i64, usize)>,
    rank: Vec<usize>,
    least: usize,
    used: Vec<bool>,
    applied: Vec<bool>,
    happened: Vec<bool>,
    /// The current total, the latest invocation, and a hash of all that has taken effect.
    total: i64,
    latest: u64,
    set: u128,
    order: Vec<Step>,
    seen: HashSet<(u128, i64)>,
}

impl<'a> Search<'a> {
    fn new(answered: &'a [Answered], unknown: &'a [Unknown], lost: &'a [Lost]) -> Self {
        let mut events: Vec<(u64, bool, Event)> = Vec::new();
        for (i, call) in answered.iter().enumerate() {
            events.push((call.invoked, false, Event::Call(i)));
            events.push((call.returned, true, Event::Return(i)));
        }
        // Calls with equal times overlap, so invocations sort before returns.
        events.sort_by_key(|(at, returns, _)| (*at, *returns));
        let events: Vec<Event> = events.into_iter().map(|(.., event)| event).collect();
        let (mut call_at, mut return_at) = (vec![0; answered.len()], vec![0; answered.len()]);
        for (at, event) in events.iter().enumerate() {
            match event {
                Event::Call(i) => call_at[*i] = at,
                Event::Return(i) => return_at[*i] = at,
            }
        }
        let needs = answered.iter().enumerate();
        let mut needs: Vec<(i64, usize)> = needs.map(|(i, c)| (c.total - c.amount, i)).collect();
        needs.sort_unstable();
        let mut rank = vec![0; answered.len()];
        for (at, (_, i)) in needs.iter().enumerate() {
            rank[*i] = at;
        }
        let end = events.len();
        Self {
            answered,
            unknown,
            lost,
            next: (1..=end).chain([0]).collect(),
            prev: [end].into_iter().chain(0..end).collect(),
            events,
            call_at,
            return_at,
            needs,
            rank,
            least: 0,
            used: vec![false; answered.len()],
            applied: vec![false; unknown.len()],
            happened: vec![false; lost.len()],
            total: 0,
            latest: 0,
            set: 0,
            order: Vec::new(),
            seen: HashSet::new(),
        }
    }

    fn run(mut self) -> Result<(), Contradiction> {
        let end = self.events.len();
        let mut best = Contradiction {
            ordered: 0,
            total: 0,
            stuck: 0,
            abandoned: false,
        };
        let mut at = self.next[end];
        for _ in 0..TRIES_MAX {
            if self.order.len() == self.answered.len() {
                return Ok(());
            }
            // Prune if a remaining call needs a total that cannot recur.
            let stuck = match (self.passed_over(), self.events.get(at)) {
                (Some(i), _) => i,
                (None, Some(Event::Call(i))) => {
                    let options = self.options(*i);
                    at = if self.advance(*i, options) {
                        self.next[end]
                    } else {
                        self.next[at]
                    };
                    continue;
                }
                // The call had to take effect before it returned.
                (None, Some(Event::Return(i))) => *i,
                (None, None) => best.stuck,
            };
            if self.order.len() > best.ordered || self.order.is_empty() && best.ordered == 0 {
                best.ordered = self.order.len();
                (best.total, best.stuck) = (self.total, stuck);
            }
            let Some(call) = self.backtrack() else {
                return Err(best);
            };
            at = match call {
                Some(call) => self.next[self.call_at[call]],
                None => self.next[end],
            };
        }
        best.abandoned = true;
        Err(best)
    }

    fn passed_over(&self) -> Option<usize> {
        let (need, i) = *self.needs.get(self.least)?;
        (self.lost.is_empty() && need < self.total).then_some(i)
    }

    /// The alternatives for what happened before this call, if it is linearized next.
    fn options(&self, i: usize) -> Vec<Before> {
        let call = self.answered[i];
        let need = call.total - call.amount;
        // Without losses the total only grows, so the next call must need the smallest total.
        if self.lost.is_empty() && self.needs.get(self.least).is_some_and(|(n, _)| *n < need) {
            return Vec::new();
        }
        let mut options = Vec::new();
        options.extend(self.fill(need - self.total).map(|applied| Before {
            applied,
            lost: None,
        }));
        for (number, lost) in self.lost.iter().enumerate() {
            // A loss takes effect only within its interval.
            if self.happened[number] || self.latest > lost.until || self.deadline() < lost.from {
                continue;
            }
            let known = self.order.iter().map(|step| step.total).chain([0]);
            let mut known: Vec<i64> = known.filter(|known| *known < self.total).collect();
            known.sort_unstable();
            known.dedup();
            let filled = known
                .into_iter()
                .filter_map(|back_to| self.fill(need - back_to));
            options.extend(filled.map(|applied| Before {
                applied,
                lost: Some(number),
            }));
        }
        options
    }

    /// The earliest return among the remaining calls. Whatever takes effect next was invoked before
    /// it.
    fn deadline(&self) -> u64 {
        let mut at = self.next[self.events.len()];
        while let Some(Event::Call(_)) = self.events.get(at) {
            at = self.next[at];
        }
        match self.events.get(at) {
            Some(Event::Return(i)) => self.answered[*i].returned,
            Some(Event::Call(_)) | None => u64::MAX,
        }
    }

    /// The calls with unknown outcomes whose amounts fill a gap.
    fn fill(&self, gap: i64) -> Option<Vec<usize>> {
        if gap <= 0 {
            return (gap == 0).then(Vec::new);
        }
        let deadline = self.deadline();
        let left = self.unknown.iter().enumerate();
        let mut left: Vec<(i64, usize)> = left
            .filter(|(i, unknown)| !self.applied[*i] && unknown.invoked <= deadline)
            .map(|(i, unknown)| (unknown.amount, i))
            .filter(|(amount, _)| (1..=gap).contains(amount))
            .collect();
        left.sort_unstable();
        subset(gap, &left, &mut SUMS_MAX.clone())
    }

    /// Linearizes a call next, with the first of these alternatives that leads to an unvisited
    /// state.
    fn advance(&mut self, call: usize, mut others: Vec<Before>) -> bool {
        while let Some(before) = others.pop() {
            let (total, latest) = (self.total, self.latest);
            self.toggle(&before, true);
            self.set ^= zobrist_key(0, call);
            if self.seen.insert((self.set, self.answered[call].total)) {
                self.total = self.answered[call].total;
                self.latest = latest.max(self.answered[call].invoked);
                self.take(call);
                self.order.push(Step {
                    call,
                    total,
                    latest,
                    before,
                    others,
                });
                return true;
            }
            self.set ^= zobrist_key(0, call);
            self.toggle(&before, false);
        }
        false
    }

    /// Backtracks from the last call. Returns None if there is no such call, `Some(None)` if
    /// another alternative for it fits, and otherwise the call.
    fn backtrack(&mut self) -> Option<Option<usize>> {
        let step = self.order.pop()?;
        self.put_back(step.call);
        self.set ^= zobrist_key(0, step.call);
        self.toggle(&step.before, false);
        (self.total, self.latest) = (step.total, step.latest);
        Some((!self.advance(step.call, step.others)).then_some(step.call))
    }

    fn toggle(&mut self, before: &Before, on: bool) {
        for i in &before.applied {
            self.applied[*i] = on;
            self.set ^= zobrist_key(1, *i);
        }
        if let Some(number) = before.lost {
            self.happened[number] = on;
            self.set ^= zobrist_key(2, number);
        }
    }

    fn take(&mut self, i: usize) {
        self.used[i] = true;
        for at in [self.call_at[i], self.return_at[i]] {
            let (prev, next) = (self.prev[at], self.next[at]);
            self.next[prev] = next;
            self.prev[next] = prev;
        }
        while self
            .needs
            .get(self.least)
            .is_some_and(|(_, i)| self.used[*i])
        {
            self.least += 1;
        }
    }

    fn put_back(&mut self, i: usize) {
        self.used[i] = false;
        self.least = self.least.min(self.rank[i]);
        // In the opposite order of `take`.
        for at in [self.return_at[i], self.call_at[i]] {
            let (prev, next) = (self.prev[at], self.next[at]);
            self.next[prev] = at;
            self.prev[next] = at;
        }
    }
}

/// Subset sum: finds numbers that add up to `sum`, each used once. The numbers must be positive and
/// sorted.
pub(crate) fn subset(sum: i64, numbers: &[(i64, usize)], tries: &mut u32) -> Option<Vec<usize>> {
    if sum == 0 {
        return Some(Vec::new());
    }
    *tries = tries.checked_sub(1)?;
    let ((last, i), remainder) = numbers.split_last()?;
    // Even the smallest number is too large, or all together are too small.
    if sum < numbers[0].0 || numbers.iter().map(|(number, _)| number).sum::<i64>() < sum {
        return None;
    }
    if let Some(mut found) = subset(sum - last, remainder, tries) {
        found.push(*i);
        return Some(found);
    }
    subset(sum, remainder, tries)
}

/// A fixed pseudo-random number for each thing that can take effect. The hash of a set is the xor
/// of its numbers (Zobrist hashing).
fn zobrist_key(kind: u64, i: usize) -> u128 {
    let mix = |mut x: u64| {
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    };
    let seed = (3 * i as u64 + kind + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    u128::from(mix(seed)) << 64 | u128::from(mix(!seed))
}
