//! The payload format of the request that an actor receives.
//!
//! ```text
//!   [id of the client]  [call chain, if a handler calls]  operation  …
//! ```

use std::cell::Cell;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::mode::CallMode;
use super::outcome::{answered, failed};
use super::unreadable::UnreadableKind;
use crate::encoding;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::engine::{
    COMMITTED_READ, HISTORY_READ, IMPORT, MAINTENANCE, Request, RequestKind, SENDS, WorkClass,
    history_reply,
};
use crate::protocol::jobs::JobRequest;
use crate::protocol::later_replies::{LATER_QUERY, LaterQuery};
use crate::protocol::sends::SendRequest;
use crate::protocol::shard::requests;
use crate::protocol::types::{Key, RequestId};

/// The opcode, the first byte of an operation: handle this call.
const CALL: u8 = 0;
/// The caller is a handler. The number of its call and the call chain follow, and then the
/// operation.
const OF_HANDLER: u8 = 1;
/// Delete the state. The next call creates it anew.
const DELETE: u8 = crate::protocol::engine::DELETE;
// The protocol defines the opcodes that it must recognise: 3, 4, 7, 9, 17, 18 and 21.
/// A deadlock probe: see [`DeadlockProbe`].
const DEADLOCK_PROBE: u8 = 5;
/// List the timers.
const TIMERS: u8 = 6;
/// Return the state. With a second byte, this is a committed read: see [`committed_state`].
const STATE: u8 = 8;
const _: () = assert!(COMMITTED_READ[0] == STATE);
/// A [`JobRequest`] follows.
const JOB: u8 = 16;
/// Like [`CALL`], after the length and the name of its caller.
const CALL_OF_CALLER: u8 = 19;
/// A [`CallMode`] follows, and then a call.
const MODE: u8 = 20;

/// See [`arrival`]. The second byte distinguishes it from a request for the timers.
const ARRIVAL: [u8; 2] = [TIMERS, 1];

/// The longest call chain in which a cycle is detected. In a longer chain, a call that returns to a
/// waiting actor blocks until it times out.
pub(crate) const CALL_CHAIN_MAX: usize = 256;

/// The call chain: the key hashes of the actors that wait for a call, the first caller at the
/// front.
pub(crate) type CallChain = SmallVec<u64, 2>;

/// A call whose answer a handler waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct HandlersCall {
    /// The key hash of the calling actor.
    pub(crate) caller: u64,
    /// A number that is unique to this call.
    pub(crate) number: u64,
}

