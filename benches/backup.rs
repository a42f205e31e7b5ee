//! Measures `backup create` beside three nodes of `tests/programs/accounts.rs`. Most of their
//! actors are idle and offloaded, and hold random letters and digits. Each node makes a third of
//! the transfers between 1,000 small accounts, at a fixed rate.
//!
//! The receivers measure the delay of each send, which includes its wait for the disks. The changed
//! lines of a point are those that differ from the previous point. The default size needs about
//! 15 GB in the temporary directory.
//!
//! `cargo bench -- backup [--keys N] [--state BYTES] [--memory MIB] [--rate N] [--points N]
//! [--every SECONDS]`
//!
//! With `--points 3 --every 30` on two cores, nodes with budgets of 768 MiB hold a million states
//! of 2.5 KB, and get 1,000 transfers a second. No call fails, and each point has the right sum.
//!
//! | command | time | upload | pause of sends | its peak memory |
//! | --- | --- | --- | --- | --- |
//! | the first, full point, under load | 113 s | 1.8 GiB | 0.14 s | 311 MiB |
//! | a later point, with 1,000 changed accounts | | 101 KiB | 0.24 s | |
//! | a point after 100,000 reads and a cold start | 9.9 s | 547 KiB | 0.22 s | 265 MiB |
//! | `backup verify` | 21 s | | | 270 MiB |
//! | `backup restore` into a new cluster | 139 s | | | 431 MiB |

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use statekeeper_harness::accounts::{Accounts, ActorLines, actor_lines, total};
use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::verdict;
use statekeeper_harness::http::sample;
use statekeeper_harness::memory;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::sandbox::Sandbox;

const NODES: [&str; 3] = ["a", "b", "c"];
const ACCOUNTS: u64 = 1_000;
const DEPOSIT: i64 = 1_000;
/// How many idle actors one request writes or reads.
const BATCH: u64 = 5_000;
/// The timeout of each step.
const STEP_TIMEOUT: Duration = Duration::from_secs(3_600);

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--keys --state --memory --rate --points --every", "")?;
    let keys = options.value("--keys", 1_000_000)?;
    let budget = (options.value("--memory", 768_u64)? << 20).to_string();
    let rate = options.value("--rate", 1_000.0)?;
    let points = options.value("--points", 4)?;
    let every = options.value("--every", 60)?;
    let start = || {
        Accounts::start_with(Sandbox::new(), NODES.len(), |spec| {
            spec.option("--memory-max", &budget)
        })
    };

    let bank = start();
    call_idle(
        &bank,
        keys,
        &json!({"Write": options.value("--state", 2_500)?}),
    );
    bank.call_each("k", 0..ACCOUNTS, json!({"Deposit": DEPOSIT}));
    wait_safe(&bank)?;
    let metrics = bank.http("a", "GET /metrics", &Value::Null);
    let offloaded = sample(&metrics, "statekeeper_offloaded_actors").unwrap_or(0.0);
    println!(
        "a node has offloaded {offloaded} of about {} replicas",
        keys * 2 / 3
    );

    for node in NODES {
        bank.http(node, "POST /load", &json!(["k", ACCOUNTS, rate / 3.0]));
    }
    measure_service(&bank, points, every)?;
    measure_lapse(&bank)?;
    // The restart also ends the load.
    cold_start(&bank)?;
    check_points(&bank, points, keys)?;

    measure_command(&bank, "backup create repo")?;
    call_idle(&bank, keys / 10, &json!("Read"));
    cold_start(&bank)?;
    let line = measure_command(&bank, "backup create repo")?;
    verdict(
        line.contains("changed 0,"),
        "no state is uploaded after reads and a restart",
    );

    measure_command(&bank, "backup verify repo")?;
    bank.cluster.kill_at_once(&NODES);
    std::fs::remove_dir_all(bank.cluster.sandbox.path("run"))?;
    let restored = start();
    let repository = bank.cluster.sandbox.path("repo");
    measure_command(
        &restored,
        &format!("backup restore {}", repository.display()),
    )?;
    println!(
        "peak of a node in the restore: {} MiB",
        peak_of_nodes_mib(&restored)
    );
    let accounts = small_accounts(&restored, "cluster export -", keys)?;
    verdict(
        has_right_sum(&accounts),
        "the restored cluster has the right sum",
    );
    Ok(())
}

