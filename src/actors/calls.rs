//! The pending replies of one shard: the reply channels of local clients, and their timeouts. A
//! call needs no timer of its own, because the number of waiting clients is bounded and the shard
//! checks all of them on each tick.

use std::sync::Arc;
use std::time::Duration;

use slab::Slab;
use tokio::sync::oneshot;

use crate::panics::caught;
use crate::protocol::engine::{Answer, Located, Page};
use crate::protocol::part::TICK_MS;
use crate::protocol::types::Key;

use super::load::{Load, Waits};

/// The sending half of a client's reply channel.
pub(crate) enum Port {
    /// A client that called an actor.
    Call(oneshot::Sender<Answer>, Client),
    /// A client that asked where an actor is.
    Locate(oneshot::Sender<Result<Option<Located>, Answer>>),
    /// A client that lists keys.
    List(oneshot::Sender<Result<Page, Answer>>),
}

/// What a shard must know about a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    /// The client's timeout, in ticks.
    patience: u32,
    /// Whether the client is a handler on this node. Its calls run even while the node is leaving,
    /// because another call may be waiting for that handler.
    is_inside: bool,
}

impl Client {
    pub(crate) fn new(patience: Duration, is_inside: bool) -> Self {
        let patience = in_ticks(patience);
        Self {
            patience,
            is_inside,
        }
    }
}

/// The interval between two ticks of a shard's clock.
pub(super) const TICK: Duration = Duration::from_millis(TICK_MS);

/// Converts a duration to ticks, rounded up.
pub(super) fn in_ticks(time: Duration) -> u32 {
    let ticks = time.as_millis().div_ceil(TICK.as_millis());
    // Differences of ticks must stay comparable when the clock wraps around.
    u32::try_from(ticks).unwrap_or(u32::MAX).min(u32::MAX / 2)
}

impl Port {
    /// Whether the client is a handler on this node.
    pub(super) fn is_inside(&self) -> bool {
        matches!(self, Self::Call(_, client) if client.is_inside)
    }

    /// Answers the client, unless it has given up.
    pub(super) fn answer(self, answer: Answer) {
        match self {
            // This wakes the client, whose waker may be application code.
            Self::Call(port, _) => drop(caught(|| port.send(answer))),
            Self::Locate(port) => drop(port.send(Err(answer))),
            Self::List(port) => drop(port.send(Err(answer))),
        }
    }
}

/// Why a call is rejected before it has any effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Refused {
    /// Too many clients or bytes are waiting (backpressure).
    Overloaded,
    /// The shard has shut down.
    Closed,
}

/// How the client receives the reply to its call.
pub(crate) enum Reply {
    /// The actor has already answered.
    Now(Answer),
    /// The shard will answer, and enforces the timeout.
    Later(Wait<Answer>),
    /// The actor's handler is suspended, and the shard sets no timeout for it. The client must
    /// enforce its own.
    FromHandler(Wait<Answer>),
}

/// The receiving half of a client's reply channel. It counts the client as waiting.
#[derive(Debug)]
pub(crate) struct Wait<T> {
    answer: oneshot::Receiver<T>,
    _counted: Waits,
}

impl<T> Wait<T> {
    /// Creates a reply channel, and returns both halves.
    pub(super) fn begin(load: &Arc<Load>) -> (oneshot::Sender<T>, Self) {
        let (port, answer) = oneshot::channel();
        let _counted = load.wait();
        (port, Self { answer, _counted })
    }

    /// Waits for the answer. Returns None if the sender was dropped.
    pub(crate) async fn answer(self) -> Option<T> {
        self.answer.await.ok()
    }
}

/// The reply senders of the calls that are pending in the shard, by token. The shard identifies a
/// client only by its token. If a sender is dropped, its client learns that the outcome is unknown.
#[derive(Default)]
pub(super) struct Ports {
    entries: Slab<Entry>,
    /// Counts the calls so far, so that no token is used twice.
    serial: u32,
    /// The shard's clock. It may wrap around, since no call waits that long.
    tick: u32,
}

struct Entry {
    serial: u32,
    since: u32,
    /// The key under which the shard holds the call, needed to cancel it. None if the actor has
    /// already handled the call.
    key: Option<Key>,
    port: Port,
}