thread_local! {
    /// The key hash of the actor whose handler is running on this thread.
    static RUNNING: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Sets the actor whose handler is running on this thread, and returns the previous one.
pub(crate) fn set_running(actor: Option<u64>) -> Option<u64> {
    RUNNING.replace(actor)
}

/// The actor whose handler is running on this thread. A handler may call other actors through a
/// node instead of its context.
pub(crate) fn running() -> Option<u64> {
    RUNNING.get()
}

/// What a request asks its actor to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Operation<'a> {
    /// Handle this serialized call.
    Call {
        /// The chain of actors that wait for the answer.
        waiting: CallChain,
        /// The name of the caller: see [`Context::caller`](crate::Context::caller).
        caller: Option<&'a str>,
        /// The options of the call.
        mode: CallMode,
        /// The call.
        call: &'a [u8],
    },
    /// Delete the state.
    Delete,
    /// Handle a timer's call, if the timer is still due.
    Timer,
    /// A deadlock probe: report whom the handler waits for. An actor answers at once, even if it is
    /// not idle: see [`DeadlockProbe`].
    DeadlockProbe,
    /// Return the version of the state. The shard notifies the requesting node of the next change:
    /// see [`requests::watcher`].
    Version,
    /// List the timers.
    Timers,
    /// Return the serialized state.
    State,
    /// A request about sends: see [`requests::send_request_of`].
    Sends,
    /// A serialized request of a job: see [`job_request`].
    Job(&'a [u8]),
    /// Answer this serialized query about the history.
    History(&'a [u8]),
    /// Answer this serialized [`LaterQuery`].
    LaterReplies(&'a [u8]),
    /// Carry out this serialized [`Maintenance`].
    Maintenance(&'a [u8]),
    /// Apply the serialized content of an import. Answers whether the actor existed.
    Import {
        /// Whether to overwrite an existing actor.
        replaces: bool,
        /// See `export/mod.rs`.
        content: &'a [u8],
    },
}

impl<'a> Operation<'a> {
    /// Parses the operation of a request. None if no node of this release sends such a request.
    pub(crate) fn read(asked: &'a [u8]) -> Option<Self> {
        let (_, waiting, asked) = read_call_chain(asked)?;
        let (mode, operation) = match asked {
            [MODE, bits, CALL | CALL_OF_CALLER, ..] => (CallMode::from_bits(*bits)?, &asked[2..]),
            _ => (CallMode::empty(), asked),
        };
        let (&what, tail) = operation.split_first()?;
        Some(match what {
            CALL => Self::Call {
                waiting,
                caller: None,
                mode,
                call: tail,
            },
            CALL_OF_CALLER => {
                let (len, tail) = tail.split_first_chunk()?;
                let (name, call) = tail.split_at_checked(u32::from_le_bytes(*len) as usize)?;
                Self::Call {
                    waiting,
                    caller: Some(str::from_utf8(name).ok()?),
                    mode,
                    call,
                }
            }
            DELETE => Self::Delete,
            requests::WATCH => Self::Version,
            DEADLOCK_PROBE => Self::DeadlockProbe,
            TIMERS => Self::Timers,
            STATE => Self::State,
            SENDS => Self::Sends,
            JOB => Self::Job(tail),
            HISTORY_READ => Self::History(tail),
            LATER_QUERY => Self::LaterReplies(tail),
            MAINTENANCE => Self::Maintenance(tail),
            IMPORT => {
                let (replaces, content) = tail.split_first()?;
                Self::Import {
                    replaces: *replaces > 0,
                    content,
                }
            }
            _ => requests::time_of(asked).map(|_| Self::Timer)?,
        })
    }
}

/// An operator's request about what an earlier or a later release has stored. The actor answers
/// whether it has carried it out.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Maintenance {
    /// Discard the state, or the timer or the job of this name.
    Discard(UnreadableKind, String),
    /// Store the state in this schema version, or a later one.
    Migrate(u32),
    /// Fail with `OtherRelease`, unless the dedup window answers the request's id first.
    Lookup,
    /// Refuse the unreadable sends with this name of their call that were made until this time.
    DiscardSends(String, u64),
    /// Delete the actor if its home has replaced its lost record. The random id is for the rereads
    /// before that: see `protocol/src/engine/slots/rereads.rs`.
    DiscardLost(u64),
    /// Evict the stored replies to these requests, and keep their ids.
    EvictReplies(Vec<RequestId>),
    /// End the backoff of the job with this name, or answer why not.
    RunJob(String),
    /// Take one step of the rewrite of this table's journal, up to the entry with this number.
    /// Answer whether none was left.
    RewriteTable(String, u64),
    /// Answer whether a table has the page with this key.
    HasTablePage(Key),
    /// Retry the dead letters with these ids, and answer how many there were.
    RetryDeadLetters(Vec<u64>),
    /// Discard them, and answer in the same way.
    DiscardDeadLetters(Vec<u64>),
}

impl Maintenance {
    /// The request that carries it.
    pub(crate) fn request(&self) -> Request {
        let mut payload = vec![MAINTENANCE];
        codec::write(self, &mut payload).expect("our own messages can be serialized");
        request_of(payload.into(), false)
    }
}

/// A request that has an answer even if its actor does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ExistenceProbe {
    Delete,
    State,
    Timers,
    History,
}

impl ExistenceProbe {
    /// Also None for a request with a client's id, since a deleted actor may have another answer to
    /// it in its dedup window.
    pub(crate) fn of(request: &Request) -> Option<Self> {
        match read_call_chain(request.call()).filter(|_| !request.once)?.2 {
            [DELETE] => Some(Self::Delete),
            [STATE, ..] => Some(Self::State),
            [TIMERS] => Some(Self::Timers),
            [HISTORY_READ, ..] => Some(Self::History),
            _ => None,
        }
    }

    /// The outcome if the actor does not exist.
    pub(crate) fn outcome_if_absent(self) -> Result<Blob, CallError> {
        match self {
            Self::Delete => answered(&false),
            Self::State => answered(&None::<()>),
            Self::Timers => answered(&Vec::<()>::new()),
            Self::History => Ok(history_reply(&Default::default()).unwrap_or_default()),
        }
    }
}

/// Parses the number of a handler's call and the call chain. Also returns the operation that
/// follows.
#[inline]
fn read_call_chain(asked: &[u8]) -> Option<(u64, CallChain, &[u8])> {
    let mut waiting = CallChain::new();
    let [OF_HANDLER, tail @ ..] = asked else {
        return Some((0, waiting, asked));
    };
    let (number, tail) = tail.split_first_chunk()?;
    let (count, mut tail) = tail.split_first_chunk()?;
    for _ in 0..u16::from_le_bytes(*count) {
        let (hash, after) = tail.split_first_chunk()?;
        waiting.push(u64::from_le_bytes(*hash));
        tail = after;
    }
    Some((u64::from_le_bytes(*number), waiting, tail))
}

/// The caller and number of a request, if a handler waits for its answer.
#[inline]
pub(crate) fn of_handler(request: &Request) -> Option<HandlersCall> {
    let (number, waiting, _) = read_call_chain(request.call())?;
    let caller = *waiting.last()?;
    Some(HandlersCall { caller, number })
}

/// Writes the header of a request: the client's id, and the call chain.
fn begin(once: Option<RequestId>, waiting: &[u64], to: &mut Vec<u8>) {
    if let Some(id) = once {
        to.extend(<[u8; 16]>::from(id));
    }
    if !waiting.is_empty() {
        let latest = &waiting[waiting.len().saturating_sub(CALL_CHAIN_MAX)..];
        to.push(OF_HANDLER);
        to.extend(rand::random::<u64>().to_le_bytes());
        to.extend((latest.len() as u16).to_le_bytes());
        latest.iter().for_each(|hash| to.extend(hash.to_le_bytes()));
    }
}

/// Serializes a client's request. With `once`, its retries are deduplicated by that id.
/// `append_call` appends the serialized call.
pub(crate) fn request(
    once: Option<RequestId>,
    waiting: &[u64],
    caller: Option<&str>,
    mode: CallMode,
    append_call: &dyn Fn(&mut Vec<u8>) -> Result<(), CallError>,
) -> Result<Request, CallError> {
    let payload = encoding::collect(|to| {
        begin(once, waiting, to);
        if !mode.is_empty() {
            to.extend([MODE, mode.bits()]);
        }
        match caller {
            None => to.push(CALL),
            Some(name) => {
                to.push(CALL_OF_CALLER);
                to.extend((name.len() as u32).to_le_bytes());
                to.extend(name.as_bytes());
            }
        }
        append_call(to)
    })?;
    Ok(request_of(payload, once.is_some()))
}

/// Whether the request is a call for which no handler waits, as most are.
#[inline]
pub(crate) fn is_plain(request: &Request) -> bool {
    matches!(request.call(), [CALL | CALL_OF_CALLER | MODE, ..])
}

/// The class of a request. `is_internal`: whether it comes from an actor or a task of the node.
#[inline]
pub(crate) fn class_of(request: &Request, is_internal: bool) -> WorkClass {
    match request.call().first().copied() {
        Some(OF_HANDLER) => WorkClass::Nested,
        Some(requests::WATCH) => WorkClass::Watch,
        Some(IMPORT | MAINTENANCE | SENDS) => WorkClass::Background,
        // The load of a table says that a handler waits for its pages.
        _ if request.class == WorkClass::Nested => WorkClass::Nested,
        _ if is_internal => WorkClass::Background,
        _ => WorkClass::Client,
    }
}

/// How a mailbox must treat a request. Only its caller knows whether a call is a cast or a read.
#[inline]
pub(crate) fn request_kind(request: &Request) -> RequestKind {
    if is_plain(request) {
        return request.kind;
    }
    match Operation::read(request.call()) {
        Some(Operation::Call { .. } | Operation::State) => request.kind,
        Some(Operation::Timers) if !is_arrival(request) => request.kind,
        Some(Operation::Timer | Operation::Sends | Operation::Job(_)) => RequestKind::Stored,
        Some(Operation::Version | Operation::LaterReplies(_)) => RequestKind::Follow,
        _ => RequestKind::Cast,
    }
}

/// The request for a call without options.
#[cfg(test)]
pub(crate) fn sample_request(
    once: Option<RequestId>,
    waiting: &[u64],
    caller: Option<&str>,
    call: &impl Serialize,
) -> Request {
    let append = |to: &mut Vec<u8>| encoding::append(call, to);
    request(once, waiting, caller, CallMode::empty(), &append).expect("it is serialized")
}

/// The request to delete an actor.
pub(crate) fn delete() -> Request {
    request_of(Blob::from(&[DELETE]), false)
}

/// The request for the timers of an actor.
pub(crate) fn timers() -> Request {
    Request {
        kind: RequestKind::Read,
        ..request_of(Blob::from(&[TIMERS]), false)
    }
}

/// The request that activates an actor on the target of its move. It asks for the timers, which
/// needs no handler.
pub(crate) fn arrival() -> Request {
    request_of(Blob::from(&ARRIVAL), false).write_behind()
}

/// Whether [`arrival`] has made the request.
pub(crate) fn is_arrival(request: &Request) -> bool {
    request.call() == ARRIVAL
}

/// The request for the state of an actor.
pub(crate) fn state() -> Request {
    Request {
        kind: RequestKind::Read,
        ..request_of(Blob::from(&[STATE]), false)
    }
}

/// The request for the state of an actor, which the owner answers ahead of the actor's queue.
pub(crate) fn committed_state() -> Request {
    request_of(Blob::from(&COMMITTED_READ), false)
}

/// The request to apply the serialized content of an import.
pub(crate) fn import(replaces: bool, content: &[u8]) -> Request {
    request_of([&[IMPORT, replaces.into()], content].concat().into(), false)
}

/// The request to end the pause of an imported actor, unless it is held. Answers whether it has.
pub(crate) fn resume() -> Request {
    requests::send_request(&SendRequest::Resume)
}

/// The request to hold the work of an imported actor. Answers whether it has any.
pub(crate) fn hold() -> Request {
    requests::send_request(&SendRequest::Hold)
}

/// The request to end the pause of a held actor. Answers whether it has.
pub(crate) fn end_hold() -> Request {
    requests::send_request(&SendRequest::EndHold)
}

/// The request of a node whose callers wait for later replies.
pub(crate) fn later_query(query: &LaterQuery) -> Request {
    let mut payload = vec![LATER_QUERY];
    codec::write(query, &mut payload).expect("our own messages can be serialized");
    request_of(payload.into(), false)
}

/// The request that carries one of a job.
pub(crate) fn of_job(request: &JobRequest) -> Request {
    let mut payload = vec![JOB];
    codec::write(request, &mut payload).expect("our own messages can be serialized");
    request_of(payload.into(), false)
}

/// Parses the bytes of an [`Operation::Job`].
pub(crate) fn job_request(asked: &[u8]) -> Option<JobRequest> {
    codec::read(asked).ok()
}

/// The same request, with this client id and this call chain.
pub(crate) fn asked_by(request: &Request, once: Option<RequestId>, waiting: &[u64]) -> Request {
    let mut payload = Vec::new();
    begin(once, waiting, &mut payload);
    payload.extend(request.call());
    request_of(payload.into(), once.is_some())
}

/// The request for a serialized call, with a client's id.
pub(crate) fn of_encoded(once: RequestId, call: &[u8]) -> Request {
    let payload = [&<[u8; 16]>::from(once)[..], &[CALL], call].concat();
    request_of(payload.into(), true)
}

/// The request for a serialized call, without an id.
pub(crate) fn without_id(call: &[u8]) -> Request {
    request_of([&[CALL], call].concat().into(), false)
}

/// A deadlock probe about a handler's call. The called actor answers at once, even if it is not
/// idle: whether the call is in its queue, and which calls of its own handler delay it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DeadlockProbe {
    /// The number of the call.
    pub(crate) number: u64,
    /// Whether to abort the call first, if it is still queued.
    pub(crate) aborts: bool,
}

impl DeadlockProbe {
    /// The request that carries this probe.
    pub(crate) fn request(self) -> Request {
        let payload = [
            &[DEADLOCK_PROBE, self.aborts.into()][..],
            &self.number.to_le_bytes(),
        ]
        .concat();
        request_of(payload.into(), false).write_behind()
    }

    /// Whether this request is the call that the probe is about.
    pub(crate) fn is_about(self, request: &Request) -> bool {
        of_handler(request).is_some_and(|call| call.number == self.number)
    }

    /// The outcome of a call that a probe has aborted.
    pub(crate) fn refusal() -> Blob {
        failed(CallError::Loop)
    }

    /// Parses the probe in a request, if it is one.
    pub(crate) fn read(request: &Request) -> Option<Self> {
        let [DEADLOCK_PROBE, aborts, number @ ..] = request.call() else {
            return None;
        };
        let (number, aborts) = (u64::from_le_bytes(number.try_into().ok()?), *aborts > 0);
        Some(Self { number, aborts })
    }
}

fn request_of(payload: Blob, once: bool) -> Request {
    Request {
        once,
        ..requests::plain(payload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::shard::requests::{timer, watch, watcher};
    use crate::protocol::types::NodeName;

    #[test]
    fn a_request_says_what_is_asked_and_who_waits() {
        let id = RequestId(7);
        for (once, waiting, caller) in [
            (None, &[][..], None),
            (Some(id), &[3, 4], Some("zoë")),
            (None, &[5], Some("")),
        ] {
            let request = sample_request(once, waiting, caller, &"hi");
            assert_eq!(request.ids().once, once);
            let (waiting, call) = (waiting.into(), &b"\xa2hi"[..]);
            let expected = Operation::Call {
                waiting,
                caller,
                mode: CallMode::empty(),
                call,
            };
            assert_eq!(Operation::read(request.call()), Some(expected));
        }
        assert_eq!(Operation::read(&[CALL_OF_CALLER, 2, 0, 0, 0, b'a']), None);
        assert_eq!(Operation::read(&[CALL_OF_CALLER, 1, 0, 0, 0, 255]), None);
        assert_eq!(Operation::read(delete().call()), Some(Operation::Delete));
        assert_eq!(Operation::read(timer(7, 9).call()), Some(Operation::Timer));
        let node = NodeName::new("a@h");
        assert_eq!(watcher(&watch(&node)), Some(node));
        assert_eq!(watcher(&timer(7, 9)), None);
        assert_eq!(Operation::read(&[99]), None);
        assert_eq!(Operation::read(&[MODE, 1, DELETE]), None);
        assert_eq!(Operation::read(&[MODE, 128, CALL]), None);
        assert_eq!(Operation::read(&[OF_HANDLER, 9, 0, 1]), None);
    }

    #[test]
    fn the_protocol_recognises_the_discard_of_a_lost_actor() {
        let id_of = |asked: Maintenance| crate::protocol::engine::discard_id(&asked.request());
        assert_eq!(id_of(Maintenance::DiscardLost(u64::MAX)), Some(u64::MAX));
        assert_eq!(id_of(Maintenance::Migrate(7)), None);
    }

    #[test]
    fn the_mode_of_a_call_keeps_its_bytes() {
        let request = request(None, &[], Some("a"), CallMode::all(), &|to| {
            encoding::append(&7, to)
        })
        .expect("it is written");
        assert_eq!(request.call(), b"\x14\x3f\x13\x01\0\0\0a\x07");
    }

    #[test]
    fn of_a_long_chain_the_latest_are_recognised() {
        let waiting: Vec<u64> = (0..1_000).collect();
        let request = sample_request(None, &waiting, None, &());
        let Some(Operation::Call { waiting: read, .. }) = Operation::read(request.call()) else {
            unreachable!("it is a call");
        };
        assert_eq!(read[..], waiting[1_000 - CALL_CHAIN_MAX..]);
    }
}
