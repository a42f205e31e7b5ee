//! Three nodes of `programs/ballast.rs`, each in a container with a memory limit and without swap.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Mutex;
use std::thread;

use serde_json::{Value, json};
use statekeeper_harness::docker::unique_name;
use statekeeper_harness::http::{Request, Response, http_addr, sample, write_token};
use statekeeper_harness::programs::ballast;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::{lock, wait_for, wait_until};

const FOLDER: &str = "tests/system/deploy/docker/budget";

pub(super) const NODES: [&str; 3] = ["a", "b", "c"];

/// The memory limit of each container.
pub(super) const LIMIT: u64 = 128 << 20;

/// A store of this size has no room for value files, so the memory fills.
const DISK_MAX: u64 = 5 * LIMIT / 2;

/// Dropping it removes the containers and their image.
pub(super) struct LimitedCluster {
    pub(super) sandbox: Sandbox,
    /// The name of the image, and the beginning of the names of the containers.
    name: String,
    /// The last acknowledged reply of each actor.
    pub(super) acknowledged: BTreeMap<String, u64>,
    /// Counts the calls, to give each an id.
    calls: usize,
    /// The container that the test itself has killed.
    killed: Mutex<Option<String>>,
}

impl LimitedCluster {
    /// None if the test is skipped.
    pub(super) fn start() -> Option<Self> {
        let name = unique_name(&["info"])?;
        let cluster = Self {
            sandbox: Sandbox::new(),
            name,
            acknowledged: BTreeMap::new(),
            calls: 0,
            killed: Mutex::default(),
        };
        write_token(&cluster.sandbox.path("token"));
        cluster.sh(&format!(
            "cc -Wall -Wextra -Werror -shared -fPIC -o disk.so '{}/{FOLDER}/hanging_disk.c'
            tar -c -T /dev/null | docker import - {}",
            env!("CARGO_MANIFEST_DIR"),
            cluster.name
        ));
        cluster.run_nodes("");
        Some(cluster)
    }

    /// Starts new containers with these options of Docker. The image is empty, so they borrow this
    /// machine's libraries.
    pub(super) fn run_nodes(&self, options: &str) {
        let (name, ip) = (&self.name, self.sandbox.addr(0).ip());
        let program = ballast();
        let port = |at| 21_500 + at;
        let list = (0..3).map(|at| format!("{}@{ip}:{}", NODES[at], port(at)));
        let list = Vec::from_iter(list).join(",");
        for (at, node) in NODES.iter().enumerate() {
            let (port, http) = (port(at), self.addr(node));
            self.sh(&format!(
                "docker run --detach --name {name}-{node} --label {name} --network host \
                -e STATEKEEPER_DISK_MAX={DISK_MAX} {options} \
                --memory {LIMIT} --memory-swap {LIMIT} --user $(id -u) --workdir /test -v \"$PWD\":/test \
                -v /usr:/usr:ro -v /lib:/lib:ro -v /lib64:/lib64:ro -v '{}':/program:ro \
                -e HOME=/test/home -e STATEKEEPER_DATA=/test/run -e LD_PRELOAD=/test/disk.so \
                -e HANG_FILE=/test/hang-{node} -e STATEKEEPER_LEASE=8000 -e STATEKEEPER_SUSPICION=10000 \
                {name} /program {node}@{ip} --no-shell --listen {ip}:{port} --connect {list} \
                --http {http} --http-token-file token",
                program.display()
            ));
        }
        self.wait_until_ready();
    }

    /// Kills a node, and starts it again when `meanwhile` has returned.
    pub(super) fn interrupt(&self, node: &str, meanwhile: impl FnOnce()) {
        // Wait for a check in progress, which expects that container to run.
        *lock(&self.killed) = Some(self.container(node));
        self.sh(&format!("docker kill {}", self.container(node)));
        meanwhile();
        self.sh(&format!("docker start {}", self.container(node)));
        *lock(&self.killed) = None;
        self.wait_until_ready();
    }

    fn wait_until_ready(&self) {
        for node in NODES {
            wait_until(&format!("{node} is ready"), || {
                self.assert_all_run();
                let response = Request::new("GET /readyz").send(self.addr(node));
                response.is_ok_and(|it| it.status == 200)
            });
        }
    }

    /// Shuts all nodes down, and starts them on their stores.
    pub(super) fn restart(&self, options: &str) {
        self.eval("stop_all", "");
        let all = NODES.map(|node| self.container(node)).join(" ");
        assert_eq!(self.sh(&format!("docker wait {all}")), "0\n0\n0");
        self.sh(&format!("docker rm {all}"));
        self.run_nodes(options);
    }

    /// Runs a command in a remote shell. Its process counts against the limit of the first node.
    pub(super) fn eval(&self, line: &str, pipe: &str) -> String {
        let (container, ip) = (self.container("a"), self.sandbox.addr(0).ip());
        self.sh(&format!(
            "docker exec {container} /program --remsh a@{ip} --eval '{line}' {pipe}"
        ))
    }

