//! Three nodes of `programs/dossiers.rs`, each of which holds more than its memory budget.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::{Value, json};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::http::{Request, http_addr, sample, with_http};
use statekeeper_harness::node::Spec;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{memory, programs, wait_until};

pub(super) const BUDGET: u64 = 64 << 20;
pub(super) const STATE_BYTES: usize = 100_000;
pub(super) const ACTORS: usize = 1_200;

/// So many further actors get only the writes of the bystander.
const BYSTANDERS: usize = 100;

/// The clients use the first two nodes, and the faults hit the last.
const NODES: [&str; 3] = ["a", "b", "c"];

/// How many clients of each node make an ordinary load.
pub(super) const CLIENTS: usize = 8;

pub(super) struct Dossiers {
    cluster: Cluster,
    /// How long it took to write each actor once.
    pub(super) fill_time: Duration,
    /// The highest resident size of any node.
    peak: AtomicU64,
    /// Counts the requests, to give each an id.
    requests: AtomicU64,
}

impl Dossiers {
    /// Starts the nodes, and creates the actors.
    pub(super) fn start() -> Self {
        Self::start_with(|spec| spec)
    }

    pub(super) fn start_with(options: impl Fn(Spec) -> Spec) -> Self {
        let cluster = Cluster::empty(Sandbox::new());
        cluster.add_all(NODES.map(|name| {
            with_http(&cluster.sandbox, options(cluster.spec_among(name, &NODES)))
                .program(programs::dossiers())
                .option("--memory-max", &BUDGET.to_string())
                .option("--http-drain", "0")
                .env("SHARED_DIR", &cluster.sandbox.path("").to_string_lossy())
        }));
        cluster.wait_serving();
        let mut nodes = Self {
            cluster,
            fill_time: Duration::ZERO,
            peak: AtomicU64::new(0),
            requests: AtomicU64::new(0),
        };
        let began = Instant::now();
        nodes.call(
            0..ACTORS + BYSTANDERS,
            &json!({"Append": STATE_BYTES}),
            0,
            CLIENTS,
        );
        nodes.fill_time = began.elapsed();
        nodes
    }

