//! Measures three nodes that each hold ten times their memory budget. They are filled, called with
//! a cold page cache, restarted one by one under load, and overwritten three times. Then one is
//! killed, and later all. Every state is checked after each fault, and a failed call fails the
//! benchmark.
//!
//! With `--containers`, each node runs in a Docker container whose limit is its budget. Dropping
//! the page cache needs root. The stores take up to 15 GB in the temporary directory.
//!
//! With `--transfers`, the filled nodes are exported, imported into and stopped, and their stores
//! are exported, in place of all else.
//!
//! With `--stalls`, the waits of durable calls are measured instead: see `stalls.rs`. `--throttle`
//! limits each container to 125 MB/s on that block device.
//!
//! `cargo bench -- offload [--backups N] [--memory MIB] [--times N | --keys N] [--state BYTES]
//! [--overwrites N] [--containers [--throttle DEVICE]] [--transfers] [--stalls] [--verbose]`

mod document;
pub(crate) mod node;
mod probes;
mod stalls;

use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use statekeeper_harness::bench::fleet::{Fleet, NODES, Role, share};
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::{median, quantile, verdict};
use statekeeper_harness::bench::{Res, json};
use statekeeper_harness::memory;
use statekeeper_harness::process::wire_bytes;

use self::node::Settings;

/// The empty image of the containers, which borrow this machine's libraries.
const IMAGE: &str = "statekeeper-bench-offload";

/// How many first calls are timed, one at a time and then with so many in flight on each node.
const TIMED_CALLS: (usize, usize) = (3_000, 30_000);
const READERS: usize = 16;

const ANSWER_WITHIN: Duration = Duration::from_secs(900);

/// The nodes, and what they hold.
struct Run {
    fleet: Fleet,
    keys: usize,
    /// The bytes of one copy of all states.
    bytes: f64,
    round: u64,
    /// The highest anonymous memory of any node.
    peak: Arc<AtomicU64>,
}

pub(crate) fn run() -> Res<()> {
    let options = Options::parse(
        "--backups --memory --times --keys --state --overwrites --throttle",
        "--containers --transfers --stalls --verbose",
    )?;
    let budget = options.value("--memory", 256_u64)? << 20;
    let settings = Settings {
        state_bytes: options.value("--state", 16_000)?,
        memory_max: (!options.has("--containers")).then_some(budget),
        backups: options.value("--backups", 1)?,
        is_verbose: options.has("--verbose"),
    };
    let mut role = Role::new("offload", json(&settings)?);
    if options.has("--containers") {
        role.launcher = container(budget, options.text("--throttle"))?;
    }
    let copies = settings.backups + 1;
    let keys =
        options.value("--times", 10)? * budget as usize * NODES / copies / settings.state_bytes;
    let keys = options.value("--keys", keys)?;
    let mut run = Run {
        fleet: Fleet::start(role, 0)?,
        keys,
        bytes: (keys * settings.state_bytes) as f64,
        round: 0,
        peak: Arc::default(),
    };
    for node in 0..NODES {
        run.start(&format!("n{node}"))?;
        run.fleet.join()?;
    }
    run.wait_safe()?;
    run.write("fill")?;
    run.print_sizes(budget)?;
    if options.has("--transfers") {
        return run.transfer(budget);
    }
    if options.has("--stalls") {
        return run.measure_stalls();
    }
    run.time_first_calls(settings.state_bytes)?;
    run.restart_each(copies)?;
    for _ in 0..options.value("--overwrites", 3)? {
        run.round += 1;
        run.write("overwrite")?;
    }
    let used = run
        .fleet
        .vitals()?
        .iter()
        .filter_map(|it| it.disk_bytes)
        .sum::<u64>();
    let ratio = used as f64 / run.bytes / copies as f64;
    verdict(
        ratio <= 2.5,
        &format!("the disks hold {ratio:.2} times the live bytes; at most 2.5"),
    );
    run.kill_one()?;
    run.kill_all()?;
    let peak = 100 * run.peak.load(Relaxed) / budget;
    verdict(
        peak < 100,
        &format!("no state is lost, and no node took more than {peak} % of its budget"),
    );
    Ok(())
}

impl Run {
    /// Starts a node, and samples its memory until it ends.
    fn start(&mut self, name: &str) -> Res<()> {
        self.fleet.add_named(name)?;
        let last = self.fleet.nodes.len() - 1;
        self.fleet[last].timeout = ANSWER_WITHIN;
        let (pid, peak) = (self.pid(last)?, Arc::clone(&self.peak));
        thread::spawn(move || {
            while let Ok(bytes) = memory::bytes(pid, "RssAnon") {
                peak.fetch_max(bytes, Relaxed);
                sleep(Duration::from_millis(10));
            }
        });
        Ok(())
    }

    fn pid(&mut self, node: usize) -> Res<u32> {
        Ok(self.fleet[node].ask("pid")?.parse()?)
    }

