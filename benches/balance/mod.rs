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
//!   cargo bench -- balance [--scenes even,sticky] [--actors N] [--in-flight N] [--threads N]
//!     [--shared] [--after S] [--never] [--pause S] [--away S] [--seconds S] [--hold S]
//! ```
//!
//! `--in-flight` and `--threads` are per node. `--after` is `rebalance_after`, and `--never` is
//! `never_rebalance`. `--pause` is the time before each restart, and `--away` the time for which n0
//! is away. A watch ends when the goal has held for `--hold`, or is missed after `--seconds`.

pub(crate) mod node;
mod watch;

use std::ops::Range;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use statekeeper_harness::bench::fleet::{Fleet, NODES, Role, share};
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::verdict;
use statekeeper_harness::bench::{Res, json};

use node::{Settings, Tally};
use watch::{Goal, Span, watch};

#[derive(Clone, Copy)]
struct Plan {
    actors: usize,
    threads: usize,
    settings: Settings,
    pause: Duration,
    away: Duration,
    span: Span,
}

pub(crate) fn run() -> Res<()> {
    let values = "--scenes --actors --in-flight --threads --after --pause --away --seconds --hold";
    let options = Options::parse(values, "--shared --never")?;
    let after = options.seconds("--after", 0.0)?;
    let threads = (thread::available_parallelism()?.get() / NODES).max(1);
    let plan = Plan {
        actors: options.value("--actors", 100_000)?.max(NODES),
        threads: options.value("--threads", threads)?,
        settings: Settings {
            in_flight: options.value("--in-flight", 64)?,
            shared: options.has("--shared"),
            never_rebalances: options.has("--never"),
            rebalance_after: options.has("--after").then_some(after),
        },
        pause: options.seconds("--pause", 3.0)?,
        away: options.seconds("--away", 10.0)?,
        span: Span {
            limit: options.seconds("--seconds", 90.0)?,
            hold: options.seconds("--hold", 15.0)?,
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
    let moves: u64 = cluster.fleet.vitals()?.iter().map(|it| it.moves).sum();
    let moves = moves + cluster.moves_of_departed;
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
    let own = |node| share(plan.actors, NODES, node);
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
}

impl Cluster {
    /// Three nodes, each of which owns a third of the actors.
    fn start(plan: Plan) -> Res<Self> {
        let mut role = Role::new("balance", json(&plan.settings)?);
        role.threads = Some(plan.threads);
        let mut cluster = Self {
            fleet: Fleet::start(role, 0)?,
            plan,
            departed: Vec::new(),
            moves_of_departed: 0,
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
        self.fleet.add_named(&format!("n{node}"))?;
        if self.fleet.nodes.len() > 1 {
            self.fleet.join()?;
            self.fleet.settle()?;
        }
        self.fleet.nodes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(started)
    }

    /// Stops the clients of a node, makes it leave, and ends its process.
    fn depart(&mut self, node: usize) -> Res<()> {
        let at = self.fleet.position(&format!("n{node}"))?;
        let tally = serde_json::from_str(&self.fleet[at].ask("stop")?)?;
        self.departed.push(tally);
        self.moves_of_departed += self.fleet.vitals()?[at].moves;
        let mut leaver = self.fleet.nodes.remove(at).process;
        leaver.order("depart", "departed")
    }

    fn load(&mut self, node: usize, Range { start, end }: Range<usize>) -> Res<()> {
        let at = self.fleet.position(&format!("n{node}"))?;
        self.fleet[at].order(&format!("load {start} {end}"), "loading")
    }

    /// Stops the clients, and compares the acknowledged points with those of the actors.
    fn finish(mut self) -> Res<()> {
        let mut tallies: Vec<Tally> = self.fleet.gather(|_| "stop".into())?;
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
        let (points, in_doubt) = (all(|it| it.points), all(|it| it.points_in_doubt));
        let found = self.sum()?;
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
            let Range { start, end } = share(plan.actors, nodes, node);
            format!("sum {start} {end}")
        })?;
        Ok(sums.iter().sum())
    }
}
