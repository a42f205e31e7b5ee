//! What clients and servers say to each other, and its bytes.

use serde::{Deserialize, Serialize};
use statekeeper::protocol::PARTS;
use statekeeper::protocol::blob::Blob;
use statekeeper::protocol::engine::{Answer, Request};
use statekeeper::protocol::part::requests;
use statekeeper::protocol::types::{Key, Kind, RequestId};

/// The first byte of a [`Call`]. The requests that a part makes or reads itself begin with others.
const CALL: u8 = 0;

/// Numbers operations.
pub type OpId = u64;

/// The operation that the timer of `op` carries out. No client counts that far.
pub fn ring_of(op: OpId) -> OpId {
    1_000_000 + op
}

/// How a server behaves, by its server type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sort {
    /// Mostly written to.
    Ledger,
    /// Mostly read.
    Board,
    /// Some calls panic, which ends the server.
    Fragile,
}

impl Sort {
    const ALL: [Self; 3] = [Self::Ledger, Self::Board, Self::Fragile];

    /// Of the key with that number.
    pub fn of(n: usize) -> Self {
        Self::ALL[n % Self::ALL.len()]
    }

    /// How many of a hundred calls read, and how many fail.
    pub fn habits(self) -> (u64, u64) {
        match self {
            Self::Ledger => (20, 3),
            Self::Board => (85, 1),
            Self::Fragile => (20, 15),
        }
    }
}

/// The key with that number: servers of different types have the same names.
pub fn key(n: usize) -> Key {
    let name = format!("k{}", n / Sort::ALL.len());
    Key::new(Kind(Sort::of(n) as u32), name)
}

/// The part that a key belongs to.
pub fn part_of(key: &Key) -> usize {
    (key.hash() % PARTS as u64) as usize
}

/// What a client asks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call {
    pub key: usize,
    pub op: OpId,
    pub is_read: bool,
    /// The server fails when it handles this for the first time, and would not the next time.
    pub fails: bool,
    /// It deletes the server.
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

/// What a handler does beside its read or its write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Extra {
    None,
    /// It casts the state that it leaves behind to that key.
    Cast {
        to: usize,
    },
    /// It calls that key with the state that it begins with.
    Call {
        to: usize,
    },
    /// It hears what such a cast or call tells.
    Hear(News),
    /// If it writes, and its server has no timer, it sets one.
    Timer {
        after_ms: u64,
    },
}

/// What a server tells another of its state: the version, how many operations that has, and the last of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct News {
    pub key: usize,
    pub ver: u64,
    pub count: usize,
    pub last: Option<OpId>,
}

/// What a request wants of a server.
#[derive(Debug)]
pub enum Asked {
    Call(Call),
    /// The call of the timer.
    Timer,
    /// The version.
    Watch,
}

impl Asked {
    /// Reads a request, also a condemned one.
    pub fn of(request: &Request) -> Self {
        match request.condemned().map_or(request.call(), |(_, call)| call) {
            [CALL, call @ ..] => Self::Call(decode(call)),
            other => requests::time_of(other).map_or(Self::Watch, |_| Self::Timer),
        }
    }
}

/// What a server replies.
#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    Counted(Counted),
    /// To a watcher: how many operations were applied.
    Version(u64),
    /// Only how the request ended: the server has forgotten its reply, or no handler has made one.
    Bare {
        failed: bool,
    },
}

impl Reply {
    /// The ring reads from the lowest bit of a reply whether its request failed.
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
    pub fn of(answer: &Answer) -> Option<Self> {
        let Answer::Reply(reply) = answer else {
            return None;
        };
        Some(Self::read(reply))
    }
}

/// What a client gets: the operations that were applied, with its own; a read gets all of them, and so does the report of a
/// failure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Counted {
    pub key: usize,
    pub op: OpId,
    pub is_read: bool,
    pub count: u64,
    pub log: Vec<OpId>,
    /// It was not applied.
    pub failed: bool,
    /// The operation whose timer has not rung yet.
    pub timer: Option<OpId>,
}

pub fn encode<T: Serialize>(value: &T) -> Blob {
    postcard::to_stdvec(value).expect("it encodes").into()
}

pub fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> T {
    postcard::from_bytes(bytes).expect("it decodes")
}
