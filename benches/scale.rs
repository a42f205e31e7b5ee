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
//! - `heal`: the repair time, from when the first node had the view until the last had all copies
//!   in place.
//! - `whole`: the time of both together.
//! - `moved`: the records that went to another node. After a kill, these are the records that the
//!   lost node had held, as owner or as keeper.
//! - `share`: the moved records per player.
//! - `MB`: the loopback traffic during the change, less what the rewards of that time would have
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
//!   cargo bench -- scale [--nodes 3,5] [--players 10000,100000] [--in-flight N]
//!     [--seconds N] [--threads N] [--json] [--shared] [--plot FILE.svg]
//! ```
//!
//! `--in-flight` and `--threads` are per node. With `--shared`, players share ractor actors, so
//! that a million of them fit into one machine.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use serde::Serialize;
use statekeeper_harness::bench::fleet::Fleet;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::player_node::Settings;
use statekeeper_harness::bench::plot::{self, Chart, Line};
use statekeeper_harness::bench::report::print_table;
use statekeeper_harness::bench::timeline::Window;
use statekeeper_harness::bench::{Res, json, now_us};
use statekeeper_harness::process::wire_bytes;

/// How long after a change stalls are still counted.
const AFTERMATH: Duration = Duration::from_secs(2);

/// A row of the table.
#[derive(Default, Serialize)]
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

pub(crate) fn run() -> Res<()> {
    let values = "--nodes --players --in-flight --seconds --threads --plot";
    let options = Options::parse(values, "--json --shared")?;
    let mut rows = Vec::new();
    for nodes in options.list("--nodes", &[3, 5])? {
        for players in options.list("--players", &[10_000, 100_000])? {
            rows.extend(measure(nodes, players, &options)?);
        }
    }
    if options.has("--json") {
        for row in &rows {
            println!("{}", json(row)?);
        }
    } else {
        print_table(rows.iter().map(cells));
        print_models(&rows);
    }
    if let Some(file) = options.text("--plot") {
        draw(file, &rows)?;
    }
    Ok(())
}

fn measure(nodes: usize, players: usize, options: &Options) -> Res<[Row; 3]> {
    let tell = |what: &str| eprintln!("{nodes} nodes, {players} players: {what}");
    tell("starting");
    let threads = (thread::available_parallelism()?.get() / nodes).max(1);
    let mut role = Settings::new(options.has("--shared")).role();
    role.threads = Some(options.value("--threads", threads)?);
    let fleet = &mut Fleet::serving(role, nodes)?;
    fleet.make(players)?;
    let (owned_by_last, kept_by_last) = fleet.players_of(nodes - 1)?;

    tell("rewards");
    fleet.load(options.value("--in-flight", 64)?, players)?;
    thread::sleep(Duration::from_secs(1));
    let baseline = Baseline::measure(fleet, options.seconds("--seconds", 3.0)?)?;

    tell("a join");
    fleet.add()?;
    let join = baseline.row(fleet, "join", Fleet::join)?;
    // Count only now, because listing all players keeps the nodes busy, and would delay the
    // clients.
    let (_, kept_by_new) = fleet.players_of(nodes)?;

    tell("a leave");
    let leave = baseline.row(fleet, "leave", |fleet| {
        fleet.nodes.remove(nodes).process.order("leave", "left")
    })?;

    tell("a loss");
    let loss = baseline.row(fleet, "kill -9", |fleet| fleet.kill9(nodes - 1))?;

    let (failed, reason) = fleet.stop()?;
    if failed > 0 {
        tell(&format!("{failed} requests failed: {reason}"));
    }
    let complete = |row: Row, moved: u64| Row {
        nodes,
        players,
        moved,
        moved_share: moved as f64 / players as f64,
        records_per_s: moved as f64 * 1e3 / row.heal_ms,
        failed,
        ..row
    };
    Ok([
        complete(join, kept_by_new),
        complete(leave, kept_by_new),
        complete(loss, owned_by_last + kept_by_last),
    ])
}

/// The figures of the cluster before any change.
struct Baseline {
    per_s: f64,
    /// Of the slowest node.
    p99_us: u64,
    bytes_per_reward: f64,
}

impl Baseline {
    fn measure(fleet: &mut Fleet, time: Duration) -> Res<Self> {
        // This discards the latencies of the warm-up.
        fleet.p99_us()?;
        let (from_us, wire) = (now_us(), wire_bytes()?);
        thread::sleep(time);
        let (to_us, wire) = (now_us(), wire_bytes()? - wire);
        let window = fleet.window(from_us, to_us)?;
        Ok(Self {
            per_s: per_s(window),
            p99_us: fleet.p99_us()?,
            bytes_per_reward: wire as f64 / window.answers as f64,
        })
    }

    /// Makes a change, and measures it against this baseline. The caller fills in the counts.
    fn row(
        &self,
        fleet: &mut Fleet,
        change: &'static str,
        make: impl FnOnce(&mut Fleet) -> Res<()>,
    ) -> Res<Row> {
        let (from_us, wire) = (now_us(), wire_bytes()?);
        make(fleet)?;
        fleet.wait()?;
        let (to_us, wire) = (now_us(), wire_bytes()? - wire);
        thread::sleep(AFTERMATH);
        let seen = fleet.change(from_us)?;
        let meanwhile = fleet.window(from_us, seen.whole_us)?;
        let aftermath = u64::try_from(AFTERMATH.as_micros())?;
        let stall = fleet.window(from_us, seen.whole_us + aftermath)?;
        let rewards = fleet.window(from_us, to_us)?.answers;
        Ok(Row {
            rewards_per_s: self.per_s,
            p99_us: self.p99_us,
            change,
            view_ms: (seen.decided_us - from_us) as f64 / 1e3,
            heal_ms: (seen.whole_us - seen.first_us) as f64 / 1e3,
            whole_ms: (seen.whole_us - from_us) as f64 / 1e3,
            bytes: (wire as f64 - rewards as f64 * self.bytes_per_reward).max(0.0),
            rate_share: per_s(meanwhile) / self.per_s,
            stall_ms: stall.worst_us as f64 / 1e3,
            ..Row::default()
        })
    }
}

fn per_s(window: Window) -> f64 {
    window.answers as f64 * 1e6 / window.us as f64
}

fn cells(row: &Row) -> [(&'static str, String); 15] {
    [
        ("nodes", row.nodes.to_string()),
        ("players", row.players.to_string()),
        ("rewards/s", format!("{:.0}", row.rewards_per_s)),
        ("p99 us", row.p99_us.to_string()),
        ("change", row.change.to_owned()),
        ("view ms", format!("{:.1}", row.view_ms)),
        ("heal ms", format!("{:.1}", row.heal_ms)),
        ("whole ms", format!("{:.1}", row.whole_ms)),
        ("moved", row.moved.to_string()),
        ("share", format!("{:.2}", row.moved_share)),
        ("MB", format!("{:.2}", row.bytes / 1e6)),
        ("records/s", format!("{:.0}", row.records_per_s)),
        ("rate", format!("{:.2}", row.rate_share)),
        ("stall ms", format!("{:.1}", row.stall_ms)),
        ("failed", row.failed.to_string()),
    ]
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
