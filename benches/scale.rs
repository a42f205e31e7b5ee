//! Measures membership changes under load (a join, a leave and a kill), for several numbers of
//! nodes and of players.
//!
//! For each combination, the players are created evenly on all nodes. Clients inside every node
//! give rewards in a closed loop, mostly to that node's players, and one in 16 to any player. Then:
//!
//! ```text
//!   rate, p99 ──▶ a new node joins ──▶ it leaves ──▶ kill -9 of a node ──▶ all copies are in place
//! ```
//!
//! The columns:
//!
//! - `view`: the time until the last node had the new view.
//! - `repair`: the repair time, from when the first node had the view until the last had all copies
//!   in place.
//! - `whole`: the time of both together.
//! - `moved`: the records that went to another node. After a kill, these are the records that the
//!   lost node had held, as owner or as keeper.
//! - `share`: the moved records per player.
//! - `bytes`: the loopback traffic during the change, less what the rewards of that time would have
//!   cost before.
//! - `rate`: the throughput during the change, as a share of that before.
//! - `stall`: the longest latency of a client on a remaining node, from the change until two
//!   seconds after it.
//!
//! Finally it prints linear models (least squares), and extrapolates them to a hundred nodes.
//!
//! # What limits repair
//!
//! CPU time: repair is paced so that clients keep about half of it
//! (`crates/protocol/src/shard/repair_pacing.rs`). Its largest part is the sweep over all slots
//! after the view change, which is bound by memory latency. A shard sweeps a few slots at a time,
//! so that clients do not wait for all of it (`crates/protocol/src/engine/slots/sweep.rs`).
//!
//! The nodes share the cores, so each gets its share of threads, at least one. With more
//! (`--threads`), threads of different nodes preempt each other, and a node's work migrates between
//! cores. That slows repair.
//!
//! # Usage
//!
//! ```text
//!   cargo bench --bench scale [-- --nodes 3,5] [--players 10000,100000] [--in-flight N]
//!     [--seconds N] [--threads N] [--json] [--shared] [--plot FILE.svg]
//! ```
//!
//! `--in-flight` and `--threads` are per node. With `--shared`, players share ractor actors, so
//! that a million of them fit into one machine.

#[allow(dead_code, reason = "the other benches use more of it")]
mod harness;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use harness::Res;
use harness::fleet::{Fleet, Mark, Mode};
use harness::options::Options;
use harness::plot::{self, Chart, Line};
use harness::timeline::Window;
use serde::Serialize;

/// The allocator of the binary, which suits many small states and messages.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long after a change stalls are still counted.
const AFTERMATH: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    harness::main(harness::node::run_role, drive)
}

/// What is measured, and how.
#[derive(Clone, Copy)]
struct Plan {
    nodes: usize,
    players: usize,
    in_flight: usize,
    wait: Duration,
    /// Whether players share ractor actors.
    shared: bool,
    /// How many threads each node has.
    threads: usize,
}

/// The figures of the cluster before any change.
#[derive(Clone, Copy, Debug)]
struct Baseline {
    per_s: f64,
    /// Of the slowest node.
    p99_us: u64,
    bytes_per_reward: f64,
}

/// A row of the table.
#[derive(Clone, Debug, Serialize)]
struct Row {
    nodes: usize,
    players: usize,
    rewards_per_s: f64,
    p99_us: u64,
    change: &'static str,
    view_ms: f64,
    heal_ms: f64,
    whole_ms: f64,
    moved: u64,
    /// Per player.
    moved_share: f64,
    bytes: f64,
    records_per_s: f64,
    rate_share: f64,
    stall_ms: f64,
    failed: u64,
}

fn drive() -> Res<()> {
    let options = Options::parse(
        &[
            "--nodes",
            "--players",
            "--in-flight",
            "--seconds",
            "--threads",
            "--plot",
        ],
        &["--json", "--shared"],
    )?;
    let nodes = options.list("--nodes", &[3, 5])?;
    let players = options.list("--players", &[10_000, 100_000])?;
    let in_flight = options.value("--in-flight", 64)?;
    let wait = Duration::from_secs(options.value("--seconds", 3)?);
    let processors = thread::available_parallelism()?.get();
    let mut rows: Vec<Row> = Vec::new();
    for nodes in nodes {
        let share = (processors / nodes).max(1);
        for players in &players {
            rows.extend(measure(Plan {
                nodes,
                players: *players,
                in_flight,
                wait,
                shared: options.has("--shared"),
                threads: options.value("--threads", share)?,
            })?);
        }
    }
    if options.has("--json") {
        for row in &rows {
            println!("{}", serde_json::to_string(row)?);
        }
    } else {
        print(&rows);
    }
    if let Some(file) = options.text("--plot") {
        draw(file, &rows)?;
    }
    Ok(())
}

