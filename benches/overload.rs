//! Measures answered against offered calls, as ratios to the capacity in the same run. Three nodes
//! have the default timeout and lease. A cell is one kind of load, in an open loop through all
//! nodes. Threads keep its schedule, and spawn each call on the node's runtime, however busy it is.
//!
//! - `one/HANDLER/LOAD/CLIENT`: One actor awaits. A closed loop measures its capacity. The targets:
//!   90 % of that is answered, under 1 % of the outcomes are unknown, and a new call has its answer
//!   within a timeout after the last try. Cells that need little CPU time run concurrently.
//! - `many/HANDLER/ACTORS/WORK`: Many actors compute, at twice the capacity that plain threads have
//!   on all processors. The targets: 80 % of that is answered, and the view does not change.
//!
//! The figures cover the calls that end in the steady state, which is the last third of the load.
//! A call's time counts from when it was due. A reply after its timeout is late, and not answered.
//! A bystander calls a quick method of another actor. The slip is the schedule's longest delay.
//!
//! `cargo bench -- overload [--cells PREFIX,PREFIX]`, for example `--cells one/50ms/2x,many`

use std::collections::BTreeMap;
use std::sync::mpsc::channel;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, CallError, Context, GenServer, Node, Outcome, ReplyTo};
use statekeeper_harness::bench::fleet::{Fleet, NODES, Role, share};
use statekeeper_harness::bench::load::call_each;
use statekeeper_harness::bench::node::{config, serve, unknown};
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::{print_table, quantile, verdict};
use statekeeper_harness::bench::{Res, json};
use tokio::runtime::Handle;

/// The default timeout of a call. Clients that retry do so for as long.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A call that has not ended so long after the load is unknown.
const DRAIN_MAX: Duration = Duration::from_secs(30);
const CALIBRATION_MS: u64 = 2_000;

struct Worker;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Work {
    await_ms: u64,
    compute_ms: u64,
}

/// A node tells methods apart by their variants.
#[derive(Serialize, Deserialize)]
enum Call {
    Slow(Work, ReplyTo<()>),
    Quick(Work, ReplyTo<()>),
}