    /// Kills a node, and returns its name. The first one has run longest.
    fn kill(&mut self, node: usize) -> Res<String> {
        kill(Pid::from_raw(self.pid(node)?.try_into()?), Signal::SIGKILL)?;
        let mut node = self.fleet.nodes.remove(node);
        node.process.child.0.wait()?;
        Ok(node.name)
    }

    fn wait_safe(&mut self) -> Res<()> {
        self.fleet.wait()?;
        self.fleet.order_all(|_| "wait-safe".into(), "done")
    }

    /// Writes all states of this round.
    fn write(&mut self, what: &str) -> Res<()> {
        let (began, keys, round) = (Instant::now(), self.keys, self.round);
        let line = |node| {
            let Range { start, end } = share(keys, NODES, node);
            format!("put {start} {end} {round}")
        };
        let retries: u64 = self.fleet.gather::<u64>(line)?.iter().sum();
        let seconds = began.elapsed().as_secs_f64();
        let rate = self.bytes / 1e6 / seconds;
        println!("{what}: {keys} states in {seconds:.0} s, {rate:.0} MB/s, {retries} retries");
        self.wait_safe()
    }

    /// Checks these states through all nodes. Returns the milliseconds of each call, and the calls
    /// per second.
    fn check(&mut self, keys: Range<usize>, readers: usize) -> Res<(Vec<f64>, f64)> {
        let (began, nodes, round) = (Instant::now(), self.fleet.nodes.len(), self.round);
        let mut ms = Vec::new();
        // In portions, since the answers count against the budget.
        for from in keys.clone().step_by(TIMED_CALLS.1) {
            let line = |node| {
                let Range { start, end } = share(TIMED_CALLS.1.min(keys.end - from), nodes, node);
                format!("check {} {} {round} {readers}", from + start, from + end)
            };
            ms.extend(self.fleet.gather::<Vec<f64>>(line)?.concat());
        }
        Ok((ms, keys.len() as f64 / began.elapsed().as_secs_f64()))
    }

    fn print_sizes(&mut self, budget: u64) -> Res<()> {
        let vitals = self.fleet.vitals()?.swap_remove(0);
        let times = vitals.offloaded_bytes as f64 / budget as f64;
        println!(
            "a node has offloaded {} states, {times:.1} times its budget",
            vitals.offloaded
        );
        Ok(())
    }

    /// Reads states that were written early, and so are on disk.
    fn time_first_calls(&mut self, state_bytes: usize) -> Res<()> {
        let is_cold = || {
            Command::new("sync").status().is_ok()
                && std::fs::write("/proc/sys/vm/drop_caches", "1").is_ok()
        };
        let (few, many) = (
            TIMED_CALLS.0.min(self.keys / 20),
            TIMED_CALLS.1.min(self.keys / 5),
        );
        let cache = if is_cold() { "cold" } else { "WARM" };
        let (ms, _) = self.check(0..few, 1)?;
        let (middle, p99) = (median(&ms), quantile(&ms, 0.99));
        verdict(
            middle <= 2.0,
            &format!(
                "a first call with a {cache} page cache takes {middle:.2} ms, p99 {p99:.1}; median at most 2"
            ),
        );
        // These reads displace the actors that were written last, whose passivation writes.
        self.check(few..few + many / 2, READERS)?;
        self.wait_safe()?;
        let (_, before) = (is_cold(), self.written_bytes()?);
        let (_, rate) = self.check(few + many / 2..few + many * 3 / 2, READERS)?;
        verdict(
            rate >= 2e3,
            &format!("the cluster answers {rate:.0} first calls a second; at least 2,000"),
        );
        self.wait_safe()?;
        let written = (self.written_bytes()? - before) as f64 / (many * state_bytes) as f64;
        println!(
            "for these reads, all disks together wrote {written:.2} times the size of the states"
        );
        Ok(())
    }

    /// The bytes that all nodes have written to their disks.
    fn written_bytes(&mut self) -> Res<u64> {
        let of_node = |node| -> Res<u64> {
            let io = std::fs::read_to_string(format!("/proc/{}/io", self.pid(node)?))?;
            let bytes = io.lines().find_map(|it| it.strip_prefix("write_bytes: "));
            Ok(bytes.ok_or("no write_bytes")?.parse()?)
        };
        (0..NODES).map(of_node).sum()
    }

