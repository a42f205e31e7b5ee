//! What travels of a call: the request that a server gets, and the outcome that its client gets; and the way out of a handler to
//! other servers.
//!
//! ```text
//!   request:  [id of the client]  [who waits, if a handler asks]  what is asked  …
//!   outcome:  answer, or the reason why there is none
//! ```

mod id;
pub(crate) mod meter;
mod outcome;
mod timers;

use std::cell::Cell;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use tokio::sync::watch;

use crate::clock;
use crate::encoding;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::engine::Request;
use crate::protocol::part::{Cast, requests};
use crate::protocol::types::{Epoch, Key, KeyRef, Kind, RequestId};
use crate::sync::lock;

pub use id::CallId;
pub(crate) use outcome::{
    CallFailure, Passing, REASON_MAX, answered, failed, failure, is_refusal, read_outcome, refused,
};
pub(crate) use timers::ListedTimer;

/// The first byte of what is asked: handle this call.
const CALL: u8 = 0;
/// A handler asks. A number of its call and the hashes of the servers that wait for the answer follow, and then what it asks.
const OF_HANDLER: u8 = 1;
/// Delete the state. The next call creates it anew.
const DELETE: u8 = 2;
// 3 and 4 are the requests that a part knows: see `protocol/part/requests.rs`.
/// Say at once for whom the handler waits: see [`Question`].
const WHOM: u8 = 5;
/// List the timers.
const TIMERS: u8 = 6;
/// Take the content of an import. A byte says whether it replaces a state; the content follows.
const IMPORT: u8 = 7;
/// Tell the state.
const STATE: u8 = 8;

/// See [`arrival`]. The second byte tells it from a request for the timers.
const ARRIVAL: [u8; 2] = [TIMERS, 1];

/// The most servers that wait for each other's answers and are recognised when a call comes back to one of them. In a longer
/// chain, the call waits until its client gives up.
pub(crate) const WAITING_MAX: usize = 256;

/// The hashes of the servers that wait for a call, the one that called first at the front.
pub(crate) type Waiting = SmallVec<[u64; 2]>;

/// The call of a handler that waits for the answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct HandlersCall {
    /// The hash of its server.
    pub(crate) caller: u64,
    /// A number of this call alone.
    pub(crate) number: u64,
}

thread_local! {
    /// The hash of the server whose handler this thread runs.
    static RUNNING: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Sets the server whose handler this thread runs, and returns the one before.
pub(crate) fn set_running(server: Option<u64>) -> Option<u64> {
    RUNNING.replace(server)
}

/// The server whose handler this thread runs. It may call others through a node instead of its context.
pub(crate) fn running() -> Option<u64> {
    RUNNING.get()
}

/// What a request asks its server to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Operation<'a> {
    /// Handle this encoded call.
    Call {
        /// The servers that wait for the answer.
        waiting: Waiting,
        /// The call.
        call: &'a [u8],
    },
    /// Delete the state.
    Delete,
    /// Handle the call of a timer, if that is still due.
    Timer,
    /// Say for whom the handler waits. A busy server answers at once: see [`Question`].
    Whom,
    /// Say which version the state has. The part tells the node that asked of the next change: see [`requests::watcher`].
    Version,
    /// List the timers.
    Timers,
    /// Tell the state, as it is written.
    State,
    /// Take an encoded content of an import. Answers whether the server existed.
    Import {
        /// Whether a server that exists takes it, too.
        replaces: bool,
        /// See `transfer.rs`.
        content: &'a [u8],
    },
}

impl<'a> Operation<'a> {
    /// Reads what a request asks. None if no node of this release writes such a request.
    pub(crate) fn read(asked: &'a [u8]) -> Option<Self> {
        let (_, waiting, asked) = read_waiting(asked)?;
        let (&what, rest) = asked.split_first()?;
        Some(match what {
            CALL => {
                let call = rest;
                Self::Call { waiting, call }
            }
            DELETE => Self::Delete,
            requests::WATCH => Self::Version,
            WHOM => Self::Whom,
            TIMERS => Self::Timers,
            STATE => Self::State,
            IMPORT => {
                let (replaces, content) = rest.split_first()?;
                Self::Import {
                    replaces: *replaces > 0,
                    content,
                }
            }
            _ => requests::time_of(asked).map(|_| Self::Timer)?,
        })
    }
}

/// A request that has an answer although its actor does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Probe {
    Delete,
    State,
    Timers,
}

