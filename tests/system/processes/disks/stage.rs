//! A cluster with disks, a client that writes all the time, and the faults that can be injected.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::ledger::{Export, Ledger, export_of};
use statekeeper_harness::load::players;
use statekeeper_harness::node::{Node, Spec, short};
use statekeeper_harness::rng::Rng;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::{lock, wait_for, wait_until};

use super::client::request;
use crate::system::processes::export::player;

pub(super) const ABC: [&str; 3] = ["a", "b", "c"];
pub(super) const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];

/// With this variable `kill -9` simulates a power loss. Its value is the timeout, in milliseconds,
/// for which nodes that have all data wait for a missing store.
pub(super) const POWER_CUTS: &str = "STATEKEEPER_POWER_CUTS";

/// A timeout in milliseconds that no test reaches.
const FOR_EVER: &str = "3600000";

/// The pause between two requests of the client: all tests share the machine.
const PAUSE: Duration = Duration::from_millis(15);

/// Dropping this ends the client and the nodes.
pub(super) struct Stage {
    pub(super) cluster: Arc<Cluster>,
    /// The nodes that bootstrap the cluster.
    names: Vec<&'static str>,
    options: Box<dyn Fn(Spec) -> Spec>,
    /// The client holds the lock during a request.
    ledger: Arc<Mutex<Ledger>>,
    /// Everything that was acknowledged before this moment is durable.
    on_disk: Cell<Instant>,
    /// Where in its log the latest process of each node begins.
    log_starts: RefCell<BTreeMap<String, usize>>,
    calling: Arc<ClientLoop>,
    client: Option<JoinHandle<()>>,
}

// Starts.
impl Stage {
    /// Three nodes with one backup.
    pub(super) fn new() -> Self {
        Self::with(&ABC, |spec| spec)
    }

    /// Three nodes that answer before their disks have a change, and never step out.
    pub(super) fn write_behind() -> Self {
        Self::with(&ABC, |spec| spec.flag("--write-behind"))
    }

    /// Five nodes whose disks have `count` imported players.
    pub(super) fn five(count: usize, options: impl Fn(Spec) -> Spec + 'static) -> Self {
        let stage = Self::with(&FIVE, options);
        stage.fill("resting", count);
        stage.wait_safe("a");
        stage.wait_on_disk();
        stage
    }

    /// Starts these nodes, and waits until they serve and have acknowledged some requests.
    pub(super) fn with(names: &[&'static str], options: impl Fn(Spec) -> Spec + 'static) -> Self {
        let cluster = Arc::new(Cluster::empty(Sandbox::new()));
        let (ledger, calling) = (Arc::default(), Arc::default());
        let shared = (
            Arc::clone(&cluster),
            Arc::clone(&ledger),
            Arc::clone(&calling),
        );
        let stage = Self {
            cluster,
            names: names.to_vec(),
            options: Box::new(options),
            ledger,
            on_disk: Cell::new(Instant::now()),
            log_starts: RefCell::default(),
            calling,
            client: Some(thread::spawn(move || {
                client(&shared.0, &shared.1, &shared.2)
            })),
        };
        stage.start_serving(names);
        stage.work();
        stage
    }

    /// A node as if it were on its own machine: its seed list has addresses, and it sees no files
    /// of the others.
    pub(super) fn spec(&self, name: &str) -> Spec {
        self.spec_among(name, &self.names)
    }

    /// The same, with these nodes in its seed list.
    pub(super) fn spec_among(&self, name: &str, names: &[&str]) -> Spec {
        let mut spec = self.cluster.spec_among(name, names);
        spec.name = format!("{name}@{}", self.cluster.sandbox.addr(0).ip());
        let spec = spec
            .env(POWER_CUTS, FOR_EVER)
            // A waiting call blocks the node's shell, which the test needs too.
            .option("--call-timeout", "2000");
        (self.options)(spec)
    }

    pub(super) fn start(&self, names: &[&str]) {
        self.start_as(names.iter().map(|name| self.spec(name)).collect());
    }

    pub(super) fn start_as(&self, specs: Vec<Spec>) {
        for name in specs.iter().map(Spec::short) {
            let start = self.cluster.sandbox.log(name).len();
            self.log_starts.borrow_mut().insert(name.to_owned(), start);
        }
        self.cluster.add_all(specs);
    }

    /// Starts these nodes, and waits until all running nodes serve.
    #[track_caller]
    pub(super) fn start_serving(&self, names: &[&str]) {
        self.start(names);
        self.cluster.wait_serving();
    }

    /// Runs a node that is expected not to start, and returns its error.
    #[track_caller]
    pub(super) fn refusal(&self, spec: &Spec) -> String {
        let ended = run(spec.command(&self.cluster.sandbox), "");
        assert_eq!(ended.code, Some(1), "{ended:?}");
        ended.stderr
    }

    /// Starts these nodes, and checks the cluster's data once all running nodes serve.
    #[track_caller]
    pub(super) fn come_back(&self, names: &[&str]) {
        self.start(names);
        self.check_all();
    }

    /// Imports so many players, which the client then changes and deletes like the others.
    pub(super) fn fill(&self, prefix: &str, count: usize) {
        let names = players(prefix, count);
        // Each command must end within the timeout of a shell, also on a busy machine.
        for batch in names.chunks(10_000) {
            self.import(batch, 1);
        }
        lock(&self.ledger).imported(names);
    }

    /// Imports players with so many points, and does not tell the ledger.
    pub(super) fn import(&self, names: &[String], points: usize) {
        let file = self.cluster.sandbox.path("in.jsonl");
        let line = |key: &String| player(key, points);
        fs::write(&file, names.iter().map(line).collect::<String>()).expect("a file");
        let (node, import) = (
            &self.cluster.nodes()[0],
            format!("import {}", file.display()),
        );
        wait_until("the players are imported", || {
            node.ask(&import).starts_with("imported ")
        });
    }
}

// Stops and faults.
impl Stage {
    /// Simulates a power loss of all nodes, while the disks lack the latest changes.
    pub(super) fn lose_power(&self) {
        self.wait_on_disk();
        self.work();
        self.lose_power_now();
    }