    /// Makes a call through the first or second node, and records its reply. Returns false if the
    /// cluster is full.
    pub(super) fn call(&mut self, key: &str, call: &Value) -> bool {
        let reply = self.reply(key, call);
        self.acknowledged
            .extend(reply.map(|it| (key.to_owned(), it)));
        reply.is_some()
    }

    /// The reply to a call. None if the cluster is full. Other transient errors are retried.
    pub(super) fn reply(&mut self, key: &str, call: &Value) -> Option<u64> {
        self.calls += 1;
        let request = Request::new(&format!("POST /servers/item/{key}"));
        let request = request.json(&call.to_string());
        let request = match call.get("Read") {
            Some(_) => request,
            None => request.header("idempotency-key", &self.calls.to_string()),
        };
        wait_for(&format!("{key} answers {call}"), || {
            let response = request.send(self.addr(NODES[self.calls % 2]));
            let Ok((status, body)) = response.and_then(|mut it| Ok((it.status, it.json()?))) else {
                self.assert_all_run();
                return None;
            };
            match status {
                200 => Some(Some(body.as_u64().expect("a number"))),
                503 if body["code"] == "full" => Some(None),
                503 | 504 => None,
                _ => panic!("{key} fails {call}: {body}"),
            }
        })
    }

    /// Repeats a call until the cluster is full, on so many actors in turn. Returns how often it
    /// has succeeded.
    pub(super) fn fill(&mut self, actors: usize, call: &Value) -> usize {
        let is_full = |count: &usize| !self.call(&format!("item{}", count % actors), call);
        let count = (0..5_000).find(is_full);
        count.expect("the cluster becomes full")
    }

    /// Sends so many requests at once to the first node, and returns the responses, which are still
    /// unread.
    pub(super) fn at_once(
        &self,
        count: usize,
        request: impl Fn(usize) -> Request,
    ) -> Vec<Response> {
        let (addr, requests) = (self.addr("a"), (0..count).map(request));
        let sent = Vec::from_iter(requests.map(|it| thread::spawn(move || it.send(addr))));
        let responses = sent.into_iter().map(|it| it.join().expect("a thread"));
        let responses: io::Result<_> = responses.collect();
        self.assert_all_run();
        responses.expect("each request has a response")
    }

    /// Checks that each actor has its acknowledged state.
    pub(super) fn read_all(&mut self) {
        assert!(!self.acknowledged.is_empty());
        for (key, expected) in self.acknowledged.clone() {
            let read = self.reply(&key, &json!({"Read": []}));
            assert_eq!(read, Some(expected), "{key}");
        }
    }

    #[track_caller]
    pub(super) fn assert_all_run(&self) {
        let killed = lock(&self.killed);
        let ended = self.sh(&format!(
            "docker ps --all --quiet --filter label={} | xargs docker inspect --format \
            '{{{{if or .State.OOMKilled (not .State.Running)}}}}{{{{.Name}}}} {{{{json .State}}}}{{{{end}}}}'",
            self.name
        ));
        let is_expected = |line: &str| killed.as_ref().is_some_and(|it| line.contains(it));
        assert!(
            ended.lines().all(|it| it.is_empty() || is_expected(it)),
            "{ended}"
        );
    }

    /// The value of a metric of a node.
    pub(super) fn metric(&self, node: &str, name: &str) -> u64 {
        let response = Request::new("GET /metrics").send(self.addr(node));
        let metrics = response.and_then(|mut it| it.text());
        let metrics = metrics.inspect_err(|_| self.assert_all_run());
        let value = sample(&metrics.expect("metrics"), &format!("statekeeper_{name}"));
        value.unwrap_or_else(|| panic!("there is no metric {name}")) as u64
    }

    pub(super) fn addr(&self, node: &str) -> SocketAddr {
        http_addr(&self.sandbox, node)
    }

    pub(super) fn container(&self, node: &str) -> String {
        format!("{}-{node}", self.name)
    }

    /// Runs shell code in the sandbox, and returns its output. Each command must succeed.
    #[track_caller]
    pub(super) fn sh(&self, code: &str) -> String {
        let mut shell = Command::new("bash");
        shell.args(["-eo", "pipefail", "-c", code]);
        shell.current_dir(self.sandbox.path(""));
        let ended = run(shell, "");
        assert_eq!(ended.code, Some(0), "{code}: {ended:?}");
        ended.stdout.trim().to_owned()
    }
}

impl Drop for LimitedCluster {
    fn drop(&mut self) {
        let all = NODES.map(|node| self.container(node));
        // The test has its result already, so errors are ignored.
        let docker = |arguments: &[&str]| Command::new("docker").args(arguments).output();
        for container in &all {
            if thread::panicking()
                && let Ok(log) = docker(&["logs", "--tail", "40", container])
            {
                eprintln!(
                    "---- log of {container} ----\n{}",
                    String::from_utf8_lossy(&log.stderr)
                );
            }
            let _ = docker(&["rm", "--force", container]);
        }
        let _ = docker(&["image", "rm", &self.name]);
    }
}