impl Probe {
    /// None also for a request with the id of a client, since a deleted actor may remember another answer to that.
    pub(crate) fn of(request: &Request) -> Option<Self> {
        match read_waiting(request.call()).filter(|_| !request.once)?.2 {
            [DELETE] => Some(Self::Delete),
            [STATE] => Some(Self::State),
            [TIMERS] => Some(Self::Timers),
            _ => None,
        }
    }

    /// Its outcome at an actor that does not exist.
    pub(crate) fn outcome_if_absent(self) -> Result<Blob, CallError> {
        let outcome = match self {
            Self::Delete => answered(&false),
            Self::State => answered(&None::<()>),
            Self::Timers => answered(&Vec::<()>::new()),
        };
        outcome.map_err(CallError::Codec)
    }
}

/// Reads the number of a handler's call, and who waits for the answer. Returns what is asked as well.
fn read_waiting(asked: &[u8]) -> Option<(u64, Waiting, &[u8])> {
    let mut waiting = Waiting::new();
    let [OF_HANDLER, rest @ ..] = asked else {
        return Some((0, waiting, asked));
    };
    let (number, rest) = rest.split_first_chunk()?;
    let (count, mut rest) = rest.split_first_chunk()?;
    for _ in 0..u16::from_le_bytes(*count) {
        let (hash, after) = rest.split_first_chunk()?;
        waiting.push(u64::from_le_bytes(*hash));
        rest = after;
    }
    Some((u64::from_le_bytes(*number), waiting, rest))
}

/// The call that a request is, if a handler waits for its answer.
pub(crate) fn of_handler(request: &Request) -> Option<HandlersCall> {
    let (number, waiting, _) = read_waiting(request.call())?;
    let caller = *waiting.last()?;
    Some(HandlersCall { caller, number })
}

/// Begins a request: the id of the client, and who waits for the answer.
fn begin(once: Option<RequestId>, waiting: &[u64], to: &mut Vec<u8>) {
    if let Some(id) = once {
        to.extend(<[u8; 16]>::from(id));
    }
    if !waiting.is_empty() {
        let latest = &waiting[waiting.len().saturating_sub(WAITING_MAX)..];
        to.push(OF_HANDLER);
        to.extend(rand::random::<u64>().to_le_bytes());
        to.extend((latest.len() as u16).to_le_bytes());
        latest.iter().for_each(|hash| to.extend(hash.to_le_bytes()));
    }
}

/// Writes the request of a client. With `once`, its retries are recognised by that id.
pub(crate) fn request(
    once: Option<RequestId>,
    waiting: &[u64],
    call: &impl Serialize,
) -> Result<Request, String> {
    let payload = encoding::collect(|to| {
        begin(once, waiting, to);
        to.push(CALL);
        encoding::append(call, to)
    })?;
    Ok(request_of(payload, once.is_some()))
}

/// Checks that the server will read the same call.
pub(crate) fn checked<T: Serialize + DeserializeOwned>(
    request: Request,
    call: &T,
) -> Result<Request, String> {
    encoding::check_wide(call, request.call())?;
    Ok(request)
}

/// The request to delete a server.
pub(crate) fn delete() -> Request {
    request_of(Blob::from(&[DELETE]), false)
}

/// The request for the timers of a server.
pub(crate) fn timers() -> Request {
    request_of(Blob::from(&[TIMERS]), false)
}

/// The request that activates an actor on the target of its move. It asks for the timers, which needs no handler.
pub(crate) fn arrival() -> Request {
    request_of(Blob::from(&ARRIVAL), false)
}

/// Whether [`arrival`] has made the request.
pub(crate) fn is_arrival(request: &Request) -> bool {
    request.call() == ARRIVAL
}

/// The request for the state of a server.
pub(crate) fn state() -> Request {
    request_of(Blob::from(&[STATE]), false)
}

/// The request to take an encoded content of an import.
pub(crate) fn import(replaces: bool, content: &[u8]) -> Request {
    request_of([&[IMPORT, replaces.into()], content].concat().into(), false)
}

/// Why a request fails that this release cannot read.
pub(crate) fn of_another_release() -> CallFailure {
    CallFailure::Codec("another release sent it".to_owned())
}

/// The same request, from a client with this id, or from a handler for which these servers wait.
pub(crate) fn asked_by(request: &Request, once: Option<RequestId>, waiting: &[u64]) -> Request {
    let mut payload = Vec::new();
    begin(once, waiting, &mut payload);
    payload.extend(request.call());
    request_of(payload.into(), once.is_some())
}