fn measure_service(bank: &Accounts, points: usize, every: u64) -> Res<()> {
    let mut began = Instant::now();
    sleep(Duration::from_secs(every) / 4);
    report_load(bank, "warm-up", &mut began)?;
    sleep(Duration::from_secs(every));
    report_load(bank, "without a backup", &mut began)?;
    let service = bank.spawn("service", &format!("backup create repo --every {every}s"));
    let log = || bank.cluster.sandbox.log("service");
    let mut failed = 0;
    for number in 1..=points {
        wait(|| log().matches("created ").count() >= number)?;
        println!("point {number} after {:.1?}", began.elapsed());
        // The sends of the pause must arrive before they count.
        sleep(Duration::from_secs(every) / 10);
        failed += report_load(bank, &format!("point {number}"), &mut began)?;
    }
    println!(
        "{}peak of the command: {} MiB",
        log(),
        peak_mib(service.0.id())
    );
    verdict(failed == 0, "no call fails");
    let pause_ms = |point: &Value| point["pause_ms"].as_u64().unwrap_or(u64::MAX);
    verdict(
        bank.points("repo").iter().map(pause_ms).max() <= Some(1_000),
        "no pause of sends takes more than 1 s",
    );
    Ok(())
}

/// Prints the figures since the last report. Returns how many calls have failed.
fn report_load(bank: &Accounts, phase: &str, began: &mut Instant) -> Res<u64> {
    let texts = NODES.map(|node| bank.http(node, "POST /figures", &Value::Null));
    let nodes = texts.iter().map(|text| serde_json::from_str(text));
    let nodes = nodes.collect::<Result<Vec<Value>, _>>()?;
    let values = |name: &'static str| nodes.iter().filter_map(move |node| node[name].as_u64());
    let rate = values("transfers").sum::<u64>() as f64 / began.elapsed().as_secs_f64();
    let failed: u64 = values("failed_calls").sum();
    let longest_ms = values("longest_send_ms").max().unwrap_or(0);
    println!(
        "{phase}: {rate:.0} transfers/s, {failed} failed, longest send {longest_ms} ms, \
         peak of a node so far {} MiB",
        peak_of_nodes_mib(bank)
    );
    *began = Instant::now();
    Ok(failed)
}

/// Freezes the command first, to confirm that it dies within its pause.
fn measure_lapse(bank: &Accounts) -> Res<()> {
    let is_paused = || {
        bank.cluster
            .node("b")
            .lines("send list")
            .concat()
            .contains("paused by")
    };
    let mut service = bank.spawn("killed", "backup create repo --every 1s");
    for _ in 0..20 {
        wait(is_paused)?;
        service.signal(Signal::SIGSTOP);
        let frozen = Instant::now();
        sleep(Duration::from_secs(1));
        if is_paused() {
            service.kill9()?;
            wait(|| !is_paused())?;
            let lapse = frozen.elapsed();
            let target = format!("the pause of a dead command lapses in 5 s: {lapse:.1?}");
            verdict(lapse <= Duration::from_secs(5), &target);
            return Ok(());
        }
        service.signal(Signal::SIGCONT);
    }
    Err("the command was never frozen within its pause".into())
}

fn check_points(bank: &Accounts, count: usize, keys: u64) -> Res<()> {
    let mut previous = ActorLines::new();
    for point in bank.points("repo").iter().take(count) {
        let id = point["id"].as_str().ok_or("a point has no id")?;
        let accounts = small_accounts(bank, &format!("backup export repo - --point {id}"), keys)?;
        verdict(has_right_sum(&accounts), &format!("{id} has the right sum"));
        if point["level"] != "full" {
            let changed = accounts
                .iter()
                .filter(|(name, line)| previous.get(name) != Some(line));
            let changed: usize = changed.map(|(_, line)| line.to_string().len()).sum();
            let uploaded = point["bytes"].as_f64().ok_or("a point has no size")?;
            verdict(
                uploaded <= 1.2 * changed as f64,
                &format!("{uploaded} bytes with the index, for {changed} bytes of changed lines"),
            );
        }
        previous = accounts;
    }
    Ok(())
}

