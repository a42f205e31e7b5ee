//! Measures rebalancing: whether busy actors spread over the nodes, and follow their callers. Three
//! nodes have clients in a closed loop.
//!
//! ```text
//!   even:    each node calls all actors
//!            rolling restart ──▶ watch ──▶ a fourth node joins ──▶ watch
//!   sticky:  each node calls its own third
//!            n0 leaves, and n1 calls its actors ──▶ n0 returns and calls them again ──▶ watch
//! ```
//!
//! The clients of a node stop before it leaves, as behind a load balancer. Times count from the
//! start of the last node's process. In the end, the points of all actors must match what was
//! acknowledged to the clients.
//!
//! ```text
//!   cargo bench --bench balance [-- --scenes even,sticky] [--actors N] [--in-flight N]
//!     [--threads N] [--shared] [--after S] [--never] [--pause S] [--away S] [--seconds S]
//!     [--hold S]
//! ```
//!
//! `--in-flight` and `--threads` are per node. `--after` is `rebalance_after`, and `--never` is
//! `never_rebalance`. `--pause` is the time before each restart, and `--away` the time for which n0
//! is away. A watch ends when the goal has held for `--hold`, or is missed after `--seconds`.

#[allow(dead_code, reason = "the other benches use more of it")]
#[path = "../harness/mod.rs"]
mod harness;
mod node;
mod watch;

use std::ops::Range;
use std::process::ExitCode;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use harness::fleet::{Fleet, Mode};
use harness::options::Options;
use harness::process::Process;
use harness::{Res, verdict};
use node::{Settings, Tally};
use tempfile::TempDir;
use watch::{Goal, Span, watch};

/// The allocator of the binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NODES: usize = 3;

fn main() -> ExitCode {
    harness::main(node::run_role, drive)
}

#[derive(Clone, Copy)]
struct Plan {
    actors: usize,
    threads: usize,
    settings: Settings,
    pause: Duration,
    away: Duration,
    span: Span,
}

impl Plan {
    /// The range of actors that belongs to one of `nodes` nodes.
    fn share(&self, node: usize, nodes: usize) -> Range<usize> {
        self.actors * node / nodes..self.actors * (node + 1) / nodes
    }
}

fn drive() -> Res<()> {
    let options = Options::parse(
        &[
            "--scenes",
            "--actors",
            "--in-flight",
            "--threads",
            "--after",
            "--pause",
            "--away",
            "--seconds",
            "--hold",
        ],
        &["--shared", "--never"],
    )?;
    let seconds = |name, default| options.value(name, default).map(Duration::from_secs);
    let threads = (thread::available_parallelism()?.get() / NODES).max(1);
    let plan = Plan {
        actors: options.value("--actors", 100_000)?.max(NODES),
        threads: options.value("--threads", threads)?,
        settings: Settings {
            in_flight: options.value("--in-flight", 64)?,
            shared: options.has("--shared"),
            never_rebalances: options.has("--never"),
            rebalance_after: options.has("--after").then_some(seconds("--after", 0)?),
        },
        pause: seconds("--pause", 3)?,
        away: seconds("--away", 10)?,
        span: Span {
            limit: seconds("--seconds", 90)?,
            hold: seconds("--hold", 15)?,
        },
    };
    for scene in options.text("--scenes").unwrap_or("even,sticky").split(',') {
        match scene {
            "even" => even(plan)?,
            "sticky" => sticky(plan)?,
            _ => return Err(format!("no scene {scene}; there are even and sticky").into()),
        }
    }
    Ok(())
}

fn even(plan: Plan) -> Res<()> {
    println!("\n## Even calls: after a rolling restart\n");
    let mut cluster = Cluster::start(plan)?;
    (0..NODES).try_for_each(|node| cluster.load(node, 0..plan.actors))?;
    let mut started = Instant::now();
    for node in 0..NODES {
        sleep(plan.pause);
        cluster.depart(node)?;
        started = cluster.add(node)?;
        cluster.load(node, 0..plan.actors)?;
    }
    let moves = cluster.moves_of_departed
        + cluster
            .fleet
            .vitals()?
            .iter()
            .map(|it| it.moves)
            .sum::<u64>();
    watch(&mut cluster.fleet, Goal::Balance, started, plan.span)?;
    verdict(
        moves == 0,
        &format!("nothing moves during the restart: {moves} moves"),
    );

    println!("\n## Even calls: after a fourth node has joined\n");
    let started = cluster.add(NODES)?;
    cluster.load(NODES, 0..plan.actors)?;
    watch(&mut cluster.fleet, Goal::Balance, started, plan.span)?;
    cluster.finish()
}

