//! Jobs on real nodes and in the simulation. This file has the actor and the job of these tests.

mod lifecycle;
mod scheduling;
mod simulated;
mod stop_time;
mod survival;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::config::{Config, Millis};
use statekeeper::testing::{self, Cluster, Simulation};
use statekeeper::{
    Answer, Context, GenServer, JOBS_MAX, Job, JobContext, JobFailure, JobType, Node, NodeBuilder,
    ReplyTo, Server,
};
use statekeeper_harness::depth::seeds_at_depth;
use statekeeper_harness::until;

use crate::actors::{self, Res};

/// An actor that logs what its jobs tell it. With `HAS_JOBS` false, it is a release without them.
#[derive(Clone, Default)]
struct Worker<const HAS_JOBS: bool = true>(Arc<Outside>);

/// What the jobs share with the test. It outlives the nodes.
#[derive(Default)]
struct Outside {
    /// The id and the number of each attempt that has begun.
    attempts: Mutex<Vec<(String, u32)>>,
    /// How many attempts exist now.
    alive: AtomicUsize,
    /// Lets `Work::Wait` end.
    is_open: AtomicBool,
}

#[derive(Serialize, Deserialize)]
enum Call {
    Start(Vec<(String, Work)>, ReplyTo<Result<(), ()>>),
    StartTuned(Work, ReplyTo<()>),
    StartLimited(Work, ReplyTo<()>),
    StartEndless(ReplyTo<()>),
    Retry(JobFailure, Work),
    StartAndRefuse(Work, ReplyTo<Result<(), ()>>),
    Cancel(String, ReplyTo<()>),
    Log(String, ReplyTo<()>),
    Lines(ReplyTo<Vec<String>>),
    Nap(ReplyTo<()>),
    /// Naps for at most that many seconds. Replies whether that was enough.
    NapWithin(u64, ReplyTo<bool>),
    Exists(ReplyTo<bool>),
    /// Leaves a state that is too large.
    Grow,
    Refuse(ReplyTo<Result<(), ()>>),
}

#[derive(Clone, Serialize, Deserialize)]
enum Work {
    /// Waits until the test opens, and ends with this line.
    Wait(String),
    /// Logs the numbers up to this one, ten seconds apart, from where the log ends.
    Count(usize),
    /// Logs a line as fast as it can.
    Chatter,
    Fail,
    Panic,
    /// Ends with a call that makes the state too large.
    EndTooLarge,
    /// Fails, and its actor refuses the report too.
    FailRefused,
    Sleep,
    /// Takes that many milliseconds, and times out after a minute.
    Take(u64),
}

/// A job that runs beside at most one other.
#[derive(Serialize, Deserialize)]
struct Limited(Work);

/// A job that tolerates no lost node, and is then retried. Its backoff is an hour.
#[derive(Serialize, Deserialize)]
struct Tuned(Work);

/// A job that never ends, and for which a node that stops waits only a moment.
#[derive(Serialize, Deserialize)]
struct Endless;

/// Counts an attempt until it is dropped.
struct Alive<'a>(&'a Outside);

impl Drop for Alive<'_> {
    fn drop(&mut self) {
        self.0.alive.fetch_sub(1, SeqCst);
    }
}

fn log(line: impl Into<String>) -> Call {
    Call::Log(line.into(), ReplyTo::NOBODY)
}

impl Job for Work {
    const NAME: &'static str = "work";
    const ATTEMPTS: u32 = 3;
    const BACKOFF: Duration = Duration::from_millis(10);
    type Actor = Worker;

