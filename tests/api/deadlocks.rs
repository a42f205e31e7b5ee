//! Deadlock detection: of actors that call each other in a cycle, one gets an error, and the others
//! continue.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use statekeeper::testing::{Simulation, sleep};
use statekeeper::{Answer, CallError, Context, GenServer, Node, ReplyTo, Server};
use statekeeper_harness::until;
use tokio::sync::Barrier;

use crate::actors::{Res, cluster, owner, solo, steady};

/// A call that is not answered by then fails with another error.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// An actor that passes notes on. All handlers begin their calls at the same moment.
#[derive(Clone)]
struct Desk {
    together: Arc<Barrier>,
    /// How many handlers have reached the barrier.
    arrivals: Arc<AtomicUsize>,
    /// Used instead of the context, as in an application that keeps its node in a static.
    node: Arc<OnceLock<Node>>,
}

impl Desk {
    fn new(together: usize) -> Self {
        Self {
            together: Arc::new(Barrier::new(together)),
            arrivals: Arc::default(),
            node: Arc::default(),
        }
    }

    /// Without the timeout, a simulation would report the handler as stuck.
    async fn wait_for_others(&self) -> Res {
        self.arrivals.fetch_add(1, SeqCst);
        tokio::select! {
            _ = self.together.wait() => Ok(()),
            () = sleep(CALL_TIMEOUT) => Err("the others have not begun".into()),
        }
    }
}

#[derive(Serialize, Deserialize)]
enum Call {
    /// Puts a note here, and one on each of the next desks. Replies with the number of notes here.
    Pass {
        next: Vec<String>,
        /// Whether the handler waits for the others first.
        is_first: bool,
        past_context: bool,
        here: ReplyTo<usize>,
    },
    /// Calls `Meet` of that desk, and takes the reply only after a second of other work.
    AskAndWork(String, ReplyTo<usize>),
    /// Waits for the others.
    Meet(ReplyTo<usize>),
    Put(ReplyTo<usize>),
}

impl GenServer for Desk {
    const NAME: &'static str = "desk";
    type State = usize;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<usize> {
        Ok(0)
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, notes: &mut usize) -> Res<Answer> {
        *notes += 1;
        match call {
            Call::Pass {
                mut next,
                is_first,
                past_context,
                here,
            } => {
                if is_first {
                    self.wait_for_others().await?;
                }
                let Some(to) = next.pop() else {
                    return here.reply(notes);
                };
                let to: Server<Self> = match past_context {
                    true => self.node.get().ok_or("it has started")?.actor::<Self>(&to),
                    false => cx.actor::<Self>(&to),
                };
                let pass = |here| Call::Pass {
                    next,
                    is_first: false,
                    past_context,
                    here,
                };
                // The retries must not keep the deadlock alive.
                to.timeout(CALL_TIMEOUT)
                    .retry_for(2 * CALL_TIMEOUT)
                    .call(pass)
                    .await?;
                here.reply(notes)
            }
            Call::AskAndWork(other, to) => {
                let other = cx.actor::<Self>(&other).timeout(CALL_TIMEOUT);
                let mut asked = pin!(other.call(Call::Meet));
                let at_once = asked.as_mut().now_or_never();
                sleep(Duration::from_secs(1)).await;
                match at_once {
                    Some(reply) => reply?,
                    None => asked.await?,
                };
                to.reply(notes)
            }
            Call::Meet(to) => {
                self.wait_for_others().await?;
                to.reply(notes)
            }
            Call::Put(to) => to.reply(notes),
        }
    }
}

async fn start(desk: Desk) -> Node {
    let node = Arc::clone(&desk.node);
    let started = solo(desk).await.expect("a node");
    node.get_or_init(|| started).clone()
}

/// Each of `count` desks passes a note to the next one, and the last one to the first. Returns the
/// clients' results, and the number of notes on each desk.
async fn pass(count: usize, past_context: bool) -> (Vec<Result<usize, CallError>>, Vec<usize>) {
    let node = start(Desk::new(count)).await;
    let desk = |at: usize| node.actor::<Desk>(&at.to_string()).timeout(CALL_TIMEOUT);
    let passed = (0..count).map(|at| {
        let to = ((at + 1) % count).to_string();
        let desk = desk(at);
        async move {
            let pass = |here| Call::Pass {
                next: vec![to],
                is_first: true,
                past_context,
                here,
            };
            desk.call(pass).await
        }
    });
    let heard = join_all(passed).await;
    let notes = join_all((0..count).map(async |at| desk(at).call(Call::Put).await));
    let notes = notes.await.into_iter().collect::<Result<Vec<_>, _>>();
    (heard, notes.expect("all desks answer"))
}