    /// Simulates a power loss of all nodes at once.
    pub(super) fn lose_power_now(&self) {
        let nodes = self.cluster.nodes();
        self.lose_power_of(&nodes.iter().map(|node| node.name()).collect::<Vec<_>>());
    }

    /// The same for these nodes, if all calls were durable. The ledger allows the loss of no
    /// acknowledged call.
    pub(super) fn lose_power_after_durable_calls(&self, names: &[&str]) {
        self.kill(names);
        let mut ledger = lock(&self.ledger);
        ledger.record_power_loss(Instant::now());
    }

    /// Kills more nodes at once than the in-memory backups cover.
    pub(super) fn lose_power_of(&self, names: &[&str]) {
        self.kill(names);
        self.allow_loss();
    }

    /// Kills nodes at the same moment, so that none sees the end of another. The ledger allows no
    /// loss for that.
    pub(super) fn kill(&self, names: &[&str]) {
        self.cluster.kill_at_once(names);
    }

    /// Allows the loss of all changes that were not seen to be durable.
    pub(super) fn allow_loss(&self) {
        lock(&self.ledger).record_power_loss(self.on_disk.get());
    }

    /// Sends SIGTERM to these nodes at the same moment, and returns whether all have ended with
    /// success.
    pub(super) fn terminate(&self, names: &[&str]) -> bool {
        let nodes: Vec<Arc<Node>> = names.iter().map(|name| self.cluster.take(name)).collect();
        nodes.iter().for_each(|node| node.signal(Signal::SIGTERM));
        let ends: Vec<bool> = nodes.iter().map(|it| it.wait_for_end().success()).collect();
        !ends.contains(&false)
    }

    /// Restarts a node gracefully, and waits until all running nodes serve.
    #[track_caller]
    pub(super) fn restart(&self, name: &str) {
        assert!(self.terminate(&[name]));
        self.start_serving(&[name]);
    }

    /// Types `stop_all` on one node, and waits until all have ended with success.
    #[track_caller]
    pub(super) fn stop_all(&self) {
        let nodes = self.cluster.nodes();
        // The node may end before it has answered.
        if let Ok(answer) = nodes[0].try_ask("stop_all") {
            assert_eq!(answer, ["ok"]);
        }
        for node in nodes {
            let status = self.cluster.take(node.name()).wait_for_end();
            assert!(status.success(), "{}: {status}", node.name());
        }
    }

