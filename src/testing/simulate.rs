//! A ready-made linearizability test of one actor in the simulator: concurrent clients make calls,
//! and one order of those calls must explain all replies.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::call::{self, CallTransport, StubTransport};
use crate::encoding;
use crate::error::CallError;
use crate::gen_server::GenServer;
use crate::protocol::blob::Blob;
use crate::protocol::defect::Planted;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::types::{ActorKind, Epoch, Key, NodeName, RequestId};
use crate::runtime::actor::activation::Instance;
use crate::runtime::actor::active::{ActiveActor, Served};
use crate::runtime::actor::hosting::Hosting;
use crate::runtime::this_node::ThisNode;

use super::linear::{self, ObservedCall};
use super::world::{BEGIN_MS, STEPS_MAX, SimTypes, World, WorldPort, YIELDS_MAX, shown, value};

/// The number of calls in a run. It is smaller than the dedup window, so that no retry comes too
/// late.
const CALLS: usize = 28;
const CLIENTS: usize = 4;
/// How long a client waits for a reply before it retries on another node.
const TRY_TIMEOUT: Duration = Duration::from_millis(400);
/// How often a client tries one call.
const TRIES_MAX: usize = 100;

/// Checks that an actor of your own is linearizable under node failures, partitions, retries,
/// crashes and restarts, in one run per seed. `call` builds a call from a random number. The
/// cluster's replies must be those that one actor would have given without any fault.
///
/// ```
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter(u64);
/// # #[statekeeper::actor(name = "counter")]
/// # impl Counter {
/// #     fn add(&mut self, amount: u64) -> u64 { self.0 += amount; self.0 }
/// # }
/// statekeeper::testing::simulate(0..10, Counter::actor, |it| CounterCall::Add { amount: it % 9 });
/// ```
///
/// So the handler must be deterministic: it may depend only on the state, the call and
/// [`Context::now`](crate::Context::now), not on the wall clock, random numbers, or its own earlier
/// runs. It must not wait for anything. Its key is `simulated`. Calls to other actors fail here,
/// sends do not arrive, jobs do not run, and timers do not fire. A
/// [`Simulation`](super::Simulation) supports all of these.
///
/// # Panics
/// No order of the calls explains the replies: the message has the seed and a short trace. Or no
/// call of any seed succeeded.
#[doc(alias = "linearizability")]
pub fn simulate<G: GenServer>(
    seeds: Range<u64>,
    server: impl Fn() -> G,
    call: impl Fn(u64) -> G::Call,
) {
    let (mut has_succeeded, mut failure) = (false, None);
    for seed in seeds.clone() {
        match run(
            seed,
            server(),
            &call,
            Planted::NONE,
            seeds == (seed..seed + 1),
        ) {
            Ok(None) => has_succeeded = true,
            Ok(reason) => failure = reason,
            Err(trace) => panic!("{trace}"),
        }
    }
    if !has_succeeded && let Some(reason) = failure {
        panic!("no call of any seed succeeded: {reason}");
    }
}

/// One run. If no call succeeded, returns why one failed. An error is the trace of the run, in full
/// or shortened.
fn run<G: GenServer>(
    seed: u64,
    hosted: G,
    call: &dyn Fn(u64) -> G::Call,
    planted: Planted,
    is_whole: bool,
) -> Result<Option<String>, String> {
    let hosting = Arc::new(Hosting::new(hosted));
    let (mut types, shared) = (SimTypes::default(), Arc::clone(&hosting));
    types.add(move || Arc::clone(&shared));
    let mut world = World::new(seed, types, true, planted);
    let clients = Workload {
        port: world.port(),
        calls: world.calls(),
        key: Key::new(ActorKind::of(G::NAME), "simulated"),
        history: RefCell::default(),
        outcomes: RefCell::default(),
    };
    let serialize = |_| encoding::write(&call(clients.port.random()));
    let calls: Result<Vec<Blob>, _> = (0..CALLS).map(serialize).collect();
    let calls = calls.expect("the call can be serialized");
    let test = join_all((0..CLIENTS).map(|_| clients.make(&calls))).map(|_| Ok(()));
    let ran = world.run(Box::pin(test), STEPS_MAX);
    let checked = ran.and_then(|()| check(&hosting, &clients.key, &clients.history.borrow()));
    checked.map_err(|reason| world.report(&reason, is_whole))?;
    let outcomes = clients.outcomes.take();
    let have_all_failed = outcomes.iter().all(|it| call::failure(it).is_some());
    Ok(outcomes
        .last()
        .filter(|_| have_all_failed)
        .map(|it| shown(it)))
}

/// The state that the clients of a run share.
struct Workload {
    port: Arc<WorldPort>,
    calls: Arc<dyn CallTransport>,
    key: Key,
    history: RefCell<Vec<ObservedCall>>,
    outcomes: RefCell<Vec<Blob>>,
}

