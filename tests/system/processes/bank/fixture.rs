//! The bank as a cluster: three nodes with disks, the faults that can be injected, and the check.

use std::net::SocketAddr;
use std::sync::mpsc::Receiver;
use std::thread;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::node::Spec;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::shell::Reply;
use statekeeper_harness::{WAIT_TIMEOUT, reexec, wait_until};

use super::account::{Book, Totals, audit};
use super::network::Network;
use super::node::{self, NODES, SETTINGS, Settings};

const NAMES: [&str; NODES] = ["n0", "n1", "n2"];

/// The pause between two audits. Each reads all books, which takes time from the sends.
const AUDIT_INTERVAL: Duration = Duration::from_millis(200);

/// Dropping this ends the nodes.
pub(super) struct Bank {
    pub(super) cluster: Cluster,
    /// Only a bank that can be partitioned has proxies, and the default failure detector.
    network: Option<Network>,
    /// How many clusters have run before this one. Each has its own data directories.
    clusters: usize,
    /// The totals of the latest check. They are durable.
    pub(super) checked: Totals,
    /// How many transfers were seen to be acknowledged since, and must survive.
    acknowledged: u64,
}

// Starts.
impl Bank {
    pub(super) fn new() -> Self {
        Self::open(false)
    }

    pub(super) fn with_proxies() -> Self {
        Self::open(true)
    }

    /// The nodes re-execute the running test. In their processes this does not return.
    fn open(has_proxies: bool) -> Self {
        if let Some(name) = reexec::name() {
            node::run(&name);
        }
        let mut bank = Self {
            cluster: Cluster::empty(Sandbox::new()),
            network: has_proxies.then(Network::new),
            clusters: 0,
            checked: Totals::default(),
            acknowledged: 0,
        };
        for node in 0..NODES {
            if let Some(network) = &bank.network {
                network.add_proxy(node, bank.public(node), bank.private(node));
            }
        }
        bank.start_all();
        for node in 0..NODES {
            bank.ask::<()>(node, &format!("open {node}"));
        }
        bank.check();
        bank
    }

    /// Starts all nodes, and waits until they serve.
    pub(super) fn start_all(&self) {
        (0..NODES).for_each(|node| self.start(node));
        self.wait_safe();
    }

    pub(super) fn start(&self, node: usize) {
        let seed = |node| format!("n{node}@{}", self.public(node));
        let data = format!("data-{}-{node}", self.clusters);
        let settings = Settings {
            listen: self.private(node),
            advertise: self.public(node),
            seeds: (0..NODES).map(seed).collect(),
            data: self.cluster.sandbox.path(&data),
            has_long_leases: self.network.is_none(),
        };
        let settings = serde_json::to_string(&settings).expect("it is JSON");
        let mut spec = Spec::new(&format!("n{node}@{}", self.public(node).ip()));
        spec.test = Some(reexec::this_test());
        let started = self.cluster.add_as(spec.env(SETTINGS, &settings));
        if let Some(network) = &self.network {
            network.set_pid(node, started.pid());
        }
    }

    fn private(&self, node: usize) -> SocketAddr {
        self.cluster.sandbox.addr(21_500 + node as u16)
    }

    fn public(&self, node: usize) -> SocketAddr {
        match self.network {
            Some(_) => self.cluster.sandbox.addr(21_600 + node as u16),
            None => self.private(node),
        }
    }
}

// Stops and faults.
impl Bank {
    /// Kills a node with SIGKILL. Its disk loses what was not fsynced.
    pub(super) fn kill(&self, node: usize) {
        self.cluster.kill9(NAMES[node]);
    }

    /// Stops a node gracefully, while its clients go on. On a busy machine the handover may time
    /// out, which must not lose a send either.
    pub(super) fn leave(&self, node: usize) {
        if !self.ask::<bool>(node, "leave") {
            eprintln!("n{node} has left without a handover");
        }
        let left = self.cluster.take(NAMES[node]);
        left.end_input();
        left.wait_for_end();
    }

    /// Kills all nodes at the same moment. The transfers since the latest check may be lost.
    pub(super) fn lose_power(&mut self) {
        self.cluster.kill_at_once(&NAMES);
        self.acknowledged = 0;
    }

    /// Kills all nodes, and starts a new cluster with empty disks.
    pub(super) fn replace_cluster(&mut self) {
        self.cluster.kill_at_once(&NAMES);
        self.clusters += 1;
        self.start_all();
    }

    /// Partitions a node from the others. `None` heals the partition.
    pub(super) fn isolate(&self, node: Option<usize>) {
        self.network.as_ref().expect("proxies").isolate(node);
    }
}

// Waits and checks.
impl Bank {
    /// Runs the clients of all running nodes, and waits until that many more transfers have been
    /// acknowledged and that many more sends delivered. The clients go on afterwards.
    #[track_caller]
    pub(super) fn work(&mut self, count: u64) {
        self.ask_all::<()>("load");
        let before = self.progress();
        wait_until("transfers are acknowledged and delivered", || {
            let now = self.progress();
            now.0 >= before.0 + count && now.1 >= before.1 + count
        });
        self.acknowledged += self.progress().0 - before.0;
    }

    /// How many transfers the running processes have acknowledged, and how many sends they have
    /// handled.
    pub(super) fn progress(&self) -> (u64, u64) {
        let all = self.ask_all::<(u64, u64)>("progress").into_iter();
        all.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1))
    }

    /// Waits until all nodes serve, and the next one may stop.
    #[track_caller]
    pub(super) fn wait_safe(&self) {
        self.ask_all::<()>("safe");
    }

    /// Stops the clients, and waits until the books add up. No transfer that must survive may be
    /// missing.
    #[track_caller]
    pub(super) fn check(&mut self) {
        self.ask_all::<()>("stop");
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let totals = loop {
            let books: Result<Vec<Book>, String> = self.ask(0, "books");
            match books.and_then(|books| audit(&books)) {
                Ok(totals) => break totals,
                Err(fault) => assert!(Instant::now() < deadline, "{fault}"),
            }
            thread::sleep(AUDIT_INTERVAL);
        };
        let least = self.checked.orders + self.acknowledged;
        assert!(totals.orders >= least, "not {least} orders: {totals:?}");
        self.wait_safe();
        (self.checked, self.acknowledged) = (totals, 0);
    }

    #[track_caller]
    pub(super) fn ask<T: DeserializeOwned>(&self, node: usize, line: &str) -> T {
        answer_of(&self.cluster.node(NAMES[node]).shell.request(line), line)
    }

    /// Asks all running nodes at the same time.
    #[track_caller]
    fn ask_all<T: DeserializeOwned>(&self, line: &str) -> Vec<T> {
        let nodes = self.cluster.nodes();
        let asked = Vec::from_iter(nodes.iter().map(|node| node.shell.request(line)));
        asked.iter().map(|reply| answer_of(reply, line)).collect()
    }
}

#[track_caller]
fn answer_of<T: DeserializeOwned>(reply: &Receiver<Reply>, line: &str) -> T {
    let reply = reply.recv_timeout(WAIT_TIMEOUT);
    let reply = reply.unwrap_or_else(|error| panic!("{line}: {error}"));
    assert!(reply.is_complete, "{line}: the node has ended");
    let answer = reply.lines.concat();
    serde_json::from_str(&answer).unwrap_or_else(|_| panic!("{line}: {answer}"))
}