    /// Makes the disk of a node `full` or `slow`.
    pub(super) fn break_disk(&self, name: &str, fault: &str) {
        let (store_dir, mut private) = (self.store_dir(name), DirBuilder::new());
        private
            .recursive(true)
            .mode(0o700)
            .create(&store_dir)
            .expect("a directory");
        fs::write(store_dir.join("fault"), fault).expect("a file");
    }

    pub(super) fn fix_disk(&self, name: &str) {
        fs::remove_file(self.store_dir(name).join("fault")).expect("a fault");
    }

    /// Copies the data directories of these nodes.
    pub(super) fn back_up(&self, names: &[&str]) {
        for name in names {
            copy(&self.data(name), &self.backup(name));
        }
    }

    /// Replaces the data directories of these nodes with their copies.
    pub(super) fn restore(&self, names: &[&str]) {
        for name in names {
            copy(&self.backup(name), &self.data(name));
        }
    }

    /// Empties the membership record beside the store, as a power loss may: that file is never
    /// fsynced.
    pub(super) fn empty_membership_record(&self, name: &str) {
        for file in fs::read_dir(self.data(name)).expect("the data").flatten() {
            if file.path().extension().is_some_and(|it| it == "node") {
                fs::write(file.path(), "").expect("a file");
            }
        }
    }

    /// Waits until all running nodes wait for that node alone, and types `forget`.
    #[track_caller]
    pub(super) fn forget(&self, name: &str) {
        self.wait_awaited(name);
        self.go_on_without(name);
    }

    /// Like `forget`, for a node whose store is needed.
    #[track_caller]
    pub(super) fn abandon(&self, name: &str) {
        self.wait_awaited(name);
        let others = self.others(name);
        wait_until("a plain forget is refused", || {
            let answer = others[0].ask(&format!("forget {name}"));
            answer.contains("add --accept-loss")
        });
        wait_until(&format!("the others serve without {name}"), || {
            others[0].lines(&format!("forget {name} --accept-loss"));
            others.iter().all(|node| node.view().state == "serving")
        });
    }

    /// Types `forget` if all running nodes wait for that node alone, and waits until they serve.
    #[track_caller]
    pub(super) fn go_on_without(&self, name: &str) {
        let others = self.others(name);
        wait_until(&format!("the others serve without {name}"), || {
            if others.iter().all(|node| awaited_by(node) == [name]) {
                // The command may fail while the view changes.
                others[0].ask(&format!("forget {name}"));
            }
            others.iter().all(|node| node.view().state == "serving")
        });
    }
}

// Waits and checks.
impl Stage {
    /// Waits until the client has made progress.
    #[track_caller]
    pub(super) fn work(&self) {
        self.wait_acknowledged(20);
    }

    #[track_caller]
    pub(super) fn wait_acknowledged(&self, more: usize) {
        let count = || lock(&self.ledger).acknowledged();
        let wanted = count() + more;
        let has_answers = || count() >= wanted;
        self.calling
            .wait_until("the client gets answers", has_answers);
    }

    /// Waits until everything acknowledged so far is durable on all disks. No checkpoint is
    /// expedited.
    #[track_caller]
    pub(super) fn wait_on_disk(&self) {
        self.wait_on_disks_of(&self.cluster.nodes());
    }

    /// The same for some disks, which together have a copy of each player.
    #[track_caller]
    pub(super) fn wait_on_disks_of(&self, nodes: &[Arc<Node>]) {
        let now = Instant::now();
        for node in nodes {
            let what = format!("the disk of {} catches up", node.name());
            wait_until(&what, || node.synced().is_some_and(|moment| moment >= now));
        }
        self.on_disk.set(now);
    }

    /// Waits until the next node may stop.
    #[track_caller]
    pub(super) fn wait_safe(&self, name: &str) {
        assert_eq!(self.cluster.node(name).ask("wait_safe"), "ok");
    }

    /// Waits until all other running nodes wait for that node alone.
    #[track_caller]
    pub(super) fn wait_awaited(&self, name: &str) {
        for node in self.others(name) {
            wait_until(&format!("{} waits for {name}", node.name()), || {
                let state = node.view().state;
                assert_ne!(state, "serving", "{} does not wait for {name}", node.name());
                awaited_by(&node) == [name]
            });
        }
    }

    /// Waits until the latest process of a node has logged that text, and returns the line.
    #[track_caller]
    pub(super) fn wait_logged(&self, name: &str, text: &str) -> String {
        wait_for(&format!("{name} logs '{text}'"), || {
            let log = self.log(name);
            log.lines()
                .find(|line| line.contains(text))
                .map(str::to_owned)
        })
    }

