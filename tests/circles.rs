//! Servers that call each other at the same moment. One of them is told so, and the others go on.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, CallError, Context, GenServer, Node, ReplyTo, Server};
use tokio::sync::Barrier;

/// Without an answer by then, a call fails with another error.
const PATIENCE: Duration = Duration::from_secs(60);

/// A desk that passes notes on. All handlers begin their calls in the same moment.
struct Desk {
    together: Arc<Barrier>,
    /// In place of the context, as in a program that has its node in a static.
    node: Arc<OnceLock<Node>>,
}

#[derive(Serialize, Deserialize)]
enum Call {
    /// Puts a note here, and another one at each of the next desks. Answers how many are here.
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

    async fn init(&self, _: &Context<Self>) -> Result<usize, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        notes: &mut usize,
    ) -> Result<Answer, BoxError> {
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
                    true => node.server(&to),
                    false => cx.server(&to),
                };
                let pass = |here| Call::Pass {
                    next,
                    is_first: false,
                    past_context,
                    here,
                };
                // The retries must not keep the circle closed.
                to.timeout(PATIENCE)
                    .retry_for(2 * PATIENCE)
                    .call(pass)
                    .await?;
                here.reply(notes)
            }
            Call::Put(to) => to.reply(notes),
        }
    }
}

fn desks(together: usize) -> (Desk, Arc<OnceLock<Node>>) {
    let node = Arc::new(OnceLock::new());
    let desk = Desk {
        together: Arc::new(Barrier::new(together)),
        node: Arc::clone(&node),
    };
    (desk, node)
}

/// Each of `count` desks passes a note to the next one, and the last one to the first. Returns what the clients hear.
async fn pass(count: usize, past_context: bool) -> (Vec<Result<usize, CallError>>, Vec<usize>) {
    let (desk, node) = desks(count);
    let started = Node::builder("test").register(desk).solo().start().await;
    let started = node.get_or_init(|| started.expect("a node"));
    let desk = |at: usize| started.server::<Desk>(&at.to_string()).timeout(PATIENCE);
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
async fn of_servers_that_wait_for_each_other_one_is_told_so_and_the_others_go_on() {
    for past_context in [false, true] {
        for count in [1, 2, 3, 7] {
            let (heard, notes) = pass(count, past_context).await;
            let refused: Vec<usize> = (0..count)
                .filter(|at| heard[*at] == Err(CallError::Loop))
                .collect();
            assert!(refused.len() == 1, "{count}, {past_context}: {heard:?}");
            assert_eq!(heard.iter().flatten().count(), count - 1);
            // Its call was not carried out, and it took its own note back.
            let refused = refused[0];
            for (at, notes) in notes.into_iter().enumerate() {
                let own = usize::from(at != refused);
                let passed = usize::from(at != (refused + 1) % count);
                assert_eq!(notes, own + passed + 1, "{at} of {count}");
            }
        }
    }
}

/// The call from a to b is being handled, and cannot be refused: only those that wait in queues.
#[tokio::test(flavor = "multi_thread")]
async fn a_circle_ends_also_if_some_of_its_calls_are_being_handled() {
    let (desk, node) = desks(2);
    let started = Node::builder("test").register(desk).solo().start().await;
    let started = node.get_or_init(|| started.expect("a node"));
    // The numbers of the calls are random. Each of them is the greatest in some rounds.
    for round in 0..20 {
        let pass = async |from: &str, next: &[&str]| {
            let next = next.iter().map(|desk| format!("{desk}{round}")).collect();
            let from = started.server::<Desk>(&format!("{from}{round}"));
            let pass = |here| Call::Pass {
                next,
                is_first: true,
                past_context: round % 2 == 0,
                here,
            };
            from.timeout(PATIENCE).call(pass).await
        };
        let (a, c) = tokio::join!(pass("a", &["c", "b"]), pass("c", &["a"]));
        let is_refused = |heard: &Result<usize, CallError>| *heard == Err(CallError::Loop);
        assert!(is_refused(&a) != is_refused(&c), "{a:?}, {c:?}");
        assert!(a.is_ok() != c.is_ok(), "{a:?}, {c:?}");
    }
}