impl Ports {
    /// Adds a client, and returns its token.
    pub(super) fn add(&mut self, key: Option<Key>, port: Port) -> u64 {
        self.serial = self.serial.wrapping_add(1);
        let (serial, since) = (self.serial, self.tick);
        let entry = Entry {
            serial,
            since,
            key,
            port,
        };
        token_of(serial, self.entries.insert(entry))
    }

    /// Prefetches the reply channels of these clients in one pass. They have left the CPU cache
    /// while the clients waited.
    pub(super) fn prefetch(&self, tokens: impl Iterator<Item = u64>) {
        for entry in tokens.filter_map(|token| self.entries.get(place_of(token))) {
            if let Port::Call(port, _) = &entry.port {
                std::hint::black_box(port.is_closed());
            }
        }
    }

    /// Removes and returns a client's sender, if the client is still waiting.
    pub(super) fn take(&mut self, token: u64) -> Option<Port> {
        let place = place_of(token);
        let entry = self.entries.get(place)?;
        (token_of(entry.serial, place) == token).then(|| self.entries.remove(place).port)
    }

    /// Advances the clock by one tick, and drops the clients that have timed out. Clients that
    /// called an actor have their own timeout; the argument applies to all others. Returns the
    /// tokens and keys of the calls that the shard must cancel.
    pub(super) fn tick(&mut self, patience: Duration) -> Vec<(u64, Key)> {
        let patience = in_ticks(patience);
        let mut late = Vec::new();
        self.tick = self.tick.wrapping_add(1);
        let now = self.tick;
        self.entries.retain(|place, entry| {
            let patience = match entry.port {
                Port::Call(_, client) => client.patience,
                Port::Locate(_) | Port::List(_) => patience,
            };
            // Allow one more tick, since the tick after a late one comes early. No client may time
            // out too soon.
            let waits = now.wrapping_sub(entry.since) <= patience + 1;
            if !waits && let Some(key) = entry.key.take() {
                late.push((token_of(entry.serial, place), key));
            }
            waits
        });
        late
    }
}

fn place_of(token: u64) -> usize {
    (token & u64::from(u32::MAX)) as usize
}

/// The highest bit stays clear: tokens with that bit are reserved for the shard itself.
fn token_of(serial: u32, place: usize) -> u64 {
    u64::from(serial & u32::MAX >> 1) << 32 | place as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::Kind;

    fn port() -> (Port, oneshot::Receiver<Answer>) {
        let (port, answer) = oneshot::channel();
        (Port::Call(port, Client::new(TICK, false)), answer)
    }

    #[test]
    fn an_answer_goes_to_who_asked_and_to_nobody_who_came_after() {
        let mut ports = Ports::default();
        let answer = |ports: &mut Ports, token, answer| {
            let port = ports.take(token);
            port.map(|port| port.answer(answer)).is_some()
        };
        let (first, mut to_first) = port();
        let token = ports.add(None, first);
        assert!(answer(&mut ports, token, Answer::Overloaded));
        assert_eq!(to_first.try_recv(), Ok(Answer::Overloaded));
        let (second, mut to_second) = port();
        let other = ports.add(None, second);
        assert!(!answer(&mut ports, token, Answer::Overloaded));
        assert!(to_second.try_recv().is_err());
        assert!(answer(&mut ports, other, Answer::Leaving));
        assert_eq!(to_second.try_recv(), Ok(Answer::Leaving));
    }

    #[test]
    fn who_has_waited_too_long_is_given_up_with_its_call() {
        let mut ports = Ports::default();
        let key = Key::new(Kind(1), "a");
        let (reply_tx_of_shard, mut late) = port();
        let token = ports.add(Some(key.clone()), reply_tx_of_shard);
        let (port_of_handled, mut late_too) = port();
        ports.add(None, port_of_handled);
        let (port, mut patient) = oneshot::channel();
        ports.add(None, Port::Call(port, Client::new(3 * TICK, false)));
        assert_eq!(ports.tick(TICK), []);
        assert_eq!(ports.tick(TICK), []);
        assert_eq!(ports.tick(TICK), [(token, key)]);
        assert_eq!(patient.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        for answer in [&mut late, &mut late_too] {
            assert_eq!(answer.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        }
    }
}
