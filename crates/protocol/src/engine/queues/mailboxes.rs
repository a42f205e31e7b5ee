//! Admission control for mailboxes: estimates how long a call would wait for its actor.
//!
//! Rule: **Mailbox admission** (retries).
//!
//! A mailbox that only a count limits fills with calls whose callers have timed out. Its actor then
//! answers nobody. So a call is admitted only if the requests before it and its own handler fit
//! into its [time limit](time_limit), at the pace of the actor's recent handlers. `backpressure.rs`
//! refuses the others. A wrong estimate costs a refusal or a timeout, and never safety.
//!
//! An actor reports the times of its handlers only while some are slow: see `shard/shares.rs`.
//! [`Mailboxes`] owns these times, and touches nothing else.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::request::{MailboxQueue, Request, RequestKind};
use crate::types::Key;

/// A handler is slow from this time on.
pub const SLOW_HANDLER: Duration = Duration::from_millis(1);

/// For how many ticks the times of an idle actor count, and a refusal marks an actor as overloaded.
const RECENT_TICKS: u64 = 100;

/// An actor that has been idle for this many ticks is no longer overloaded.
const IDLE_TICKS: u64 = 10;

/// An actor's times count while its handlers take this much of each tick on average, and for up to
/// [`RECENT_TICKS`] afterwards. Otherwise a few quick calls would keep old, slow times for minutes.
const BUSY_PER_TICK: Duration = Duration::from_millis(2);

/// Beyond this many entries, a shard forgets the idle actors. Its pending requests bound the rest.
const ENTRIES_MAX: usize = 1_024;

/// An estimate needs this many handlers.
const SAMPLES_MIN: u32 = 3;

/// A window of samples ends after this many handlers.
const WINDOW_LEN: u32 = 256;

/// A short window ends when its handlers have taken this long, not counting the longest.
const SHORT_WINDOW_US: u64 = 2_000_000;

/// The margin of an estimate, in standard deviations.
const DEVIATIONS: f64 = 2.5;

/// The share of stored work is a moving average over so many ticks, which take so long.
const SHARE_PERIOD: (u32, Duration) = (20, Duration::from_secs(2));

/// A report from an actor to its shard, about the times and the order of its requests.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum MailboxReport {
    /// A request of this queue has occupied the actor for so long.
    Took(MailboxQueue, Duration),
    /// The next outcome is that of the oldest request in this queue.
    Overtakes(MailboxQueue),
    /// The actor may be running a direct call whose client id has these low bits.
    Direct(u64),
}

/// The longest estimated time for which a request is admitted. None if it is never refused by time.
///
/// A burst may use the longer of both timeouts, since a call runs even if its caller has stopped
/// waiting. Under overload the queue stands at this limit. Then only the caller's own timeout
/// counts, with a wider margin for errors of the estimate. It has a lower bound, or callers with a
/// very short timeout would keep an actor overloaded that is mostly idle.
pub fn time_limit(
    request: &Request,
    node_timeout_ms: u32,
    is_overloaded: bool,
) -> Option<Duration> {
    let own = Duration::from_millis(request.timeout_ms_or(node_timeout_ms).into());
    let of_node = Duration::from_millis(node_timeout_ms.into());
    let limit = match is_overloaded {
        true => (own * 2 / 3).max(of_node / 100),
        false => own.max(of_node) * 19 / 20,
    };
    matches!(request.kind, RequestKind::Call | RequestKind::Read).then_some(limit)
}

/// The slow and the overloaded actors of a shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Mailboxes(BTreeMap<Key, MailboxLoad>);

/// The recent handler times and refusals of one actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct MailboxLoad {
    calls: HandlerTimes,
    stored: HandlerTimes,
    /// The time that stored work has taken in the last [`SHARE_PERIOD`].
    recently_stored: Duration,
    /// The handler time that keeps the times recent: see [`BUSY_PER_TICK`].
    credit: Duration,
    direct_id: Option<u64>,
    updated_at: u64,
    /// The tick of the last refusal, while the actor counts as overloaded.
    refused_at: Option<u64>,
}

