//! Lets the followers of an actor share their reads (single flight), and keeps them from filling
//! its mailbox. While a node has reads for an actor, one task makes them, in rounds.
//!
//! ```text
//!   follower ──▶ an equal read waits? ── no ──▶ queue ──▶ round ──▶ reply to all ──▶ pause
//! ```
//!
//! - *No reply is too old.* A follower joins a read that has not begun. After its first reply, it
//!   may also join one that began when the node had seen the version that it needs.
//! - *Other calls keep their turns.* A round has several reads only while rounds are short, and the
//!   next one begins after a pause.
//! - *No follower stops another.* The callers take turns, and each read gets one try. No follower
//!   has to be polled for a read to end.
//!
//! A follower waits for one read at a time, and leaves the queue when it is dropped. So the
//! followers bound the queue.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::sync::oneshot;

use super::mode::CallMode;
use super::version::Version;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::types::{DurabilityMode, Key};
use crate::util::sync::lock;

/// The most reads in a round.
const ROUND_LEN_MAX: usize = 32;

/// The time for which a round of several reads should occupy the actor.
const ROUND_MS: u64 = 100;

/// The pause after a read has timed out, since that read is still in the mailbox.
const TIMEOUT_PAUSE: Duration = Duration::from_millis(200);

/// The reads of an actor that are equal in this are shared.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct ReadId {
    /// The whole request, or only the call if all callers share it.
    pub(crate) payload: Blob,
    /// The mode of a call that all callers share. It is empty beside a whole request.
    pub(crate) mode: CallMode,
    pub(crate) caller: Option<Arc<str>>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) durability: DurabilityMode,
}

type SharedOutcome = Result<Blob, CallError>;
type ReadCall = BoxFuture<'static, SharedOutcome>;

/// The place of a read in the queue: its turn, and the ticket of its first follower.
type ReadPlace = (u64, u64);

/// The reads of a node's followers. An actor has an entry as long as it has a [`ReadTask`].
#[derive(Default)]
pub(crate) struct SharedReads(Mutex<HashMap<Key, Arc<Mutex<ReadQueue>>>>);

/// The reads for one actor.
#[derive(Default)]
struct ReadQueue {
    last_ticket: u64,
    /// The turn of the latest read that has begun.
    turn: u64,
    /// How many reads each caller has queued. Each of them gets a later turn (fair queueing).
    counts: HashMap<Option<Arc<str>>, u64>,
    /// The calls of `queued`, in order.
    calls: BTreeMap<ReadPlace, (ReadId, ReadCall)>,
    queued: HashMap<ReadId, SharedRead>,
    running: HashMap<ReadId, SharedRead>,
}

struct SharedRead {
    place: ReadPlace,
    /// The latest version that a follower had seen before the read began.
    version: Option<Version>,
    followers: BTreeMap<u64, oneshot::Sender<SharedOutcome>>,
}

/// A follower's place in a read.
pub(crate) struct ReadTicket {
    queue: Arc<Mutex<ReadQueue>>,
    id: ReadId,
    number: u64,
    outcome: oneshot::Receiver<SharedOutcome>,
}

/// Makes the reads for one actor, until none is left.
pub(crate) struct ReadTask {
    reads: Arc<SharedReads>,
    key: Key,
    queue: Arc<Mutex<ReadQueue>>,
}

impl SharedReads {
    /// Joins an equal read, or else queues `call`. The reply includes `version`, or without one all
    /// that was written until now. The caller must spawn the task, if it gets one.
    pub(crate) fn join(
        self: &Arc<Self>,
        key: Key,
        id: ReadId,
        version: Option<Version>,
        call: impl FnOnce() -> ReadCall,
    ) -> (ReadTicket, Option<ReadTask>) {
        let mut actors = lock(&self.0);
        let is_first = !actors.contains_key(&key);
        let queue = Arc::clone(actors.entry(key.clone()).or_default());
        let (follower, outcome) = oneshot::channel();
        let number = lock(&queue).add(&id, version, call, follower);
        let task = is_first.then(|| ReadTask {
            reads: Arc::clone(self),
            key,
            queue: Arc::clone(&queue),
        });
        let ticket = ReadTicket {
            queue,
            id,
            number,
            outcome,
        };
        (ticket, task)
    }
}

impl ReadQueue {
    /// Returns the number of the follower's ticket.
    fn add(
        &mut self,
        id: &ReadId,
        version: Option<Version>,
        call: impl FnOnce() -> ReadCall,
        follower: oneshot::Sender<SharedOutcome>,
    ) -> u64 {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let read = match self.running.get_mut(id) {
            Some(read) if version.is_some() && version <= read.version => read,
            _ => self.queued.entry(id.clone()).or_insert_with(|| {
                let count = self.counts.entry(id.caller.clone()).or_default();
                *count += 1;
                let place = (self.turn + *count, ticket);
                self.calls.insert(place, (id.clone(), call()));
                SharedRead {
                    place,
                    version,
                    followers: BTreeMap::new(),
                }
            }),
        };
        read.version = read.version.max(version);
        read.followers.insert(ticket, follower);
        ticket
    }