/// Runs an export, and only counts its idle actors.
fn small_accounts(bank: &Accounts, line: &str, keys: u64) -> Res<ActorLines> {
    let mut export = KillOnDrop::spawn(bank.command(line).stdout(Stdio::piped()));
    let mut small = Vec::new();
    let mut idle = 0;
    for text in BufReader::new(export.0.stdout.take().ok_or("no output")?).lines() {
        let text = text?;
        match text.starts_with(r#"{"type":"account","key":"idle"#) {
            true => idle += 1,
            false => small.push(text),
        }
    }
    match export.0.wait()?.success() && idle == keys {
        true => Ok(actor_lines(&small.join("\n"))),
        false => Err(format!("'{line}' has failed, with {idle} of {keys} idle actors").into()),
    }
}

fn has_right_sum(accounts: &ActorLines) -> bool {
    total(accounts) == DEPOSIT * ACCOUNTS as i64
}

/// Prints the time and the memory of a command, and returns its last line.
fn measure_command(bank: &Accounts, line: &str) -> Res<String> {
    let began = Instant::now();
    let mut command = bank.spawn("command", line);
    let mut peak = 0;
    wait(|| {
        peak = peak.max(peak_mib(command.0.id()));
        command.exit_status().is_some()
    })?;
    let log = bank.cluster.sandbox.log("command");
    if !command.wait_for_end().success() {
        return Err(log.into());
    }
    let last = log.lines().last().unwrap_or_default();
    println!("{line}: {:.1?}, peak {peak} MiB: {last}", began.elapsed());
    Ok(last.to_owned())
}

fn call_idle(bank: &Accounts, count: u64, order: &Value) {
    let firsts = (0..count).step_by(BATCH as usize);
    for (first, node) in firsts.zip(NODES.iter().cycle()) {
        let each = json!(["idle", (first..count.min(first + BATCH)), order]);
        assert_eq!(bank.http(node, "POST /each", &each), "");
    }
}

/// A rolling restart would add three repairs of all records.
fn cold_start(bank: &Accounts) -> Res<()> {
    let began = Instant::now();
    let nodes = NODES.map(|name| bank.cluster.take(name));
    // The node may end before its answer is complete.
    let _ = nodes[0].try_ask("stop_all");
    wait(|| nodes.iter().all(|node| node.exit_status().is_some()))?;
    for node in nodes {
        bank.cluster.spawn(node.spec.clone());
    }
    wait_safe(bank)?;
    println!("full shutdown and cold start: {:.1?}", began.elapsed());
    Ok(())
}

fn wait_safe(bank: &Accounts) -> Res<()> {
    for node in bank.cluster.nodes() {
        wait(|| {
            node.view_within(STEP_TIMEOUT)
                .is_some_and(|view| view.members == NODES)
        })?;
        wait(|| {
            node.ask_within("wait_safe", STEP_TIMEOUT)
                .is_some_and(|lines| lines == ["ok"])
        })?;
    }
    Ok(())
}

/// A step can take longer than the waits of the tests allow.
fn wait(mut condition: impl FnMut() -> bool) -> Res<()> {
    let began = Instant::now();
    while !condition() {
        if began.elapsed() > STEP_TIMEOUT {
            return Err("a step has timed out".into());
        }
        sleep(Duration::from_millis(50));
    }
    Ok(())
}

fn peak_of_nodes_mib(bank: &Accounts) -> u64 {
    let nodes = bank.cluster.nodes();
    nodes
        .iter()
        .map(|node| peak_mib(node.pid()))
        .max()
        .unwrap_or(0)
}

fn peak_mib(pid: u32) -> u64 {
    memory::bytes(pid, "VmHWM").unwrap_or(0) >> 20
}