/// The times of recent handlers.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct HandlerTimes {
    current: SampleWindow,
    previous: SampleWindow,
    /// The short windows show a slowdown sooner.
    current_short: SampleWindow,
    previous_short: SampleWindow,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct SampleWindow {
    count: u32,
    sum_us: u64,
    sum_of_squares: u128,
    longest_us: u64,
}

/// The distribution of the times of handlers, in seconds.
#[derive(Clone, Copy, Default)]
struct HandlerPace {
    mean: f64,
    variance: f64,
    variance_of_mean: f64,
}

impl Mailboxes {
    pub(crate) fn get(&self, key: &Key) -> Option<&MailboxLoad> {
        self.0.get(key)
    }

    pub(crate) fn record_time(
        &mut self,
        key: &Key,
        queue: MailboxQueue,
        took: Duration,
        tick: u64,
    ) {
        let load = self.update(key, tick);
        load.credit = (load.credit + took).min(BUSY_PER_TICK * RECENT_TICKS as u32);
        match queue {
            MailboxQueue::Calls => load.calls.add(took),
            MailboxQueue::Stored => {
                load.stored.add(took);
                load.recently_stored += Duration::from_secs_f64(load.stored.pace().mean);
            }
        }
    }

    pub(crate) fn record_direct(&mut self, key: &Key, id: u64, tick: u64) {
        self.update(key, tick).direct_id = Some(id);
    }

    pub(crate) fn record_refusal(&mut self, key: &Key, tick: u64) {
        self.update(key, tick).refused_at = Some(tick);
    }

    /// The actors that have lately refused a call.
    pub(crate) fn overloaded(&self) -> impl Iterator<Item = &Key> {
        let overloaded = self.0.iter().filter(|(_, load)| load.is_overloaded());
        overloaded.map(|(key, _)| key)
    }

    /// Forgets what is no longer recent.
    pub(crate) fn tick(&mut self, tick: u64, is_busy: impl Fn(&Key) -> bool) {
        let is_full = self.0.len() > ENTRIES_MAX;
        self.0.retain(|key, load| {
            let is_idle = || tick >= load.updated_at + IDLE_TICKS && !is_busy(key);
            load.refused_at
                .take_if(|at| tick >= *at + RECENT_TICKS || is_idle());
            load.recently_stored -= load.recently_stored / SHARE_PERIOD.0;
            load.credit = load.credit.saturating_sub(BUSY_PER_TICK);
            if load.credit.is_zero() && !is_busy(key) {
                load.calls = HandlerTimes::default();
                load.stored = HandlerTimes::default();
            }
            !is_full && tick < load.updated_at + RECENT_TICKS || is_busy(key)
        });
    }

    fn update(&mut self, key: &Key, tick: u64) -> &mut MailboxLoad {
        let load = self.0.entry(key.clone()).or_default();
        load.updated_at = tick;
        load
    }
}

impl MailboxLoad {
    pub(crate) fn is_overloaded(&self) -> bool {
        self.refused_at.is_some()
    }

    /// Whether the actor may be running a direct call with the client id of this request.
    pub(crate) fn has_direct(&self, request: &Request) -> bool {
        self.direct_id.is_some() && self.direct_id == request.ids().once.map(|id| id.0 as u64)
    }

    /// The estimated time until the reply to a call, if the two queues have these lengths. It has a
    /// margin for the variance of the handlers.
    pub(crate) fn time_behind(&self, calls: usize, stored: usize) -> Duration {
        let of_calls = self.calls.pace();
        let of_stored = self.stored.pace();
        let count = (calls + 1) as f64;
        let variance = count * (of_calls.variance + count * of_calls.variance_of_mean);
        let usual = of_calls.mean * count + DEVIATIONS * variance.sqrt();
        let for_calls = usual.max(self.calls.previous_short.pace().mean * count);
        // Stored work that arrives later overtakes too, up to its half of the time.
        let share = self
            .recently_stored
            .div_duration_f64(SHARE_PERIOD.1)
            .min(0.5);
        let arriving = for_calls * share / (1.0 - share);
        let for_stored =
            (of_stored.mean * stored as f64 + arriving).min(for_calls + of_stored.mean);
        Duration::from_secs_f64(for_calls + for_stored)
    }
}

