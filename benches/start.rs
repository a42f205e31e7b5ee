//! Measures startup time, from `start.sh NAME` to its first prompt in a terminal. Also measures a
//! graceful shutdown while the other nodes call the leaving node's players.
//!
//! With `--nodes N`, it measures only how long N nodes of the binary take to become one cluster, if
//! they start at once with one list.
//!
//! `cargo bench --bench start [-- --starts N] [--players N] [--in-flight N] [--json]`
//!
//! `--in-flight` is per remaining node, and `--starts 0` skips the starts. A failed request fails
//! the bench.

#[allow(dead_code, reason = "the other benches use more of it")]
mod harness;

use std::fs::File;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use harness::Res;
use harness::fleet::{Fleet, Mark, Mode};
use harness::options::Options;
use harness::process::KillOnDrop;
use rexpect::reader::Options as Reading;
use rexpect::session::spawn_with_options;

/// The allocator of the binary, which suits many small states and messages.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const START_TIMEOUT_MS: u64 = 600_000;
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(120);
const NODES: usize = 3;
/// The clients run this long before the node leaves, and after it has left.
const AROUND: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    harness::main(harness::node::run_role, drive)
}

fn drive() -> Res<()> {
    let options = Options::parse(
        &["--starts", "--players", "--in-flight", "--nodes"],
        &["--json"],
    )?;
    if options.has("--nodes") {
        return form_cluster(options.value("--nodes", 0)?);
    }
    let json = options.has("--json");
    let players = options.value("--players", 100_000)?;
    let starts = start(options.value("--starts", 10)?)?;
    if let (Some(median), Some(worst)) = (starts.get(starts.len() / 2), starts.last()) {
        if json {
            let row = serde_json::json!({"what": "start", "starts": starts.len(), "median_s": median, "worst_s": worst});
            println!("{row}");
        } else {
            println!(
                "start.sh to its first prompt: {median:.3} s, the median of {}; the slowest {worst:.3} s",
                starts.len()
            );
        }
    }
    let left = leave(players, options.value("--in-flight", 64)?)?;
    if json {
        let row = serde_json::json!({"what": "leave", "players": players, "left_s": left.left_s, "whole_s": left.whole_s,
            "requests": left.requests, "failed": left.failed, "stall_ms": left.stall_ms});
        println!("{row}");
    } else {
        println!(
            "a leave with {players} players under load: {:.2} s, {:.2} s until all copies are in place; {} requests meanwhile, {} failed, the longest took {:.0} ms",
            left.left_s, left.whole_s, left.requests, left.failed, left.stall_ms
        );
    }
    if left.failed > 0 {
        return Err(format!("{} requests failed: {}", left.failed, left.reason).into());
    }
    Ok(())
}

/// The seconds of each start, ascending.
fn start(times: usize) -> Res<Vec<f64>> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("start.sh");
    let mut seconds = Vec::new();
    if times == 0 {
        return Ok(seconds);
    }
    // The first start may have to build, and is not counted.
    for number in 0..=times {
        eprintln!("start {number} of {times}");
        let dir = tempfile::tempdir()?;
        let mut command = Command::new(&script);
        command
            .arg("bench")
            .env("TERM", "xterm")
            .env("STATEKEEPER_DATA", dir.path().join("run"));
        if number > 0 {
            // Only the first start keeps the real `HOME`, which Cargo needs.
            command.env("HOME", dir.path());
        }
        let reading = Reading::new()
            .timeout_ms(Some(START_TIMEOUT_MS))
            .strip_ansi_escape_codes(true);
        let started = Instant::now();
        let mut session = spawn_with_options(command, reading)?;
        session.exp_regex(r"\(bench@[A-Za-z0-9_.-]+\)1> ")?;
        let took = started.elapsed();
        session.send_control('d')?;
        session.exp_eof()?;
        if number > 0 {
            seconds.push(took.as_secs_f64());
        }
    }
    seconds.sort_by(f64::total_cmp);
    Ok(seconds)
}

/// Starts the nodes at once, and waits until the log of each shows a view with all of them.
fn form_cluster(count: usize) -> Res<()> {
    let (dir, begun) = (tempfile::tempdir()?, Instant::now());
    let names = Vec::from_iter((0..count).map(|number| format!("n{number}")));
    let mut nodes = Vec::new();
    for name in &names {
        let log = dir.path().join(format!("{name}.log"));
        let mut command = Command::new(env!("CARGO_BIN_EXE_statekeeper"));
        command.args([name, "--connect", &names.join(","), "--log", "info"]);
        command
            .env("HOME", dir.path())
            .env("STATEKEEPER_DATA", dir.path().join("run"));
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?);
        nodes.push((KillOnDrop::spawn(&mut command), log));
    }
    let has_all = |line: &str| {
        let members = line
            .split_once("members=")
            .filter(|_| line.contains("view.install"));
        members.is_some_and(|(_, members)| members.matches('@').count() == count)
    };
    for (_, log) in &nodes {
        while !std::fs::read_to_string(log)?.lines().any(has_all) {
            if begun.elapsed() > CLUSTER_TIMEOUT {
                return Err(format!("no cluster after {CLUSTER_TIMEOUT:?}").into());
            }
            thread::sleep(Duration::from_millis(200));
        }
    }
    println!(
        "{count} nodes are one cluster after {:.1?}",
        begun.elapsed()
    );
    Ok(())
}

/// The results of a leave.
struct Left {
    left_s: f64,
    whole_s: f64,
    requests: u64,
    failed: u64,
    reason: String,
    stall_ms: f64,
}

/// A node with all the players leaves; the clients are on the others.
fn leave(players: usize, in_flight: usize) -> Res<Left> {
    let dir = tempfile::tempdir()?;
    eprintln!("a node with {players} players leaves");
    let mut fleet = Fleet::start(dir.path().to_owned(), NODES, Mode::default())?;
    let mut leaver = fleet.nodes.remove(0);
    leaver
        .process
        .order(&format!("make 0 {players} 1"), "made")?;
    fleet.load(in_flight, players)?;
    thread::sleep(AROUND);
    let from = Mark::now()?;
    leaver.process.order("leave", "left")?;
    let left = Mark::now()?;
    fleet.wait()?;
    thread::sleep(AROUND);
    let to = Mark::now()?;
    let change = fleet.change(from.us, NODES - 1)?;
    let window = fleet.window(from.us, to.us)?;
    let (failed, reason) = fleet.stop()?;
    Ok(Left {
        left_s: (left.us - from.us) as f64 / 1e6,
        whole_s: (change.whole_us - from.us) as f64 / 1e6,
        requests: window.answers,
        failed,
        reason,
        stall_ms: window.worst_us as f64 / 1e3,
    })
}