    async fn run(self, Worker(outside): &Worker, cx: &JobContext<Worker>) -> Res<Call> {
        outside
            .attempts
            .lock()
            .unwrap()
            .push((cx.id(), cx.attempt()));
        outside.alive.fetch_add(1, SeqCst);
        let _alive = Alive(outside);
        match self {
            Self::Wait(line) => {
                while !outside.is_open.load(SeqCst) {
                    cx.sleep(Duration::from_millis(10)).await;
                }
                Ok(log(line))
            }
            Self::Count(last) => {
                let done = cx.call(Call::Lines).await?.len();
                for number in done..last {
                    cx.sleep(Duration::from_secs(10)).await;
                    cx.call(|to| Call::Log(number.to_string(), to)).await?;
                }
                Ok(log("end"))
            }
            Self::Chatter => loop {
                // Several calls are in flight when the job is cancelled.
                let calls = [(); 8].map(|()| cx.call(|to| Call::Log("chatter".into(), to)));
                futures_util::future::join_all(calls).await;
            },
            Self::Fail | Self::FailRefused => Err("no service".into()),
            Self::Panic => panic!("a bug"),
            Self::EndTooLarge => Ok(Call::Grow),
            Self::Sleep => {
                tokio::time::sleep(Duration::from_secs(1)).await;
                Ok(log("slept"))
            }
            Self::Take(ms) => {
                let work = cx.sleep(Duration::from_millis(ms));
                cx.timeout(Duration::from_secs(60), work).await?;
                Ok(log("end"))
            }
        }
    }

    fn failed(self, failure: JobFailure) -> Call {
        match self {
            Self::FailRefused => Call::Refuse(ReplyTo::NOBODY),
            _ if failure.is_discarded => log("discarded"),
            _ => log(format!("failed: {failure}")),
        }
    }
}

impl Job for Limited {
    const NAME: &'static str = "limited";
    const CONCURRENCY: u32 = 2;
    type Actor = Worker;

    async fn run(self, worker: &Worker, cx: &JobContext<Worker>) -> Res<Call> {
        self.0.run(worker, cx).await
    }

    fn failed(self, failure: JobFailure) -> Call {
        self.0.failed(failure)
    }
}

impl Job for Tuned {
    const NAME: &'static str = "tuned";
    const ATTEMPTS: u32 = 2;
    const BACKOFF: Duration = Duration::from_secs(3_600);
    const LOST_NODES: u32 = 0;
    type Actor = Worker;

    async fn run(self, worker: &Worker, cx: &JobContext<Worker>) -> Res<Call> {
        self.0.run(worker, cx).await
    }

    fn failed(self, failure: JobFailure) -> Call {
        match failure.has_lost_nodes {
            true => Call::Retry(failure, self.0),
            false => self.0.failed(failure),
        }
    }
}

impl Job for Endless {
    const NAME: &'static str = "endless";
    const STOP_TIME: Duration = Duration::from_millis(500);
    type Actor = Worker;

    async fn run(self, worker: &Worker, cx: &JobContext<Worker>) -> Res<Call> {
        Work::Count(usize::MAX).run(worker, cx).await
    }

    fn failed(self, failure: JobFailure) -> Call {
        log(format!("failed: {failure}"))
    }
}

