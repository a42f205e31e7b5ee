//! One request for each way to deliver it.

use std::time::Duration;

use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use statekeeper::testing::{self, Sim, Simulation};
use statekeeper::{
    Answer, BoxError, CallError, Context, GenServer, Job, JobContext, JobFailure, ReplyTo,
    SendResult,
};
use statekeeper_harness::depth::seeds_at_depth;

use crate::actors::Res;

const MINUTE: Duration = Duration::from_secs(60);

/// The lines that an actor has got.
#[derive(Default, Serialize, Deserialize)]
struct Log(Vec<String>);

#[statekeeper::actor(name = "log", jobs(Written))]
impl Log {
    fn add(&mut self, line: String) -> Result<usize, String> {
        self.0.push(line.clone());
        (line != "bad")
            .then_some(self.0.len())
            .ok_or("it is bad".into())
    }

    fn lines(&self) -> &[String] {
        &self.0
    }

    /// Delivers a line to bob, or to this actor, in the way that `how` names.
    async fn pass(
        &mut self,
        cx: &Context<Self>,
        how: String,
        line: String,
    ) -> Result<(), BoxError> {
        let (own, other) = (
            cx.me().add(line.clone()),
            cx.actor::<Self>("bob").add(line.clone()),
        );
        match &*how {
            "call" => _ = other.with_id(line.as_str()).await?,
            "cast" => other.cast()?,
            "send" => other.send(cx)?.or_else(cx.me().add("returned".into()))?,
            "result" => other.send_with_result(cx, |result| cx.me().decided(result))?,
            "timer" => cx.timer("add").after(MINUTE, own)?,
            "foreign timer" => cx.timer("add").after(MINUTE, other)?,
            "job" => _ = cx.job("job").start(CountJob { line })?,
            "written job" => _ = cx.job("job").start(Written(line))?,
            _ => _ = cx.send::<Relay>("relay", line)?,
        }
        Ok(())
    }

    fn decided(&mut self, result: SendResult<Result<usize, String>>) {
        self.0.push(format!("{:?}", result.into_result()));
    }

    #[job(result = counted, attempts = 2, backoff = Duration::from_millis(10), lost_nodes = 50)]
    async fn count(cx: &JobContext<Self>, line: String) -> Result<usize, BoxError> {
        match &*line {
            "fail" => Err("it fails".into()),
            "delete" => Ok(cx.me().delete().await?.into()),
            _ => Ok(cx.me().lines().await?.len()),
        }
    }

    fn counted(&mut self, line: String, result: Result<usize, JobFailure>) {
        self.0
            .push(format!("{line}: {:?}", result.map_err(|it| it.reason)));
    }
}

#[derive(Serialize, Deserialize)]
struct Written(String);

impl Job for Written {
    const NAME: &'static str = "written";
    const LOST_NODES: u32 = 50;
    type Actor = LogActor;

    async fn run(self, _: &LogActor, cx: &JobContext<LogActor>) -> Res<LogCall> {
        Ok(cx.me().add(self.0).into_call())
    }

    fn failed(self, failure: JobFailure) -> LogCall {
        LogCall::Add {
            line: failure.reason,
        }
    }
}

/// A `GenServer` that passes a line on to the log of bob.
struct Relay;

impl GenServer for Relay {
    const NAME: &'static str = "relay";
    type State = ();
    type Call = String;

    async fn init(&self, _: &Context<Self>) -> Res<()> {
        Ok(())
    }

    async fn handle_call(&self, cx: &Context<Self>, line: String, (): &mut ()) -> Res<Answer> {
        cx.actor::<Log>("bob").add(line).send(cx)?;
        ReplyTo::NOBODY.reply(&())
    }
}

fn simulation() -> Simulation {
    Simulation::new().register(Log::actor()).register(|| Relay)
}

/// Lets ann pass a line, and waits for all that follows from it.
async fn pass(sim: &Sim, how: &str, line: &str) -> Res {
    let ann = sim.actor::<Log>("ann");
    ann.pass(how.into(), line.into()).retry_for(MINUTE).await?;
    sim.sleep(2 * MINUTE).await;
    sim.settle().await;
    Ok(())
}

#[test]
fn a_request_takes_effect_once_in_each_reliable_delivery_under_simulated_faults() {
    let steps = [
        ("call", "called"),
        ("send", "sent"),
        ("send", "bad"),
        ("result", "asked"),
        ("result", "bad"),
        ("timer", "timed"),
        ("job", "count"),
        ("job", "fail"),
        ("written job", "written"),
        ("relay", "relayed"),
    ];
    simulation().run(seeds_at_depth(5, 20, 100), async |sim| {
        for (how, line) in steps {
            sim.resume_faults();
            pass(&sim, how, line).await?;
        }
        let lines = async |key| sim.actor::<Log>(key).lines().await;
        assert_eq!(lines("bob").await?, ["called", "sent", "asked", "relayed"]);
        let own = [
            "returned",
            "Ok(Ok(3))",
            r#"Ok(Err("it is bad"))"#,
            "timed",
            "count: Ok(4)",
            r#"fail: Err("it fails")"#,
            "written",
        ];
        assert_eq!(lines("ann").await?, own);
        Ok(())
    });
}

#[tokio::test]
async fn a_request_can_have_an_id_and_be_durable_cast_followed_and_spawned() -> Res {
    let node = testing::solo().register(Log::actor()).start().await?;
    let (ann, bob) = (node.actor::<Log>("ann"), node.actor::<Log>("bob"));
    for _ in 0..2 {
        assert_eq!(bob.add("once".into()).with_id(7).durable().await?, Ok(1));
    }
    let mut lines = bob.lines().follow();
    assert_eq!(lines.try_next().await?, Some(vec!["once".into()]));
    tokio::spawn(ann.pass("cast".into(), "cast".into()).into_future()).await??;
    while lines.try_next().await?.ok_or("the node has left")? != ["once", "cast"] {}
    Ok(())
}

#[tokio::test]
async fn a_durable_request_fails_without_a_disk_and_names_the_node_for_tests() -> Res {
    let node = crate::actors::solo(Log::actor()).await?;
    let failed = node.actor::<Log>("bob").lines().durable().await;
    assert!(
        matches!(&failed, Err(CallError::Invalid(why)) if why.contains("testing::solo")),
        "{failed:?}"
    );
    Ok(())
}

#[test]
fn a_timer_refuses_the_request_for_another_actor() {
    simulation().run(0..1, async |sim| {
        sim.settle().await;
        let error = pass(&sim, "foreign timer", "x")
            .await
            .expect_err("it is for bob");
        assert!(error.to_string().contains("`cx.me()`"), "{error}");
        Ok(())
    });
}

#[test]
fn a_job_cannot_delete_its_actor_since_that_would_not_be_fenced() {
    simulation().run(0..1, async |sim| {
        sim.settle().await;
        pass(&sim, "job", "delete").await?;
        let lines = sim.actor::<Log>("ann").lines().await?;
        assert!(lines[0].contains("`cx.delete()`"), "{lines:?}");
        Ok(())
    });
}