    /// Checks the cluster's data once all running nodes serve. No node may report a loss.
    #[track_caller]
    pub(super) fn check_all(&self) {
        self.cluster.wait_serving();
        self.check(&self.cluster.names()[0]);
        self.cluster.assert_no_loss();
    }

    /// Checks an export of that node against the ledger, and once more when the client has changed
    /// some players.
    #[track_caller]
    pub(super) fn check(&self, name: &str) {
        for more in [0, 10] {
            self.wait_acknowledged(more);
            let mut ledger = lock(&self.ledger);
            ledger.check(self.export(name), None);
        }
    }

    /// Runs `work` while the client is paused, for players that the ledger does not know.
    pub(super) fn without_client(&self, work: impl FnOnce()) {
        let _ledger = lock(&self.ledger);
        work();
    }

    #[track_caller]
    pub(super) fn export(&self, name: &str) -> Export {
        let (node, file) = (
            self.cluster.node(name),
            self.cluster.sandbox.path("out.jsonl"),
        );
        wait_for(&format!("{name} exports"), || {
            let answer = node.ask(&format!("export {}", file.display()));
            let lines = fs::read_to_string(&file).ok()?;
            fs::remove_file(&file).expect("a file");
            // The command also fails if the cluster reports a possible loss.
            let is_complete = answer.contains("exported ") && !answer.contains("is incomplete");
            is_complete.then(|| export_of(&lines).expect("each line is a player"))
        })
    }

    /// What the latest process of a node has logged.
    pub(super) fn log(&self, name: &str) -> String {
        let start = self.log_starts.borrow()[name];
        self.cluster.sandbox.log(name).split_off(start)
    }

    /// All running nodes except that one.
    pub(super) fn others(&self, name: &str) -> Vec<Arc<Node>> {
        let nodes = self.cluster.nodes().into_iter();
        nodes.filter(|node| node.name() != name).collect()
    }

    pub(super) fn data(&self, name: &str) -> PathBuf {
        self.cluster.data(name)
    }

    /// Where `back_up` keeps the copy of a node's data directory.
    pub(super) fn backup(&self, name: &str) -> PathBuf {
        self.cluster.sandbox.path(&format!("backup-{name}"))
    }

    pub(super) fn store_dir(&self, name: &str) -> PathBuf {
        self.data(name).join(format!("{name}.disk"))
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        self.calling.stop();
        let ended = self.client.take().map(JoinHandle::join);
        assert!(
            matches!(ended, Some(Ok(()))) || thread::panicking(),
            "the client has failed"
        );
    }
}

/// The short names in the line `waiting for` of `view`.
pub(super) fn awaited_by(node: &Node) -> Vec<String> {
    let names = node.value("view", "waiting for: ").unwrap_or_default();
    let names = names.split([' ', ',']).filter(|name| !name.is_empty());
    names.map(|name| short(name).to_owned()).collect()
}

/// The line of `view` about the disk of the member `name`.
pub(super) fn disk_line(node: &Node, name: &str) -> String {
    node.value("view", &format!("disk of {name}@"))
        .unwrap_or_default()
}

/// The contents of all files below a directory, by their paths in it.
pub(super) fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), PathBuf::from(entry.file_name()));
        let below = files(&path).into_iter();
        all.extend(below.map(|(path, bytes)| (name.join(path), bytes)));
        all.extend(fs::read(&path).map(|bytes| (name, bytes)));
    }
    all
}

/// Puts a copy of the directory `from` in the place of `to`.
pub(super) fn copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).expect("a directory");
    }
    for (path, bytes) in files(from) {
        let (path, mut private) = (to.join(path), DirBuilder::new());
        let dir = path.parent().expect("a directory");
        private
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .expect("a directory");
        fs::write(path, bytes).expect("a file");
    }
}

/// Sends one request after the other, each to a random running node.
fn client(cluster: &Cluster, ledger: &Mutex<Ledger>, calling: &ClientLoop) {
    let mut rng = Rng::new(1);
    calling.repeat(|| {
        if let Some(node) = rng.pick(&cluster.nodes()) {
            request(&mut lock(ledger), &node, &mut rng);
        }
        PAUSE
    });
}
