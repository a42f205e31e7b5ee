//! Three nodes of `programs/market`, and their backup service. Each node is a container with a
//! memory limit, and has a throttled volume with a file system of its own.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::thread;

use serde_json::Value;
use statekeeper_harness::docker::unique_name;
use statekeeper_harness::http::{Request, http_addr, sample, write_token};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::market;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{lock, wait_until};

pub(super) const NODES: [&str; 3] = ["a", "b", "c"];

/// The memory limit of each container.
pub(super) const MEMORY: u64 = 128 << 20;

/// The limits of each volume, for reads and for writes: a third of what the manual recommends.
const IOPS: u32 = 1_000;
const BYTES_PER_SECOND: &str = "40mb";

/// No command may take longer. An erasure is the slowest.
const COMMAND_SECONDS: &str = "2400";

/// Dropping it removes the containers, their image and the volumes.
pub(super) struct Site {
    sandbox: Sandbox,
    /// The name of the image, and the beginning of the names of the containers.
    name: String,
    /// Further options of Docker.
    options: String,
    /// The release with which nodes start.
    release: AtomicU8,
    backup: Mutex<Option<KillOnDrop>>,
}

impl Site {
    /// None if the test is skipped.
    pub(super) fn start(options: &str) -> Option<Self> {
        let site = Self {
            name: unique_name(&["info"])?,
            sandbox: Sandbox::new(),
            options: options.to_owned(),
            release: AtomicU8::new(1),
            backup: Mutex::default(),
        };
        write_token(&site.sandbox.path("token"));
        site.sh(&format!(
            "tar -c -T /dev/null | docker import - {}",
            site.name
        ));
        site.start_on_new_volumes();
        Some(site)
    }

    fn start_on_new_volumes(&self) {
        for node in NODES {
            self.sh(&format!(
                "mkdir -p {node}; rm -f {node}.img; truncate --size 8G {node}.img
                mkfs.ext4 -q -E lazy_itable_init=0 {node}.img"
            ));
        }
        self.power_on();
    }

    /// Mounts the volumes, and starts all nodes.
    pub(super) fn power_on(&self) {
        for node in NODES {
            self.sh(&format!(
                "mount -o loop {node}.img {node}; chmod 700 {node}"
            ));
            self.run(node);
        }
        NODES.into_iter().for_each(|node| self.wait_ready(node));
    }

    /// Kills all processes. The file systems then drop all that was not fsynced.
    pub(super) fn power_off(&self) {
        self.assert_all_run();
        *lock(&self.backup) = None;
        self.kill(&NODES);
        for node in NODES {
            self.sh(&format!("xfs_io -x -c shutdown {node}; umount {node}"));
        }
    }

    /// Loses all stores, and starts an empty cluster.
    pub(super) fn replace(&self) {
        self.power_off();
        self.start_on_new_volumes();
    }

    /// Starts a container. Its image is empty, so it borrows this machine's libraries.
    pub(super) fn run(&self, node: &str) {
        let Self { name, options, .. } = self;
        let peer = |node: &str| self.sandbox.addr(self.addr(node).port() - 80);
        let list = NODES.map(|node| format!("{node}@{}", peer(node))).join(",");
        let release = self.release.load(Relaxed);
        self.sh(&format!(
            "device=$(findmnt --noheadings --output SOURCE {node})
            docker run --detach --name {name}-{node} --network host {options} -e RELEASE={release} \
            --memory {MEMORY} --memory-swap {MEMORY} \
            --device-read-iops $device:{IOPS} --device-read-bps $device:{BYTES_PER_SECOND} \
            --device-write-iops $device:{IOPS} --device-write-bps $device:{BYTES_PER_SECOND} \
            -v /usr:/usr:ro -v /lib:/lib:ro -v /lib64:/lib64:ro -v '{program}':/program:ro \
            -v $PWD/home:/home -v $PWD/token:/token -v $PWD/{node}:/data -e HOME=/home \
            -e STATEKEEPER_LEASE=8000 -e STATEKEEPER_SUSPICION=10000 \
            {name} /program {node}@{ip} --no-shell --data /data --listen {listen} \
            --connect {list} --http {http} --http-token-file /token",
            program = market().display(),
            ip = peer(node).ip(),
            listen = peer(node),
            http = self.addr(node),
        ));
    }

    pub(super) fn kill(&self, nodes: &[&str]) {
        self.assert_all_run();
        let containers = Vec::from_iter(nodes.iter().map(|node| self.container(node)));
        self.sh(&format!("docker kill {}", containers.join(" ")));
        nodes.iter().for_each(|node| self.remove(node));
    }

    /// Lets each access to the volume of a node hang for some time.
    pub(super) fn freeze_volume(&self, node: &str, seconds: u64) {
        self.sh(&format!(
            "fsfreeze --freeze {node}; sleep {seconds}; fsfreeze --unfreeze {node}"
        ));
    }

    /// Restarts each node with this release, and returns the previous one.
    pub(super) fn deploy(&self, release: u8) -> u8 {
        let previous = self.release.swap(release, Relaxed);
        let options = match release < previous {
            true => "--allow-unreadable",
            false => "",
        };
        for node in NODES {
            self.command(node, &format!("node ok-to-stop --wait 5m {options}"));
            self.restart(node);
        }
        previous
    }

    fn restart(&self, node: &str) {
        self.assert_all_run();
        let container = self.container(node);
        // The exit code is 1 if the volumes are too slow for a whole handover.
        self.sh(&format!(
            "docker kill --signal TERM {container}; [ $(docker wait {container}) -le 1 ]"
        ));
        self.remove(node);
        self.run(node);
        self.wait_ready(node);
    }

