//! The calls and replies between simulated clients and actors, and their serialization.

use serde::{Deserialize, Serialize};
use statekeeper_protocol::SHARDS;
use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::engine::{CallAnswer, Request};
use statekeeper_protocol::shard::requests;
use statekeeper_protocol::types::{ActorKind, Key, RequestId};

/// The first byte of a [`Call`]. The requests that a shard creates or parses itself begin with
/// other bytes.
const CALL: u8 = 0;

/// Identifies an operation.
pub type OpId = u64;

/// The operation that the timer of `op` executes. No client's ids get that high.
pub fn timer_op_of(op: OpId) -> OpId {
    1_000_000 + op
}

/// How an actor behaves, by its actor type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sort {
    /// Mostly written to.
    Ledger,
    /// Mostly read.
    Board,
    /// Some calls panic, which crashes the actor.
    Fragile,
}

impl Sort {
    const ALL: [Self; 3] = [Self::Ledger, Self::Board, Self::Fragile];

    /// The sort of the key with that number.
    pub fn of(n: usize) -> Self {
        Self::ALL[n % Self::ALL.len()]
    }

    /// The percentages of calls that read, and that fail.
    pub fn call_mix(self) -> (u64, u64) {
        match self {
            Self::Ledger => (20, 3),
            Self::Board => (85, 1),
            Self::Fragile => (20, 15),
        }
    }
}

/// The key with that number. Actors of different types share names.
pub fn key(n: usize) -> Key {
    let name = format!("k{}", n / Sort::ALL.len());
    Key::new(ActorKind(Sort::of(n) as u32), name)
}

/// The shard that a key belongs to.
pub fn shard_of(key: &Key) -> usize {
    (key.hash() % SHARDS as u64) as usize
}

/// A client's call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call {
    pub key: usize,
    pub op: OpId,
    pub is_read: bool,
    /// The handler fails the first time that it gets this call, and would succeed the next time.
    pub fails: bool,
    /// The call deletes the actor.
    pub deletes: bool,
    pub extra: Extra,
}

impl Call {
    /// A write that does nothing else.
    pub fn write(key: usize, op: OpId) -> Self {
        Self {
            key,
            op,
            is_read: false,
            fails: false,
            deletes: false,
            extra: Extra::None,
        }
    }

    /// The request of a client, which has an id if the client may retry.
    pub fn request(&self, id: Option<RequestId>) -> Request {
        let payload = match id {
            Some(id) => encode(&(id, CALL, self)),
            None => encode(&(CALL, self)),
        };
        Request {
            once: id.is_some(),
            ..requests::plain(payload)
        }
    }
}

/// What a handler does in addition to its read or write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Extra {
    None,
    /// Casts the resulting state to that key.
    Cast {
        to: usize,
    },
    /// Calls that key with the state that the handler started with.
    Call {
        to: usize,
    },
    /// Receives the state from such a cast or call.
    Receive(StateReport),
    /// Sets a timer, if the handler writes and its actor has no timer.
    Timer {
        after_ms: u64,
    },
}

/// What an actor reports of its state to another: the version, its number of operations, and the
/// last of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StateReport {
    pub key: usize,
    pub ver: u64,
    pub count: usize,
    pub last: Option<OpId>,
}

/// The kind of a request to an actor.
#[derive(Debug)]
pub enum RequestKind {
    Call(Call),
    /// The timer's call.
    Timer,
    /// A watcher's request for the version.
    Watch,
}

impl RequestKind {
    /// Parses a request.
    pub fn of(request: &Request) -> Self {
        match request.call() {
            [CALL, call @ ..] => Self::Call(decode(call)),
            other => requests::time_of(other).map_or(Self::Watch, |_| Self::Timer),
        }
    }
}

/// An actor's reply.
#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    Counted(Counted),
    /// To a watcher: how many operations were applied.
    Version(u64),
    /// Only the outcome of the request: the actor has evicted its reply, or no handler has made
    /// one.
    Bare {
        failed: bool,
    },
}

impl Reply {
    /// The dedup window reads from the lowest bit of a reply whether its request failed.
    pub fn write(&self) -> Blob {
        let failed = match self {
            Self::Counted(Counted { failed, .. }) | Self::Bare { failed } => *failed,
            Self::Version(_) => false,
        };
        encode(&(u8::from(failed), self))
    }

    pub fn read(reply: &[u8]) -> Self {
        decode(&reply[1..])
    }

    /// The reply in an answer, if it has one.
    pub fn of(answer: &CallAnswer) -> Option<Self> {
        let CallAnswer::Reply(reply) = answer else {
            return None;
        };
        Some(Self::read(reply))
    }
}

/// What a client gets: the number of applied operations, including its own. A read also gets the
/// whole log, and so does a failure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Counted {
    pub key: usize,
    pub op: OpId,
    pub is_read: bool,
    pub count: u64,
    pub log: Vec<OpId>,
    /// The operation was not applied.
    pub failed: bool,
    /// The operation whose timer has not fired yet.
    pub timer: Option<OpId>,
}

pub fn encode<T: Serialize>(value: &T) -> Blob {
    postcard::to_vec(value).expect("it encodes").into()
}

/// A state with so many more bytes, which [`decode`] ignores.
pub fn padded(state: &[u8], padding: usize) -> Blob {
    [state, &vec![0; padding]].concat().into()
}

pub fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> T {
    postcard::from_bytes(bytes).expect("it decodes")
}