    /// A file that the nodes see too.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.cluster.sandbox.path(name)
    }

    pub(super) fn ask(&self, command: &str) -> String {
        self.cluster.node("a").lines(command).join("\n")
    }

    /// Runs a `backup` command beside the first node, and returns its standard output. Beside a
    /// slow disk it can take minutes, so each report of progress renews the timeout.
    pub(super) fn backup(&self, arguments: &str) -> String {
        let sandbox = &self.cluster.sandbox;
        let mut command = sandbox.command(programs::dossiers());
        command.arg("backup").args(arguments.split(' '));
        command.env("STATEKEEPER_DATA", self.cluster.data("a"));
        command.env("SHARED_DIR", self.file(""));
        command.current_dir(self.file(""));
        let output = self.file("output");
        command.stdout(fs::File::create(&output).expect("a file"));
        let mut process = KillOnDrop::spawn(command.stderr(sandbox.open_log("backup")));
        let reports = || sandbox.log("backup").matches(" so far").count();
        while process.exit_status().is_none() {
            let before = reports();
            wait_until("the command makes progress", || {
                process.exit_status().is_some() || reports() > before
            });
        }
        let status = process.wait_for_end();
        assert!(status.success(), "{arguments}: {}", sandbox.log("backup"));
        fs::read_to_string(output).expect("its output")
    }

    /// Gives each of these actors an order, from so many clients on each of two nodes.
    pub(super) fn call(&self, numbers: Range<usize>, order: &Value, work: u8, clients: usize) {
        for reply in self.replies(numbers, order, work, clients) {
            assert!(reply.parse::<u64>().is_ok(), "{order} has failed: {reply}");
        }
    }

    pub(super) fn call_all(&self, order: &Value, work: u8) {
        self.call(0..ACTORS, order, work, CLIENTS);
    }

    /// Gives an order to an actor that passes the work on to all others.
    pub(super) fn call_herald(&self, order: &Value, work: u8) {
        let herald = ACTORS + BYSTANDERS;
        self.call(herald..herald + 1, order, work, 1);
    }

    /// Grows the state of the next bystander, without a retry.
    pub(super) fn write_as_bystander(&self, timeout: Option<Duration>) {
        let number = ACTORS + self.requests.fetch_add(1, Relaxed) as usize % BYSTANDERS;
        let each = json!({
            "keys": [number.to_string()],
            "order": {"Append": 1},
            "work": 0,
            "clients": 1,
            "timeout": timeout,
        });
        assert_eq!(self.post("b", &each), "0\n", "the write of a bystander");
    }

    pub(super) fn wait_reported(&self, work: u8) {
        wait_until("the work has reached all actors", || {
            self.reported(work) == ACTORS
        });
    }

    /// Waits while the work reaches further actors. Returns whether it has reached all.
    pub(super) fn is_reported_unless_stalled(&self, work: u8) -> bool {
        let mut before = None;
        while before != Some(self.reported(work)) {
            before = Some(self.reported(work));
            thread::sleep(Duration::from_secs(1));
        }
        before == Some(ACTORS)
    }

    /// Keeps only the reports of committed work. Returns whether that has reached all actors.
    pub(super) fn confirm_reports(&self, work: u8) -> bool {
        fs::remove_file(self.file(&format!("done-{work}"))).expect("a file");
        self.call_all(&json!("Report"), work);
        self.reported(work) == ACTORS
    }

    /// The highest value of a metric on any node.
    pub(super) fn metric(&self, name: &str) -> f64 {
        let of_node = |node| {
            sample(&self.send(node, &Request::new("GET /metrics")), name).expect("the metric")
        };
        NODES.map(of_node).into_iter().fold(0.0, f64::max)
    }

    pub(super) fn assert_done_once(&self, work: u8) {
        self.cluster.wait_serving();
        // A handler reports before its change is committed, and may have to run again.
        wait_until("no work is lost", || {
            let counts = self.replies(0..ACTORS, &json!("Read"), work, CLIENTS);
            let wrong = counts
                .iter()
                .find(|count| !["0", "1"].contains(&count.as_str()));
            assert_eq!(
                wrong, None,
                "work has taken effect twice, or a read has failed"
            );
            counts.iter().all(|count| count == "1")
        });
    }

    pub(super) fn sample_memory(&self) {
        for node in self.cluster.nodes() {
            // The node may just have ended.
            let bytes = memory::bytes(node.pid(), "RssAnon").unwrap_or(0);
            self.peak.fetch_max(bytes, Relaxed);
        }
    }

    pub(super) fn take_peak(&self) -> u64 {
        self.peak.swap(0, Relaxed)
    }

    pub(super) fn cold_start(&self) {
        let nodes = self.cluster.nodes();
        // The node may end before its answer is complete.
        let _ = nodes[0].try_ask("stop_all");
        for node in &nodes {
            assert_eq!(node.wait_for_end().code(), Some(0));
        }
        self.cluster
            .add_all(nodes.iter().map(|node| node.spec.clone()));
        self.cluster.wait_serving();
    }

    /// Returns before the node has joined again.
    pub(super) fn kill_and_restart_one(&self) {
        self.cluster.restart(&self.cluster.kill9("c"));
    }

    /// Blocks the reads and the writes of one disk, until `wait` returns.
    pub(super) fn stall_one_disk(&self, wait: impl FnOnce()) {
        let fault = self.cluster.data("c").join("c.disk/fault");
        fs::write(&fault, "slow").expect("a store");
        wait();
        fs::remove_file(fault).expect("a file");
    }

    /// How many actors the work has reached.
    pub(super) fn reported(&self, work: u8) -> usize {
        let keys = fs::read_to_string(self.file(&format!("done-{work}"))).unwrap_or_default();
        BTreeSet::from_iter(keys.lines()).len()
    }

    fn replies(
        &self,
        numbers: Range<usize>,
        order: &Value,
        work: u8,
        clients: usize,
    ) -> Vec<String> {
        let id = self.requests.fetch_add(1, Relaxed);
        let through = |at: usize| {
            let keys = Vec::from_iter(
                numbers
                    .clone()
                    .skip(at)
                    .step_by(2)
                    .map(|number| number.to_string()),
            );
            let each =
                json!({"keys": keys, "order": order, "work": work, "clients": clients, "id": id});
            self.post(NODES[at], &each)
        };
        let lines = thread::scope(|scope| {
            let second = scope.spawn(|| through(1));
            through(0) + &second.join().expect("its replies")
        });
        assert_eq!(lines.lines().count(), numbers.len(), "{lines}");
        lines.lines().map(str::to_owned).collect()
    }

    fn post(&self, node: &str, each: &Value) -> String {
        self.send(node, &Request::new("POST /each").json(&each.to_string()))
    }

    fn send(&self, node: &str, request: &Request) -> String {
        let response = request.send(http_addr(&self.cluster.sandbox, node));
        response
            .and_then(|mut response| response.text())
            .expect("a response")
    }
}

/// Work that has stalled usually waits for the memory of one node, which the logs do not show.
impl Drop for Dossiers {
    fn drop(&mut self) {
        for node in NODES.iter().filter(|_| thread::panicking()) {
            let response =
                Request::new("GET /metrics").send(http_addr(&self.cluster.sandbox, node));
            let metrics = response
                .and_then(|mut response| response.text())
                .unwrap_or_default();
            for line in metrics
                .lines()
                .filter(|line| line.starts_with("statekeeper_memory"))
            {
                eprintln!("{node}: {line}");
            }
        }
    }
}