/// The request with an encoded call, under an id of its client.
pub(crate) fn of_encoded(once: RequestId, call: &[u8]) -> Request {
    let payload = [&<[u8; 16]>::from(once)[..], &[CALL], call].concat();
    request_of(payload.into(), true)
}

/// The request with an encoded call.
pub(crate) fn without_id(call: &[u8]) -> Request {
    request_of([&[CALL], call].concat().into(), false)
}

/// A question about the call of a handler. The server that has the call answers at once, also if it is busy: whether the call is in its
/// queue, and for whom its own handler waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Question {
    /// The number of the call.
    pub(crate) number: u64,
    /// Whether to refuse the call first, if it is in the queue.
    pub(crate) refuses: bool,
}

impl Question {
    /// The request that asks this.
    pub(crate) fn request(self) -> Request {
        let payload = [&[WHOM, self.refuses.into()][..], &self.number.to_le_bytes()].concat();
        request_of(payload.into(), false)
    }

    /// Whether this request is the call that the question is about.
    pub(crate) fn is_about(self, request: &Request) -> bool {
        of_handler(request).is_some_and(|call| call.number == self.number)
    }

    /// The outcome of a call that a question has refused.
    pub(crate) fn refusal() -> Blob {
        failed(&CallFailure::Passing(Passing::Loop))
    }

    /// The question that a request asks.
    pub(crate) fn read(request: &Request) -> Option<Self> {
        let [WHOM, refuses, number @ ..] = request.call() else {
            return None;
        };
        let (number, refuses) = (u64::from_le_bytes(number.try_into().ok()?), *refuses > 0);
        Some(Self { number, refuses })
    }
}

fn request_of(payload: Blob, once: bool) -> Request {
    Request {
        once,
        ..requests::plain(payload)
    }
}

/// The version of a server's state. It grows with each change, whichever node makes it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Version {
    /// The epoch in which its node became the owner. This must be the first field, since versions are ordered by it first.
    pub generation: u64,
    /// Counts the changes.
    pub number: u64,
}

/// Carries calls to their servers, and has the time and the chance that they need. A node does, or a simulation.
pub(crate) trait Calls: Send + Sync {
    /// Begins a call. Its outcome may be there at once. If the client stops waiting for it, the call goes on.
    ///
    /// # Errors
    /// The call was not carried out.
    fn ask(
        &self,
        key: KeyRef<'_>,
        request: Request,
        patience: Option<Duration>,
    ) -> Result<Asked, CallError>;

    /// Waits until all keepers have this version of a server that lives here.
    ///
    /// # Errors
    /// The server lives elsewhere by now, or its keepers did not answer in time.
    fn backed_up(
        &self,
        key: KeyRef<'_>,
        version: Version,
        patience: Option<Duration>,
    ) -> BoxFuture<'static, Result<(), CallError>>;

    /// The latest version of a server that this node has heard of. It follows the changes.
    ///
    /// # Errors
    /// The node has stopped.
    fn versions(&self, key: KeyRef<'_>) -> Result<watch::Receiver<Version>, CallError>;

    /// Checks that all disks can take an answer, before its call is made. Returns the epoch of that moment. A simulation has no disks
    /// that could lag.
    ///
    /// # Errors
    /// The call must not be made.
    fn begin_sure(&self) -> Result<Epoch, CallError> {
        Ok(Epoch(0))
    }

    /// Waits until the answer to a call that was made in the epoch `since` is on all disks.
    ///
    /// # Errors
    /// Nobody knows whether the answer would survive a power cut.
    fn on_disk(
        &self,
        _since: Epoch,
        _patience: Option<Duration>,
    ) -> BoxFuture<'static, Result<(), CallError>> {
        Box::pin(async { Ok(()) })
    }

    /// What counts the calls of that server type. None if nothing does.
    fn meter(&self, _kind: Kind, _name: &'static str) -> Option<&meter::Meter> {
        None
    }

    /// Whether the node has begun to leave, or has left. No retry helps then.
    fn is_leaving(&self) -> bool {
        false
    }

    /// The time since 1970.
    fn now_ms(&self) -> u64 {
        clock::now_ms()
    }

    /// Waits so long.
    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(time))
    }

    /// A number that no other call of this function returns.
    fn random(&self) -> u128 {
        rand::random()
    }
}

