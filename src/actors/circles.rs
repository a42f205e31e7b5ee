//! Servers that wait for each other in a circle: each has a handler whose call waits in the queue of the next one. One of the calls is
//! refused, so that they go on.
//!
//! ```text
//!   a ──call 7──▶ b ──call 3──▶ c ──call 5──▶ a       The handler of a asks b for whom it waits, then c, and comes to a.
//!                                                     Its call has the greatest number, so it has b refuse it.
//! ```
//! A handler asks only if its call has waited for a moment. A busy server answers such a question at once.
//!
//! - *One call of a circle is refused*: all its handlers see the same numbers. These are random, so that no server always loses. A call
//!   that is being handled cannot be refused, and does not count.
//! - *The call was not carried out*: the server takes it out of its queue, and then answers it.
//! - *There was a circle*: the handler asks twice. If all calls are the same, all of them waited when the second round began.
//!
//! A server whose queue is full takes no questions. Then the circle ends when a call has waited too long.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::call::{self, Calls, HandlersCall, Question, WAITING_MAX};
use crate::encoding;
use crate::protocol::types::Key;
use crate::sync::lock;

/// For how long a call waits before its handler asks for the first time.
const PAUSE: Duration = Duration::from_millis(20);

/// The longest pause between two questions, and for how long one waits for an answer.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A call that a handler waits for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct OpenCall {
    /// Its number.
    number: u64,
    /// The server that has it.
    at: Key,
}

/// The calls that the handlers of a node wait for, by the hashes of their servers.
#[derive(Default)]
pub(crate) struct OpenCalls(Mutex<HashMap<u64, Vec<OpenCall>>>);

/// Counts a call as open until this is dropped.
struct Noted<'a>(&'a OpenCalls, HandlersCall);

impl Drop for Noted<'_> {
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
    fn note(&self, call: HandlersCall, at: Key) -> Noted<'_> {
        let number = call.number;
        let mut open = lock(&self.0);
        let of_handler = open.entry(call.caller).or_default();
        of_handler.push(OpenCall { number, at });
        Noted(self, call)
    }

    /// The calls that the handler of a server waits for.
    pub(crate) fn of(&self, server: &Key) -> Vec<OpenCall> {
        let open = lock(&self.0);
        open.get(&server.hash()).cloned().unwrap_or_default()
    }
}

/// Waits for the answer to the call of a handler, and has the call refused if it is in a circle.
pub(crate) async fn answer<T>(
    (calls, open): (Arc<dyn Calls>, &OpenCalls),
    call: HandlersCall,
    at: Key,
    answer: impl Future<Output = T>,
) -> T {
    let _noted = open.note(call, at.clone());
    tokio::select! {
        biased;
        answer = answer => answer,
        never = watch(&*calls, call, &at) => match never {},
    }
}

/// Looks for circles again and again.
async fn watch(calls: &dyn Calls, call: HandlersCall, at: &Key) -> Infallible {
    let mut pause = PAUSE;
    loop {
        calls.sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
        let circle = circle(calls, call, at).await;
        let is_greatest = circle.iter().max() == Some(&(true, call.number));
        if is_greatest && self::circle(calls, call, at).await == circle {
            ask(calls, at, call.number, true).await;
        }
    }
}

/// The calls in a circle with this one, if there is one: whether each is in a queue, and its number.
async fn circle(calls: &dyn Calls, call: HandlersCall, at: &Key) -> Vec<(bool, u64)> {
    let mut asked = BTreeSet::new();
    let mut next = vec![(at.clone(), call.number, Vec::new())];
    while let Some((server, number, mut path)) = next.pop() {
        if asked.len() == WAITING_MAX || !asked.insert(server.hash()) {
            continue;
        }
        let (is_queued, open) = ask(calls, &server, number, false).await;
        path.push((is_queued, number));
        if server.hash() == call.caller {
            return path;
        }
        let further = open.into_iter();
        next.extend(further.map(|OpenCall { number, at }| (at, number, path.clone())));
    }
    Vec::new()
}

/// Asks the server that has a call whether it is in its queue, and for whom its own handler waits. `refuses`: see [`Question`].
async fn ask(calls: &dyn Calls, server: &Key, number: u64, refuses: bool) -> (bool, Vec<OpenCall>) {
    let question = Question { number, refuses }.request();
    let Ok(asked) = calls.ask(server.borrowed(), question, Some(PAUSE_MAX)) else {
        return Default::default();
    };
    // A server that is lost, or moves, is asked again later.
    let outcome = asked.outcome().await.unwrap_or_default();
    let answer = call::read_outcome(&outcome).map(encoding::read);
    answer.ok().and_then(Result::ok).unwrap_or_default()
}