impl Workload {
    /// One client: makes the next of these calls until none is left.
    async fn make(&self, calls: &[Blob]) {
        loop {
            let at = self.history.borrow().len();
            let Some(call) = calls.get(at).cloned() else {
                return;
            };
            let (begun, answer) = (self.port.now_ms(), None);
            let request = Request {
                made_ms: begun,
                ..call::of_encoded(RequestId(at as u128 + 1), &call)
            };
            self.history.borrow_mut().push(ObservedCall {
                call,
                begun,
                answer,
            });
            if let Some(outcome) = self.outcome(request).await {
                self.history.borrow_mut()[at].answer =
                    Some((self.port.now_ms(), comparable(&outcome)));
                self.outcomes.borrow_mut().push(outcome);
            }
            self.calls
                .sleep(Duration::from_millis(self.port.random_in(1..200)))
                .await;
        }
    }

    /// Retries a request until the actor replies. None if the outcome is unknown.
    async fn outcome(&self, request: Request) -> Option<Blob> {
        for tried in 0..TRIES_MAX {
            let asked = self
                .calls
                .ask(self.key.borrowed(), request.clone(), Some(TRY_TIMEOUT));
            if let Ok(outcome) = asked.ok()?.outcome().await {
                // A transient failure does not enter the dedup window, so the actor may still
                // execute an earlier try.
                let is_transient =
                    call::failure(&outcome).is_some_and(|error| error.is_temporary());
                return (tried == 0 || !is_transient).then_some(outcome);
            }
        }
        None
    }
}

/// Checks the history for linearizability, against one actor without faults.
fn check<G: GenServer>(
    hosting: &Arc<Hosting<G>>,
    key: &Key,
    history: &[ObservedCall],
) -> Result<(), String> {
    let node = ThisNode::new(
        NodeName::new("simulated"),
        Arc::new(StubTransport::at(BEGIN_MS)),
    );
    let instance = Instance::new(key.clone(), Epoch(1), 0);
    let mut apply = |state: &Blob, call: &ObservedCall| {
        let mut actor = ActiveActor::new(Arc::clone(hosting), state.clone(), 0);
        let request = Request {
            made_ms: call.begun,
            ..call::without_id(&call.call)
        };
        match finish::<G>(&mut actor, &instance, &node, &request).ran {
            Ran::Done { reply, data } => {
                (data.unwrap_or_else(|| state.clone()), comparable(&reply))
            }
            Ran::Unchanged { .. } | Ran::Unknown => unreachable!("it is no retry, and has no id"),
        }
    };
    linear::check(history, &mut apply).map_err(|explained| {
        let left = history.iter().enumerate().filter(|(at, _)| !explained.contains(at));
        let first = left.filter_map(|(_, it)| Some((it.answer.as_ref()?.0, &it.call))).min();
        let (at_ms, call) = first.expect("some answer is not explained");
        format!(
            "no order of the calls explains their answers.\nThe first that does not fit is the answer to {}, after {} ms. \
             Does the handler depend on anything but its state, the call and 'cx.now()'?",
            value(call),
            at_ms - BEGIN_MS
        )
    })
}

/// Runs a handler to completion.
fn finish<G: GenServer>(
    actor: &mut ActiveActor,
    instance: &Instance,
    this_node: &ThisNode,
    request: &Request,
) -> Served {
    let mut serving = std::pin::pin!(actor.serve::<G>(instance, this_node, request, &drop));
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    for _ in 0..YIELDS_MAX {
        if let std::task::Poll::Ready(served) = serving.as_mut().poll(&mut cx) {
            return served;
        }
    }
    panic!("the handler waits for something; 'simulate' is for handlers that do not");
}

/// Normalizes an outcome for comparison. A crash is reduced to its reason, because its report also
/// names the node.
fn comparable(outcome: &Blob) -> Blob {
    match call::failure(outcome) {
        Some(CallError::Crashed(crash)) => Blob::from(crash.reason.as_bytes()),
        _ => outcome.clone(),
    }
}

#[cfg(test)]
#[cfg(debug_assertions)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::gen_server::{self, BoxError, Context, ReplyTo};
    use crate::protocol::defect::Defect;

    struct Counter;

    #[derive(Serialize, Deserialize)]
    struct Add(u64, ReplyTo<u64>);

    impl GenServer for Counter {
        const NAME: &'static str = "counter";
        type State = u64;
        type Call = Add;

        async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
            Ok(0)
        }

        async fn handle_call(
            &self,
            _: &Context<Self>,
            Add(n, to): Add,
            total: &mut u64,
        ) -> Result<gen_server::Answer, BoxError> {
            *total += n;
            to.reply(total)
        }
    }

    #[test]
    fn a_broken_rule_shows() {
        let add = |n| Add(n % 1_000 + 1, ReplyTo::NOBODY);
        let finds =
            |planted| (0..300).any(|seed| run(seed, Counter, &add, planted, false).is_err());
        assert!(!finds(Planted::NONE));
        for defect in [Defect::ReplyBeforeAck, Defect::NoDedup] {
            assert!(finds(defect.into()), "{defect:?}");
        }
    }
}