    /// Removes an ended container, and keeps its log.
    fn remove(&self, node: &str) {
        let container = self.container(node);
        self.sh(&format!(
            "docker logs {container} &>> log/{node}; docker rm {container}"
        ));
    }

    pub(super) fn wait_ready(&self, node: &str) {
        wait_until(&format!("{node} is ready"), || {
            let response = Request::new("GET /readyz").send(self.addr(node));
            response.is_ok_and(|response| response.status == 200)
        });
    }

    /// Checks that neither a node nor the backup has ended, and that the kernel has killed no
    /// process for memory.
    #[track_caller]
    pub(super) fn assert_all_run(&self) {
        let ended = lock(&self.backup)
            .as_mut()
            .and_then(KillOnDrop::exit_status);
        assert_eq!(ended, None, "the backup service has ended");
        let all = NODES.map(|node| self.container(node)).join(" ");
        let states = self.sh(&format!(
            "docker inspect --format '{{{{json .State}}}}' {all}"
        ));
        for line in states.lines() {
            let state: Value = serde_json::from_str(line).expect("JSON");
            assert!(
                state["Running"] == true && state["OOMKilled"] == false,
                "{states}"
            );
        }
    }

    /// Starts the service that writes a restore point in each interval. It runs beside the first
    /// node, and outside of its container.
    pub(super) fn start_backup(&self, interval: &str) {
        let mut backup = self.sandbox.command(market());
        backup.args([
            "backup",
            "create",
            "repository",
            "--every",
            interval,
            "--data",
            "a",
        ]);
        backup.current_dir(self.sandbox.path(""));
        backup.stdout(self.sandbox.open_log("backup"));
        backup.stderr(self.sandbox.open_log("backup"));
        *lock(&self.backup) = Some(KillOnDrop::spawn(&mut backup));
    }

    /// The ids of the restore points without a mark, the oldest first.
    pub(super) fn points(&self) -> Vec<String> {
        let points = self.list("backup list repository").into_iter();
        let unmarked = points.filter(|point| point["marks"].as_array().is_some_and(Vec::is_empty));
        let ids = unmarked.map(|point| point["id"].as_str().expect("an id").to_owned());
        ids.collect()
    }

    /// The items that a command lists.
    pub(super) fn list(&self, line: &str) -> Vec<Value> {
        let listed = self.command("a", &format!("{line} --json"));
        let listed: Value = serde_json::from_str(&listed).expect("JSON");
        listed["items"].as_array().expect("a list").clone()
    }

    /// Runs a command of the program beside a node.
    #[track_caller]
    pub(super) fn command(&self, node: &str, line: &str) -> String {
        self.sh(&format!(
            "HOME=$PWD/home '{}' {line} --data {node}",
            market().display()
        ))
    }

    /// The highest value of a metric on any node.
    pub(super) fn highest(&self, metric: &str) -> f64 {
        let name = format!("statekeeper_{metric}");
        let value = |node| sample(&self.metrics(node), &name).expect(metric);
        NODES.map(value).into_iter().fold(0.0, f64::max)
    }

    /// The alarms that are on, by node.
    pub(super) fn alarms(&self) -> BTreeMap<&str, Vec<String>> {
        let mut alarms = BTreeMap::<_, Vec<_>>::new();
        for node in NODES {
            for line in self.metrics(node).lines() {
                let alarm = line.strip_prefix("statekeeper_alarm{alarm=\"");
                if let Some(alarm) = alarm.and_then(|rest| rest.strip_suffix("\"} 1")) {
                    alarms.entry(node).or_default().push(alarm.to_owned());
                }
            }
        }
        alarms
    }

    fn metrics(&self, node: &str) -> String {
        let response = Request::new("GET /metrics").send(self.addr(node));
        let metrics = response.and_then(|mut response| response.text());
        metrics
            .inspect_err(|_| self.assert_all_run())
            .expect("metrics")
    }

    /// The files of the stores that contain this text.
    pub(super) fn files_with(&self, text: &str) -> String {
        // A node may delete a file during the search.
        self.sh(&format!("grep -rlsF {text} {} || true", NODES.join(" ")))
    }

    /// All that the nodes and the backup service have logged so far.
    pub(super) fn logs(&self) -> String {
        let running = NODES.map(|node| format!("docker logs {} 2>&1", self.container(node)));
        self.sh(&format!("cat log/*; {}", running.join("; ")))
    }

    pub(super) fn addr(&self, node: &str) -> SocketAddr {
        http_addr(&self.sandbox, node)
    }

    fn container(&self, node: &str) -> String {
        format!("{}-{node}", self.name)
    }

    /// Runs shell code in the sandbox, and returns its output. Each command must succeed.
    #[track_caller]
    fn sh(&self, code: &str) -> String {
        let ended = self.shell(code).output().expect("a shell");
        let [stdout, stderr] = [&ended.stdout, &ended.stderr].map(|it| String::from_utf8_lossy(it));
        assert!(
            ended.status.success(),
            "{code}: {}\n{stdout}{stderr}",
            ended.status
        );
        stdout.trim().to_owned()
    }

    fn shell(&self, code: &str) -> Command {
        let mut shell = Command::new("timeout");
        shell.args([COMMAND_SECONDS, "bash", "-eo", "pipefail", "-c", code]);
        shell.current_dir(self.sandbox.path(""));
        shell
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        *lock(&self.backup) = None;
        // The test has its result already, so errors are ignored.
        for node in NODES {
            let container = self.container(node);
            if thread::panicking() {
                // The sandbox prints the logs.
                _ = self
                    .shell(&format!("docker logs {container} &>> log/{node}"))
                    .output();
            }
            _ = self
                .shell(&format!(
                    "docker rm --force {container} || true; umount {node}"
                ))
                .output();
        }
        _ = self
            .shell(&format!("docker image rm {}", self.name))
            .output();
    }
}
