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
//! - *No follower holds up another.* The reads take turns, and each gets one try. No follower has
//!   to be polled for a read to end.
//!
//! A follower waits for one read at a time, and withdraws when it is dropped. So the followers
//! bound the queue.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::sync::oneshot;

use super::version::Version;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::types::Key;
use crate::util::sync::lock;

/// The most reads in a round.
const ROUND_LEN_MAX: usize = 32;

/// The time that a round of several reads should take.
const ROUND_MS: u64 = 100;

/// The pause after a round in which each read got a temporary error. A read that has timed out is
/// still in the mailbox.
const FAILED_PAUSE: Duration = Duration::from_millis(200);

/// The payload and the timeout of a read. Equal reads of an actor are shared.
pub(crate) type ReadId = (Blob, Option<Duration>);

type ReadOutcome = Result<Blob, CallError>;

/// The reads of a node's followers. An actor has an entry as long as it has a [`ReadTask`].
#[derive(Default)]
pub(crate) struct SharedReads(Mutex<HashMap<Key, Arc<Mutex<ReadQueue>>>>);

/// The reads for one actor.
#[derive(Default)]
struct ReadQueue {
    last_ticket: u64,
    /// The calls of `queued`, by the ticket of their first follower.
    calls: BTreeMap<u64, (ReadId, BoxFuture<'static, ReadOutcome>)>,
    queued: HashMap<ReadId, SharedRead>,
    running: HashMap<ReadId, SharedRead>,
}

struct SharedRead {
    first_ticket: u64,
    /// The latest version that a follower had seen before the read began.
    version: Option<Version>,
    followers: BTreeMap<u64, oneshot::Sender<ReadOutcome>>,
}

/// A follower's place in a read.
pub(crate) struct ReadTicket {
    queue: Arc<Mutex<ReadQueue>>,
    id: ReadId,
    number: u64,
    outcome: oneshot::Receiver<ReadOutcome>,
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
        call: impl FnOnce() -> BoxFuture<'static, ReadOutcome>,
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
        call: impl FnOnce() -> BoxFuture<'static, ReadOutcome>,
        follower: oneshot::Sender<ReadOutcome>,
    ) -> u64 {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let read = match self.running.get_mut(id) {
            Some(read) if version.is_some() && version <= read.version => read,
            _ => self.queued.entry(id.clone()).or_insert_with(|| {
                self.calls.insert(ticket, (id.clone(), call()));
                SharedRead {
                    first_ticket: ticket,
                    version,
                    followers: BTreeMap::new(),
                }
            }),
        };
        read.version = read.version.max(version);
        read.followers.insert(ticket, follower);
        ticket
    }

    fn begin_next(&mut self) -> Option<(ReadId, BoxFuture<'static, ReadOutcome>)> {
        let (_, (id, call)) = self.calls.pop_first()?;
        self.running.extend(self.queued.remove_entry(&id));
        Some((id, call))
    }
}

impl ReadTicket {
    pub(crate) async fn outcome(mut self) -> ReadOutcome {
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
            queue.calls.remove(&read.first_ticket);
            queue.queued.remove(&self.id);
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
        let mut len_max = 1;
        while let Some((ids, calls)) = self.begin_round(len_max) {
            let began_ms = now_ms();
            let outcomes = join_all(calls).await;
            let took_ms = now_ms().saturating_sub(began_ms).max(1);
            self.end_round(&ids, &outcomes);
            let fitting = (ids.len() as u64 * ROUND_MS / took_ms) as usize;
            len_max = fitting.clamp(1, ROUND_LEN_MAX.min(2 * ids.len()));
            let has_failed =
                |outcome: &ReadOutcome| outcome.as_ref().is_err_and(CallError::is_temporary);
            // A handler may block the thread, so followers may only get to join during the pause.
            let pause = match outcomes.into_iter().all(|outcome| has_failed(&outcome)) {
                true => FAILED_PAUSE,
                false => Duration::from_millis(took_ms.min(ROUND_MS).div_ceil(2)),
            };
            sleep(pause).await;
        }
    }

    /// Takes the next reads. If there are none, the next follower gets a new task.
    fn begin_round(
        &self,
        len_max: usize,
    ) -> Option<(Vec<ReadId>, Vec<BoxFuture<'static, ReadOutcome>>)> {
        let mut actors = lock(&self.reads.0);
        let mut queue = lock(&self.queue);
        if queue.calls.is_empty() {
            actors.remove(&self.key);
            return None;
        }
        Some((0..len_max).map_while(|_| queue.begin_next()).unzip())
    }

    fn end_round(&self, ids: &[ReadId], outcomes: &[ReadOutcome]) {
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