impl GenServer for Worker {
    const NAME: &'static str = "worker";
    type State = u64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        (Call::Slow(work, to) | Call::Quick(work, to)): Call,
        count: &mut u64,
    ) -> Result<Answer, BoxError> {
        if work.await_ms > 0 {
            tokio::time::sleep(Duration::from_millis(work.await_ms)).await;
        }
        compute(work.compute_ms);
        *count += 1;
        to.reply(&())
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Cell {
    name: String,
    actors: usize,
    work: Work,
    retry_time: Duration,
    /// The offered calls, as a multiple of the capacity.
    load: f64,
    /// The measured capacity, in calls per second.
    capacity: f64,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum End {
    Answered,
    Late,
    Refused,
    Unknown,
}

/// The measurements of a cell on one node. All times are in seconds.
#[derive(Default, Serialize, Deserialize)]
struct Seen {
    offered: usize,
    /// How each call has ended, when since the start, and after how long.
    ends: Vec<(End, f64, f64)>,
    slip: f64,
    recovery: Option<f64>,
}

pub(crate) fn run() -> Res<()> {
    let wanted = Options::parse("--cells", "")?.list("--cells", &[String::new()])?;
    let mut groups = groups();
    groups.retain_mut(|(_, cells)| {
        cells.retain(|cell| wanted.iter().any(|prefix| cell.name.starts_with(prefix)));
        !cells.is_empty()
    });
    if groups.is_empty() {
        return Err("no cell has such a name; try one/50ms/2x/plain or many/50ms/100".into());
    }
    let mut outcome = Ok(());
    for (seconds, cells) in groups {
        if let Err(reason) = run_group(seconds, cells.clone()) {
            verdict(false, &format!("{} has a result: {reason}", cells[0].name));
            outcome = Err(reason);
        }
    }
    outcome
}

/// The cells that run concurrently in a new cluster, and for how many seconds. A queue needs 50 s
/// to outgrow the timeout at 1.2 times the capacity. At twice the capacity, that shows after 20 s.
fn groups() -> Vec<(u64, Vec<Cell>)> {
    let mut groups = vec![(90, vec![]), (36, vec![]), (36, vec![])];
    for await_ms in [2, 50, 500] {
        for (client, retry_time) in [("plain", Duration::ZERO), ("retry", TIMEOUT)] {
            for load in [0.8, 1.2, 2.0, 10.0] {
                let group = match (await_ms, load, client) {
                    (2, 10.0, "retry") => 2,
                    (2, 2.0.., _) => 1,
                    _ => 0,
                };
                let mut cell = Cell::new(format!("one/{await_ms}ms/{load}x/{client}"), 1, load);
                cell.work.await_ms = await_ms;
                cell.retry_time = retry_time;
                groups[group].1.push(cell);
            }
        }
    }
    let mut add = |ms, actors, work, await_ms| {
        let mut cell = Cell::new(format!("many/{ms}ms/{actors}/{work}"), actors, 2.0);
        cell.work.await_ms = await_ms;
        cell.work.compute_ms = ms;
        groups.push((30, vec![cell]));
    };
    for (ms, actors) in [(2, 100), (2, 5_000), (50, 100), (50, 5_000), (500, 100)] {
        add(ms, actors, "compute", 0);
    }
    add(50, 5_000, "await+compute", 1);
    groups
}

fn run_group(seconds: u64, mut cells: Vec<Cell>) -> Res<()> {
    let mut fleet = Fleet::serving(Role::new("overload", ""), NODES)?;
    for node in &mut fleet.nodes {
        node.process.timeout = Duration::from_secs(seconds) + DRAIN_MAX * 2;
    }
    cells = serde_json::from_str(&fleet[0].ask(&format!("calibrate {}", json(&cells)?))?)?;
    let mut bystander = Cell::new("bystander".into(), 1, 1.0);
    bystander.capacity = 10.0;
    let plan = json(&[&cells[..], &[bystander]].concat())?;
    fleet.order_all(|number| format!("create {number} {plan}"), "created")?;
    let epoch = fleet.vitals()?[0].epoch;
    let nodes: Vec<Vec<Seen>> =
        fleet.gather(|number| format!("offer {number} {seconds} {plan}"))?;
    let is_stable = fleet.vitals()?.iter().all(|node| node.epoch == epoch);

    let seen = |cell: usize| nodes.iter().map(move |node| &node[cell]);
    let ends = |cell| seen(cell).flat_map(|seen| seen.ends.iter().copied());
    let offered = |cell| seen(cell).map(|seen| seen.offered).sum::<usize>();
    let window = seconds as f64 * 2.0 / 3.0..seconds as f64;
    let percent = |ratio: f64| format!("{:.1} %", ratio * 100.0);
    let mut targets = BTreeMap::<_, Vec<&str>>::new();
    print_table(cells.iter().enumerate().map(|(at, cell)| {
        let steady = Vec::from_iter(ends(at).filter(|(_, time, _)| window.contains(time)));
        let count = |wanted| steady.iter().filter(|(end, ..)| *end == wanted).count() as f64;
        let ratio = |end| count(end) / steady.len().max(1) as f64;
        let answered = count(End::Answered) / (window.end - window.start) / cell.capacity;
        let slip = seen(at).map(|seen| seen.slip).fold(0.0, f64::max);
        let mut check = |is_met: bool, target| {
            let missed = targets.entry(target).or_default();
            missed.extend((!is_met).then_some(&*cell.name));
        };
        let [whole, recovery] = if cell.actors == 1 {
            let known = ends(at).filter(|(end, ..)| *end != End::Unknown).count();
            let whole = 1.0 - known as f64 / offered(at) as f64;
            let recovery = nodes[0][at].recovery.unwrap_or(f64::INFINITY);
            check(answered >= 0.9 * cell.load.min(1.0), "90 % is answered");
            check(ratio(End::Unknown) < 0.01, "under 1 % is unknown");
            check(whole < 0.01, "under 1 % is unknown in the whole run");
            check(recovery <= TIMEOUT.as_secs_f64(), "it recovers in 10 s");
            [percent(whole), format!("{recovery:.1} s")]
        } else {
            check(answered >= 0.8, "80 % is answered");
            ["-".into(), "-".into()]
        };
        [
            ("cell", cell.name.clone()),
            ("capacity", format!("{:.1}/s", cell.capacity)),
            ("offered", percent(cell.load)),
            ("answered", percent(answered)),
            ("late", percent(ratio(End::Late))),
            ("refused", percent(ratio(End::Refused))),
            ("unknown", percent(ratio(End::Unknown))),
            ("unknown, whole run", whole),
            ("serves again", recovery),
            ("slip", format!("{:.0} ms", slip * 1e3)),
        ]
    }));
    let quick = ends(cells.len()).filter(|(end, ..)| *end == End::Answered);
    let ms = Vec::from_iter(quick.map(|(.., latency)| latency * 1e3));
    let [median, p99] = [0.5, 0.99].map(|share| quantile(&ms, share));
    let answered = percent(ms.len() as f64 / offered(cells.len()) as f64);
    println!("\nbystander, whole run: {answered} answered, median {median:.1} ms, p99 {p99:.1} ms");
    for (target, missed) in targets {
        let line = [vec![target], missed].concat();
        verdict(line.len() == 1, &line.join("\n          missed by "));
    }
    verdict(is_stable, "the view does not change");
    Ok(())
}

/// Runs the node of that name. It has these further commands, in which NUMBER is its own:
///
/// ```text
///   calibrate CELLS             ->  the cells with their capacities, in JSON
///   create NUMBER CELLS         ->  created, when it owns its share of the actors
///   offer NUMBER SECONDS CELLS  ->  what it has seen of each cell, in JSON
/// ```
pub(crate) async fn run_node(name: &str) -> Res<()> {
    let builder = Node::builder(config(name)?).no_disk().register(Worker);
    let node = &builder.start().await?;
    let runtime = &Handle::current();
    let parse = |cells: &str| serde_json::from_str::<Vec<Cell>>(cells);
    serve(node, async |words| match *words {
        ["calibrate", cells] => {
            let cells = parse(cells)?.into_iter();
            json(&try_join_all(cells.map(|cell| cell.calibrate(node))).await?)
        }
        ["create", number, cells] => {
            for cell in parse(cells)? {
                let create = |actor| cell.call(node, actor, Work::default());
                call_each(share(cell.actors, NODES, number.parse()?), 64, create).await?;
            }
            Ok("created".into())
        }
        // This blocks the main thread, which runs no tasks.
        ["offer", number, seconds, cells] => thread::scope(|scope| {
            let number = number.parse()?;
            let time = Duration::from_secs(seconds.parse()?);
            let start = |cell: Cell| scope.spawn(move || cell.offer(node, runtime, number, time));
            let threads = Vec::from_iter(parse(cells)?.into_iter().map(start));
            let seen =
                Result::<Vec<_>, _>::from_iter(threads.into_iter().map(|thread| thread.join()));
            json(&seen.map_err(|_| "a client has panicked")?)
        }),
        _ => Err(unknown(words)),
    })
    .await
}

impl Cell {
    fn new(name: String, actors: usize, load: f64) -> Self {
        Self {
            name,
            actors,
            load,
            ..Self::default()
        }
    }

    fn call(
        &self,
        node: &Node,
        actor: usize,
        work: Work,
    ) -> impl Future<Output = Result<(), CallError>> + use<> {
        let actor = node.actor::<Worker>(&format!("{}/{actor}", self.name));
        let actor = actor.retry_for(self.retry_time);
        let is_quick = work.await_ms + work.compute_ms == 0;
        let method = if is_quick { Call::Quick } else { Call::Slow };
        async move { actor.call(|to| method(work, to)).await }
    }

    async fn calibrate(mut self, node: &Node) -> Res<Self> {
        let began = Instant::now();
        let calls = if self.actors == 1 {
            // The load meets another actor, which has no history of these calls.
            let calls = CALIBRATION_MS / self.work.await_ms;
            call_each(0..calls as usize, 8, |_| self.call(node, 1, self.work)).await?;
            calls
        } else {
            let processors = thread::available_parallelism()?.get() as u64;
            thread::scope(|scope| {
                (0..processors).for_each(|_| _ = scope.spawn(|| compute(CALIBRATION_MS)));
            });
            processors * CALIBRATION_MS / self.work.compute_ms
        };
        self.capacity = calls as f64 / began.elapsed().as_secs_f64();
        Ok(self)
    }

    /// Makes this node's share of the calls. Their number is fixed, which bounds the tasks.
    fn offer(mut self, node: &Node, runtime: &Handle, number: usize, time: Duration) -> Seen {
        let rate = self.load * self.capacity;
        let limit = self.retry_time + TIMEOUT;
        let (sender, ends) = channel();
        let mut seen = Seen::default();
        let began = Instant::now();
        for turn in (number..(rate * time.as_secs_f64()) as usize).step_by(NODES) {
            let due = began + Duration::from_secs_f64(turn as f64 / rate);
            sleep(due.saturating_duration_since(Instant::now()));
            seen.slip = seen.slip.max(due.elapsed().as_secs_f64());
            seen.offered += 1;
            let call = self.call(node, rand::random_range(0..self.actors), self.work);
            let sender = sender.clone();
            runtime.spawn(async move {
                let end = match call.await.map_err(|error| error.outcome()) {
                    Ok(()) if due.elapsed() <= limit => End::Answered,
                    Ok(()) => End::Late,
                    Err(Outcome::NotDone) => End::Refused,
                    Err(_) => End::Unknown,
                };
                let [time, latency] = [began, due].map(|since| since.elapsed().as_secs_f64());
                _ = sender.send((end, time, latency));
            });
        }
        drop(sender);
        // No figure of many actors needs the calls that end after the load.
        let deadline = began + time + DRAIN_MAX * u32::from(self.actors == 1);
        if self.actors == 1 && number == 0 {
            let last_try = began + time + std::mem::take(&mut self.retry_time);
            sleep(last_try.saturating_duration_since(Instant::now()));
            while seen.recovery.is_none() && Instant::now() < deadline {
                match runtime.block_on(self.call(node, 0, Work::default())) {
                    Ok(()) => seen.recovery = Some(last_try.elapsed().as_secs_f64()),
                    Err(_) => sleep(Duration::from_millis(50)),
                }
            }
        }
        while let Ok(end) = ends.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            seen.ends.push(end);
        }
        seen
    }
}

/// Uses so much CPU time of this thread.
fn compute(ms: u64) {
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("a CPU time");
    let end = used() + Duration::from_millis(ms);
    while used() < end {}
}