    /// A rolling restart, while the other nodes have clients.
    fn restart_each(&mut self, copies: usize) -> Res<()> {
        let (began, before, keys) = (Instant::now(), wire_bytes()?, self.keys);
        let mut calls = 0;
        for _ in 0..NODES {
            for node in 1..NODES {
                self.fleet[node].order(&format!("start {keys}"), "done")?;
            }
            self.fleet[0].ask("depart")?;
            let name = self.kill(0)?;
            self.start(&name)?;
            self.wait_safe()?;
            calls += self.fleet.total("stop")?;
        }
        let (sent, seconds) = (
            (wire_bytes()? - before) as f64 / self.bytes,
            began.elapsed().as_secs(),
        );
        // The calls have traffic of their own.
        let before = wire_bytes()?;
        self.fleet.order_all(|_| format!("start {keys}"), "done")?;
        sleep(Duration::from_secs(4));
        let per_call = 1.0 / self.fleet.total("stop")? as f64;
        let of_calls = (wire_bytes()? - before) as f64 / self.bytes * per_call * calls as f64;
        let sent = sent - of_calls;
        let goal = if copies == NODES {
            0.1
        } else {
            1.3 * copies as f64
        };
        verdict(
            sent < goal,
            &format!(
                "a rolling restart of {seconds} s, with {calls} calls of which none failed, sent {sent:.3} times all data beside {of_calls:.3} for the calls; under {goal}"
            ),
        );
        Ok(())
    }

    /// Exports all states to a file, imports that, and exports the stores.
    fn transfer(mut self, budget: u64) -> Res<()> {
        let (dir, megabytes) = (self.fleet.dir().to_owned(), self.bytes / 1e6);
        let print = |what: &str, began: Instant, peak: u64| {
            let (seconds, peak) = (began.elapsed().as_secs_f64(), 100 * peak / budget);
            let rate = megabytes / seconds;
            verdict(
                peak < 100,
                &format!("{what}: {seconds:.0} s, {rate:.0} MB/s, in {peak} % of the budget"),
            );
        };
        for what in ["export", "import"] {
            let (began, line) = (
                Instant::now(),
                format!("{what} {}", dir.join("export").display()),
            );
            self.peak.store(0, Relaxed);
            self.fleet[0].order(&line, &self.keys.to_string())?;
            print(what, began, self.peak.load(Relaxed));
        }
        self.wait_safe()?;
        for _ in 0..NODES {
            self.kill(0)?;
        }
        let (began, mut peak) = (Instant::now(), 0);
        let mut program = Command::new(env!("CARGO_BIN_EXE_statekeeper"));
        program.arg("--export-stores").arg(dir.join("run"));
        let mut program = program.stdout(Stdio::null()).spawn()?;
        while program.try_wait()?.is_none() {
            peak = peak.max(memory::bytes(program.id(), "RssAnon").unwrap_or(0));
            sleep(Duration::from_millis(10));
        }
        print("--export-stores", began, peak);
        program
            .wait()?
            .success()
            .then_some(())
            .ok_or("it has failed".into())
    }

    fn kill_one(&mut self) -> Res<()> {
        let (name, began) = (self.kill(0)?, Instant::now());
        self.check(0..self.keys, READERS)?;
        self.fleet.wait()?;
        println!(
            "after a kill, all states were read and had their copies in {} s",
            began.elapsed().as_secs()
        );
        self.start(&name)?;
        self.wait_safe()
    }

    fn kill_all(&mut self) -> Res<()> {
        let pids = (0..NODES)
            .map(|node| self.pid(node))
            .collect::<Res<Vec<_>>>()?;
        for pid in pids {
            kill(Pid::from_raw(pid.try_into()?), Signal::SIGKILL)?;
        }
        let mut nodes = std::mem::take(&mut self.fleet.nodes);
        nodes
            .iter_mut()
            .try_for_each(|it| it.process.child.0.wait().map(drop))?;
        let _ = std::fs::write("/proc/sys/vm/drop_caches", "1");
        let began = Instant::now();
        nodes.iter().try_for_each(|it| self.start(&it.name))?;
        self.fleet.wait()?;
        let seconds = began.elapsed().as_secs_f64();
        verdict(
            seconds < 15.0,
            &format!(
                "after a kill of all nodes, all copies are in place in {seconds:.1} s; under 15"
            ),
        );
        self.check(0..self.keys, READERS).map(drop)
    }
}

/// The command that runs a program in a container with this memory limit, and perhaps a
/// throttled device.
fn container(limit: u64, device: Option<&str>) -> Res<Vec<String>> {
    let import = format!("tar -c -T /dev/null | docker import - {IMAGE} >/dev/null");
    if !Command::new("sh").args(["-c", &import]).status()?.success() {
        return Err("--containers needs Docker".into());
    }
    let (temp, program) = (std::env::temp_dir(), std::env::current_exe()?);
    let (temp, program) = (temp.display(), program.display());
    let throttle = device.map_or_default(|it| {
        format!("--device-read-bps {it}:125000000 --device-write-bps {it}:125000000")
    });
    let command = format!(
        "docker run {throttle} --rm --interactive --network host --pid host --uts host --memory {limit} --memory-swap {limit} \
         -v /usr:/usr:ro -v /lib:/lib:ro -v /lib64:/lib64:ro -v /etc:/etc:ro -v {temp}:{temp} -v {program}:{program}:ro \
         -e HOME -e STATEKEEPER_DATA -e STATEKEEPER_BENCH_ROLE -e MIMALLOC_PAGE_RECLAIM_ON_FREE {IMAGE}"
    );
    Ok(command.split_whitespace().map(str::to_owned).collect())
}
