//! Deadlock detection. Actors deadlock when each has a handler whose call waits in the queue of the
//! next. One call of the cycle is aborted, so that the others can proceed.
//!
//! ```text
//!   a ──call 7──▶ b ──call 3──▶ c ──call 5──▶ a
//!
//!   The handler of a asks b whom it waits for, then asks c, and arrives at a.
//!   Its call has the greatest number, so it makes b abort that call.
//! ```
//! A handler sends probes only after its call has waited briefly. An actor answers a probe at once,
//! even while its handler is suspended.
//!
//! - *Exactly one call of a cycle is aborted*: all handlers in the cycle see the same numbers. The
//!   numbers are random, so that no actor always loses. A call that is already being handled cannot
//!   be aborted, and does not count.
//! - *The aborted call did not run*: the actor removes it from its queue, and then answers it.
//! - *The deadlock was real*: the handler traverses the cycle twice. If it finds the same calls,
//!   all of them were waiting when the second traversal began. A traversal ends at a call that is
//!   neither queued nor being handled: its answer may be on its way to the caller.
//!
//! A leaving node defers the calls of its peers before they reach an actor. So there a traversal
//! continues at every call, and may abort one without need.
//!
//! An actor whose queue is full accepts no probes. The deadlock then ends when a call times out.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::call::{self, CALL_CHAIN_MAX, CallTransport, DeadlockProbe, HandlersCall};
use crate::encoding;
use crate::protocol::blob::Blob;
use crate::protocol::types::Key;
use crate::util::sync::lock;

/// How long a call waits before the first deadlock probe. The pause then doubles (exponential
/// backoff).
const PAUSE: Duration = Duration::from_millis(20);

/// The longest pause between two probes, and the timeout of a probe.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A call that a handler waits for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct OpenCall {
    /// Its number.
    number: u64,
    /// The actor that was called.
    at: Key,
}

/// The calls that this node's handlers wait for, by the key hash of the calling actor.
#[derive(Default)]
pub(crate) struct OpenCalls(Mutex<HashMap<u64, Vec<OpenCall>>>);

/// Counts a call as open until this is dropped.
struct OpenCallGuard<'a>(&'a OpenCalls, HandlersCall);

impl Drop for OpenCallGuard<'_> {
    fn drop(&mut self) {
        let Self(OpenCalls(open), call) = self;
        let mut open = lock(open);
        if let Some(of_handler) = open.get_mut(&call.caller) {
            of_handler.retain(|open| open.number != call.number);
            if of_handler.is_empty() {
                open.remove(&call.caller);
            }
        }
    }
}

impl OpenCalls {
    fn register(&self, call: HandlersCall, at: Key) -> OpenCallGuard<'_> {
        let number = call.number;
        let mut open = lock(&self.0);
        let of_handler = open.entry(call.caller).or_default();
        of_handler.push(OpenCall { number, at });
        OpenCallGuard(self, call)
    }

    /// An actor's answer to a probe about a call: whether the call is queued, and the calls of the
    /// actor's handler that delay it. `is_pending` says whether it waits outside the queue.
    pub(crate) fn probe_answer(&self, actor: &Key, is_queued: bool, is_pending: bool) -> Blob {
        let open = match is_queued || is_pending {
            true => lock(&self.0).get(&actor.hash()).cloned(),
            false => None,
        };
        call::answered(&(is_queued, open.unwrap_or_default())).unwrap_or_default()
    }
}

/// Waits for the answer to a handler's call, and has the call aborted if it is chosen to break a
/// deadlock.
pub(crate) async fn answer<T>(
    (transport, open): (Arc<dyn CallTransport>, &OpenCalls),
    call: HandlersCall,
    at: Key,
    answer: impl Future<Output = T>,
) -> T {
    let _guard = open.register(call, at.clone());
    tokio::select! {
        biased;
        answer = answer => answer,
        never = detect_deadlock(&*transport, call, &at) => match never {},
    }
}

/// Probes for a deadlock repeatedly, with exponential backoff.
async fn detect_deadlock(
    transport: &dyn CallTransport,
    call: HandlersCall,
    at: &Key,
) -> Infallible {
    let mut pause = PAUSE;
    loop {
        transport.sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
        let cycle = cycle(transport, call, at).await;
        let is_greatest = cycle.iter().max() == Some(&(true, call.number));
        if is_greatest && self::cycle(transport, call, at).await == cycle {
            ask(transport, at, call.number, true).await;
        }
    }
}

/// The calls that form a cycle with this one, each as (is it queued, its number). Empty if there is
/// no cycle.
async fn cycle(transport: &dyn CallTransport, call: HandlersCall, at: &Key) -> Vec<(bool, u64)> {
    let (mut visited, mut probes) = (BTreeSet::new(), 0);
    let mut next = vec![(at.clone(), call.number, Vec::new())];
    while let Some((actor, number, mut path)) = next.pop() {
        if probes == CALL_CHAIN_MAX || visited.contains(&actor.hash()) {
            continue;
        }
        probes += 1;
        let (is_queued, open) = ask(transport, &actor, number, false).await;
        // This call waits for nobody. Another call to the actor may, so the actor stays unvisited.
        if !is_queued && open.is_empty() {
            continue;
        }
        visited.insert(actor.hash());
        path.push((is_queued, number));
        if actor.hash() == call.caller {
            return path;
        }
        let further = open.into_iter();
        next.extend(further.map(|OpenCall { number, at }| (at, number, path.clone())));
    }
    Vec::new()
}

/// Probes the actor that received a call, and returns its [answer](OpenCalls::probe_answer). For
/// `aborts`, see [`DeadlockProbe`].
async fn ask(
    transport: &dyn CallTransport,
    actor: &Key,
    number: u64,
    aborts: bool,
) -> (bool, Vec<OpenCall>) {
    let probe = DeadlockProbe { number, aborts }.request();
    let Ok(asked) = transport.ask(actor.borrowed(), probe, Some(PAUSE_MAX)) else {
        return Default::default();
    };
    // An actor that is lost or is moving is probed again later.
    let outcome = asked.outcome().await.unwrap_or_default();
    let answer = call::read_outcome(&outcome).map(encoding::read);
    answer.ok().and_then(Result::ok).unwrap_or_default()
}
