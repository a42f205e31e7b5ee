//! The callers of a node that wait for later replies. While an actor has any, one task asks it for
//! all their tickets. So a change costs one request for each node, however many callers wait.
//!
//! A caller leaves the table when it is dropped, so the callers bound it.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};

use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::later_replies::ReplyTicket;
use crate::protocol::types::{DurabilityMode, Key, RequestId};
use crate::util::sync::lock;

/// For how long the callers on a node that leaves go on waiting.
pub(crate) const LEAVE_GRACE: Duration = Duration::from_secs(1);

/// How often a node that leaves asks for them, since it no longer follows any actor.
pub(crate) const LEAVE_PAUSE: Duration = Duration::from_millis(10);

/// The callers that are equal in this share their queries.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct WaitKey {
    pub(crate) actor: Key,
    pub(crate) durability: DurabilityMode,
    /// The option `--write-behind` does not apply to jobs.
    pub(crate) is_of_job: bool,
}

thread_local! {
    /// Whether the future that is being polled has begun to wait for a later reply.
    static HAS_JOINED: Cell<bool> = const { Cell::new(false) };
}

/// Runs a request until it ends, or else until it begins to wait for a later reply. From then on it
/// must not hold up other requests, since one of them may give that reply.
#[cfg_attr(
    not(any(feature = "http", feature = "erlang")),
    allow(dead_code, reason = "only the endpoints use it")
)]
pub(crate) fn until_deferred<F: Future + ?Sized>(
    mut request: Pin<&mut F>,
) -> impl Future<Output = Option<F::Output>> {
    poll_fn(move |cx| {
        HAS_JOINED.set(false);
        match request.as_mut().poll(cx) {
            Poll::Pending if HAS_JOINED.take() => Poll::Ready(None),
            polled => polled.map(Some),
        }
    })
}

type LaterOutcome = Result<Blob, CallError>;

/// An actor has an entry for as long as it has a [`LaterPoller`].
#[derive(Default)]
pub(crate) struct LaterWaits(Mutex<HashMap<WaitKey, Arc<ActorWaits>>>);

#[derive(Default)]
struct ActorWaits {
    tickets: Mutex<BTreeMap<ReplyTicket, AwaitedReply>>,
    /// Wakes the poller for a new caller, and when the last one has left.
    wake: Notify,
}

struct AwaitedReply {
    id: Option<RequestId>,
    /// There are several if a retry has met its first try.
    callers: Vec<oneshot::Sender<LaterOutcome>>,
}

/// The place of one caller.
pub(crate) struct LaterWait {
    waits: Arc<ActorWaits>,
    ticket: ReplyTicket,
    outcome: oneshot::Receiver<LaterOutcome>,
}

/// The right to ask for the callers of one actor. When it is dropped, their waits end.
pub(crate) struct LaterPoller {
    all: Arc<LaterWaits>,
    key: WaitKey,
    waits: Arc<ActorWaits>,
}

impl LaterWaits {
    /// Adds the caller of the call with this ticket and id. It must spawn a task for the poller, if
    /// it gets one.
    pub(crate) fn join(
        self: &Arc<Self>,
        key: WaitKey,
        ticket: ReplyTicket,
        id: Option<RequestId>,
    ) -> (LaterWait, Option<LaterPoller>) {
        HAS_JOINED.set(true);
        let mut actors = lock(&self.0);
        let is_first = !actors.contains_key(&key);
        let waits = Arc::clone(actors.entry(key.clone()).or_default());
        let (caller, outcome) = oneshot::channel();
        let callers = Vec::new();
        lock(&waits.tickets)
            .entry(ticket)
            .or_insert(AwaitedReply { id, callers })
            .callers
            .push(caller);
        waits.wake.notify_one();
        let poller = is_first.then(|| LaterPoller {
            all: Arc::clone(self),
            key,
            waits: Arc::clone(&waits),
        });
        let wait = LaterWait {
            waits,
            ticket,
            outcome,
        };
        (wait, poller)
    }

    /// Whether no caller waits.
    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }
}

impl LaterWait {
    /// The outcome of the call. It is `Lost` if the poller is gone.
    pub(crate) async fn outcome(mut self) -> LaterOutcome {
        (&mut self.outcome).await.unwrap_or(Err(CallError::Lost))
    }
}

impl Drop for LaterWait {
    fn drop(&mut self) {
        self.outcome.close();
        let mut tickets = lock(&self.waits.tickets);
        if let Some(awaited) = tickets.get_mut(&self.ticket) {
            awaited.callers.retain(|caller| !caller.is_closed());
            if awaited.callers.is_empty() {
                tickets.remove(&self.ticket);
            }
            if tickets.is_empty() {
                self.waits.wake.notify_one();
            }
        }
    }
}

impl LaterPoller {
    /// The tickets that callers wait for. If there are none, the next caller gets a new poller.
    pub(crate) fn awaited(&self) -> Vec<(ReplyTicket, Option<RequestId>)> {
        let mut actors = lock(&self.all.0);
        let tickets = lock(&self.waits.tickets);
        if tickets.is_empty() {
            self.unregister(&mut actors);
        }
        let awaited = tickets.iter();
        awaited.map(|(ticket, reply)| (*ticket, reply.id)).collect()
    }

    /// Ends the waits for a ticket. Returns whether a caller was still there.
    pub(crate) fn deliver(&self, ticket: ReplyTicket, outcome: &LaterOutcome) -> bool {
        let mut tickets = lock(&self.waits.tickets);
        let awaited = tickets.remove(&ticket);
        if tickets.is_empty() {
            self.waits.wake.notify_one();
        }
        drop(tickets);
        let mut is_received = false;
        for caller in awaited.into_iter().flat_map(|reply| reply.callers) {
            is_received |= caller.send(outcome.clone()).is_ok();
        }
        is_received
    }

    /// Waits until a caller has joined, or the last one has left.
    pub(crate) async fn woken(&self) {
        self.waits.wake.notified().await;
    }

    fn unregister(&self, actors: &mut HashMap<WaitKey, Arc<ActorWaits>>) {
        let is_own = |waits| Arc::ptr_eq(waits, &self.waits);
        if actors.get(&self.key).is_some_and(is_own) {
            actors.remove(&self.key);
        }
    }
}

impl Drop for LaterPoller {
    fn drop(&mut self) {
        self.unregister(&mut lock(&self.all.0));
        // The callers are woken after the lock is released.
        let _ended = std::mem::take(&mut *lock(&self.waits.tickets));
    }
}
