//! The pending replies of one shard: the reply channels of local clients, and their timeouts. A
//! call needs no timer of its own, because the number of waiting clients is bounded and the shard
//! checks all of them on each tick.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use slab::Slab;
use tokio::sync::oneshot;

use crate::protocol::engine::{CallAnswer, Located, Page};
use crate::protocol::shard::TICK_MS;
use crate::protocol::types::Key;
use crate::util::panics::caught;

use crate::runtime::shard::backpressure::{ShardLoad, WaitingGuard};

/// The sending half of a client's reply channel.
pub(crate) enum ReplySender {
    /// A client that called an actor.
    Call(oneshot::Sender<CallAnswer>, ClientInfo),
    /// A client that asked where an actor is.
    Locate(oneshot::Sender<Result<Option<Located>, CallAnswer>>),
    /// A client that lists keys.
    List(oneshot::Sender<Result<Page, CallAnswer>>),
}

/// What a shard must know about a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientInfo {
    /// The client's timeout, in ticks.
    timeout: u32,
    /// Whether the client is a handler on this node. Its calls run even while the node is leaving,
    /// because another call may be waiting for that handler.
    is_handler: bool,
}

impl ClientInfo {
    pub(crate) fn new(timeout: Duration, is_handler: bool) -> Self {
        let timeout = in_ticks(timeout);
        Self {
            timeout,
            is_handler,
        }
    }
}

/// The interval between two ticks of a shard's clock.
pub(crate) const TICK: Duration = Duration::from_millis(TICK_MS);

/// Converts a duration to ticks, rounded up.
fn in_ticks(time: Duration) -> u32 {
    let ticks = time.as_millis().div_ceil(TICK.as_millis());
    // Differences of ticks must stay comparable when the clock wraps around.
    u32::try_from(ticks).unwrap_or(u32::MAX).min(u32::MAX / 2)
}

impl ReplySender {
    /// Whether the client is a handler on this node.
    pub(crate) fn is_handler(&self) -> bool {
        matches!(self, Self::Call(_, client) if client.is_handler)
    }

    /// Answers the client, unless it has stopped waiting.
    pub(crate) fn answer(self, answer: CallAnswer) {
        match self {
            // This wakes the client, whose waker may be application code.
            Self::Call(reply_tx, _) => drop(caught(|| reply_tx.send(answer))),
            Self::Locate(reply_tx) => drop(reply_tx.send(Err(answer))),
            Self::List(reply_tx) => drop(reply_tx.send(Err(answer))),
        }
    }
}

/// Why a call is rejected before it has any effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CallRejection {
    /// Too many clients or bytes are waiting (backpressure).
    Overloaded,
    /// The shard has shut down.
    Closed,
}

/// How the client receives the reply to its call.
pub(crate) enum CallReply {
    /// The actor has already answered.
    Now(CallAnswer),
    /// The shard will answer, and enforces the timeout.
    Later(ReplyReceiver<CallAnswer>),
    /// The actor's handler is suspended, and the shard sets no timeout for it. The client must
    /// enforce its own.
    FromHandler(ReplyReceiver<CallAnswer>),
}

/// The receiving half of a client's reply channel. It counts the client as waiting.
#[derive(Debug)]
pub(crate) struct ReplyReceiver<T> {
    answer: oneshot::Receiver<T>,
    counted: WaitingGuard,
}

impl<T> ReplyReceiver<T> {
    /// Creates a reply channel, and returns both halves.
    pub(crate) fn begin(load: &Arc<ShardLoad>) -> (oneshot::Sender<T>, Self) {
        let (reply_tx, answer) = oneshot::channel();
        let counted = load.wait();
        (reply_tx, Self { answer, counted })
    }

    /// Waits for the answer. Returns None if the sender was dropped.
    ///
    /// This is no `async fn`, which would store the receiver twice.
    pub(crate) fn answer(self) -> impl Future<Output = Option<T>> {
        let Self { answer, counted } = self;
        answer.map(move |answer| {
            drop(counted);
            answer.ok()
        })
    }
}

/// The reply senders of the calls that are pending in the shard, by token. The shard identifies a
/// client only by its token. If a sender is dropped, its client learns that the outcome is unknown.
#[derive(Default)]
pub(crate) struct PendingReplies {
    entries: Slab<PendingReply>,
    /// Counts the calls so far, so that no token is used twice.
    serial: u32,
    /// The shard's clock. It may wrap around, since no call waits that long.
    tick: u32,
}

struct PendingReply {
    serial: u32,
    since: u32,
    /// The key under which the shard holds the call, needed to cancel it. None if the actor has
    /// already handled the call.
    key: Option<Key>,
    reply_tx: ReplySender,
}

