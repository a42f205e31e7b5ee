//! Runs 10,000 jobs of a minute through a kill and a rolling restart, and measures ordinary calls
//! to the same actors. The targets: each job ends exactly once, and the 99th percentile of the
//! calls is at most twice that without jobs.
//!
//! Three nodes with disks host the actors. A fourth has the clients, so that they outlive the
//! faults. They write to random actors in an open loop, and retry, so a stall counts for each call
//! that it delays. A job stores its progress six times, evenly spaced from a random offset, and
//! resumes there.
//!
//! Each run takes as long as a job and a quarter. The first node is killed after a sixth of a job's
//! time. Then each node leaves and restarts in turn, evenly spaced. A round is one run without jobs
//! and one with them, each in a new cluster.
//!
//! ```text
//!   cargo bench -- jobs [--jobs N] [--seconds N] [--rate N] [--rounds N]
//! ```

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use statekeeper::{
    Answer, BoxError, CallError, Context, GenServer, Job, JobContext, JobFailure, JobType, Node,
    ReplyTo, Server,
};
use statekeeper_harness::bench::fleet::{Fleet, Role};
use statekeeper_harness::bench::load::call_each;
use statekeeper_harness::bench::node::{config, serve, unknown};
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::player::name;
use statekeeper_harness::bench::report::{median, verdict};
use statekeeper_harness::bench::{Res, json};
use tokio::task::{JoinHandle, JoinSet};

/// The node of the clients.
const FRONT: &str = "n0";
const HOSTS: [&str; 3] = ["n1", "n2", "n3"];
const STEPS: u32 = 6;
/// How many actors are created or read concurrently.
const AT_A_TIME: usize = 256;
const RETRY_TIME: Duration = Duration::from_secs(60);

struct Worker;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Tally {
    writes: u64,
    steps: u32,
    ends: u32,
    failures: u32,
}

#[derive(Serialize, Deserialize)]
enum Call {
    Write(ReplyTo<()>),
    Start(Steps, ReplyTo<()>),
    Read(ReplyTo<Tally>),
    Step(ReplyTo<()>),
    End,
    Failed,
}

/// A job that sleeps for six steps in all. It first stores its progress after `offset`.
#[derive(Serialize, Deserialize)]
struct Steps {
    step: Duration,
    offset: Duration,
}

impl Job for Steps {
    const NAME: &'static str = "steps";
    type Actor = Worker;

    async fn run(self, _: &Worker, cx: &JobContext<Worker>) -> Result<Call, BoxError> {
        for done in cx.call(Call::Read).await?.steps..STEPS {
            cx.sleep(if done == 0 { self.offset } else { self.step })
                .await;
            cx.call(Call::Step).await?;
        }
        cx.sleep(self.step - self.offset).await;
        Ok(Call::End)
    }

    fn failed(self, _: JobFailure) -> Call {
        Call::Failed
    }
}

impl GenServer for Worker {
    const NAME: &'static str = "worker";
    const JOBS: &'static [JobType<Self>] = &[JobType::of::<Steps>()];
    type State = Tally;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Tally, BoxError> {
        Ok(Tally::default())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        tally: &mut Tally,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Write(to) => {
                tally.writes += 1;
                return to.reply(&());
            }
            Call::Start(steps, to) => {
                cx.job("steps").start(steps)?;
                return to.reply(&());
            }
            Call::Read(to) => return to.reply(tally),
            Call::Step(to) => {
                tally.steps += 1;
                return to.reply(&());
            }
            Call::End => tally.ends += 1,
            Call::Failed => tally.failures += 1,
        }
        Ok(Answer::NONE)
    }
}

/// The parameters of a run.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Plan {
    actors: usize,
    job_time: Duration,
    calls_per_second: u32,
    has_jobs: bool,
}