/// A call that was begun.
pub(crate) enum Asked {
    /// Its outcome.
    Now(Blob),
    /// It waits for its outcome.
    Later(BoxFuture<'static, Result<Blob, CallError>>),
}

impl Asked {
    /// Waits for the outcome.
    pub(crate) async fn outcome(self) -> Result<Blob, CallError> {
        match self {
            Self::Now(outcome) => {
                // A client that asks in a loop, and never waits, must let others have the thread.
                tokio::task::coop::consume_budget().await;
                Ok(outcome)
            }
            Self::Later(outcome) => outcome.await,
        }
    }
}

/// What a handler shares with the servers that it calls. It outlives the handler if the application keeps such a server.
pub(crate) struct Handler {
    /// Its server, and the version that it began with.
    server: (Key, Version),
    /// Whether that version is backed up.
    is_backed_up: AtomicBool,
    /// The servers that wait for what the handler calls: its own server comes last.
    waiting: Waiting,
    /// The casts that leave once the state is backed up. None after the handler has ended.
    casts: Mutex<Option<Vec<Cast>>>,
    /// How the last call of the handler ended, if it failed.
    failure: Mutex<Option<CallError>>,
}

impl Handler {
    pub(crate) fn new(server: (Key, Version), waiting: Waiting) -> Arc<Self> {
        let casts = Mutex::new(Some(Vec::new()));
        Arc::new(Self {
            is_backed_up: AtomicBool::new(server.1.number == 0),
            server,
            waiting,
            casts,
            failure: Mutex::default(),
        })
    }

    /// The servers that wait for the handler. None does once it has ended.
    pub(crate) fn waiting(&self) -> &[u64] {
        match lock(&self.casts).is_some() {
            true => &self.waiting,
            false => &[],
        }
    }

    /// Waits until what the handler began with is backed up. Others must not hear of changes that can still be lost.
    pub(crate) async fn backed_up(
        &self,
        calls: &dyn Calls,
        patience: Option<Duration>,
    ) -> Result<(), CallError> {
        let (key, version) = &self.server;
        if !self.is_backed_up.load(Relaxed) && !self.waiting().is_empty() {
            calls.backed_up(key.borrowed(), *version, patience).await?;
            self.is_backed_up.store(true, Relaxed);
        }
        Ok(())
    }

    /// Keeps a cast until the state is backed up. Returns it if the handler has ended: it can leave at once.
    pub(crate) fn keep(&self, cast: Cast) -> Option<Cast> {
        match &mut *lock(&self.casts) {
            Some(casts) => {
                casts.push(cast);
                None
            }
            None => Some(cast),
        }
    }

    /// Notes that a call of the handler failed.
    pub(crate) fn note_failure(&self, error: &CallError) {
        *lock(&self.failure) = Some(error.clone());
    }

    /// How the last call that failed ended.
    pub(crate) fn last_failure(&self) -> Option<CallError> {
        lock(&self.failure).clone()
    }

    /// Ends the handler, and returns its casts.
    pub(crate) fn end(&self) -> Vec<Cast> {
        lock(&self.casts).take().unwrap_or_default()
    }
}

impl fmt::Debug for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handler").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::part::requests::{timer, watch, watcher};
    use crate::protocol::types::NodeName;

    #[test]
    fn a_request_says_what_is_asked_and_who_waits() {
        let id = RequestId(7);
        for (once, waiting) in [(None, &[][..]), (Some(id), &[3, 4]), (None, &[5])] {
            let request = request(once, waiting, &"hello").expect("it is written");
            assert_eq!(request.ids().once, once);
            let Some(Operation::Call {
                waiting: read,
                call,
            }) = Operation::read(request.call())
            else {
                unreachable!("it is a call");
            };
            assert_eq!(
                (&read[..], encoding::read(call)),
                (waiting, Ok("hello".to_owned()))
            );
        }
        assert_eq!(Operation::read(delete().call()), Some(Operation::Delete));
        assert_eq!(Operation::read(timer(7, 9).call()), Some(Operation::Timer));
        let node = NodeName::new("a@h");
        assert_eq!(watcher(&watch(&node)), Some(node));
        assert_eq!(watcher(&timer(7, 9)), None);
        assert_eq!(Operation::read(&[9]), None);
        assert_eq!(Operation::read(&[OF_HANDLER, 9, 0, 1]), None);
    }

    #[test]
    fn of_a_long_chain_the_latest_are_recognised() {
        let waiting: Vec<u64> = (0..1_000).collect();
        let request = request(None, &waiting, &()).expect("it is written");
        let Some(Operation::Call { waiting: read, .. }) = Operation::read(request.call()) else {
            unreachable!("it is a call");
        };
        assert_eq!(read[..], waiting[1_000 - WAITING_MAX..]);
    }
}