impl HandlerTimes {
    fn add(&mut self, took: Duration) {
        self.current.add(took);
        let short = &mut self.current_short;
        short.add(took);
        let is_over =
            short.sum_us - short.longest_us >= SHORT_WINDOW_US || short.count >= WINDOW_LEN;
        if is_over && short.count >= SAMPLES_MIN {
            self.previous_short = std::mem::take(short);
        }
        if self.current.count >= WINDOW_LEN {
            self.previous = std::mem::take(&mut self.current);
        }
    }

    fn pace(&self) -> HandlerPace {
        let Self {
            current, previous, ..
        } = self;
        let both = SampleWindow {
            count: current.count + previous.count,
            sum_us: current.sum_us + previous.sum_us,
            sum_of_squares: current.sum_of_squares + previous.sum_of_squares,
            longest_us: current.longest_us.max(previous.longest_us),
        };
        both.pace()
    }
}

impl SampleWindow {
    fn add(&mut self, took: Duration) {
        let took_us = u64::from(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
        self.count += 1;
        self.sum_us += took_us;
        self.sum_of_squares += u128::from(took_us.pow(2));
        self.longest_us = self.longest_us.max(took_us);
    }

    /// Leaves out the longest time, so that one slow handler causes no refusal.
    fn pace(&self) -> HandlerPace {
        if self.count < SAMPLES_MIN {
            return HandlerPace::default();
        }
        let count = f64::from(self.count - 1);
        let mean = (self.sum_us - self.longest_us) as f64 / 1e6 / count;
        let squares = (self.sum_of_squares - u128::from(self.longest_us.pow(2))) as f64 / 1e12;
        let variance = (squares / count - mean * mean).max(0.0);
        HandlerPace {
            mean,
            variance,
            variance_of_mean: variance / count,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ActorKind;

    /// So many actors, which have refused a call at the tick 0.
    fn overloaded(actors: usize) -> Mailboxes {
        let mut mailboxes = Mailboxes::default();
        for number in 0..actors {
            mailboxes.record_refusal(&key(number), 0);
        }
        mailboxes
    }

    fn key(number: usize) -> Key {
        Key::new(ActorKind(1), number.to_string())
    }

    #[test]
    fn an_overload_expires_and_only_an_idle_actor_is_forgotten() {
        let mut mailboxes = overloaded(2);
        for (tick, overloaded, known) in [
            (IDLE_TICKS - 1, 2, 2),
            (IDLE_TICKS, 1, 2),
            (RECENT_TICKS - 1, 1, 2),
            (RECENT_TICKS, 0, 1),
        ] {
            mailboxes.tick(tick, |busy| *busy == key(0));
            assert_eq!(mailboxes.overloaded().count(), overloaded);
            assert_eq!(mailboxes.0.len(), known);
        }
        assert!(mailboxes.get(&key(0)).is_some());
    }

    #[test]
    fn an_overload_outlasts_a_moment_without_requests() {
        let mut mailboxes = overloaded(1);
        mailboxes.record_time(&key(0), MailboxQueue::Calls, Duration::ZERO, IDLE_TICKS);
        mailboxes.tick(IDLE_TICKS + 1, |_| false);
        assert_eq!(mailboxes.overloaded().count(), 1);
    }

    #[test]
    fn idle_actors_are_forgotten_beyond_the_bound() {
        for (actors, kept) in [(ENTRIES_MAX, ENTRIES_MAX), (ENTRIES_MAX + 1, 1)] {
            let mut mailboxes = overloaded(actors);
            mailboxes.tick(1, |busy| *busy == key(0));
            assert_eq!(mailboxes.0.len(), kept);
        }
    }
}
