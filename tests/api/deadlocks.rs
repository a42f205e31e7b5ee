//! Deadlock detection: of actors that call each other in a cycle, one gets an error, and the others
//! continue.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use statekeeper::{Answer, CallError, Context, GenServer, Node, ReplyTo, Server};
use tokio::sync::Barrier;

use crate::actors::{Res, solo};

/// A call that is not answered by then fails with another error.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// An actor that passes notes on. All handlers begin their calls at the same moment.
struct Desk {
    together: Arc<Barrier>,
    /// Used instead of the context, as in an application that keeps its node in a static.
    node: Arc<OnceLock<Node>>,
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
                    self.together.wait().await;
                }
                let Some(to) = next.pop() else {
                    return here.reply(notes);
                };
                let node = self.node.get().ok_or("it has started")?;
                let to: Server<Self> = match past_context {
                    true => node.actor::<Self>(&to),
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
            Call::Put(to) => to.reply(notes),
        }
    }
}

/// Starts a node on which that many handlers begin their calls together.
async fn start(together: usize) -> Node {
    let node = Arc::new(OnceLock::new());
    let desk = Desk {
        together: Arc::new(Barrier::new(together)),
        node: Arc::clone(&node),
    };
    let started = solo(desk).await.expect("a node");
    node.get_or_init(|| started).clone()
}

/// Each of `count` desks passes a note to the next one, and the last one to the first. Returns the
/// clients' results, and the number of notes on each desk.
async fn pass(count: usize, past_context: bool) -> (Vec<Result<usize, CallError>>, Vec<usize>) {
    let node = start(count).await;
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
#[tokio::test(flavor = "multi_thread")]
async fn a_deadlock_ends_also_if_some_of_its_calls_are_being_handled() {
    let node = start(2).await;
    // The numbers of the calls are random, so each call has the greatest one in some rounds.
    for round in 0..20 {
        let pass = async |from: &str, next: &[&str]| {
            let next = next.iter().map(|desk| format!("{desk}{round}")).collect();
            let from = node.actor::<Desk>(&format!("{from}{round}"));
            let pass = |here| Call::Pass {
                next,
                is_first: true,
                past_context: round % 2 == 0,
                here,
            };
            from.timeout(CALL_TIMEOUT).call(pass).await
        };
        let (a, c) = tokio::join!(pass("a", &["c", "b"]), pass("c", &["a"]));
        let is_refused = |heard: &Result<usize, CallError>| *heard == Err(CallError::Loop);
        assert!(is_refused(&a) != is_refused(&c), "{a:?}, {c:?}");
        assert!(a.is_ok() != c.is_ok(), "{a:?}, {c:?}");
    }
}