#[tokio::test(flavor = "multi_thread")]
async fn of_actors_that_wait_for_each_other_one_is_told_so_and_the_others_go_on() {
    for past_context in [false, true] {
        for count in [1, 2, 3, 7] {
            let (heard, notes) = pass(count, past_context).await;
            let refused: Vec<usize> = (0..count)
                .filter(|at| heard[*at] == Err(CallError::Loop))
                .collect();
            assert!(refused.len() == 1, "{count}, {past_context}: {heard:?}");
            assert_eq!(heard.iter().flatten().count(), count - 1);
            // The refused desk's call was not executed, and its own note was rolled back.
            let refused = refused[0];
            for (at, notes) in notes.into_iter().enumerate() {
                let own = usize::from(at != refused);
                let passed = usize::from(at != (refused + 1) % count);
                assert_eq!(notes, own + passed + 1, "{at} of {count}");
            }
        }
    }
}

/// The call from a to b is being handled, so it cannot be aborted. Only queued calls can.
async fn break_a_cycle_with_a_handled_call(
    desk: impl Fn(&str) -> Server<Desk>,
    past_context: bool,
) {
    let pass = async |from: &str, next: &[&str]| {
        let pass = |here| Call::Pass {
            next: next.iter().map(ToString::to_string).collect(),
            is_first: true,
            past_context,
            here,
        };
        desk(from).timeout(CALL_TIMEOUT).call(pass).await
    };
    match join(pass("a", &["c", "b"]), pass("c", &["a"])).await {
        (Err(CallError::Loop), Ok(_)) | (Ok(_), Err(CallError::Loop)) => {}
        results => panic!("exactly one call must be aborted: {results:?}"),
    }
}

/// b has answered a's call, and then calls a. That call is queued while a has not taken its reply.
async fn call_back_after_the_reply(desk: impl Fn(&str) -> Server<Desk>, together: &Barrier) {
    let [a, b] = ["a", "b"].map(|name| desk(name).timeout(CALL_TIMEOUT));
    let call_back = async {
        together.wait().await;
        let pass = |here| Call::Pass {
            next: vec!["a".into()],
            is_first: false,
            past_context: false,
            here,
        };
        b.call(pass).await
    };
    let asked = a.call(|to| Call::AskAndWork("b".into(), to));
    assert_eq!(join(asked, call_back).await, (Ok(1), Ok(2)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadlock_ends_also_if_some_of_its_calls_are_being_handled() {
    let node = start(Desk::new(2)).await;
    // The numbers of the calls are random, so each call has the greatest one in some rounds.
    for round in 0..20 {
        break_a_cycle_with_a_handled_call(|name| node.actor::<Desk>(name), round % 2 == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answered_call_is_part_of_no_deadlock() {
    let desk = Desk::new(2);
    let node = start(desk.clone()).await;
    call_back_after_the_reply(|name| node.actor::<Desk>(name), &desk.together).await;
}

#[tokio::test]
async fn a_deadlock_ends_also_if_a_leaving_node_defers_one_of_its_calls() -> Res {
    let desk = Desk::new(3);
    let cluster = cluster(3, &desk, steady).await?;
    let [staying, leaving] = [0, 1].map(|at| cluster.node(at));
    let pass = async |node: &Node, from: &str, to: &str| {
        let pass = |here| Call::Pass {
            next: vec![to.into()],
            is_first: true,
            past_context: false,
            here,
        };
        node.actor::<Desk>(from).call(pass).await
    };
    leaving.actor::<Desk>("idle").call(Call::Put).await?;
    let begin_calls = async {
        // The node moves an idle actor away only after it has deferred a call to it.
        until("the node defers calls", async || {
            let put = staying.actor::<Desk>("idle").call(Call::Put).await;
            put.is_ok() && owner::<Desk>(&cluster, "idle").await != Some(1)
        })
        .await;
        desk.together.wait().await;
    };
    let leave = async {
        until("both have begun", async || desk.arrivals.load(SeqCst) == 2).await;
        join(leaving.leave(), begin_calls).await.0
    };
    let results = tokio::join!(pass(&staying, "a", "b"), pass(&leaving, "b", "a"), leave);
    assert_eq!(results, (Ok(1), Err(CallError::Loop), Ok(())));
    Ok(())
}

#[test]
fn a_simulation_also_tells_handled_calls_from_answered_ones() {
    let desk = Desk::new(2);
    let together = Arc::clone(&desk.together);
    let simulation = Simulation::new().register(move || desk.clone());
    simulation.run(0..10, async |sim| {
        sim.settle().await;
        call_back_after_the_reply(|name| sim.actor::<Desk>(name), &together).await;
        break_a_cycle_with_a_handled_call(|name| sim.actor::<Desk>(name), false).await;
        Ok(())
    });
}