fn sticky(plan: Plan) -> Res<()> {
    println!("\n## Sticky calls: after n0 has returned\n");
    let mut cluster = Cluster::start(plan)?;
    let own = |node| plan.share(node, NODES);
    (0..NODES).try_for_each(|node| cluster.load(node, own(node)))?;
    sleep(plan.pause);
    cluster.depart(0)?;
    cluster.load(1, own(0).start..own(1).end)?;
    sleep(plan.away);
    let started = cluster.add(0)?;
    cluster.load(1, own(1))?;
    cluster.load(0, own(0))?;
    watch(&mut cluster.fleet, Goal::Locality, started, plan.span)?;
    cluster.finish()
}

struct Cluster {
    fleet: Fleet,
    plan: Plan,
    /// The final counts of the nodes that have left.
    departed: Vec<Tally>,
    moves_of_departed: u64,
    _dir: TempDir,
}

impl Cluster {
    /// Three nodes, each of which owns a third of the actors.
    fn start(plan: Plan) -> Res<Self> {
        let dir = tempfile::tempdir()?;
        let mode = Mode {
            threads: Some(plan.threads),
            ..Mode::default()
        };
        let mut cluster = Self {
            fleet: Fleet::empty(dir.path().to_owned(), mode),
            plan,
            departed: Vec::new(),
            moves_of_departed: 0,
            _dir: dir,
        };
        for node in 0..NODES {
            cluster.add(node)?;
        }
        cluster.sum()?;
        Ok(cluster)
    }

    /// Starts a node, and waits until all copies are in place. Returns when it was started.
    fn add(&mut self, node: usize) -> Res<Instant> {
        let started = Instant::now();
        let role = format!("{node} {}", serde_json::to_string(&self.plan.settings)?);
        self.fleet.add_as(format!("n{node}"), &role)?;
        if self.fleet.nodes.len() > 1 {
            self.fleet.join()?;
            self.fleet.settle()?;
        }
        self.fleet.nodes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(started)
    }

    /// Stops the clients of a node, makes it leave, and ends its process.
    fn depart(&mut self, node: usize) -> Res<()> {
        self.process(node)?.order("stop", "null")?;
        let tally = serde_json::from_str(&self.process(node)?.ask("tally")?)?;
        self.departed.push(tally);
        let position = self.position(node)?;
        self.moves_of_departed += self.fleet.vitals()?[position].moves;
        self.process(node)?.order("depart", "departed")?;
        self.fleet.nodes.remove(position);
        Ok(())
    }

    fn load(&mut self, node: usize, actors: Range<usize>) -> Res<()> {
        let order = format!("load {} {}", actors.start, actors.end);
        self.process(node)?.order(&order, "null")
    }

    /// Stops the clients, and compares the acknowledged points with those of the actors.
    fn finish(mut self) -> Res<()> {
        self.fleet.gather::<()>(|_| "stop".to_owned())?;
        let mut tallies: Vec<Tally> = self.fleet.gather(|_| "tally".to_owned())?;
        tallies.append(&mut self.departed);
        let all = |count: fn(&Tally) -> u64| tallies.iter().map(count).sum::<u64>();
        let (failed, answers) = (all(|it| it.failed), all(|it| it.answers));
        verdict(
            failed == 0,
            &format!("no call of the scene fails: {failed} failed, {answers} answered"),
        );
        for reason in tallies.iter().filter_map(|it| it.reason.as_ref()) {
            println!("        {reason}");
        }
        let (points, in_doubt, found) = (
            all(|it| it.points),
            all(|it| it.points_in_doubt),
            self.sum()?,
        );
        verdict(
            (points..=points + in_doubt).contains(&found),
            &format!(
                "no call is lost or doubled: {found} points, {points} acknowledged, {in_doubt} in doubt"
            ),
        );
        Ok(())
    }

    /// The points of all actors. Each node calls its share, and so creates the actors that are new.
    fn sum(&mut self) -> Res<u64> {
        let (plan, nodes) = (self.plan, self.fleet.nodes.len());
        let sums: Vec<u64> = self.fleet.gather(|node| {
            let Range { start, end } = plan.share(node, nodes);
            format!("sum {start} {end}")
        })?;
        Ok(sums.iter().sum())
    }

    fn process(&mut self, node: usize) -> Res<&mut Process> {
        let position = self.position(node)?;
        Ok(&mut self.fleet.nodes[position].process)
    }

    fn position(&self, node: usize) -> Res<usize> {
        let mut names = self.fleet.nodes.iter().map(|it| &it.name);
        Ok(names
            .position(|it| *it == format!("n{node}"))
            .ok_or("no such node")?)
    }
}
