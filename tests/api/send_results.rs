//! Sends that return a result, on real nodes and in the simulation.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::testing::Simulation;
use statekeeper::{Answer, Context, GenServer, Node, ReplyTo, SendResult, Server};
use statekeeper_harness::depth::seeds_at_depth;
use statekeeper_harness::until;

use crate::actors::exports::export;
use crate::actors::{Res, actor, cluster, retried, solo, steady};

/// An actor that logs the requests that it has accepted, and the results that it has got.
#[derive(Clone)]
struct Clerk;

type Reply = Result<String, String>;

#[derive(Serialize, Deserialize)]
enum Call {
    /// Sends each request to that actor, and a plain send after each.
    Ask(String, Vec<Request>, ReplyTo<()>),
    Handle(Request, ReplyTo<Reply>),
    Got {
        result: SendResult<Reply>,
    },
    Ignore,
    /// Leaves the result out of the call that should take it.
    Misuse,
    /// Asks that many actors for a large reply. Each result is logged by a larger send.
    Survey(usize),
    Surveyed(SendResult<Reply>),
    Note(bool, Reply),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Request {
    /// Replies with the number of accepted requests, in at least that many digits.
    Count(usize),
    Refuse(usize),
    ReplyErr,
    Fail,
    Panic,
    NoAnswer,
}

impl GenServer for Clerk {
    const NAME: &'static str = "clerk";
    type State = Vec<String>;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<Vec<String>> {
        Ok(Vec::new())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        log: &mut Vec<String>,
    ) -> Res<Answer> {
        match call {
            Call::Ask(key, requests, to) => {
                for request in requests {
                    let ask = |to| Call::Handle(request, to);
                    cx.send_with_result::<Self, _>(&key, ask, |result| Call::Got { result })?;
                    cx.send::<Self>(&key, Call::Ignore)?;
                }
                return to.reply(&());
            }
            Call::Handle(request, to) => {
                log.push(format!("{request:?}"));
                match request {
                    Request::Count(digits) => {
                        return to.reply(&Ok(format!("{:0digits$}", log.len())));
                    }
                    Request::Refuse(len) => return to.refuse("!".repeat(len)),
                    Request::ReplyErr => return to.reply(&Err("kept".into())),
                    Request::Fail => return Err("no service".into()),
                    Request::Panic => panic!("a bug"),
                    Request::NoAnswer => {}
                }
            }
            Call::Got { result } => log.push(match result.into_result() {
                Ok(reply) => format!("{reply:?}"),
                Err(failure) if failure.is_unknown => "unknown".to_owned(),
                Err(failure) => format!("failed: {failure}"),
            }),
            Call::Ignore => {}
            Call::Survey(count) => {
                for key in 0..count {
                    let ask = |to| Call::Handle(Request::Count(4_000), to);
                    cx.send_with_result::<Self, _>(&key.to_string(), ask, Call::Surveyed)?;
                }
            }
            Call::Surveyed(result) => {
                let reply = result.into_result()?;
                cx.send::<Self>(cx.key(), Call::Note(reply.is_ok(), reply))?;
            }
            Call::Note(is_ok, _) => log.push(is_ok.to_string()),
            Call::Misuse => {
                let ask = |to| Call::Handle(Request::Fail, to);
                cx.send_with_result::<Self, _>("bob", ask, |_| Call::Ignore)?;
            }
        }
        Ok(Answer::NONE)
    }
}

async fn ask(sender: &Server<Clerk>, key: &str, requests: &[Request]) -> Res {
    Ok(sender
        .call(|to| Call::Ask(key.into(), requests.into(), to))
        .await?)
}

/// The log of an actor, once it has that many lines.
async fn log(node: &Node, key: &str, lines: usize) -> Vec<String> {
    let read = async || {
        retried(async || node.actor::<Clerk>(key).state().await)
            .await
            .unwrap_or_default()
    };
    until(&format!("{key} has {lines} lines"), async || {
        read().await.len() >= lines
    })
    .await;
    read().await
}

#[tokio::test]
async fn the_sender_gets_the_reply_the_refusal_or_why_its_send_has_failed() -> Res {
    let cases = [
        (Request::Count(1), r#"Ok("1")"#),
        (Request::Refuse(2), r#"Err("!!")"#),
        (Request::ReplyErr, r#"Err("kept")"#),
        (Request::Fail, "failed: no service"),
        (Request::Panic, "a bug"),
        (Request::NoAnswer, "failed: its handler gave no answer"),
        (
            Request::Count(4_086),
            "failed: its result has 4097 bytes, and the limit is 4096",
        ),
        (Request::Refuse(5_000), "the limit is 4096"),
        (Request::Count(4_085), r#"0003")"#),
    ];
    let cluster = cluster(3, &Clerk, steady).await?;
    let (node, requests) = (cluster.node(0), cases.map(|it| it.0));
    // This creates bob on another node.
    ask(&actor(&cluster.node(1), "bob"), "cy", &[]).await?;
    ask(&actor(&node, "ann"), "bob", &requests).await?;
    let results = log(&node, "ann", cases.len()).await;
    assert_eq!(results.len(), cases.len());
    for (result, (request, expected)) in results.iter().zip(cases) {
        assert!(result.contains(expected), "{request:?}: {result}");
    }
    assert_eq!(
        log(&node, "bob", 3).await,
        ["Count(1)", "ReplyErr", "Count(4085)"]
    );
    Ok(())
}

#[tokio::test]
async fn a_call_without_its_result_is_refused_and_an_actor_can_ask_itself() -> Res {
    let node = solo(Clerk).await?;
    let ann = actor::<Clerk>(&node, "ann");
    let error = ann
        .call(|_: ReplyTo<()>| Call::Misuse)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("must contain its `SendResult`"), "{error}");
    ask(&ann, "ann", &[Request::Count(1)]).await?;
    assert_eq!(log(&node, "ann", 2).await, ["Count(1)", r#"Ok("1")"#]);
    Ok(())
}

#[tokio::test]
async fn results_beyond_the_limit_for_one_receiver_all_reach_their_handler() -> Res {
    let node = solo(Clerk).await?;
    node.actor::<Clerk>("ann").cast(Call::Survey(450))?;
    assert_eq!(log(&node, "ann", 450).await, ["true"; 450]);
    Ok(())
}

/// Ann's send was accepted, and is not settled yet.
const UNSETTLED: &str = r#"{"type":"clerk","key":"ann","state":[],"stream":"0000000000000001","last_send":7,"sends":[{"type":"clerk","key":"bob","number":7,"made_ms":1,"call":{"Handle":["Fail",null]},"or_else":{"call":{"Got":{"result":{"statekeeper.unknown":null}}},"takes_result":true}}]}
{"type":"clerk","key":"bob","state":[],"received":[{"type":"clerk","key":"ann","stream":"0000000000000001","number":7,"outcome":"accepted","result":{"Ok":{"Ok":"sold"}}}]}
"#;

#[tokio::test]
async fn an_export_has_the_result_and_an_import_without_it_reports_an_unknown_outcome() -> Res {
    // The invalid line keeps the actors paused.
    let paused = solo(Clerk).await?;
    assert!(
        paused
            .import(format!("{UNSETTLED}{{}}\n").as_bytes())
            .await
            .is_err()
    );
    let lines = export(&paused).await?;

    let edited = UNSETTLED.replace(r#","result":{"Ok":{"Ok":"sold"}}"#, "");
    for (lines, expected) in [(lines, r#"Ok("sold")"#), (edited, "unknown")] {
        let node = solo(Clerk).await?;
        node.import(lines.as_bytes()).await?;
        assert_eq!(log(&node, "ann", 1).await, [expected]);
    }
    Ok(())
}

#[test]
fn each_result_arrives_once_and_in_order_under_simulated_faults() {
    let simulation = Simulation::new().register(|| Clerk);
    simulation.run(seeds_at_depth(20, 60, 300), async |sim| {
        let ann = sim.actor::<Clerk>("ann").retry_for(Duration::from_secs(60));
        let mut expected = Vec::new();
        for number in 1..=8 {
            ask(&ann, "bob", &[Request::Count(1), Request::Refuse(1)]).await?;
            expected.extend([format!(r#"Ok("{number}")"#), r#"Err("!")"#.to_owned()]);
            sim.sleep(Duration::from_millis(sim.random(0..700))).await;
        }
        sim.settle().await;
        assert_eq!(ann.state().await?, Some(expected));
        Ok(())
    });
}