fn measure(plan: Plan) -> Res<Vec<Row>> {
    let Plan { nodes, players, .. } = plan;
    let tell = |what: &str| eprintln!("{nodes} nodes, {players} players: {what}");
    let dir = tempfile::tempdir()?;
    tell("starting");
    let mode = Mode {
        idle_ms: 0,
        shared: plan.shared,
        threads: Some(plan.threads),
        has_disk: false,
        has_http: false,
        program: None,
    };
    let mut fleet = Fleet::start(dir.path().to_owned(), nodes, mode)?;
    fleet.make(players, 1)?;
    let lost = fleet.nodes[nodes - 1].name.clone();
    let counts = fleet.count_players(&lost)?;
    let held = counts[nodes - 1].0 + counts.iter().map(|(_, kept)| kept).sum::<u64>();

    tell("rewards");
    fleet.load(plan.in_flight, players)?;
    thread::sleep(Duration::from_secs(1));
    let baseline = baseline(&mut fleet, plan.wait)?;
    let mut experiment = Experiment {
        plan,
        fleet,
        baseline,
        rows: Vec::new(),
    };

    tell("a join");
    experiment.fleet.add()?;
    let from = Mark::now()?;
    experiment.fleet.join()?;
    experiment.fleet.wait()?;
    let to = Mark::now()?;
    experiment.row("join", from, to)?;
    // Count only now, because listing all players keeps the nodes busy, and would delay the
    // clients.
    let fresh = &experiment.fleet.nodes[nodes].name.clone();
    let kept = experiment.fleet.count_players(fresh)?;
    let moved = kept.iter().map(|(_, kept)| kept).sum();
    experiment.moved(moved);

    tell("a leave");
    let from = Mark::now()?;
    let fresh = &mut experiment.fleet.nodes[nodes].process;
    fresh.order("leave", "left")?;
    experiment.fleet.nodes.pop();
    experiment.fleet.wait()?;
    let to = Mark::now()?;
    experiment.row("leave", from, to)?;
    experiment.moved(moved);

    tell("a loss");
    let from = Mark::now()?;
    experiment.fleet.kill9(nodes - 1)?;
    experiment.fleet.wait()?;
    let to = Mark::now()?;
    experiment.row("kill -9", from, to)?;
    experiment.moved(held);

    let (failed, reason) = experiment.fleet.stop()?;
    if failed > 0 {
        tell(&format!("{failed} requests failed: {reason}"));
    }
    for row in &mut experiment.rows {
        row.failed = failed;
    }
    Ok(experiment.rows)
}

fn baseline(fleet: &mut Fleet, wait: Duration) -> Res<Baseline> {
    fleet.latency()?;
    let from = Mark::now()?;
    thread::sleep(wait);
    let to = Mark::now()?;
    let window = fleet.window(from.us, to.us)?;
    let (_, p99_us) = fleet.latency()?;
    Ok(Baseline {
        per_s: per_s(window),
        p99_us,
        bytes_per_reward: (to.wire - from.wire) as f64 / window.answers as f64,
    })
}

fn per_s(window: Window) -> f64 {
    window.answers as f64 * 1e6 / window.us as f64
}

/// One cluster, and its results so far.
struct Experiment {
    plan: Plan,
    fleet: Fleet,
    baseline: Baseline,
    rows: Vec<Row>,
}

impl Experiment {
    fn row(&mut self, change: &'static str, from: Mark, to: Mark) -> Res<()> {
        thread::sleep(AFTERMATH);
        let Self {
            plan,
            fleet,
            baseline,
            ..
        } = self;
        let seen = fleet.change(from.us, fleet.nodes.len())?;
        let meanwhile = fleet.window(from.us, seen.whole_us)?;
        let aftermath = u64::try_from(AFTERMATH.as_micros())?;
        let stall = fleet.window(from.us, seen.whole_us + aftermath)?;
        let rewards = fleet.window(from.us, to.us)?;
        self.rows.push(Row {
            nodes: plan.nodes,
            players: plan.players,
            rewards_per_s: baseline.per_s,
            p99_us: baseline.p99_us,
            change,
            view_ms: (seen.decided_us - from.us) as f64 / 1e3,
            heal_ms: (seen.whole_us - seen.first_us) as f64 / 1e3,
            whole_ms: (seen.whole_us - from.us) as f64 / 1e3,
            moved: 0,
            moved_share: 0.0,
            bytes: ((to.wire - from.wire) as f64
                - rewards.answers as f64 * baseline.bytes_per_reward)
                .max(0.0),
            records_per_s: 0.0,
            rate_share: per_s(meanwhile) / baseline.per_s,
            stall_ms: stall.worst_us as f64 / 1e3,
            failed: 0,
        });
        Ok(())
    }

    /// Records how many records moved to another node in the last change.
    fn moved(&mut self, moved: u64) {
        if let Some(row) = self.rows.last_mut() {
            row.moved = moved;
            row.moved_share = moved as f64 / row.players as f64;
            row.records_per_s = moved as f64 * 1e3 / row.heal_ms;
        }
    }
}