impl PendingReplies {
    /// Adds a client, and returns its token.
    pub(crate) fn add(&mut self, key: Option<Key>, reply_tx: ReplySender) -> u64 {
        self.serial = self.serial.wrapping_add(1);
        let (serial, since) = (self.serial, self.tick);
        let entry = PendingReply {
            serial,
            since,
            key,
            reply_tx,
        };
        token_of(serial, self.entries.insert(entry))
    }

    /// Prefetches the reply channels of these clients in one pass. They have left the CPU cache
    /// while the clients waited.
    pub(crate) fn prefetch(&self, tokens: impl Iterator<Item = u64>) {
        for entry in tokens.filter_map(|token| self.entries.get(index_of(token))) {
            if let ReplySender::Call(reply_tx, _) = &entry.reply_tx {
                std::hint::black_box(reply_tx.is_closed());
            }
        }
    }

    /// Removes and returns a client's sender, if the client is still waiting.
    pub(crate) fn take(&mut self, token: u64) -> Option<ReplySender> {
        let index = index_of(token);
        let entry = self.entries.get(index)?;
        (token_of(entry.serial, index) == token).then(|| self.entries.remove(index).reply_tx)
    }

    /// Advances the clock by one tick, and drops the clients that have timed out. Clients that
    /// called an actor have their own timeout; the argument applies to all others. Returns the
    /// tokens and keys of the calls that the shard must cancel.
    pub(crate) fn tick(&mut self, timeout: Duration) -> Vec<(u64, Key)> {
        let timeout = in_ticks(timeout);
        let mut late = Vec::new();
        self.tick = self.tick.wrapping_add(1);
        let now = self.tick;
        self.entries.retain(|index, entry| {
            let timeout = match entry.reply_tx {
                ReplySender::Call(_, client) => client.timeout,
                ReplySender::Locate(_) | ReplySender::List(_) => timeout,
            };
            // Allow one more tick, since the tick after a late one comes early. No client may time
            // out too soon.
            let waits = now.wrapping_sub(entry.since) <= timeout + 1;
            if !waits && let Some(key) = entry.key.take() {
                late.push((token_of(entry.serial, index), key));
            }
            waits
        });
        late
    }
}

fn index_of(token: u64) -> usize {
    (token & u64::from(u32::MAX)) as usize
}

/// The highest bit stays clear: tokens with that bit are reserved for the shard itself.
fn token_of(serial: u32, index: usize) -> u64 {
    u64::from(serial & u32::MAX >> 1) << 32 | index as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::ActorKind;

    fn reply_tx() -> (ReplySender, oneshot::Receiver<CallAnswer>) {
        let (reply_tx, answer) = oneshot::channel();
        (
            ReplySender::Call(reply_tx, ClientInfo::new(TICK, false)),
            answer,
        )
    }

    #[test]
    fn an_answer_goes_to_who_asked_and_to_nobody_who_came_after() {
        let mut pending = PendingReplies::default();
        let answer = |pending: &mut PendingReplies, token, answer| {
            let reply_tx = pending.take(token);
            reply_tx.map(|reply_tx| reply_tx.answer(answer)).is_some()
        };
        let (first, mut to_first) = reply_tx();
        let token = pending.add(None, first);
        assert!(answer(&mut pending, token, CallAnswer::Overloaded));
        assert_eq!(to_first.try_recv(), Ok(CallAnswer::Overloaded));
        let (second, mut to_second) = reply_tx();
        let other = pending.add(None, second);
        assert!(!answer(&mut pending, token, CallAnswer::Overloaded));
        assert!(to_second.try_recv().is_err());
        assert!(answer(&mut pending, other, CallAnswer::Leaving));
        assert_eq!(to_second.try_recv(), Ok(CallAnswer::Leaving));
    }

    #[test]
    fn a_client_that_times_out_is_dropped_and_its_call_cancelled() {
        let mut pending = PendingReplies::default();
        let key = Key::new(ActorKind(1), "a");
        let (reply_tx_of_shard, mut late) = reply_tx();
        let token = pending.add(Some(key.clone()), reply_tx_of_shard);
        let (reply_tx_of_handled, mut late_too) = reply_tx();
        pending.add(None, reply_tx_of_handled);
        let (reply_tx, mut patient) = oneshot::channel();
        pending.add(
            None,
            ReplySender::Call(reply_tx, ClientInfo::new(3 * TICK, false)),
        );
        assert_eq!(pending.tick(TICK), []);
        assert_eq!(pending.tick(TICK), []);
        assert_eq!(pending.tick(TICK), [(token, key)]);
        assert_eq!(patient.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        for answer in [&mut late, &mut late_too] {
            assert_eq!(answer.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        }
    }
}
