//! The calls of the simulated application, and how requests and their outcomes are serialized.

use serde::{Deserialize, Serialize};
use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::codec;
use statekeeper_protocol::engine::Request;
use statekeeper_protocol::history::{HistoryQuery, HistorySlice};
use statekeeper_protocol::jobs::JobRequest;
use statekeeper_protocol::later_replies::LaterQuery;
use statekeeper_protocol::sends::SendRequest;
use statekeeper_protocol::shard::requests;
use statekeeper_protocol::types::{ActorKind, Key, RequestId};

use crate::sim::calls::{decode, encode};

/// The first bytes of a client's call, a job's request, an operator's order and a query for later
/// replies. The protocol uses none of them.
const CALL: u8 = 100;
const JOB: u8 = 101;
const ORDER: u8 = 102;
const LATER_QUERY: u8 = 103;

/// The first byte of a query about a history, and the length of the header of its reply: see
/// `engine/replication/committed_read.rs`.
const HISTORY_READ: u8 = 17;
const HISTORY_HEADER_BYTES: usize = 6;

/// The first bytes of outcomes. The dedup window reads the lowest bit.
const REPLIED: u8 = 0;
const FAILED: u8 = 1;

/// The type name of the application's actors.
pub const ACCOUNT: &str = "account";

/// How many actors the application has. The first one gets the bursts of calls.
pub const ACCOUNTS: usize = 6;

/// The key of the actor with that number.
pub fn account(n: usize) -> Key {
    Key::new(ActorKind::of(ACCOUNT), n.to_string())
}

/// How a call reaches its handler.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Kind {
    Request,
    Send,
    /// The call that reports the failure of the send with the same id.
    OrElse,
    /// The call that reports its success.
    Result,
    Timer,
    /// The attempts of a job, and its last call.
    Job,
}

/// Identifies a message. A handler that runs again makes messages with new ids.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Message(pub Kind, pub u64);

/// A call, or the input of a job.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Call {
    /// This is the first field, so that the result of a send can replace the kind in its call.
    pub message: Message,
    /// For how long the handler runs. 0 stands for microseconds, in which no fault can occur.
    pub ms: u64,
    /// The handler kills its node.
    pub is_poison: bool,
    /// How the handler fails, or the code of a job.
    pub trouble: Trouble,
    /// How the last call of a job fails.
    pub last_trouble: Trouble,
    pub work: Work,
}

/// How a handler fails. The times are those of the simulation, so no downtime ends a trouble.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Trouble {
    None,
    /// It fails for good, until an operator fixes it.
    Refuses,
    /// It has a temporary error until then.
    Busy(u64),
    /// It meets back pressure until then.
    BackPressure(u64),
}

/// What becomes of work that fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OnFailure {
    DeadLetter,
    /// A send ignores its failure.
    Ignore,
    /// Its sender gets a call.
    OrElse,
    /// Its sender gets a call, also after a success.
    Result,
}

/// What an operator does with the dead letter that has this id.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Order {
    Retry(u64),
    Discard(u64),
}

/// A handler's work besides recording its call.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Work {
    None,
    /// Makes this many sends to one actor.
    Send(u8),
    Timer,
    Job,
    /// Emits this many events.
    Emit(u8),
    /// Makes a poison message of this kind.
    Poison(Kind),
    /// Cancels the timer or the job with the name that many share.
    Cancel(Kind),
    /// Defers its reply. The ticket is the id of its message.
    Defer,
    /// Gives the reply with this ticket. The reply is its own message.
    Give(u64),
}

impl Trouble {
    /// The failure of a handler that ends now.
    pub fn failure(self, now: u64, is_fixed: bool) -> Option<Failure> {
        match self {
            Self::Refuses if !is_fixed => Some(Failure::Final),
            Self::Busy(until) if now < until => Some(Failure::Transient),
            Self::BackPressure(until) if now < until => Some(Failure::BackPressure),
            _ => None,
        }
    }
}

impl Order {
    pub fn request(self) -> Request {
        requests::plain(encode(&(ORDER, self)))
    }
}

/// The message of a serialized call.
pub fn message_in(call: &[u8]) -> Message {
    decode::<Call>(call).message
}

impl Call {
    /// A call that succeeds within microseconds, and does nothing else.
    pub fn plain(message: Message) -> Self {
        Self {
            message,
            ms: 0,
            is_poison: false,
            trouble: Trouble::None,
            last_trouble: Trouble::None,
            work: Work::None,
        }
    }

    /// The request of a client, with or without an id of its own.
    pub fn request(&self, has_id: bool) -> Request {
        let payload = match has_id {
            true => encode(&(RequestId(self.message.1.into()), CALL, self)),
            false => encode(&(CALL, self)),
        };
        Request {
            once: has_id,
            ..requests::plain(payload)
        }
    }
}

/// The operation that a request asks of an actor.
#[derive(Debug)]
pub enum Operation {
    Call(Call),
    Sends(SendRequest),
    Job(JobRequest),
    Order(Order),
    LaterReplies(LaterQuery),
    Timer,
    History,
}

impl Operation {
    /// Parses a request.
    pub fn of(request: &Request) -> Self {
        match request.call() {
            [CALL, call @ ..] => Self::Call(decode(call)),
            [JOB, asked @ ..] => Self::Job(codec::read(asked).expect("a request of a job")),
            [ORDER, order @ ..] => Self::Order(decode(order)),
            [LATER_QUERY, query @ ..] => Self::LaterReplies(codec::read(query).expect("a query")),
            [HISTORY_READ, ..] => Self::History,
            other if requests::time_of(other).is_some() => Self::Timer,
            other => Self::Sends(requests::send_request_of(other).expect("a request about sends")),
        }
    }
}

/// Why an actor has no reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Failure {
    Final,
    Transient,
    BackPressure,
    /// The result of a job exceeds a limit.
    TooLarge,
    Quarantined,
    /// The request is a duplicate, and its reply is evicted.
    Forgotten,
}

impl Failure {
    pub fn outcome(self) -> Blob {
        encode(&(FAILED, self))
    }

    /// The failure in an outcome, if it has one.
    pub fn of(outcome: &[u8]) -> Option<Self> {
        outcome.strip_prefix(&[FAILED]).map(decode)
    }
}

/// The outcome with this reply.
pub fn replied(reply: &impl Serialize) -> Blob {
    tagged(REPLIED, reply)
}

/// The reply in an outcome that is no failure.
pub fn reply_in<T: serde::de::DeserializeOwned>(outcome: &[u8]) -> T {
    codec::read(&outcome[1..]).expect("a reply")
}

pub fn job_request(asked: &JobRequest) -> Request {
    requests::plain(tagged(JOB, asked))
}

pub fn later_request(query: &LaterQuery) -> Request {
    requests::plain(tagged(LATER_QUERY, query))
}

pub fn history_request(query: HistoryQuery) -> Request {
    requests::plain(tagged(HISTORY_READ, &query))
}

/// The reply to a [`history_request`].
pub fn slice_in(outcome: &[u8]) -> HistorySlice {
    codec::read(&outcome[HISTORY_HEADER_BYTES..]).expect("a slice")
}

fn tagged(tag: u8, value: &impl Serialize) -> Blob {
    let mut bytes = vec![tag];
    codec::write(value, &mut bytes).expect("it encodes");
    bytes.into()
}
