//! Measures startup time, from `statekeeper NAME` to its first prompt in a terminal. Also measures
//! a graceful shutdown while the other nodes call the leaving node's players.
//!
//! With `--nodes N`, it measures only how long N nodes of the binary take to become one cluster, if
//! they start at once with one list.
//!
//! `cargo bench -- start [--starts N] [--players N] [--in-flight N] [--json]`
//!
//! `--in-flight` is per remaining node, and `--starts 0` skips the starts. A failed request fails
//! the bench.

use std::fs::File;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rexpect::reader::Options as Reading;
use rexpect::session::spawn_with_options;
use statekeeper_harness::bench::fleet::{Fleet, NODES};
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::player_node::Settings;
use statekeeper_harness::bench::report::quantile;
use statekeeper_harness::bench::{Res, now_us};
use statekeeper_harness::process::KillOnDrop;

const START_TIMEOUT_MS: u64 = 60_000;
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(120);
/// The clients run this long before the node leaves, and after it has left.
const AROUND: Duration = Duration::from_secs(1);

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--starts --players --in-flight --nodes", "--json")?;
    if options.has("--nodes") {
        return form_cluster(options.value("--nodes", 0)?);
    }
    let json = options.has("--json");
    let players = options.value("--players", 100_000)?;
    let in_flight = options.value("--in-flight", 64)?;
    let starts = options.value("--starts", 10)?;
    if starts > 0 {
        start(starts, json)?;
    }
    leave(players, in_flight, json)
}

fn start(times: usize, json: bool) -> Res<()> {
    let mut seconds = Vec::new();
    for number in 1..=times {
        eprintln!("start {number} of {times}");
        let dir = tempfile::tempdir()?;
        let mut command = Command::new(env!("CARGO_BIN_EXE_statekeeper"));
        command
            .arg("bench")
            .env("TERM", "xterm")
            .env("HOME", dir.path())
            .env("STATEKEEPER_DATA", dir.path().join("run"));
        let reading = Reading::new()
            .timeout_ms(Some(START_TIMEOUT_MS))
            .strip_ansi_escape_codes(true);
        let started = Instant::now();
        let mut session = spawn_with_options(command, reading)?;
        session.exp_regex(r"\(bench@[A-Za-z0-9_.-]+\)1> ")?;
        seconds.push(started.elapsed().as_secs_f64());
        session.send_control('d')?;
        session.exp_eof()?;
    }
    let [median, worst] = [0.5, 1.0].map(|share| quantile(&seconds, share));
    if json {
        let row = serde_json::json!({"what": "start", "starts": times, "median_s": median, "worst_s": worst});
        println!("{row}");
    } else {
        println!(
            "a start to its first prompt: {median:.3} s, the median of {times}; the slowest {worst:.3} s"
        );
    }
    Ok(())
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

/// A node with all the players leaves; the clients are on the others.
fn leave(players: usize, in_flight: usize, json: bool) -> Res<()> {
    eprintln!("a node with {players} players leaves");
    let mut fleet = Fleet::serving(Settings::default().role(), NODES)?;
    let mut leaver = fleet.nodes.remove(0).process;
    leaver.order(&format!("make 0 {players} 1"), "made")?;
    fleet.load(in_flight, players)?;
    thread::sleep(AROUND);
    let from_us = now_us();
    leaver.order("leave", "left")?;
    let left_s = (now_us() - from_us) as f64 / 1e6;
    fleet.wait()?;
    thread::sleep(AROUND);
    let window = fleet.window(from_us, now_us())?;
    let whole_s = (fleet.change(from_us)?.whole_us - from_us) as f64 / 1e6;
    let (requests, stall_ms) = (window.answers, window.worst_us as f64 / 1e3);
    let (failed, reason) = fleet.stop()?;
    if json {
        let row = serde_json::json!({"what": "leave", "players": players, "left_s": left_s, "whole_s": whole_s,
            "requests": requests, "failed": failed, "stall_ms": stall_ms});
        println!("{row}");
    } else {
        println!(
            "a leave with {players} players under load: {left_s:.2} s, {whole_s:.2} s until all copies are in place; \
             {requests} requests meanwhile, {failed} failed, the longest took {stall_ms:.0} ms"
        );
    }
    match failed {
        0 => Ok(()),
        _ => Err(format!("{failed} requests failed: {reason}").into()),
    }
}