impl GenServer for Worker {
    const NAME: &'static str = "worker";
    const JOBS: &'static [JobType<Self>] = &[
        JobType::of::<Work>(),
        JobType::of::<Limited>(),
        JobType::of::<Tuned>(),
        JobType::of::<Endless>(),
    ];
    type State = Vec<String>;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<Vec<String>> {
        Ok(Vec::new())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        lines: &mut Vec<String>,
    ) -> Res<Answer> {
        match call {
            Call::Start(jobs, to) => {
                for (name, work) in jobs {
                    cx.job(name).start(work)?;
                }
                to.reply(&Ok(()))
            }
            Call::StartTuned(work, to) => {
                cx.job("job").start(Tuned(work))?;
                to.reply(&())
            }
            Call::StartLimited(work, to) => {
                cx.job("job").start(Limited(work))?;
                to.reply(&())
            }
            Call::StartEndless(to) => {
                cx.job("endless").start(Endless)?;
                to.reply(&())
            }
            Call::Retry(failure, work) => {
                cx.job(&failure.name).retry(&failure.id, Tuned(work))?;
                lines.push("retried".into());
                Ok(Answer::NONE)
            }
            Call::NapWithin(seconds, to) => {
                let nap = testing::sleep(Duration::from_secs(5));
                to.reply(&cx.timeout(Duration::from_secs(seconds), nap).await.is_ok())
            }
            Call::StartAndRefuse(work, to) => {
                cx.job("job").start(work)?;
                to.refuse(())
            }
            Call::Cancel(name, to) => {
                cx.job(name).cancel();
                lines.push("cancelled".into());
                to.reply(&())
            }
            Call::Log(line, to) => {
                lines.push(line);
                to.reply(&())
            }
            Call::Lines(to) => to.reply(lines),
            Call::Exists(to) => to.reply(&cx.job("job").exists()),
            Call::Grow => {
                lines.push("x".repeat(statekeeper::VALUE_BYTES_MAX));
                Ok(Answer::NONE)
            }
            Call::Nap(to) => {
                testing::sleep(Duration::from_secs(5)).await;
                to.reply(&())
            }
            Call::Refuse(to) => to.refuse(()),
        }
    }
}

impl GenServer for Worker<false> {
    const NAME: &'static str = "worker";
    type State = Vec<String>;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<Vec<String>> {
        Ok(Vec::new())
    }

    async fn handle_call(&self, _: &Context<Self>, _: Call, _: &mut Vec<String>) -> Res<Answer> {
        Ok(Answer::NONE)
    }
}

impl Outside {
    fn attempts(&self) -> Vec<(String, u32)> {
        self.attempts.lock().unwrap().clone()
    }

    /// Waits until that many attempts have begun, and that many exist.
    async fn has(&self, begun: usize, alive: usize) {
        let what = format!("{begun} attempts have begun, and {alive} exist");
        until(&what, async || {
            self.attempts().len() >= begun && self.alive.load(SeqCst) == alive
        })
        .await;
    }
}

async fn cluster(builder: fn(Config) -> NodeBuilder) -> Res<(Cluster, Arc<Outside>)> {
    let worker: Worker = Worker::default();
    Ok((actors::cluster(3, &worker, builder).await?, worker.0))
}

async fn solo(builder: NodeBuilder) -> Res<(Node, Arc<Outside>)> {
    let worker: Worker = Worker::default();
    let outside = Arc::clone(&worker.0);
    Ok((
        builder.register(worker).solo().no_disk().start().await?,
        outside,
    ))
}

fn actor(node: &Node, key: &str) -> Server<Worker> {
    actors::actor(node, key)
}

fn wait(line: &str) -> Work {
    Work::Wait(line.to_owned())
}

async fn start(actor: &Server<Worker>, work: Work) -> Res {
    let started = actor.call(|to| Call::Start(vec![("job".into(), work)], to));
    Ok(started.await?.map_err(|()| "refused")?)
}

/// Waits until no node has a job, and returns the actor's lines.
async fn lines_at_end(nodes: &[Node], key: &str) -> Res<Vec<String>> {
    let actor = actor(&nodes[0], key);
    until("a job has ended", async || {
        let has_lines = actor.call(Call::Lines).await.is_ok_and(|it| !it.is_empty());
        has_lines && nodes.iter().all(|node| node.jobs().is_empty())
    })
    .await;
    Ok(actor.call(Call::Lines).await?)
}

fn nodes(cluster: &Cluster) -> [Node; 3] {
    [0, 1, 2].map(|it| cluster.node(it))
}

/// The node that runs a job.
fn runner(cluster: &Cluster) -> Res<usize> {
    let runs = |node: &usize| {
        cluster
            .node(*node)
            .jobs()
            .iter()
            .any(|it| it.waits_for.is_none())
    };
    Ok((0..3).find(runs).ok_or("no node runs a job")?)
}