    fn begin_next(&mut self) -> Option<(ReadId, ReadCall)> {
        let place = *self.calls.first_key_value()?.0;
        let (id, call, read) = self.remove(place)?;
        self.turn = place.0;
        self.running.insert(id.clone(), read);
        Some((id, call))
    }

    fn remove(&mut self, place: ReadPlace) -> Option<(ReadId, ReadCall, SharedRead)> {
        let (id, call) = self.calls.remove(&place)?;
        match self.counts.get_mut(&id.caller) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = self.counts.remove(&id.caller),
        }
        let read = self.queued.remove(&id)?;
        Some((id, call, read))
    }
}

impl ReadTicket {
    pub(crate) async fn outcome(mut self) -> SharedOutcome {
        (&mut self.outcome).await.unwrap_or(Err(CallError::Leaving))
    }
}

impl Drop for ReadTicket {
    fn drop(&mut self) {
        let queue = &mut *lock(&self.queue);
        if let Some(read) = queue.queued.get_mut(&self.id)
            && read.followers.remove(&self.number).is_some()
            && read.followers.is_empty()
        {
            let place = read.place;
            queue.remove(place);
        }
    }
}

impl ReadTask {
    /// Runs the rounds, with the clock of a real or a simulated node.
    pub(crate) async fn run(
        self,
        now_ms: impl Fn() -> u64,
        sleep: impl Fn(Duration) -> BoxFuture<'static, ()>,
    ) {
        let mut pace = RoundPace::FIRST;
        while let Some((ids, calls)) = self.begin_round(pace.len_max) {
            let began_ms = now_ms();
            let outcomes = join_all(calls).await;
            let pause = pace.after_round(ids.len(), now_ms().saturating_sub(began_ms));
            let has_timed_out = outcomes
                .iter()
                .any(|outcome| matches!(outcome, Err(CallError::Unknown { .. })));
            self.end_round(&ids, outcomes);
            sleep(if has_timed_out { TIMEOUT_PAUSE } else { pause }).await;
        }
    }

    /// Takes the next reads. If there are none, the next follower gets a new task.
    fn begin_round(&self, len_max: usize) -> Option<(Vec<ReadId>, Vec<ReadCall>)> {
        let mut actors = lock(&self.reads.0);
        let mut queue = lock(&self.queue);
        if queue.calls.is_empty() {
            actors.remove(&self.key);
            return None;
        }
        Some((0..len_max).map_while(|_| queue.begin_next()).unzip())
    }

    fn end_round(&self, ids: &[ReadId], outcomes: Vec<SharedOutcome>) {
        let mut ended = std::mem::take(&mut lock(&self.queue).running);
        for (id, outcome) in ids.iter().zip(outcomes) {
            for (_, follower) in ended.remove(id).into_iter().flat_map(|read| read.followers) {
                // The follower may be gone.
                let _ = follower.send(outcome.clone());
            }
        }
    }
}

/// If the node's runtime shuts down, the followers in other runtimes must not wait for ever.
impl Drop for ReadTask {
    fn drop(&mut self) {
        let mut actors = lock(&self.reads.0);
        let is_own = |queue| Arc::ptr_eq(queue, &self.queue);
        if actors.get(&self.key).is_some_and(is_own) {
            actors.remove(&self.key);
        }
        drop(actors);
        // The followers are woken after the lock is released.
        let _abandoned = std::mem::take(&mut *lock(&self.queue));
    }
}

/// Sizes the rounds by their times.
struct RoundPace {
    len_max: usize,
    shortest_ms: u64,
}

impl RoundPace {
    const FIRST: Self = Self {
        len_max: 1,
        shortest_ms: u64::MAX,
    };

    /// Returns the pause. A handler may block the thread, so followers may only get to join then.
    fn after_round(&mut self, len: usize, took_ms: u64) -> Duration {
        self.shortest_ms = self.shortest_ms.min(took_ms);
        // The shortest round may be mostly a round trip, or the wait for other calls.
        let busy_ms = (took_ms - self.shortest_ms * 3 / 4).max(1);
        let fitting = (len as u64 * ROUND_MS / busy_ms) as usize;
        self.len_max = fitting.clamp(1, ROUND_LEN_MAX.min(2 * len));
        Duration::from_millis(busy_ms.min(ROUND_MS).div_ceil(2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_grow_for_a_distant_actor_but_not_for_a_slow_read() {
        let longest = |(trip_ms, read_ms): (u64, u64)| {
            let mut pace = RoundPace::FIRST;
            let round = |_| {
                pace.after_round(pace.len_max, trip_ms + read_ms * pace.len_max as u64);
                pace.len_max
            };
            (0..20).map(round).max()
        };
        let lens = [(0, 0), (60, 0), (0, 50), (0, 500)].map(longest);
        assert_eq!(lens, [32, 32, 3, 1].map(Some));
    }
}