/// The result of a run.
#[derive(Serialize, Deserialize)]
struct Measured {
    /// The median, the 99th percentile and the maximum of the calls.
    latency: [Duration; 3],
    /// How many jobs have made each step and their end exactly once.
    ended_once: usize,
}

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--jobs --seconds --rate --rounds", "")?;
    let plan = Plan {
        actors: options.value("--jobs", 10_000)?,
        job_time: options.seconds("--seconds", 60.0)?,
        calls_per_second: options.value("--rate", 2_000)?,
        has_jobs: false,
    };
    let (mut ratios, mut all_ended) = (Vec::new(), true);
    println!("| run | median | p99 | longest | jobs that ended once |");
    println!("| --- | --- | --- | --- | --- |");
    for _ in 0..options.value("--rounds", 3_usize)?.max(1) {
        let without = run_plan(plan)?;
        let with = run_plan(Plan {
            has_jobs: true,
            ..plan
        })?;
        for (title, it) in [("without jobs", &without), ("with jobs", &with)] {
            let [median, p99, longest] = it.latency;
            println!(
                "| {title} | {median:.1?} | {p99:.1?} | {longest:.0?} | {} |",
                it.ended_once
            );
        }
        ratios.push(with.latency[1].div_duration_f64(without.latency[1]));
        all_ended &= with.ended_once == plan.actors;
    }
    let ratio = median(&ratios);
    verdict(
        ratio <= 2.0,
        &format!("p99 with jobs is at most twice that without: {ratio:.2}"),
    );
    match all_ended {
        true => Ok(()),
        false => Err("some jobs have not ended exactly once".into()),
    }
}

fn run_plan(plan: Plan) -> Res<Measured> {
    let mut fleet = Fleet::start(Role::new("jobs", ""), 1 + HOSTS.len())?;
    fleet.settle()?;
    fleet[0].order(&format!("begin {}", json(&plan)?), "begun")?;
    let began = Instant::now();
    for (turn, host) in (1..).zip([HOSTS[0]].into_iter().chain(HOSTS)) {
        sleep((plan.job_time * turn / STEPS).saturating_sub(began.elapsed()));
        let number = fleet.position(host)?;
        if turn > 1 {
            fleet[number].order("leave", "left")?;
        }
        fleet.kill9(number)?;
        fleet.add_named(host)?;
        fleet.join()?;
        fleet.settle()?;
    }
    Ok(serde_json::from_str(&fleet[0].ask("result")?)?)
}

/// Runs the node of that name. It has these further commands:
///
/// ```text
///   begin PLAN  ->  begun, when the actors exist, and their jobs have started
///   result      ->  the result in JSON, when the run and all jobs have ended
/// ```
pub(crate) async fn run_node(name: &str) -> Res<()> {
    let builder = Node::builder(config(name)?).disk();
    let node = match name {
        FRONT => builder.start().await?,
        _ => builder.register(Worker).start().await?,
    };
    let mut running: Option<JoinHandle<Res<Measured>>> = None;
    serve(&node, async |words| match *words {
        ["begin", plan] => {
            let plan = serde_json::from_str(plan)?;
            create(&node, plan).await?;
            running = Some(tokio::spawn(measure(node.clone(), plan)));
            Ok("begun".into())
        }
        ["result"] => json(&running.take().ok_or("no run")?.await??),
        _ => Err(unknown(words)),
    })
    .await
}

fn worker(node: &Node, number: usize) -> Server<Worker> {
    node.actor::<Worker>(&name("worker", number))
        .retry_for(RETRY_TIME)
}

async fn create(node: &Node, plan: Plan) -> Result<(), CallError> {
    let create = async |number| {
        let step = plan.job_time / STEPS;
        let offset = step.mul_f64(rand::random());
        let call = |to| match plan.has_jobs {
            true => Call::Start(Steps { step, offset }, to),
            false => Call::Write(to),
        };
        worker(node, number).call(call).await
    };
    call_each(0..plan.actors, AT_A_TIME, create).await.map(drop)
}

async fn measure(node: Node, plan: Plan) -> Res<Measured> {
    let (mut calls, mut latencies) = (JoinSet::new(), Vec::new());
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / plan.calls_per_second);
    let began = Instant::now();
    while began.elapsed() < plan.job_time.mul_f64(1.25) {
        ticks.tick().await;
        let actor = worker(&node, rand::random_range(0..plan.actors));
        let asked = Instant::now();
        calls.spawn(async move { actor.call(Call::Write).await.map(|()| asked.elapsed()) });
        while let Some(call) = calls.try_join_next() {
            latencies.push(call??);
        }
    }
    for call in calls.join_all().await {
        latencies.push(call?);
    }
    latencies.sort_unstable();
    let latency = [50, 99, 100].map(|percent| latencies[(latencies.len() - 1) * percent / 100]);
    let mut ended_once = 0;
    for number in 0..if plan.has_jobs { plan.actors } else { 0 } {
        let mut tally = worker(&node, number).call(Call::Read).await?;
        while tally.ends + tally.failures == 0 && began.elapsed() < plan.job_time * 4 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            tally = worker(&node, number).call(Call::Read).await?;
        }
        ended_once += usize::from((tally.steps, tally.ends, tally.failures) == (STEPS, 1, 0));
    }
    Ok(Measured {
        latency,
        ended_once,
    })
}