fn print(rows: &[Row]) {
    println!(
        "\n{:>5}{:>9}{:>11}{:>9}  {:<8}{:>9}{:>9}{:>9}{:>9}{:>7}{:>9}{:>11}{:>7}{:>10}{:>8}",
        "nodes",
        "players",
        "rewards/s",
        "p99 us",
        "change",
        "view ms",
        "heal ms",
        "whole ms",
        "moved",
        "share",
        "MB",
        "records/s",
        "rate",
        "stall ms",
        "failed"
    );
    for row in rows {
        println!(
            "{:>5}{:>9}{:>11.0}{:>9}  {:<8}{:>9.1}{:>9.1}{:>9.1}{:>9}{:>7.2}{:>9.2}{:>11.0}{:>7.2}{:>10.1}{:>8}",
            row.nodes,
            row.players,
            row.rewards_per_s,
            row.p99_us,
            row.change,
            row.view_ms,
            row.heal_ms,
            row.whole_ms,
            row.moved,
            row.moved_share,
            row.bytes / 1e6,
            row.records_per_s,
            row.rate_share,
            row.stall_ms,
            row.failed
        );
    }
    print_models(rows);
}

/// The least-squares line through the points, as intercept and slope.
fn least_squares(points: &[(f64, f64)]) -> Option<(f64, f64)> {
    let n = points.len() as f64;
    let mean = |of: fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>() / n;
    let (x, y) = (mean(|p| p.0), mean(|p| p.1));
    let spread: f64 = points.iter().map(|p| (p.0 - x).powi(2)).sum();
    if spread == 0.0 {
        return None; // one point, or a vertical line
    }
    let slope = points.iter().map(|p| (p.0 - x) * (p.1 - y)).sum::<f64>() / spread;
    Some((y - slope * x, slope))
}

/// The size of the cluster to which the repair time is extrapolated.
const LARGE_NODES: f64 = 100.0;
const LARGE_PLAYERS: f64 = 100e6;

fn print_models(rows: &[Row]) {
    for change in ["kill -9", "join"] {
        let of = |y: fn(&Row) -> f64, x: fn(&Row) -> f64| -> Vec<(f64, f64)> {
            let rows = rows.iter().filter(|row| row.change == change);
            rows.map(|row| (x(row), y(row))).collect()
        };
        let repair = of(|row| row.heal_ms / 1e3, |row| row.moved as f64);
        let Some((fixed, each)) = least_squares(&repair) else {
            println!("\n{change}: no law from one size; give several --players");
            continue;
        };
        println!(
            "\n{change}: seconds of repair = {fixed:.3} + {:.2} us * records moved",
            each * 1e6
        );
        if let Some((at_0, growth)) =
            least_squares(&of(|row| row.view_ms, |row| row.players as f64))
        {
            println!(
                "  the view is decided after {at_0:.1} ms + {:.2} ms per million players",
                growth * 1e6
            );
        }
        if let Some((at_0, growth)) = least_squares(&of(|row| row.view_ms, |row| row.nodes as f64))
        {
            println!("  the view is decided after {at_0:.1} ms + {growth:.2} ms per node");
        }
        // In a run, all nodes share this machine. In the large cluster, each has its own machine,
        // and a share of the records.
        let moved = match change {
            "join" => LARGE_PLAYERS / LARGE_NODES,
            _ => 2.0 * LARGE_PLAYERS / LARGE_NODES,
        };
        let (together, apart) = match change {
            // One node receives all the records, which is half of the work.
            "join" => ("the one that joins", moved / 2.0),
            _ => ("each of the others", moved / (LARGE_NODES - 1.0)),
        };
        println!(
            "  100 nodes with machines like this one, 100M players: {moved:.0} records move; {together} would be busy for {:.2} s",
            fixed + each * apart
        );
    }
}

fn draw(file: &str, rows: &[Row]) -> Res<()> {
    let lines = |x: fn(&Row) -> f64, y: fn(&Row) -> f64, by: fn(&Row) -> String| -> Vec<Line> {
        let mut lines: BTreeMap<String, Vec<(f64, f64)>> = BTreeMap::new();
        for row in rows.iter().filter(|row| row.change != "leave") {
            let line = lines.entry(by(row)).or_default();
            line.push((x(row).max(1.0), y(row)));
        }
        for line in lines.values_mut() {
            line.sort_by(|a, b| a.0.total_cmp(&b.0));
        }
        lines.into_iter().collect()
    };
    let by_nodes = |row: &Row| format!("{}, {} nodes", row.change, row.nodes);
    let by_players = |row: &Row| format!("{}, {} players", row.change, row.players);
    let charts = [
        Chart {
            x: "records moved",
            y: "seconds of repair",
            lines: lines(|r| r.moved as f64, |r| r.heal_ms / 1e3, by_nodes),
        },
        Chart {
            x: "players",
            y: "milliseconds of a client's longest wait",
            lines: lines(|r| r.players as f64, |r| r.stall_ms, by_nodes),
        },
        Chart {
            x: "players",
            y: "milliseconds until the view is decided",
            lines: lines(|r| r.players as f64, |r| r.view_ms, by_nodes),
        },
        Chart {
            x: "nodes",
            y: "milliseconds until the view is decided",
            lines: lines(|r| r.nodes as f64, |r| r.view_ms, by_players),
        },
    ];
    plot::write(file, &charts)
}
